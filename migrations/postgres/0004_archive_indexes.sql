-- Archived messages of strangers. They have a part of each archive, and are deleted when it is full.
-- origin: bare JID of a local sender, or registrable domain of a remote one. bytes: size that the message counts for.
CREATE TABLE archived_strangers (
    id bigint PRIMARY KEY REFERENCES message_log (id) ON DELETE CASCADE,
    owner_kind bigint NOT NULL,
    owner_id bigint NOT NULL,
    origin text COLLATE "C" NOT NULL,
    bytes bigint NOT NULL
);
CREATE INDEX archived_strangers_by_origin ON archived_strangers (owner_kind, owner_id, origin, id, bytes);

-- Index of the IDs that authors have given their messages, for retractions. It is made when a conversation needs it.
-- conversation: hash of owner and other party. name: hash of these and the ID.
CREATE TABLE message_names (
    id bigint PRIMARY KEY REFERENCES message_log (id) ON DELETE CASCADE,
    conversation bigint NOT NULL,
    name bigint NOT NULL
);
CREATE INDEX message_names_by_conversation ON message_names (conversation, id);
CREATE INDEX message_names_by_name ON message_names (name, id);
