-- Keeps Hearth 0.1.0 out of the server registry. It checks the schema version only when it opens the database, so a
-- process that opened it just before this migration would otherwise register and serve.
CREATE TRIGGER stop_0_1_0_for_offline_upgrade BEFORE INSERT ON cluster_node WHEN NEW.version = '0.1.0'
BEGIN
    SELECT RAISE(ABORT, 'stop_0_1_0_for_offline_upgrade');
END;
