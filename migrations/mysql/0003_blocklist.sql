-- The block list of the server.
-- jid: bare JID, or a domain with its subdomains. is_exempt: 1 if it is not blocked, whatever wider entries and shared
-- lists say. hits: number of refused stanzas and streams.
-- The counter blocklist grows with every change of these tables that affects who is blocked.
CREATE TABLE IF NOT EXISTS blocklist (
    jid varbinary(2600) NOT NULL PRIMARY KEY,
    is_exempt bigint NOT NULL,
    reason mediumblob NOT NULL,
    added_by mediumblob NOT NULL,
    added_at bigint NOT NULL,
    hits bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Shared block lists (RTBL) that the server follows: nodes of publish-subscribe services.
-- id, version: value of the counter blocklist when the list was added, and at the last change of its entries.
-- host: domain of this server that subscribes. state, detail: result of the last attempt to fetch the list.
-- fetched_at: time of the last answer. due_at: time of the next attempt.
CREATE TABLE IF NOT EXISTS shared_blocklists (
    id bigint NOT NULL PRIMARY KEY,
    service varbinary(2600) NOT NULL,
    node mediumblob NOT NULL,
    host mediumblob NOT NULL,
    version bigint NOT NULL,
    entries bigint NOT NULL,
    hits bigint NOT NULL,
    state mediumblob NOT NULL,
    detail mediumblob NOT NULL,
    fetched_at bigint,
    due_at bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- hash: SHA-256 of a bare JID or a domain.
CREATE TABLE IF NOT EXISTS shared_blocklist_entries (
    list_id bigint NOT NULL,
    hash varbinary(32) NOT NULL,
    PRIMARY KEY (list_id, hash),
    FOREIGN KEY (list_id) REFERENCES shared_blocklists (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
