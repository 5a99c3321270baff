-- Identifies a message across retries and resends. Lookups scan one owner's recent rows, so it needs no index.
SET @add_provenance = (
    SELECT IF(COUNT(*) = 0, 'ALTER TABLE message_log ADD COLUMN provenance varbinary(64)', 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'message_log' AND column_name = 'provenance'
);
PREPARE add_provenance FROM @add_provenance;
EXECUTE add_provenance;
DEALLOCATE PREPARE add_provenance;

-- Cluster members that write to the message log, or that no longer may.
-- fenced_at: milliseconds by the database's clock; NULL while the member may write.
-- writes: incremented to make a transaction conflict with a concurrent fence.
CREATE TABLE IF NOT EXISTS log_writers (
    node_id bigint NOT NULL,
    group_id varbinary(16) NOT NULL,
    fenced_at bigint,
    writes bigint NOT NULL,
    PRIMARY KEY (node_id, group_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
