-- Archived messages of strangers. They have a part of each archive, and are deleted when it is full.
-- origin: bare JID of a local sender, or registrable domain of a remote one. bytes: size that the message counts for.
CREATE TABLE IF NOT EXISTS archived_strangers (
    id bigint NOT NULL PRIMARY KEY,
    owner_kind bigint NOT NULL,
    owner_id bigint NOT NULL,
    origin varbinary(2600) NOT NULL,
    bytes bigint NOT NULL,
    KEY archived_strangers_by_origin (owner_kind, owner_id, origin, id, bytes),
    FOREIGN KEY (id) REFERENCES message_log (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Index of the IDs that authors have given their messages, for retractions. It is made when a conversation needs it.
-- conversation: hash of owner and other party. name: hash of these and the ID.
CREATE TABLE IF NOT EXISTS message_names (
    id bigint NOT NULL PRIMARY KEY,
    conversation bigint NOT NULL,
    name bigint NOT NULL,
    KEY message_names_by_conversation (conversation, id),
    KEY message_names_by_name (name, id),
    FOREIGN KEY (id) REFERENCES message_log (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
