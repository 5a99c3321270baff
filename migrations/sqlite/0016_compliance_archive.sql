-- The compliance archive of a host. Its messages are in message_log, with owner_kind 2.
-- since: time at which it was turned on; NULL while it is off. keep_days: 0 means for ever.
-- Messages of other archives whose IDs are between copy_after and copy_before are still to be copied into it.
CREATE TABLE compliance_archives (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    since bigint,
    keep_days bigint NOT NULL,
    notice text NOT NULL,
    copy_after bigint NOT NULL,
    copy_before bigint NOT NULL,
    PRIMARY KEY (host_id)
);

-- Addresses whose messages are not deleted from the compliance archive. That of the host means all messages.
CREATE TABLE legal_holds (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    address text NOT NULL,
    reason text NOT NULL,
    created_by text NOT NULL,
    created_at bigint NOT NULL,
    PRIMARY KEY (host_id, address)
);

-- Users who were told of the compliance archive. since: its value in compliance_archives at that time.
CREATE TABLE compliance_notices (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    since bigint NOT NULL,
    PRIMARY KEY (account_id)
);
