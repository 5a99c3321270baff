-- Devices that stay in a room when the node that runs it ends: those of other servers, and sessions that sleep.
-- jid is the full JID. version grows with each change of the occupant. presence is XML.
CREATE TABLE IF NOT EXISTS room_occupants (
    room_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    bare_jid varbinary(2600) NOT NULL,
    nick varbinary(1023) NOT NULL,
    role varbinary(16) NOT NULL,
    affiliation varbinary(16) NOT NULL,
    version bigint NOT NULL,
    presence mediumblob NOT NULL,
    PRIMARY KEY (room_id, jid),
    KEY room_occupants_by_user (bare_jid),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
