-- Data that an import has taken over, so that the next one applies only the changes.
-- name: kind and name of an account, a group, a room or the like. items: keys and digests of its parts, as JSON.
CREATE TABLE imported_records (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    name text COLLATE "C" NOT NULL,
    items bytea NOT NULL,
    PRIMARY KEY (host_id, name)
);

-- Values that programs keep for an account through the REST paths of Openfire.
CREATE TABLE account_values (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    name text COLLATE "C" NOT NULL,
    value text NOT NULL,
    PRIMARY KEY (account_id, name)
);

-- The same for a host: system properties of Openfire that have no meaning here.
CREATE TABLE host_values (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    name text COLLATE "C" NOT NULL,
    value text NOT NULL,
    PRIMARY KEY (host_id, name)
);
