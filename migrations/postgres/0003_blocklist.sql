-- The block list of the server.
-- jid: bare JID, or a domain with its subdomains. is_exempt: 1 if it is not blocked, whatever wider entries and shared
-- lists say. hits: number of refused stanzas and streams.
-- The counter blocklist grows with every change of these tables that affects who is blocked.
CREATE TABLE blocklist (
    jid text COLLATE "C" NOT NULL PRIMARY KEY,
    is_exempt bigint NOT NULL,
    reason text NOT NULL,
    added_by text NOT NULL,
    added_at bigint NOT NULL,
    hits bigint NOT NULL
);

-- Shared block lists (RTBL) that the server follows: nodes of publish-subscribe services.
-- id, version: value of the counter blocklist when the list was added, and at the last change of its entries.
-- host: domain of this server that subscribes. state, detail: result of the last attempt to fetch the list.
-- fetched_at: time of the last answer. due_at: time of the next attempt.
CREATE TABLE shared_blocklists (
    id bigint NOT NULL PRIMARY KEY,
    service text COLLATE "C" NOT NULL,
    node text NOT NULL,
    host text NOT NULL,
    version bigint NOT NULL,
    entries bigint NOT NULL,
    hits bigint NOT NULL,
    state text NOT NULL,
    detail text NOT NULL,
    fetched_at bigint,
    due_at bigint NOT NULL
);

-- hash: SHA-256 of a bare JID or a domain.
CREATE TABLE shared_blocklist_entries (
    list_id bigint NOT NULL REFERENCES shared_blocklists (id) ON DELETE CASCADE,
    hash bytea NOT NULL,
    PRIMARY KEY (list_id, hash)
);

-- Unanswered contact requests, which a block removes.
CREATE INDEX roster_items_requests ON roster_items (account_id, jid) WHERE pending_in IS NOT NULL;
