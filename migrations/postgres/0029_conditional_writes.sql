-- Identifies a message across retries and resends. Lookups scan one owner's recent rows, so it needs no index.
ALTER TABLE message_log ADD COLUMN provenance bytea;

-- Cluster members that write to the message log, or that no longer may.
-- fenced_at: milliseconds by the database's clock; NULL while the member may write.
-- writes: incremented to make a transaction conflict with a concurrent fence.
CREATE TABLE log_writers (
    node_id bigint NOT NULL,
    group_id bytea NOT NULL,
    fenced_at bigint,
    writes bigint NOT NULL,
    PRIMARY KEY (node_id, group_id)
);
