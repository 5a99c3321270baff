-- The compliance archive of a host. Its messages are in message_log, with owner_kind 2.
-- since: time at which it was turned on; NULL while it is off. keep_days: 0 means for ever.
-- Messages of other archives whose IDs are between copy_after and copy_before are still to be copied into it.
CREATE TABLE IF NOT EXISTS compliance_archives (
    host_id bigint NOT NULL,
    since bigint,
    keep_days bigint NOT NULL,
    notice mediumblob NOT NULL,
    copy_after bigint NOT NULL,
    copy_before bigint NOT NULL,
    PRIMARY KEY (host_id),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Addresses whose messages are not deleted from the compliance archive. That of the host means all messages.
CREATE TABLE IF NOT EXISTS legal_holds (
    host_id bigint NOT NULL,
    address varbinary(2600) NOT NULL,
    reason mediumblob NOT NULL,
    created_by mediumblob NOT NULL,
    created_at bigint NOT NULL,
    PRIMARY KEY (host_id, address),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Users who were told of the compliance archive. since: its value in compliance_archives at that time.
CREATE TABLE IF NOT EXISTS compliance_notices (
    account_id bigint NOT NULL,
    since bigint NOT NULL,
    PRIMARY KEY (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
