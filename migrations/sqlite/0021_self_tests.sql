-- The last result of the self-test of each host. steps: in the format of the program that has written them.
CREATE TABLE self_tests (
    host_id bigint NOT NULL PRIMARY KEY REFERENCES hosts (id) ON DELETE CASCADE,
    tested_at bigint NOT NULL,
    steps blob NOT NULL
);
