-- Times are microseconds since 1970-01-01T00:00:00Z, except where a table says otherwise. Flags are 0 or 1.

-- Hosts and accounts --------------------------------------------------------------------------------------------------

-- disabled_at: time when the host was disabled; NULL while it is served.
CREATE TABLE hosts (
    id integer PRIMARY KEY AUTOINCREMENT,
    domain text NOT NULL UNIQUE,
    created_at bigint NOT NULL,
    disabled_at bigint
);

-- AUTOINCREMENT: the number of a deleted account is never used again.
-- last_status: text of the last unavailable presence.
-- credentials_version: number of password changes.
-- in_directory: 1 if the directory (LDAP) of the host knows the account.
-- greeting: number of the last message of the day that the user got; 0: none.
-- welcomed: 1 if the user got the welcome message.
-- skeleton: equal for names that look alike (UTS #39). NULL until a server has computed it.
CREATE TABLE accounts (
    id integer PRIMARY KEY AUTOINCREMENT,
    host_id bigint NOT NULL REFERENCES hosts (id),
    localpart text NOT NULL,
    skeleton text,
    created_at bigint NOT NULL,
    locked bigint NOT NULL DEFAULT 0,
    lock_reason text,
    locked_until bigint,
    last_login bigint,
    last_logout bigint,
    last_status text,
    greeting bigint NOT NULL DEFAULT 0,
    welcomed bigint NOT NULL DEFAULT 0,
    sha1_salt blob,
    sha1_iterations bigint,
    sha1_stored_key blob,
    sha1_server_key blob,
    sha256_salt blob,
    sha256_iterations bigint,
    sha256_stored_key blob,
    sha256_server_key blob,
    credentials_version bigint NOT NULL DEFAULT 0,
    in_directory bigint NOT NULL DEFAULT 0,
    UNIQUE (host_id, localpart)
);
CREATE INDEX accounts_by_skeleton ON accounts (host_id, skeleton);
CREATE INDEX accounts_by_creation ON accounts (host_id, created_at, id);
CREATE INDEX accounts_by_login ON accounts (host_id, COALESCE(last_login, 0), id);

-- Use of a host on one day, in UTC. day: days since 1970. active_accounts: those that logged in. sessions: highest
-- number at the same time.
CREATE TABLE host_statistics (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    day bigint NOT NULL,
    active_accounts bigint NOT NULL,
    new_accounts bigint NOT NULL,
    messages bigint NOT NULL,
    sessions bigint NOT NULL,
    PRIMARY KEY (host_id, day)
) WITHOUT ROWID;

-- Tokens with which clients log in again without a password (XEP-0484).
CREATE TABLE tokens (
    id integer PRIMARY KEY AUTOINCREMENT,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    client text NOT NULL,
    mechanism text NOT NULL,
    secret blob NOT NULL,
    expires_at bigint NOT NULL,
    counter bigint NOT NULL,
    created_at bigint NOT NULL
);
CREATE INDEX tokens_by_client ON tokens (account_id, client);
CREATE INDEX tokens_by_expiry ON tokens (expires_at);

-- Clients that have logged in to an account (XEP-0494).
-- client: id that the client keeps, as in tokens; empty for clients without one.
-- resource: resource of its last session. software: name or URL. name: name of the device.
-- credentials_version: that of the account when the client last used the password; NULL: it never did.
CREATE TABLE devices (
    id integer PRIMARY KEY AUTOINCREMENT,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    client text NOT NULL,
    resource text NOT NULL,
    software text,
    name text,
    credentials_version bigint,
    first_seen bigint NOT NULL,
    last_seen bigint NOT NULL
);
CREATE UNIQUE INDEX devices_by_client ON devices (account_id, client);
CREATE INDEX devices_by_time ON devices (last_seen);

-- Failed logins: one row for each account and time slot of ten minutes, with the last failure in it. Rows of the last
-- hour are kept, and the latest one.
-- slot: time divided by ten minutes.
CREATE TABLE failed_logins (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    slot bigint NOT NULL,
    failures bigint NOT NULL,
    failed_at bigint NOT NULL,
    reason text NOT NULL,
    address text NOT NULL,
    client text,
    PRIMARY KEY (account_id, slot)
) WITHOUT ROWID;
CREATE INDEX failed_logins_by_slot ON failed_logins (slot);

-- Rosters and other data of accounts ----------------------------------------------------------------------------------

-- floor_version: items removed up to this version are no longer listed in roster_items.
CREATE TABLE rosters (
    account_id integer PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    version bigint NOT NULL,
    floor_version bigint NOT NULL
);

CREATE TABLE roster_items (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text NOT NULL,
    name text NOT NULL,
    subscription bigint NOT NULL,
    ask bigint NOT NULL,
    pending_in blob,
    approved bigint NOT NULL,
    groups_text text NOT NULL,
    listed bigint NOT NULL,
    version bigint NOT NULL,
    removed bigint NOT NULL,
    PRIMARY KEY (account_id, jid)
) WITHOUT ROWID;
CREATE INDEX roster_items_by_contact ON roster_items (jid, account_id);

-- Block lists (XEP-0191).
CREATE TABLE blocked (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text NOT NULL,
    PRIMARY KEY (account_id, jid)
) WITHOUT ROWID;

CREATE TABLE vcards (
    account_id integer PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    xml blob NOT NULL
);

-- Push services that tell clients of waiting messages (XEP-0357).
-- resource: resource of the client that uses the service.
-- options: form that the service gets with each notification, in XML; NULL: none.
-- failing_since: time of the first failure after the last success; NULL if there was none.
CREATE TABLE push_services (
    id integer PRIMARY KEY AUTOINCREMENT,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    service text NOT NULL,
    node text NOT NULL,
    resource text NOT NULL,
    options blob,
    failing_since bigint
);
CREATE INDEX push_services_by_account ON push_services (account_id);

-- Reports of spam and abuse by users (XEP-0377). account_id: the reporter. id: also the time, as in message_log.
CREATE TABLE reports (
    id integer PRIMARY KEY,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text NOT NULL,
    reason text NOT NULL,
    report_text text NOT NULL
);
CREATE INDEX reports_by_account ON reports (account_id);

-- Names in vCards, for searches (XEP-0055). The columns _folded have them in lower case.
CREATE TABLE vcard_names (
    account_id integer PRIMARY KEY REFERENCES vcards (account_id) ON DELETE CASCADE,
    first_name text NOT NULL,
    last_name text NOT NULL,
    nickname text NOT NULL,
    email text NOT NULL,
    first_name_folded text NOT NULL,
    last_name_folded text NOT NULL,
    nickname_folded text NOT NULL,
    email_folded text NOT NULL
);

-- Private XML storage (XEP-0049).
CREATE TABLE private_xml (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    namespace text NOT NULL,
    name text NOT NULL,
    xml blob NOT NULL,
    PRIMARY KEY (account_id, namespace, name)
);

-- Publish-subscribe (XEP-0060, XEP-0163) ------------------------------------------------------------------------------

-- owner: bare JID of the account that has the node, or domain of the host whose service has it.
-- account_id, host_id: that account, or the host of that service; the other is NULL.
-- creator: bare JID of the account that created the node.
-- parent_id: collection that contains the node.
-- config: configuration as a data form (XEP-0004); it has only the values that are not the default.
-- version: grows when the configuration or the affiliations change.
-- item_count, item_bytes: number of the node's items, and the size of their payloads.
CREATE TABLE pubsub_nodes (
    id integer PRIMARY KEY AUTOINCREMENT,
    owner text NOT NULL,
    name text NOT NULL,
    account_id bigint REFERENCES accounts (id) ON DELETE CASCADE,
    host_id bigint REFERENCES hosts (id) ON DELETE CASCADE,
    creator text NOT NULL,
    parent_id bigint REFERENCES pubsub_nodes (id) ON DELETE SET NULL,
    config text NOT NULL,
    created_at bigint NOT NULL,
    version bigint NOT NULL,
    item_count bigint NOT NULL,
    item_bytes bigint NOT NULL,
    UNIQUE (owner, name)
);
CREATE INDEX pubsub_nodes_by_account ON pubsub_nodes (account_id);
CREATE INDEX pubsub_nodes_by_host ON pubsub_nodes (host_id);
CREATE INDEX pubsub_nodes_by_creator ON pubsub_nodes (creator);
CREATE INDEX pubsub_nodes_by_parent ON pubsub_nodes (parent_id);

-- ordinal: grows with each publication. An item that is published again gets a new one.
-- size: bytes of the payload.
CREATE TABLE pubsub_items (
    ordinal integer PRIMARY KEY AUTOINCREMENT,
    node_id bigint NOT NULL REFERENCES pubsub_nodes (id) ON DELETE CASCADE,
    item_id text NOT NULL,
    publisher text NOT NULL,
    published_at bigint NOT NULL,
    expires_at bigint,
    size bigint NOT NULL,
    payload blob NOT NULL,
    UNIQUE (node_id, item_id)
);
CREATE INDEX pubsub_items_by_ordinal ON pubsub_items (node_id, ordinal);
CREATE INDEX pubsub_items_by_expiry ON pubsub_items (expires_at) WHERE expires_at IS NOT NULL;

-- jid: bare JID.
CREATE TABLE pubsub_affiliations (
    node_id bigint NOT NULL REFERENCES pubsub_nodes (id) ON DELETE CASCADE,
    jid text NOT NULL,
    affiliation text NOT NULL,
    PRIMARY KEY (node_id, jid)
) WITHOUT ROWID;
CREATE INDEX pubsub_affiliations_by_jid ON pubsub_affiliations (jid);

-- jid: address that gets the notifications. subscriber: its bare JID.
CREATE TABLE pubsub_subscriptions (
    node_id bigint NOT NULL REFERENCES pubsub_nodes (id) ON DELETE CASCADE,
    jid text NOT NULL,
    subscriber text NOT NULL,
    state text NOT NULL,
    options text NOT NULL,
    created_at bigint NOT NULL,
    PRIMARY KEY (node_id, jid)
) WITHOUT ROWID;
CREATE INDEX pubsub_subscriptions_by_subscriber ON pubsub_subscriptions (subscriber, node_id);

-- Groups of a host's accounts -----------------------------------------------------------------------------------------

-- shown_to: accounts whose rosters show the members: nobody, members, host (every account of the host) or groups
-- (members, and members of the groups in roster_group_viewers).
-- version: value of the counter 'groups' at the last change of the group, its members or its viewers.
-- in_directory: 1 if the group comes from the directory (LDAP) of the host.
CREATE TABLE roster_groups (
    id integer PRIMARY KEY AUTOINCREMENT,
    host_id bigint NOT NULL REFERENCES hosts (id),
    name text NOT NULL,
    display_name text NOT NULL,
    description text NOT NULL,
    shown_to text NOT NULL,
    version bigint NOT NULL,
    created_at bigint NOT NULL,
    in_directory bigint NOT NULL DEFAULT 0,
    UNIQUE (host_id, name)
);

CREATE TABLE roster_group_members (
    group_id bigint NOT NULL REFERENCES roster_groups (id) ON DELETE CASCADE,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    is_admin bigint NOT NULL,
    PRIMARY KEY (group_id, account_id)
) WITHOUT ROWID;
CREATE INDEX roster_group_members_by_account ON roster_group_members (account_id);

CREATE TABLE roster_group_viewers (
    group_id bigint NOT NULL REFERENCES roster_groups (id) ON DELETE CASCADE,
    viewer_id bigint NOT NULL REFERENCES roster_groups (id) ON DELETE CASCADE,
    PRIMARY KEY (group_id, viewer_id)
) WITHOUT ROWID;
CREATE INDEX roster_group_viewers_by_viewer ON roster_group_viewers (viewer_id);

-- Messages ------------------------------------------------------------------------------------------------------------

-- The message log: offline storage and archive. One row for each message and owner.
-- id: grows with time. Also the stanza ID of the message (XEP-0359).
-- owner_kind: 0 account, 1 room. owner_id: ID of the account or room.
-- peer, peer_resource: bare JID of the other party, and its resource; empty if it has none.
-- direction: 0 the owner received it, 1 the owner sent it.
-- archived: 1 if the row stays after the delivery, 0 if it is deleted then.
-- delivered: 0 if the message waits for its owner (offline message).
-- There is no foreign key, because its check would cost more than the insert. Rows of a deleted account are deleted
-- with it, and its ID is never used again.
CREATE TABLE message_log (
    id integer PRIMARY KEY,
    owner_kind bigint NOT NULL,
    owner_id bigint NOT NULL,
    peer text NOT NULL,
    peer_resource text NOT NULL,
    direction bigint NOT NULL,
    stanza blob NOT NULL,
    archived bigint NOT NULL,
    delivered bigint NOT NULL,
    expires_at bigint
);
-- Each row is in at least one of the first two indexes. SQLite appends the id to all.
CREATE INDEX message_log_undelivered ON message_log (owner_kind, owner_id) WHERE delivered = 0;
CREATE INDEX message_log_archive ON message_log (owner_kind, owner_id) WHERE archived = 1;
CREATE INDEX message_log_by_peer ON message_log (owner_kind, owner_id, peer) WHERE archived = 1;
CREATE INDEX message_log_by_expiry ON message_log (expires_at) WHERE expires_at IS NOT NULL;

-- Words of archived messages, for searches (XEP-0431). The row ID is that of the message. The counter message_words has
-- the ID up to which messages are in this index.
CREATE VIRTUAL TABLE message_words USING fts5 (
    words, content = '', contentless_delete = 1, detail = 'none', tokenize = "ascii tokenchars '_'"
);

-- Messages that users want in their archives, or not (XEP-0441).
-- jid: other party of the messages; empty: rule for all others. rule: always, never or roster.
CREATE TABLE archive_rules (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    jid text NOT NULL,
    rule text NOT NULL,
    PRIMARY KEY (account_id, jid)
) WITHOUT ROWID;

-- Limits for the archives of a host's accounts, and of single accounts. NULL: as for the host, or as the properties
-- archive.keep_days and archive.max_messages say. 0: no limit.
CREATE TABLE archive_host_limits (
    host_id integer PRIMARY KEY REFERENCES hosts (id) ON DELETE CASCADE,
    max_days bigint,
    max_messages bigint
);

CREATE TABLE archive_account_limits (
    account_id integer PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    max_days bigint,
    max_messages bigint
);

-- Uploaded files and invitations --------------------------------------------------------------------------------------

-- Uploaded files (XEP-0363).
-- id: random part of the file's address.
-- account_id: the account that uploaded it. NULL if that was deleted; then the file is deleted soon.
-- place: store that has the content: directory, database or s3.
-- is_complete: 0 during the upload.
CREATE TABLE files (
    id text PRIMARY KEY,
    account_id bigint REFERENCES accounts (id) ON DELETE SET NULL,
    name text NOT NULL,
    media_type text NOT NULL,
    bytes bigint NOT NULL,
    place text NOT NULL,
    is_complete bigint NOT NULL,
    created_at bigint NOT NULL,
    expires_at bigint NOT NULL
);
CREATE INDEX files_by_account ON files (account_id, created_at);
CREATE INDEX files_by_expiry ON files (expires_at);
CREATE INDEX files_by_size ON files (bytes);

-- Contents of the files whose place is the database, in pieces of 256 KiB.
CREATE TABLE file_pieces (
    file_id text NOT NULL REFERENCES files (id) ON DELETE CASCADE,
    number bigint NOT NULL,
    content blob NOT NULL,
    PRIMARY KEY (file_id, number)
);

-- Invitations: links with which people create an account, add a contact or set a new password.
-- token_hash: SHA-256 of the token in the link. The token itself is not stored.
-- made_by: who made the invitation, for the list.
-- purpose: account, contact or password.
-- localpart: name of the new account, reserved until expires_at. NULL: the invited person chooses one.
-- account_id: account that becomes a contact of the invited people, or whose password is set.
-- uses: how often the invitation can still be used.
CREATE TABLE invitations (
    id integer PRIMARY KEY AUTOINCREMENT,
    token_hash blob NOT NULL UNIQUE,
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    made_by text NOT NULL,
    purpose text NOT NULL,
    localpart text,
    account_id bigint REFERENCES accounts (id) ON DELETE CASCADE,
    uses bigint NOT NULL,
    created_at bigint NOT NULL,
    expires_at bigint NOT NULL
);
CREATE INDEX invitations_by_name ON invitations (host_id, localpart);
CREATE INDEX invitations_by_account ON invitations (account_id);
CREATE INDEX invitations_by_expiry ON invitations (expires_at);

-- Groups that the invited people join.
CREATE TABLE invitation_groups (
    invitation_id bigint NOT NULL REFERENCES invitations (id) ON DELETE CASCADE,
    group_id bigint NOT NULL REFERENCES roster_groups (id) ON DELETE CASCADE,
    PRIMARY KEY (invitation_id, group_id)
) WITHOUT ROWID;
CREATE INDEX invitation_groups_by_group ON invitation_groups (group_id);

-- Chat rooms ----------------------------------------------------------------------------------------------------------

-- Rooms (XEP-0045), at a subdomain of their host.
-- name: localpart of the address. title: name for people; title_folded has it in lower case.
-- settings: the submitted configuration form, as XML.
-- creator: bare JID of the first owner, whose maximum the room counts for. Empty if that account was deleted.
-- is_persistent: 0 if the room ends when the last occupant leaves.
-- is_locked: 1 until the creator has accepted or changed the configuration.
-- subject: the message that set the subject, as XML. avatar: the vCard, as XML.
-- destroyed_at: NULL while the room exists. Afterwards the row keeps others from taking the address for some time.
-- alternate: address of the room that replaces a destroyed one.
CREATE TABLE rooms (
    id integer PRIMARY KEY AUTOINCREMENT,
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    name text NOT NULL,
    title text NOT NULL,
    title_folded text NOT NULL,
    settings blob NOT NULL,
    creator text NOT NULL,
    is_public bigint NOT NULL,
    is_persistent bigint NOT NULL,
    is_locked bigint NOT NULL,
    subject blob,
    avatar blob,
    created_at bigint NOT NULL,
    destroyed_at bigint,
    alternate text,
    UNIQUE (host_id, name)
);
CREATE INDEX rooms_by_publicity ON rooms (host_id, is_public, name);
CREATE INDEX rooms_by_destruction ON rooms (destroyed_at) WHERE destroyed_at IS NOT NULL;
CREATE INDEX rooms_by_creator ON rooms (creator);

-- Affiliations and reserved nicknames.
-- jid: bare JID, or a domain whose users are all banned.
-- affiliation: owner, admin, member or outcast; none for a user who is not banned although the domain is.
CREATE TABLE room_affiliations (
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    jid text NOT NULL,
    affiliation text NOT NULL,
    nick text,
    reason text,
    PRIMARY KEY (room_id, jid)
) WITHOUT ROWID;
CREATE INDEX room_affiliations_by_jid ON room_affiliations (jid, affiliation);

-- Titles of people in rooms (XEP-0317). jid: bare JID. number: position among the titles of this user.
CREATE TABLE room_hats (
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    jid text NOT NULL,
    number bigint NOT NULL,
    uri text NOT NULL,
    title text NOT NULL,
    PRIMARY KEY (room_id, jid, number)
) WITHOUT ROWID;
CREATE INDEX room_hats_by_jid ON room_hats (jid);

-- People who were in rooms, for administrators. jid: bare JID. nick: nickname.
-- seen_at: time of leaving; while is_present is 1, the last time at which the room has confirmed the visit.
CREATE TABLE room_visits (
    id integer PRIMARY KEY AUTOINCREMENT,
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    jid text NOT NULL,
    nick text NOT NULL,
    entered_at bigint NOT NULL,
    seen_at bigint NOT NULL,
    is_present bigint NOT NULL
);
CREATE INDEX room_visits_by_room ON room_visits (room_id, id);
CREATE INDEX room_visits_by_presence ON room_visits (room_id, is_present, jid);
CREATE INDEX room_visits_by_time ON room_visits (seen_at);

-- Groups whose members have an affiliation with a room: owner, admin or member.
CREATE TABLE room_groups (
    room_id bigint NOT NULL REFERENCES rooms (id) ON DELETE CASCADE,
    group_id bigint NOT NULL REFERENCES roster_groups (id) ON DELETE CASCADE,
    affiliation text NOT NULL,
    PRIMARY KEY (room_id, group_id)
) WITHOUT ROWID;
CREATE INDEX room_groups_by_group ON room_groups (group_id);

-- Groups whose members own all rooms of their host.
CREATE TABLE room_administrators (
    group_id integer PRIMARY KEY REFERENCES roster_groups (id) ON DELETE CASCADE
);

-- Properties and secrets ----------------------------------------------------------------------------------------------

-- scope: name of a node; empty for the whole cluster.
-- is_sealed: the value is encrypted with a key that is not in the database, and written in base64.
CREATE TABLE properties (
    scope text NOT NULL,
    name text NOT NULL,
    value text NOT NULL,
    is_sealed bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (scope, name)
);

CREATE TABLE property_changes (
    id integer PRIMARY KEY AUTOINCREMENT,
    changed_at bigint NOT NULL,
    actor text NOT NULL,
    scope text NOT NULL,
    name text NOT NULL,
    value_before text,
    value_after text
);
CREATE INDEX property_changes_by_time ON property_changes (changed_at);
CREATE INDEX property_changes_by_name ON property_changes (name, id);

CREATE TABLE secrets (
    name text PRIMARY KEY,
    value blob NOT NULL
);

-- A counter grows with every change of its subject, so that all servers notice the change.
-- lookalikes: Unicode version of all skeletons, for example 180000 for 18.0.0.
CREATE TABLE counters (
    name text PRIMARY KEY,
    value bigint NOT NULL
);
INSERT INTO counters (name, value) VALUES
    ('administrators', 0), ('certificates', 0), ('groups', 0), ('lookalikes', 0), ('message_words', 0), ('properties', 0);

-- Cluster and servers -------------------------------------------------------------------------------------------------

-- The current cluster: one row with id 1. Times are milliseconds since 1970 by the database's clock. Only this clock
-- decides when a lease ends and when a server counts as dead.
-- group_id: 16 bytes. lease_until: 0 while no server holds the lease.
-- members: number@server of processes, separated by commas. version: grows with every change except a renewal.
CREATE TABLE cluster (
    id integer PRIMARY KEY,
    epoch bigint NOT NULL,
    group_id blob NOT NULL,
    lease_seq bigint NOT NULL,
    lease_until bigint NOT NULL,
    members text NOT NULL,
    next_node_id bigint NOT NULL,
    version bigint NOT NULL
);
INSERT INTO cluster (id, epoch, group_id, lease_seq, lease_until, members, next_node_id, version)
    VALUES (1, 0, x'00000000000000000000000000000000', 0, 0, '', 1, 0);

-- Servers that share this database, clustered or not: one row for each running process. Times as in cluster.
-- link_key: hash of the process's public key. The cluster accepts only processes whose key is here.
-- slow_cause: 0 if the server is not slow, 1 processor, 2 database. slow_since: in microseconds, by the server's clock.
CREATE TABLE cluster_node (
    id bigint PRIMARY KEY,
    server_key text NOT NULL,
    name text NOT NULL,
    addresses text NOT NULL,
    version text NOT NULL,
    protocol_min bigint NOT NULL,
    protocol_max bigint NOT NULL,
    link_key blob NOT NULL,
    status bigint NOT NULL,
    registered_at bigint NOT NULL,
    heartbeat_at bigint NOT NULL,
    slow_cause bigint NOT NULL DEFAULT 0,
    slow_since bigint NOT NULL DEFAULT 0
);
CREATE INDEX cluster_node_by_server ON cluster_node (server_key);

-- Ids that each server had, the present one included. So a link with an old id still leads to the server.
CREATE TABLE server_ids (
    id bigint PRIMARY KEY,
    server_key text NOT NULL
);

-- Resource usage and traffic of each server, one row for each minute of the last day.
-- cpu_permille: of one core. stanzas_in, stanzas_out: in that minute. The waits are averages.
CREATE TABLE node_history (
    server_key text NOT NULL,
    at bigint NOT NULL,
    memory_bytes bigint NOT NULL,
    cpu_permille bigint NOT NULL,
    tasks bigint NOT NULL,
    threads bigint NOT NULL,
    descriptors bigint NOT NULL,
    connections bigint NOT NULL,
    sessions bigint NOT NULL,
    stanzas_in bigint NOT NULL,
    stanzas_out bigint NOT NULL,
    processor_wait_micros bigint NOT NULL,
    database_wait_micros bigint NOT NULL,
    PRIMARY KEY (server_key, at)
) WITHOUT ROWID;
CREATE INDEX node_history_by_time ON node_history (at);

-- Administrators ------------------------------------------------------------------------------------------------------

-- role: owner, host (of the host in host_id) or read-only.
CREATE TABLE administrators (
    account_id integer PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    role text NOT NULL,
    host_id bigint REFERENCES hosts (id),
    granted_at bigint NOT NULL,
    granted_by text NOT NULL
);

-- Logins at the console. token_hash: SHA-256 of the token; the token itself is not stored.
-- verified_at: time of the last correct password or code.
CREATE TABLE console_sessions (
    token_hash blob PRIMARY KEY,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    address text NOT NULL,
    created_at bigint NOT NULL,
    used_at bigint NOT NULL,
    verified_at bigint NOT NULL
);
CREATE INDEX console_sessions_by_account ON console_sessions (account_id);

-- Warnings of the console that an administrator has dismissed.
-- warning: hash of its text, so that a changed warning is shown again.
CREATE TABLE dismissed_warnings (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    warning text NOT NULL,
    dismissed_at bigint NOT NULL,
    PRIMARY KEY (account_id, warning)
) WITHOUT ROWID;

-- Serious warnings that administrators got as a message.
-- warning: hash of its text, so that a changed warning is sent again. seen_at: when it was last there.
CREATE TABLE reported_warnings (
    warning text NOT NULL PRIMARY KEY,
    seen_at bigint NOT NULL
) WITHOUT ROWID;

-- Logins at the console with a correct password that still need the code of the second factor.
CREATE TABLE console_pending_logins (
    token_hash blob PRIMARY KEY,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    address text NOT NULL,
    created_at bigint NOT NULL
);
CREATE INDEX console_pending_logins_by_account ON console_pending_logins (account_id);

-- Second factors (RFC 6238). confirmed_at: NULL until the first correct code.
-- last_step: time step of the last accepted code. No code is accepted twice.
-- attempts: wrong codes since the last correct one. No code is accepted before retry_at.
CREATE TABLE second_factors (
    account_id integer PRIMARY KEY REFERENCES accounts (id) ON DELETE CASCADE,
    secret blob NOT NULL,
    made_at bigint NOT NULL,
    confirmed_at bigint,
    last_step bigint NOT NULL,
    attempts bigint NOT NULL,
    retry_at bigint NOT NULL
);

-- Codes that replace the second factor once. code_hash: SHA-256 of the code.
CREATE TABLE recovery_codes (
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    code_hash blob NOT NULL,
    PRIMARY KEY (account_id, code_hash)
);

-- Tokens for the REST API. token_hash: SHA-256 of the token. role, host_id: as in administrators.
-- expires_at: NULL if the token never expires. used_at: NULL until it is used.
CREATE TABLE api_tokens (
    name text PRIMARY KEY,
    token_hash blob NOT NULL UNIQUE,
    account_id bigint NOT NULL REFERENCES accounts (id) ON DELETE CASCADE,
    role text NOT NULL,
    host_id bigint REFERENCES hosts (id),
    created_at bigint NOT NULL,
    expires_at bigint,
    used_at bigint
);
CREATE INDEX api_tokens_by_account ON api_tokens (account_id);

-- Actions of operators. outcome: NULL while an action runs. It stays NULL if the server fails meanwhile.
CREATE TABLE audit_log (
    id bigint PRIMARY KEY,
    done_at bigint NOT NULL,
    actor text NOT NULL,
    address text,
    node text NOT NULL,
    action text NOT NULL,
    target text NOT NULL,
    value_before text,
    value_after text,
    outcome text
);
CREATE INDEX audit_log_by_time ON audit_log (done_at);

-- Certificates --------------------------------------------------------------------------------------------------------

-- Certificates for all servers that share this database.
-- sealed_key: private key, encrypted with a key that is not in the database. source: acme, or import by an operator.
CREATE TABLE certificates (
    host_id integer PRIMARY KEY REFERENCES hosts (id) ON DELETE CASCADE,
    chain text NOT NULL,
    sealed_key blob NOT NULL,
    source text NOT NULL,
    stored_at bigint NOT NULL
);

-- Accounts at certificate authorities (RFC 8555 §7.3), and who agreed to their terms.
CREATE TABLE acme_accounts (
    directory text PRIMARY KEY,
    terms text NOT NULL,
    agreed_by text NOT NULL,
    agreed_at bigint NOT NULL,
    sealed_credentials blob
);

-- State of the orders for each host.
-- next_at: time of the next automatic attempt. held_until: the authority allows no attempt before this time, not even
-- one that an operator requests.
-- requested_at: time when an operator requested an order.
-- claim: server that processes the order until claimed_until (milliseconds by the database's clock).
CREATE TABLE acme_orders (
    host_id integer PRIMARY KEY REFERENCES hosts (id) ON DELETE CASCADE,
    failures bigint NOT NULL,
    failed_at bigint,
    error text,
    next_at bigint NOT NULL,
    held_until bigint NOT NULL,
    requested_at bigint,
    claim text NOT NULL,
    claimed_until bigint NOT NULL
);

-- Answers to challenges of the authority (RFC 8555 §8.3). Any server can give them.
CREATE TABLE acme_challenges (
    token text PRIMARY KEY,
    answer text NOT NULL,
    expires_at bigint NOT NULL
);
