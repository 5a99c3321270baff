-- Policies for the messages of strangers, and the messages that they hold.

-- policy: deliver, hold-remote, hold, refuse-remote or refuse. A host without a row delivers.
CREATE TABLE host_stranger_policies (
    host_id bigint NOT NULL PRIMARY KEY REFERENCES hosts (id) ON DELETE CASCADE,
    policy text NOT NULL
);

-- An account without a row has the policy of its host.
CREATE TABLE account_stranger_policies (
    account_id bigint NOT NULL PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    policy text NOT NULL
);

-- id: as in message_log, so it has the time. peer: bare JID of the sender. origin: its account or registrable domain.
-- cost: bytes that count against the quota. claim: id of the release that delivers the message now, or 0.
-- noticed_at: time at which the user was told of the message. Until then: the negated time of the last notice, or 0.
CREATE TABLE held_messages (
    id bigint PRIMARY KEY,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    peer text COLLATE "C" NOT NULL,
    origin text COLLATE "C" NOT NULL,
    is_remote bigint NOT NULL,
    cost bigint NOT NULL,
    claim bigint NOT NULL,
    noticed_at bigint NOT NULL,
    stanza bytea NOT NULL
);
CREATE INDEX held_messages_by_account ON held_messages (account_id);
