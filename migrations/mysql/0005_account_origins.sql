-- How each account came to be. Accounts of earlier versions have no row.
-- source: administrator, import, directory, invitation, user-invitation or open-registration.
-- invited_by: who made the invitation.
-- young_until: end of the lower limits for new accounts. NULL: an administrator answers for the account.
CREATE TABLE IF NOT EXISTS account_origins (
    account_id bigint NOT NULL,
    source varbinary(32) NOT NULL,
    invited_by mediumblob,
    young_until bigint,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Accounts that people have created themselves. A row outlives its account, as long as it counts against a quota.
-- address: IP address of the client, as 16 bytes. IPv4 is mapped to IPv6.
-- counted: 1 if the registration counts against the quotas.
-- waiting: 1 if the account was locked until its approval; 2 once the administrators were told.
CREATE TABLE IF NOT EXISTS registrations (
    account_id bigint NOT NULL,
    address varbinary(16) NOT NULL,
    registered_at bigint NOT NULL,
    counted bigint NOT NULL,
    waiting bigint NOT NULL,
    PRIMARY KEY (account_id),
    KEY registrations_by_address (address),
    KEY registrations_by_time (registered_at),
    KEY registrations_by_waiting (waiting)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Names of deleted accounts. People cannot register them, nor names with the same skeleton (UTS #39).
CREATE TABLE IF NOT EXISTS deleted_accounts (
    host_id bigint NOT NULL,
    localpart varbinary(1023) NOT NULL,
    skeleton varbinary(1023) NOT NULL,
    deleted_at bigint NOT NULL,
    PRIMARY KEY (host_id, localpart),
    KEY deleted_accounts_by_skeleton (host_id, skeleton),
    KEY deleted_accounts_by_time (deleted_at),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Uses of the quotas of young accounts and guests, for one day.
-- quota: SHA-256 of its name and its owner. target: SHA-256 of the recipient, or of a random id.
CREATE TABLE IF NOT EXISTS young_uses (
    quota varbinary(32) NOT NULL,
    target varbinary(32) NOT NULL,
    amount bigint NOT NULL,
    used_at bigint NOT NULL,
    PRIMARY KEY (quota, target),
    KEY young_uses_by_time (used_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
