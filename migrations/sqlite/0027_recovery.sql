-- Confirmed recovery addresses. A suspended address receives notices, but no links.
-- link_hash: token hash of the last password reset link mailed to the address.
CREATE TABLE recovery_addresses (
    account_id bigint NOT NULL,
    address text NOT NULL,
    suspended bigint NOT NULL,
    link_hash blob,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
);

-- Addresses awaiting confirmation.
CREATE TABLE recovery_confirmations (
    account_id bigint NOT NULL,
    address text NOT NULL,
    token_hash blob NOT NULL UNIQUE,
    expires_at bigint NOT NULL,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
);

-- Accounts whose imported password is too weak for an administrator.
CREATE TABLE weak_passwords (
    account_id bigint NOT NULL,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
);

-- Backfill
-- These links were mailed to unverified vCard addresses.
DELETE FROM invitations WHERE purpose = 'password' AND made_by = 'local:the server itself';
