-- Confirmed recovery addresses. A suspended address receives notices, but no links.
-- link_hash: token hash of the last password reset link mailed to the address.
CREATE TABLE IF NOT EXISTS recovery_addresses (
    account_id bigint NOT NULL,
    address varbinary(254) NOT NULL,
    suspended bigint NOT NULL,
    link_hash varbinary(32),
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Addresses awaiting confirmation.
CREATE TABLE IF NOT EXISTS recovery_confirmations (
    account_id bigint NOT NULL,
    address varbinary(254) NOT NULL,
    token_hash varbinary(32) NOT NULL UNIQUE,
    expires_at bigint NOT NULL,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Accounts whose imported password is too weak for an administrator.
CREATE TABLE IF NOT EXISTS weak_passwords (
    account_id bigint NOT NULL,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Backfill
-- These links were mailed to unverified vCard addresses.
DELETE FROM invitations WHERE purpose = 'password' AND made_by = 'local:the server itself';
