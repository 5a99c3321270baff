-- client: id of the client (XEP-0388), by which the registration follows it to a new resource. Empty if it has none.
-- failures: number of notifications that have failed since the last success. refusals: those that the service refused.
ALTER TABLE push_services ADD COLUMN client text COLLATE "C" NOT NULL DEFAULT '';
ALTER TABLE push_services ADD COLUMN failures bigint NOT NULL DEFAULT 0;
ALTER TABLE push_services ADD COLUMN refusals bigint NOT NULL DEFAULT 0;
