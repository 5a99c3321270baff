-- Keeps Hearth 0.1.0 out of the server registry. It checks the schema version only when it opens the database, so a
-- process that opened it just before this migration would otherwise register and serve.
-- A server that has registered since the upgrade began makes the migration fail.
SET @add_check = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE cluster_node ',
        'ADD CONSTRAINT stop_0_1_0_for_offline_upgrade CHECK (version <> ''0.1.0'')'
    ), 'DO 0')
    FROM information_schema.table_constraints
    WHERE table_schema = DATABASE() AND table_name = 'cluster_node'
        AND constraint_name = 'stop_0_1_0_for_offline_upgrade'
);
PREPARE add_check FROM @add_check;
EXECUTE add_check;
DEALLOCATE PREPARE add_check;
