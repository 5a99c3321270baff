-- The last result of the self-test of each host. steps: in the format of the program that has written them.
CREATE TABLE IF NOT EXISTS self_tests (
    host_id bigint NOT NULL PRIMARY KEY,
    tested_at bigint NOT NULL,
    steps longblob NOT NULL,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
