-- Events as the servers write them, in blocks. id and last_id: the smallest and the greatest ID of its events.
CREATE TABLE IF NOT EXISTS new_events (
    id bigint NOT NULL PRIMARY KEY,
    last_id bigint NOT NULL,
    bytes bigint NOT NULL,
    events longblob NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The stream of all events, in blocks. One server moves them here, and gives each the next position.
-- after_position: the last position of the block before. bytes_before: size of all earlier blocks, also of deleted ones.
CREATE TABLE IF NOT EXISTS event_blocks (
    last_position bigint NOT NULL PRIMARY KEY,
    first_position bigint NOT NULL,
    after_position bigint NOT NULL,
    bytes_before bigint NOT NULL,
    bytes bigint NOT NULL,
    events longblob NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The last position in the stream of events, and the size of all blocks so far.
INSERT IGNORE INTO counters (name, value) VALUES ('events', 0), ('event_bytes', 0);

-- Webhooks, feeds, hooks and rules. host_id: NULL for the whole server. settings: JSON. secret: encrypted.
-- start_position: end of the stream of events at its creation. done_position: the last event that has arrived.
CREATE TABLE IF NOT EXISTS integrations (
    kind varbinary(16) NOT NULL,
    name varbinary(64) NOT NULL,
    host_id bigint,
    is_of_owner bigint NOT NULL,
    settings mediumblob NOT NULL,
    secret longblob,
    version bigint NOT NULL,
    start_position bigint NOT NULL,
    done_position bigint NOT NULL,
    hits bigint NOT NULL,
    failures bigint NOT NULL,
    failed_at bigint,
    failure mediumblob,
    lost_at bigint,
    PRIMARY KEY (kind, name),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Secret addresses at which programs post to a room.
CREATE TABLE IF NOT EXISTS room_webhooks (
    room_id bigint NOT NULL,
    name varbinary(255) NOT NULL,
    secret_hash varbinary(32) NOT NULL UNIQUE,
    created_at bigint NOT NULL,
    PRIMARY KEY (room_id, name),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Scopes of a token, as JSON. A token without a row has all rights of its role.
CREATE TABLE IF NOT EXISTS api_token_scopes (
    token_name varbinary(64) NOT NULL PRIMARY KEY,
    scopes mediumblob NOT NULL,
    FOREIGN KEY (token_name) REFERENCES api_tokens (name) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Idempotency keys of messages that programs send. claimed_at: start of the last attempt.
CREATE TABLE IF NOT EXISTS idempotency_keys (
    key_hash varbinary(32) NOT NULL PRIMARY KEY,
    request_hash varbinary(32) NOT NULL,
    message_id varbinary(64) NOT NULL,
    claimed_at bigint NOT NULL,
    is_sent bigint NOT NULL,
    KEY idempotency_keys_by_time (claimed_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
