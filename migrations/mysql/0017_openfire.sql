-- Data that an import has taken over, so that the next one applies only the changes.
-- name: kind and name of an account, a group, a room or the like. items: keys and digests of its parts, as JSON.
CREATE TABLE IF NOT EXISTS imported_records (
    host_id bigint NOT NULL,
    name varbinary(2600) NOT NULL,
    items longblob NOT NULL,
    PRIMARY KEY (host_id, name),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Values that programs keep for an account through the REST paths of Openfire.
CREATE TABLE IF NOT EXISTS account_values (
    account_id bigint NOT NULL,
    name varbinary(2600) NOT NULL,
    value mediumblob NOT NULL,
    PRIMARY KEY (account_id, name),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The same for a host: system properties of Openfire that have no meaning here.
CREATE TABLE IF NOT EXISTS host_values (
    host_id bigint NOT NULL,
    name varbinary(2600) NOT NULL,
    value mediumblob NOT NULL,
    PRIMARY KEY (host_id, name),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
