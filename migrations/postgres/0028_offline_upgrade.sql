-- Keeps Hearth 0.1.0 out of the server registry. It checks the schema version only when it opens the database, so a
-- process that opened it just before this migration would otherwise register and serve.
-- Rows left by crashed servers are relabelled. A server that has just registered makes the migration fail.
UPDATE cluster_node SET version = '0.1.0 (before upgrade)'
WHERE version = '0.1.0' AND heartbeat_at <= CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS bigint) - 10000;

ALTER TABLE cluster_node ADD CONSTRAINT stop_0_1_0_for_offline_upgrade CHECK (version <> '0.1.0');
