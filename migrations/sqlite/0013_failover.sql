-- Accounts whose password, lock or tokens were about to change. Servers read it to know which of the logins that they
-- remember for an outage are no longer valid. account_id: 0 for all. changed_at: milliseconds by the database's clock.
CREATE TABLE login_changes (
    account_id bigint NOT NULL PRIMARY KEY,
    changed_at bigint NOT NULL
);
CREATE INDEX login_changes_by_time ON login_changes (changed_at);

-- Time at which a server last found that a failover had lost commits, in milliseconds by the database's clock.
INSERT INTO counters (name, value) VALUES ('lost_commits', 0);
