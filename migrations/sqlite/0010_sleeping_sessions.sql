-- Sessions of devices with push. They outlive their server: another one adopts them from here.
-- server_key: of the server that has the session, as in cluster_node. record: state of the session, encoded by the router.
CREATE TABLE sleeping_sessions (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    resource text NOT NULL,
    jid text NOT NULL,
    stream_id text NOT NULL,
    server_key text NOT NULL,
    record blob NOT NULL,
    PRIMARY KEY (account_id, resource)
);
CREATE INDEX sleeping_sessions_by_server ON sleeping_sessions (server_key);

-- For each server, the time up to which it has woken devices for room messages, in microseconds since 1970.
-- recent: hashes of the last of these messages, 8 bytes each.
CREATE TABLE sleeping_progress (
    server_key text NOT NULL PRIMARY KEY,
    woken_until bigint NOT NULL,
    recent blob NOT NULL
) WITHOUT ROWID;

-- Messages of rooms without an archive, for the next login of a sleeping device. id: also the time, as in message_log.
CREATE TABLE sleeping_messages (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    id bigint NOT NULL,
    resource text NOT NULL,
    stanza blob NOT NULL,
    PRIMARY KEY (account_id, id)
);
