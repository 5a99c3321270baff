-- Committed changes to data that servers cache. Each row is inserted by the transaction that makes the change.
-- id: random. kind, subject: what changed. seen_at: a time after the commit, in milliseconds by the database's clock;
-- the largest bigint until a server has stamped the row.
CREATE TABLE change_journal (
    id bigint NOT NULL PRIMARY KEY,
    kind bigint NOT NULL,
    subject bigint NOT NULL,
    seen_at bigint NOT NULL
) WITHOUT ROWID;
CREATE INDEX change_journal_by_time ON change_journal (seen_at);

-- Recent device logouts. A session of that device ends if it authenticated before the account reached this version.
CREATE TABLE device_revocations (
    account_id bigint NOT NULL,
    version bigint NOT NULL,
    client text NOT NULL,
    resource text NOT NULL,
    PRIMARY KEY (account_id, version),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) WITHOUT ROWID;
