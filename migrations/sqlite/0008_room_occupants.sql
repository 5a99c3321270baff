-- Devices that stay in a room when the node that runs it ends: those of other servers, and sessions that sleep.
-- jid is the full JID. version grows with each change of the occupant. presence is XML.
CREATE TABLE room_occupants (
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    jid text NOT NULL,
    bare_jid text NOT NULL,
    nick text NOT NULL,
    role text NOT NULL,
    affiliation text NOT NULL,
    version bigint NOT NULL,
    presence blob NOT NULL,
    PRIMARY KEY (room_id, jid)
);
CREATE INDEX room_occupants_by_user ON room_occupants (bare_jid);
