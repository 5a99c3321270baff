-- Backups that the servers have made, and attempts that have failed.
-- name: that of the file. server: name of the server that made it. place: a directory, or s3:// and a bucket.
-- bytes: NULL until the file is complete. checked_at: last time at which it was read back and found undamaged.
-- failure: the reason, encoded by the server. busy_until: a server works on it, and renews this time meanwhile.
CREATE TABLE backups (
    name text COLLATE "C" NOT NULL PRIMARY KEY,
    started_at bigint NOT NULL,
    server text NOT NULL,
    place text NOT NULL,
    is_scheduled bigint NOT NULL,
    has_files bigint NOT NULL,
    bytes bigint,
    checked_at bigint,
    failure bytea,
    busy_until bigint
);

-- The last restores of single accounts and rooms. outcome: encoded by the server; NULL until the end.
CREATE TABLE backup_restores (
    started_at bigint NOT NULL PRIMARY KEY,
    backup_name text NOT NULL,
    address text NOT NULL,
    outcome bytea,
    busy_until bigint NOT NULL
);
