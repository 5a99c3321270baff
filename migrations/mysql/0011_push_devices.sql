-- client: id of the client (XEP-0388), by which the registration follows it to a new resource. Empty if it has none.
-- failures: number of notifications that have failed since the last success. refusals: those that the service refused.
-- MySQL has no ADD COLUMN IF NOT EXISTS, and the statements must be able to run again.
SET @add_client = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE push_services ADD COLUMN client varbinary(1023) NOT NULL DEFAULT '''', ',
        'ADD COLUMN failures bigint NOT NULL DEFAULT 0, ADD COLUMN refusals bigint NOT NULL DEFAULT 0'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'push_services' AND column_name = 'client'
);
PREPARE add_client FROM @add_client;
EXECUTE add_client;
DEALLOCATE PREPARE add_client;
