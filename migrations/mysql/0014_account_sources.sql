-- MySQL has no ADD COLUMN IF NOT EXISTS, and the statements must be able to run again.

-- source_name: the source that has the account, if in_directory is 1. source_data: its last answer, as JSON.
-- left_source_at: time since which the source does not let the person in. display_name: name in shared rosters.
SET @add_columns = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE accounts ',
        'ADD COLUMN source_name varbinary(255) NOT NULL DEFAULT ''ldap'', ',
        'ADD COLUMN source_data mediumblob, ',
        'ADD COLUMN left_source_at bigint, ',
        'ADD COLUMN display_name mediumblob'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'accounts' AND column_name = 'source_name'
);
PREPARE add_columns FROM @add_columns;
EXECUTE add_columns;
DEALLOCATE PREPARE add_columns;

-- source_name: the source that has the group, if in_directory is 1.
SET @add_columns = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE roster_groups ',
        'ADD COLUMN source_name varbinary(255) NOT NULL DEFAULT ''ldap'''
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'roster_groups' AND column_name = 'source_name'
);
PREPARE add_columns FROM @add_columns;
EXECUTE add_columns;
DEALLOCATE PREPARE add_columns;

-- edited: 1 if the vCard was changed since a source has put its profile into it.
SET @add_columns = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE vcards ',
        'ADD COLUMN edited bigint NOT NULL DEFAULT 0'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'vcards' AND column_name = 'edited'
);
PREPARE add_columns FROM @add_columns;
EXECUTE add_columns;
DEALLOCATE PREPARE add_columns;

-- The password of one device. password_hash: SHA-256; the password is random. password_keys: SCRAM keys, as JSON.
-- password_source: the source at which its user has signed on.
SET @add_columns = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE devices ',
        'ADD COLUMN password_hash mediumblob, ',
        'ADD COLUMN password_keys mediumblob, ',
        'ADD COLUMN password_source varbinary(255), ',
        'ADD COLUMN password_expires_at bigint'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'devices' AND column_name = 'password_hash'
);
PREPARE add_columns FROM @add_columns;
EXECUTE add_columns;
DEALLOCATE PREPARE add_columns;

-- People who have logged in by single sign-on. refresh_token: encrypted; NULL if the provider gave none.
-- confirmed_at: last time at which the provider knew the person.
CREATE TABLE IF NOT EXISTS sign_ons (
    account_id bigint NOT NULL,
    source_name varbinary(255) NOT NULL,
    refresh_token mediumblob,
    confirmed_at bigint NOT NULL,
    PRIMARY KEY (account_id, source_name),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Authorization codes that were used, so that none is used twice.
CREATE TABLE IF NOT EXISTS sign_on_codes (
    code_hash varbinary(32) NOT NULL,
    used_at bigint NOT NULL,
    PRIMARY KEY (code_hash)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Logins at the page for users. source_name: the provider; NULL after a login with a password.
CREATE TABLE IF NOT EXISTS user_sessions (
    token_hash varbinary(32) NOT NULL,
    account_id bigint NOT NULL,
    source_name varbinary(255),
    expires_at bigint NOT NULL,
    PRIMARY KEY (token_hash),
    KEY user_sessions_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Comparisons of the accounts with a source. requests: number of those that administrators have asked for.
-- report: result of the last one, encoded by the server.
CREATE TABLE IF NOT EXISTS source_comparisons (
    host_id bigint NOT NULL,
    source_name varbinary(255) NOT NULL,
    requests bigint NOT NULL,
    report mediumblob,
    PRIMARY KEY (host_id, source_name),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
