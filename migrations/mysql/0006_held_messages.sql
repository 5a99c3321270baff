-- Policies for the messages of strangers, and the messages that they hold.

-- policy: deliver, hold-remote, hold, refuse-remote or refuse. A host without a row delivers.
CREATE TABLE IF NOT EXISTS host_stranger_policies (
    host_id bigint NOT NULL PRIMARY KEY,
    policy varbinary(255) NOT NULL,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- An account without a row has the policy of its host.
CREATE TABLE IF NOT EXISTS account_stranger_policies (
    account_id bigint NOT NULL PRIMARY KEY,
    policy varbinary(255) NOT NULL,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- id: as in message_log, so it has the time. peer: bare JID of the sender. origin: its account or registrable domain.
-- cost: bytes that count against the quota. claim: id of the release that delivers the message now, or 0.
-- noticed_at: time at which the user was told of the message. Until then: the negated time of the last notice, or 0.
CREATE TABLE IF NOT EXISTS held_messages (
    id bigint NOT NULL PRIMARY KEY,
    account_id bigint NOT NULL,
    peer varbinary(2600) NOT NULL,
    origin varbinary(2600) NOT NULL,
    is_remote bigint NOT NULL,
    cost bigint NOT NULL,
    claim bigint NOT NULL,
    noticed_at bigint NOT NULL,
    stanza mediumblob NOT NULL,
    KEY held_messages_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
