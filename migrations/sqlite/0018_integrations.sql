-- Events as the servers write them, in blocks. id and last_id: the smallest and the greatest ID of its events.
CREATE TABLE new_events (
    id integer NOT NULL PRIMARY KEY,
    last_id bigint NOT NULL,
    bytes bigint NOT NULL,
    events blob NOT NULL
);

-- The stream of all events, in blocks. One server moves them here, and gives each the next position.
-- after_position: the last position of the block before. bytes_before: size of all earlier blocks, also of deleted ones.
CREATE TABLE event_blocks (
    last_position integer NOT NULL PRIMARY KEY,
    first_position bigint NOT NULL,
    after_position bigint NOT NULL,
    bytes_before bigint NOT NULL,
    bytes bigint NOT NULL,
    events blob NOT NULL
);

-- The last position in the stream of events, and the size of all blocks so far.
INSERT INTO counters (name, value) VALUES ('events', 0), ('event_bytes', 0);

-- Webhooks, feeds, hooks and rules. host_id: NULL for the whole server. settings: JSON. secret: encrypted.
-- start_position: end of the stream of events at its creation. done_position: the last event that has arrived.
CREATE TABLE integrations (
    kind text NOT NULL,
    name text NOT NULL,
    host_id bigint REFERENCES hosts (id) ON DELETE CASCADE,
    is_of_owner bigint NOT NULL,
    settings text NOT NULL,
    secret blob,
    version bigint NOT NULL,
    start_position bigint NOT NULL,
    done_position bigint NOT NULL,
    hits bigint NOT NULL,
    failures bigint NOT NULL,
    failed_at bigint,
    failure text,
    lost_at bigint,
    PRIMARY KEY (kind, name)
);

-- Secret addresses at which programs post to a room.
CREATE TABLE room_webhooks (
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    name text NOT NULL,
    secret_hash blob NOT NULL UNIQUE,
    created_at bigint NOT NULL,
    PRIMARY KEY (room_id, name)
);

-- Scopes of a token, as JSON. A token without a row has all rights of its role.
CREATE TABLE api_token_scopes (
    token_name text NOT NULL PRIMARY KEY REFERENCES api_tokens (name) ON DELETE CASCADE,
    scopes text NOT NULL
);

-- Idempotency keys of messages that programs send. claimed_at: start of the last attempt.
CREATE TABLE idempotency_keys (
    key_hash blob NOT NULL PRIMARY KEY,
    request_hash blob NOT NULL,
    message_id text NOT NULL,
    claimed_at bigint NOT NULL,
    is_sent bigint NOT NULL
);
CREATE INDEX idempotency_keys_by_time ON idempotency_keys (claimed_at);
