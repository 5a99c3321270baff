-- gets_messages: 1 if the user has asked for the room's messages while absent.
ALTER TABLE room_affiliations ADD COLUMN gets_messages bigint NOT NULL DEFAULT 0;

-- Rooms of other servers and of components from which a user wants messages while absent.
-- jid: bare JID of the room. nick: the user's nickname there.
CREATE TABLE room_registrations (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text COLLATE "C" NOT NULL,
    nick text NOT NULL,
    PRIMARY KEY (account_id, jid)
);

-- Bookmarks that accounts were given for the rooms of their groups.
-- room_id: the room, which may be gone. jid: its address. title: the title that it had; NULL until the bookmark is written.
-- is_users: 1 if the user has made or deleted the bookmark. The server then leaves it alone.
CREATE TABLE group_bookmarks (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    room_id bigint NOT NULL,
    jid text COLLATE "C" NOT NULL,
    title text,
    is_users bigint NOT NULL,
    PRIMARY KEY (account_id, room_id)
);
