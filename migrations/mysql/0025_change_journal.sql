-- Committed changes to data that servers cache. Each row is inserted by the transaction that makes the change.
-- id: random. kind, subject: what changed. seen_at: a time after the commit, in milliseconds by the database's clock;
-- the largest bigint until a server has stamped the row.
CREATE TABLE IF NOT EXISTS change_journal (
    id bigint NOT NULL PRIMARY KEY,
    kind bigint NOT NULL,
    subject bigint NOT NULL,
    seen_at bigint NOT NULL,
    KEY change_journal_by_time (seen_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Recent device logouts. A session of that device ends if it authenticated before the account reached this version.
CREATE TABLE IF NOT EXISTS device_revocations (
    account_id bigint NOT NULL,
    version bigint NOT NULL,
    client varbinary(1023) NOT NULL,
    resource varbinary(1023) NOT NULL,
    PRIMARY KEY (account_id, version),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
