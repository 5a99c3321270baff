-- Addresses outside the roster that a user has written to, and rooms that the user has entered. They count as contacts.
-- written: grows with time, as the id in message_log.
CREATE TABLE IF NOT EXISTS correspondents (
    account_id bigint NOT NULL,
    jid varbinary(512) NOT NULL,
    written bigint NOT NULL,
    PRIMARY KEY (account_id, jid),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
