-- gets_messages: 1 if the user has asked for the room's messages while absent.
-- MySQL has no ADD COLUMN IF NOT EXISTS, and the statements must be able to run again.
SET @add_gets_messages = (
    SELECT IF(COUNT(*) = 0, 'ALTER TABLE room_affiliations ADD COLUMN gets_messages bigint NOT NULL DEFAULT 0', 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'room_affiliations' AND column_name = 'gets_messages'
);
PREPARE add_gets_messages FROM @add_gets_messages;
EXECUTE add_gets_messages;
DEALLOCATE PREPARE add_gets_messages;

-- Rooms of other servers and of components from which a user wants messages while absent.
-- jid: bare JID of the room. nick: the user's nickname there.
CREATE TABLE IF NOT EXISTS room_registrations (
    account_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    nick mediumblob NOT NULL,
    PRIMARY KEY (account_id, jid),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Bookmarks that accounts were given for the rooms of their groups.
-- room_id: the room, which may be gone. jid: its address. title: the title that it had; NULL until the bookmark is written.
-- is_users: 1 if the user has made or deleted the bookmark. The server then leaves it alone.
CREATE TABLE IF NOT EXISTS group_bookmarks (
    account_id bigint NOT NULL,
    room_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    title mediumblob,
    is_users bigint NOT NULL,
    PRIMARY KEY (account_id, room_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
