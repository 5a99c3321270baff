-- source_name: the source that has the account, if in_directory is 1. source_data: its last answer, as JSON.
-- left_source_at: time since which the source does not let the person in. display_name: name in shared rosters.
ALTER TABLE accounts ADD COLUMN source_name text NOT NULL DEFAULT 'ldap';
ALTER TABLE accounts ADD COLUMN source_data text;
ALTER TABLE accounts ADD COLUMN left_source_at bigint;
ALTER TABLE accounts ADD COLUMN display_name text;

-- source_name: the source that has the group, if in_directory is 1.
ALTER TABLE roster_groups ADD COLUMN source_name text NOT NULL DEFAULT 'ldap';

-- edited: 1 if the vCard was changed since a source has put its profile into it.
ALTER TABLE vcards ADD COLUMN edited bigint NOT NULL DEFAULT 0;

-- The password of one device. password_hash: SHA-256; the password is random. password_keys: SCRAM keys, as JSON.
-- password_source: the source at which its user has signed on.
ALTER TABLE devices ADD COLUMN password_hash blob;
ALTER TABLE devices ADD COLUMN password_keys text;
ALTER TABLE devices ADD COLUMN password_source text;
ALTER TABLE devices ADD COLUMN password_expires_at bigint;

-- People who have logged in by single sign-on. refresh_token: encrypted; NULL if the provider gave none.
-- confirmed_at: last time at which the provider knew the person.
CREATE TABLE sign_ons (
    account_id bigint NOT NULL,
    source_name text NOT NULL,
    refresh_token blob,
    confirmed_at bigint NOT NULL,
    PRIMARY KEY (account_id, source_name),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
);

-- Authorization codes that were used, so that none is used twice.
CREATE TABLE sign_on_codes (
    code_hash blob NOT NULL,
    used_at bigint NOT NULL,
    PRIMARY KEY (code_hash)
);

-- Logins at the page for users. source_name: the provider; NULL after a login with a password.
CREATE TABLE user_sessions (
    token_hash blob NOT NULL,
    account_id bigint NOT NULL,
    source_name text,
    expires_at bigint NOT NULL,
    PRIMARY KEY (token_hash),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
);
CREATE INDEX user_sessions_by_account ON user_sessions (account_id);

-- Comparisons of the accounts with a source. requests: number of those that administrators have asked for.
-- report: result of the last one, encoded by the server.
CREATE TABLE source_comparisons (
    host_id bigint NOT NULL,
    source_name text NOT NULL,
    requests bigint NOT NULL,
    report blob,
    PRIMARY KEY (host_id, source_name),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
);
