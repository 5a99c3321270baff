-- Steps of messages ("Where is my message?"), many in each row. They have no text, and hashes in place of addresses.
-- id: grows with time, as in message_log. part: the quota that the row counts for, with bytes.
-- bucket: the group of conversations that the steps belong to.
CREATE TABLE trace_blocks (
    id integer PRIMARY KEY,
    part bigint NOT NULL,
    bucket bigint NOT NULL,
    bytes bigint NOT NULL,
    steps blob NOT NULL
);
CREATE INDEX trace_blocks_by_bucket ON trace_blocks (bucket, id);
CREATE INDEX trace_blocks_by_part ON trace_blocks (part, id, bytes);

-- Periods in which servers have recorded steps or have left some out, and deleted accounts whose steps must go.
CREATE TABLE trace_notes (
    kind bigint NOT NULL,
    subject bigint NOT NULL,
    first_at bigint NOT NULL,
    last_at bigint NOT NULL,
    PRIMARY KEY (kind, subject)
) WITHOUT ROWID;
