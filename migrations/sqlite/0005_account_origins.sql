-- How each account came to be. Accounts of earlier versions have no row.
-- source: administrator, import, directory, invitation, user-invitation or open-registration.
-- invited_by: who made the invitation.
-- young_until: end of the lower limits for new accounts. NULL: an administrator answers for the account.
CREATE TABLE account_origins (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    source text NOT NULL,
    invited_by text,
    young_until bigint,
    PRIMARY KEY (account_id)
) WITHOUT ROWID;

-- Accounts that people have created themselves. A row outlives its account, as long as it counts against a quota.
-- address: IP address of the client, as 16 bytes. IPv4 is mapped to IPv6.
-- counted: 1 if the registration counts against the quotas.
-- waiting: 1 if the account was locked until its approval; 2 once the administrators were told.
CREATE TABLE registrations (
    account_id bigint NOT NULL,
    address blob NOT NULL,
    registered_at bigint NOT NULL,
    counted bigint NOT NULL,
    waiting bigint NOT NULL,
    PRIMARY KEY (account_id)
) WITHOUT ROWID;
CREATE INDEX registrations_by_address ON registrations (address);
CREATE INDEX registrations_by_time ON registrations (registered_at);
CREATE INDEX registrations_by_waiting ON registrations (waiting);

-- Names of deleted accounts. People cannot register them, nor names with the same skeleton (UTS #39).
CREATE TABLE deleted_accounts (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    localpart text NOT NULL,
    skeleton text NOT NULL,
    deleted_at bigint NOT NULL,
    PRIMARY KEY (host_id, localpart)
) WITHOUT ROWID;
CREATE INDEX deleted_accounts_by_skeleton ON deleted_accounts (host_id, skeleton);
CREATE INDEX deleted_accounts_by_time ON deleted_accounts (deleted_at);

-- Uses of the quotas of young accounts and guests, for one day.
-- quota: SHA-256 of its name and its owner. target: SHA-256 of the recipient, or of a random id.
CREATE TABLE young_uses (
    quota blob NOT NULL,
    target blob NOT NULL,
    amount bigint NOT NULL,
    used_at bigint NOT NULL,
    PRIMARY KEY (quota, target)
) WITHOUT ROWID;
CREATE INDEX young_uses_by_time ON young_uses (used_at);
