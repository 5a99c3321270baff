-- Addresses outside the roster that a user has written to, and rooms that the user has entered. They count as contacts.
-- written: grows with time, as the id in message_log.
CREATE TABLE correspondents (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text COLLATE "C" NOT NULL,
    written bigint NOT NULL,
    PRIMARY KEY (account_id, jid)
);
