-- Keeps Hearth 0.1.0 out of the server registry. It checks the schema version only when it opens the database, so a
-- process that opened it just before this migration would otherwise register and serve.
-- A server that has registered since the upgrade began makes the migration fail.
ALTER TABLE cluster_node ADD CONSTRAINT stop_0_1_0_for_offline_upgrade CHECK (version <> '0.1.0');
