-- A single row that keeps IDs unique and retried commits durable across failovers.
-- instance: the database server process for which the ID sequences were last advanced; empty before the first start.
-- version_floor: lower bound for the roster and credential versions assigned on that instance.
-- barriers: incremented to make a transaction wait for synchronous replication.
CREATE TABLE database_epoch (
    id bigint NOT NULL PRIMARY KEY,
    instance text NOT NULL,
    version_floor bigint NOT NULL,
    barriers bigint NOT NULL
);

INSERT INTO database_epoch (id, instance, version_floor, barriers) VALUES (1, '', 0, 0);
