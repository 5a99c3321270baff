-- Sessions of devices with push. They outlive their server: another one adopts them from here.
-- server_key: of the server that has the session, as in cluster_node. record: state of the session, encoded by the router.
CREATE TABLE IF NOT EXISTS sleeping_sessions (
    account_id bigint NOT NULL,
    resource varbinary(1023) NOT NULL,
    jid varbinary(3071) NOT NULL,
    stream_id varbinary(255) NOT NULL,
    server_key varbinary(255) NOT NULL,
    record mediumblob NOT NULL,
    PRIMARY KEY (account_id, resource),
    KEY sleeping_sessions_by_server (server_key),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- For each server, the time up to which it has woken devices for room messages, in microseconds since 1970.
-- recent: hashes of the last of these messages, 8 bytes each.
CREATE TABLE IF NOT EXISTS sleeping_progress (
    server_key varbinary(255) NOT NULL PRIMARY KEY,
    woken_until bigint NOT NULL,
    recent mediumblob NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Messages of rooms without an archive, for the next login of a sleeping device. id: also the time, as in message_log.
CREATE TABLE IF NOT EXISTS sleeping_messages (
    account_id bigint NOT NULL,
    id bigint NOT NULL,
    resource varbinary(1023) NOT NULL,
    stanza mediumblob NOT NULL,
    PRIMARY KEY (account_id, id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
