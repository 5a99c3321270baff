-- Times are microseconds since 1970-01-01T00:00:00Z, except where a table says otherwise. Flags are 0 or 1.
-- Texts are stored as bytes (UTF-8). MySQL's text collations ignore case or trailing spaces, and allow only a
-- quarter of the length in keys. All statements can run again after an interrupted migration.

-- Hosts and accounts --------------------------------------------------------------------------------------------------

-- disabled_at: time when the host was disabled; NULL while it is served.
CREATE TABLE IF NOT EXISTS hosts (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    domain varbinary(1023) NOT NULL UNIQUE,
    created_at bigint NOT NULL,
    disabled_at bigint
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- AUTO_INCREMENT: the number of a deleted account is never used again.
-- last_status: text of the last unavailable presence.
-- credentials_version: number of password changes.
-- in_directory: 1 if the directory (LDAP) of the host knows the account.
-- greeting: number of the last message of the day that the user got; 0: none.
-- welcomed: 1 if the user got the welcome message.
-- skeleton: equal for names that look alike (UTS #39). NULL until a server has computed it.
CREATE TABLE IF NOT EXISTS accounts (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    host_id bigint NOT NULL,
    localpart varbinary(1023) NOT NULL,
    skeleton varbinary(1023),
    created_at bigint NOT NULL,
    locked bigint NOT NULL DEFAULT 0,
    lock_reason mediumblob,
    locked_until bigint,
    last_login bigint,
    last_logout bigint,
    last_status mediumblob,
    greeting bigint NOT NULL DEFAULT 0,
    welcomed bigint NOT NULL DEFAULT 0,
    sha1_salt mediumblob,
    sha1_iterations bigint,
    sha1_stored_key mediumblob,
    sha1_server_key mediumblob,
    sha256_salt mediumblob,
    sha256_iterations bigint,
    sha256_stored_key mediumblob,
    sha256_server_key mediumblob,
    credentials_version bigint NOT NULL DEFAULT 0,
    in_directory bigint NOT NULL DEFAULT 0,
    UNIQUE KEY accounts_by_name (host_id, localpart),
    KEY accounts_by_skeleton (host_id, skeleton),
    KEY accounts_by_creation (host_id, created_at, id),
    KEY accounts_by_login (host_id, last_login, id),
    FOREIGN KEY (host_id) REFERENCES hosts (id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Use of a host on one day, in UTC. day: days since 1970. active_accounts: those that logged in. sessions: highest
-- number at the same time.
CREATE TABLE IF NOT EXISTS host_statistics (
    host_id bigint NOT NULL,
    day bigint NOT NULL,
    active_accounts bigint NOT NULL,
    new_accounts bigint NOT NULL,
    messages bigint NOT NULL,
    sessions bigint NOT NULL,
    PRIMARY KEY (host_id, day),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Tokens with which clients log in again without a password (XEP-0484).
CREATE TABLE IF NOT EXISTS tokens (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    account_id bigint NOT NULL,
    client varbinary(1023) NOT NULL,
    mechanism varbinary(255) NOT NULL,
    secret mediumblob NOT NULL,
    expires_at bigint NOT NULL,
    counter bigint NOT NULL,
    created_at bigint NOT NULL,
    KEY tokens_by_client (account_id, client),
    KEY tokens_by_expiry (expires_at),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Clients that have logged in to an account (XEP-0494).
-- client: id that the client keeps, as in tokens; empty for clients without one.
-- resource: resource of its last session. software: name or URL. name: name of the device.
-- credentials_version: that of the account when the client last used the password; NULL: it never did.
CREATE TABLE IF NOT EXISTS devices (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    account_id bigint NOT NULL,
    client varbinary(1023) NOT NULL,
    resource varbinary(1023) NOT NULL,
    software mediumblob,
    name mediumblob,
    credentials_version bigint,
    first_seen bigint NOT NULL,
    last_seen bigint NOT NULL,
    UNIQUE KEY devices_by_client (account_id, client),
    KEY devices_by_time (last_seen),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Failed logins: one row for each account and time slot of ten minutes, with the last failure in it. Rows of the last
-- hour are kept, and the latest one.
-- slot: time divided by ten minutes.
CREATE TABLE IF NOT EXISTS failed_logins (
    account_id bigint NOT NULL,
    slot bigint NOT NULL,
    failures bigint NOT NULL,
    failed_at bigint NOT NULL,
    reason varbinary(64) NOT NULL,
    address varbinary(64) NOT NULL,
    client varbinary(1023),
    PRIMARY KEY (account_id, slot),
    KEY failed_logins_by_slot (slot),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Rosters and other data of accounts ----------------------------------------------------------------------------------

-- floor_version: items removed up to this version are no longer listed in roster_items.
CREATE TABLE IF NOT EXISTS rosters (
    account_id bigint NOT NULL PRIMARY KEY,
    version bigint NOT NULL,
    floor_version bigint NOT NULL,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS roster_items (
    account_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    name mediumblob NOT NULL,
    subscription bigint NOT NULL,
    ask bigint NOT NULL,
    pending_in mediumblob,
    approved bigint NOT NULL,
    groups_text mediumblob NOT NULL,
    listed bigint NOT NULL,
    version bigint NOT NULL,
    removed bigint NOT NULL,
    PRIMARY KEY (account_id, jid),
    KEY roster_items_by_contact (jid, account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Block lists (XEP-0191).
CREATE TABLE IF NOT EXISTS blocked (
    account_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    PRIMARY KEY (account_id, jid),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS vcards (
    account_id bigint NOT NULL PRIMARY KEY,
    xml mediumblob NOT NULL,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Push services that tell clients of waiting messages (XEP-0357).
-- resource: resource of the client that uses the service.
-- options: form that the service gets with each notification, in XML; NULL: none.
-- failing_since: time of the first failure after the last success; NULL if there was none.
CREATE TABLE IF NOT EXISTS push_services (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    account_id bigint NOT NULL,
    service varbinary(2600) NOT NULL,
    node varbinary(1023) NOT NULL,
    resource varbinary(1023) NOT NULL,
    options mediumblob,
    failing_since bigint,
    KEY push_services_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Reports of spam and abuse by users (XEP-0377). account_id: the reporter. id: also the time, as in message_log.
CREATE TABLE IF NOT EXISTS reports (
    id bigint NOT NULL PRIMARY KEY,
    account_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    reason varbinary(255) NOT NULL,
    report_text mediumblob NOT NULL,
    KEY reports_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Names in vCards, for searches (XEP-0055). The columns _folded have them in lower case.
CREATE TABLE IF NOT EXISTS vcard_names (
    account_id bigint NOT NULL PRIMARY KEY,
    first_name varbinary(255) NOT NULL,
    last_name varbinary(255) NOT NULL,
    nickname varbinary(255) NOT NULL,
    email varbinary(255) NOT NULL,
    first_name_folded varbinary(255) NOT NULL,
    last_name_folded varbinary(255) NOT NULL,
    nickname_folded varbinary(255) NOT NULL,
    email_folded varbinary(255) NOT NULL,
    FOREIGN KEY (account_id) REFERENCES vcards (account_id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Private XML storage (XEP-0049).
CREATE TABLE IF NOT EXISTS private_xml (
    account_id bigint NOT NULL,
    namespace varbinary(1023) NOT NULL,
    name varbinary(1023) NOT NULL,
    xml mediumblob NOT NULL,
    PRIMARY KEY (account_id, namespace, name),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Publish-subscribe (XEP-0060, XEP-0163) ------------------------------------------------------------------------------

-- owner: bare JID of the account that has the node, or domain of the host whose service has it.
-- account_id, host_id: that account, or the host of that service; the other is NULL.
-- creator: bare JID of the account that created the node.
-- parent_id: collection that contains the node.
-- config: configuration as a data form (XEP-0004); it has only the values that are not the default.
-- version: grows when the configuration or the affiliations change.
-- item_count, item_bytes: number of the node's items, and the size of their payloads.
CREATE TABLE IF NOT EXISTS pubsub_nodes (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    owner varbinary(1600) NOT NULL,
    name varbinary(1023) NOT NULL,
    account_id bigint,
    host_id bigint,
    creator varbinary(2600) NOT NULL,
    parent_id bigint,
    config mediumblob NOT NULL,
    created_at bigint NOT NULL,
    version bigint NOT NULL,
    item_count bigint NOT NULL,
    item_bytes bigint NOT NULL,
    UNIQUE KEY pubsub_nodes_by_name (owner, name),
    KEY pubsub_nodes_by_account (account_id),
    KEY pubsub_nodes_by_host (host_id),
    KEY pubsub_nodes_by_creator (creator),
    KEY pubsub_nodes_by_parent (parent_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE,
    FOREIGN KEY (parent_id) REFERENCES pubsub_nodes (id) ON DELETE SET NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- ordinal: grows with each publication. An item that is published again gets a new one.
-- size: bytes of the payload.
CREATE TABLE IF NOT EXISTS pubsub_items (
    ordinal bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    node_id bigint NOT NULL,
    item_id varbinary(2600) NOT NULL,
    publisher varbinary(3071) NOT NULL,
    published_at bigint NOT NULL,
    expires_at bigint,
    size bigint NOT NULL,
    payload mediumblob NOT NULL,
    UNIQUE KEY pubsub_items_by_id (node_id, item_id),
    KEY pubsub_items_by_ordinal (node_id, ordinal),
    KEY pubsub_items_by_expiry (expires_at),
    FOREIGN KEY (node_id) REFERENCES pubsub_nodes (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- jid: bare JID.
CREATE TABLE IF NOT EXISTS pubsub_affiliations (
    node_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    affiliation varbinary(16) NOT NULL,
    PRIMARY KEY (node_id, jid),
    KEY pubsub_affiliations_by_jid (jid),
    FOREIGN KEY (node_id) REFERENCES pubsub_nodes (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- jid: address that gets the notifications. subscriber: its bare JID.
CREATE TABLE IF NOT EXISTS pubsub_subscriptions (
    node_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    subscriber varbinary(2600) NOT NULL,
    state varbinary(16) NOT NULL,
    options varbinary(255) NOT NULL,
    created_at bigint NOT NULL,
    PRIMARY KEY (node_id, jid),
    KEY pubsub_subscriptions_by_subscriber (subscriber, node_id),
    FOREIGN KEY (node_id) REFERENCES pubsub_nodes (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Groups of a host's accounts -----------------------------------------------------------------------------------------

-- shown_to: accounts whose rosters show the members: nobody, members, host (every account of the host) or groups
-- (members, and members of the groups in roster_group_viewers).
-- version: value of the counter 'groups' at the last change of the group, its members or its viewers.
-- in_directory: 1 if the group comes from the directory (LDAP) of the host.
CREATE TABLE IF NOT EXISTS roster_groups (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    host_id bigint NOT NULL,
    name varbinary(1023) NOT NULL,
    display_name mediumblob NOT NULL,
    description mediumblob NOT NULL,
    shown_to varbinary(16) NOT NULL,
    version bigint NOT NULL,
    created_at bigint NOT NULL,
    in_directory bigint NOT NULL DEFAULT 0,
    UNIQUE KEY roster_groups_by_name (host_id, name),
    FOREIGN KEY (host_id) REFERENCES hosts (id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS roster_group_members (
    group_id bigint NOT NULL,
    account_id bigint NOT NULL,
    is_admin bigint NOT NULL,
    PRIMARY KEY (group_id, account_id),
    KEY roster_group_members_by_account (account_id),
    FOREIGN KEY (group_id) REFERENCES roster_groups (id) ON DELETE CASCADE,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS roster_group_viewers (
    group_id bigint NOT NULL,
    viewer_id bigint NOT NULL,
    PRIMARY KEY (group_id, viewer_id),
    KEY roster_group_viewers_by_viewer (viewer_id),
    FOREIGN KEY (group_id) REFERENCES roster_groups (id) ON DELETE CASCADE,
    FOREIGN KEY (viewer_id) REFERENCES roster_groups (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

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
-- MySQL has no partial indexes. So each index has all rows. InnoDB appends the id to them.
CREATE TABLE IF NOT EXISTS message_log (
    id bigint NOT NULL PRIMARY KEY,
    owner_kind bigint NOT NULL,
    owner_id bigint NOT NULL,
    peer varbinary(2600) NOT NULL,
    peer_resource varbinary(1023) NOT NULL,
    direction bigint NOT NULL,
    stanza mediumblob NOT NULL,
    archived bigint NOT NULL,
    delivered bigint NOT NULL,
    expires_at bigint,
    KEY message_log_undelivered (owner_kind, owner_id, delivered),
    KEY message_log_archive (owner_kind, owner_id, archived),
    KEY message_log_by_peer (owner_kind, owner_id, archived, peer),
    KEY message_log_by_expiry (expires_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Words of archived messages, for searches (XEP-0431). id: that of the message. The counter message_words has the ID up
-- to which messages are in this index.
CREATE TABLE IF NOT EXISTS message_words (
    id bigint NOT NULL PRIMARY KEY,
    words mediumtext CHARACTER SET latin1 COLLATE latin1_general_ci NOT NULL,
    FULLTEXT KEY message_words_index (words)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Messages that users want in their archives, or not (XEP-0441).
-- jid: other party of the messages; empty: rule for all others. rule: always, never or roster.
CREATE TABLE IF NOT EXISTS archive_rules (
    account_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    rule varbinary(255) NOT NULL,
    PRIMARY KEY (account_id, jid),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Limits for the archives of a host's accounts, and of single accounts. NULL: as for the host, or as the properties
-- archive.keep_days and archive.max_messages say. 0: no limit.
CREATE TABLE IF NOT EXISTS archive_host_limits (
    host_id bigint NOT NULL PRIMARY KEY,
    max_days bigint,
    max_messages bigint,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS archive_account_limits (
    account_id bigint NOT NULL PRIMARY KEY,
    max_days bigint,
    max_messages bigint,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Uploaded files and invitations --------------------------------------------------------------------------------------

-- Uploaded files (XEP-0363).
-- id: random part of the file's address.
-- account_id: the account that uploaded it. NULL if that was deleted; then the file is deleted soon.
-- place: store that has the content: directory, database or s3.
-- is_complete: 0 during the upload.
CREATE TABLE IF NOT EXISTS files (
    id varbinary(64) NOT NULL PRIMARY KEY,
    account_id bigint,
    name varbinary(1023) NOT NULL,
    media_type varbinary(255) NOT NULL,
    bytes bigint NOT NULL,
    place varbinary(32) NOT NULL,
    is_complete bigint NOT NULL,
    created_at bigint NOT NULL,
    expires_at bigint NOT NULL,
    KEY files_by_account (account_id, created_at),
    KEY files_by_expiry (expires_at),
    KEY files_by_size (bytes),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE SET NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Contents of the files whose place is the database, in pieces of 256 KiB.
CREATE TABLE IF NOT EXISTS file_pieces (
    file_id varbinary(64) NOT NULL,
    number bigint NOT NULL,
    content mediumblob NOT NULL,
    PRIMARY KEY (file_id, number),
    FOREIGN KEY (file_id) REFERENCES files (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Invitations: links with which people create an account, add a contact or set a new password.
-- token_hash: SHA-256 of the token in the link. The token itself is not stored.
-- made_by: who made the invitation, for the list.
-- purpose: account, contact or password.
-- localpart: name of the new account, reserved until expires_at. NULL: the invited person chooses one.
-- account_id: account that becomes a contact of the invited people, or whose password is set.
-- uses: how often the invitation can still be used.
CREATE TABLE IF NOT EXISTS invitations (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    token_hash varbinary(32) NOT NULL UNIQUE,
    host_id bigint NOT NULL,
    made_by mediumblob NOT NULL,
    purpose varbinary(32) NOT NULL,
    localpart varbinary(1023),
    account_id bigint,
    uses bigint NOT NULL,
    created_at bigint NOT NULL,
    expires_at bigint NOT NULL,
    KEY invitations_by_name (host_id, localpart),
    KEY invitations_by_account (account_id),
    KEY invitations_by_expiry (expires_at),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Groups that the invited people join.
CREATE TABLE IF NOT EXISTS invitation_groups (
    invitation_id bigint NOT NULL,
    group_id bigint NOT NULL,
    PRIMARY KEY (invitation_id, group_id),
    KEY invitation_groups_by_group (group_id),
    FOREIGN KEY (invitation_id) REFERENCES invitations (id) ON DELETE CASCADE,
    FOREIGN KEY (group_id) REFERENCES roster_groups (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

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
CREATE TABLE IF NOT EXISTS rooms (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    host_id bigint NOT NULL,
    name varbinary(1023) NOT NULL,
    title mediumblob NOT NULL,
    title_folded mediumblob NOT NULL,
    settings mediumblob NOT NULL,
    creator varbinary(2600) NOT NULL,
    is_public bigint NOT NULL,
    is_persistent bigint NOT NULL,
    is_locked bigint NOT NULL,
    subject mediumblob,
    avatar mediumblob,
    created_at bigint NOT NULL,
    destroyed_at bigint,
    alternate mediumblob,
    UNIQUE KEY rooms_by_name (host_id, name),
    KEY rooms_by_publicity (host_id, is_public, name),
    KEY rooms_by_destruction (destroyed_at),
    KEY rooms_by_creator (creator),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Affiliations and reserved nicknames.
-- jid: bare JID, or a domain whose users are all banned.
-- affiliation: owner, admin, member or outcast; none for a user who is not banned although the domain is.
CREATE TABLE IF NOT EXISTS room_affiliations (
    room_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    affiliation varbinary(16) NOT NULL,
    nick mediumblob,
    reason mediumblob,
    PRIMARY KEY (room_id, jid),
    KEY room_affiliations_by_jid (jid, affiliation),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Titles of people in rooms (XEP-0317). jid: bare JID. number: position among the titles of this user.
CREATE TABLE IF NOT EXISTS room_hats (
    room_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    number bigint NOT NULL,
    uri mediumblob NOT NULL,
    title mediumblob NOT NULL,
    PRIMARY KEY (room_id, jid, number),
    KEY room_hats_by_jid (jid),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- People who were in rooms, for administrators. jid: bare JID. nick: nickname.
-- seen_at: time of leaving; while is_present is 1, the last time at which the room has confirmed the visit.
CREATE TABLE IF NOT EXISTS room_visits (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    room_id bigint NOT NULL,
    jid varbinary(2600) NOT NULL,
    nick varbinary(1023) NOT NULL,
    entered_at bigint NOT NULL,
    seen_at bigint NOT NULL,
    is_present bigint NOT NULL,
    KEY room_visits_by_room (room_id, id),
    KEY room_visits_by_presence (room_id, is_present, jid),
    KEY room_visits_by_time (seen_at),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Groups whose members have an affiliation with a room: owner, admin or member.
CREATE TABLE IF NOT EXISTS room_groups (
    room_id bigint NOT NULL,
    group_id bigint NOT NULL,
    affiliation varbinary(16) NOT NULL,
    PRIMARY KEY (room_id, group_id),
    KEY room_groups_by_group (group_id),
    FOREIGN KEY (room_id) REFERENCES rooms (id) ON DELETE CASCADE,
    FOREIGN KEY (group_id) REFERENCES roster_groups (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Groups whose members own all rooms of their host.
CREATE TABLE IF NOT EXISTS room_administrators (
    group_id bigint NOT NULL PRIMARY KEY,
    FOREIGN KEY (group_id) REFERENCES roster_groups (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Properties and secrets ----------------------------------------------------------------------------------------------

-- scope: name of a node; empty for the whole cluster.
-- is_sealed: the value is encrypted with a key that is not in the database, and written in base64.
CREATE TABLE IF NOT EXISTS properties (
    scope varbinary(255) NOT NULL,
    name varbinary(255) NOT NULL,
    value mediumblob NOT NULL,
    is_sealed bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (scope, name)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS property_changes (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    changed_at bigint NOT NULL,
    actor varbinary(3071) NOT NULL,
    scope varbinary(255) NOT NULL,
    name varbinary(255) NOT NULL,
    value_before mediumblob,
    value_after mediumblob,
    KEY property_changes_by_time (changed_at),
    KEY property_changes_by_name (name, id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS secrets (
    name varbinary(1023) NOT NULL PRIMARY KEY,
    value mediumblob NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- A counter grows with every change of its subject, so that all servers notice the change.
-- lookalikes: Unicode version of all skeletons, for example 180000 for 18.0.0.
CREATE TABLE IF NOT EXISTS counters (
    name varbinary(255) NOT NULL PRIMARY KEY,
    value bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
INSERT IGNORE INTO counters (name, value) VALUES
    ('administrators', 0), ('certificates', 0), ('groups', 0), ('lookalikes', 0), ('message_words', 0), ('properties', 0);

-- Cluster and servers -------------------------------------------------------------------------------------------------

-- The current cluster: one row with id 1. Times are milliseconds since 1970 by the database's clock. Only this clock
-- decides when a lease ends and when a server counts as dead.
-- group_id: 16 bytes. lease_until: 0 while no server holds the lease.
-- members: number@server of processes, separated by commas. version: grows with every change except a renewal.
CREATE TABLE IF NOT EXISTS cluster (
    id bigint NOT NULL PRIMARY KEY,
    epoch bigint NOT NULL,
    group_id varbinary(16) NOT NULL,
    lease_seq bigint NOT NULL,
    lease_until bigint NOT NULL,
    members mediumblob NOT NULL,
    next_node_id bigint NOT NULL,
    version bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
INSERT IGNORE INTO cluster (id, epoch, group_id, lease_seq, lease_until, members, next_node_id, version)
    VALUES (1, 0, x'00000000000000000000000000000000', 0, 0, '', 1, 0);

-- Servers that share this database, clustered or not: one row for each running process. Times as in cluster.
-- link_key: hash of the process's public key. The cluster accepts only processes whose key is here.
-- slow_cause: 0 if the server is not slow, 1 processor, 2 database. slow_since: in microseconds, by the server's clock.
CREATE TABLE IF NOT EXISTS cluster_node (
    id bigint NOT NULL PRIMARY KEY,
    server_key varbinary(255) NOT NULL,
    name varbinary(1023) NOT NULL,
    addresses mediumblob NOT NULL,
    version varbinary(255) NOT NULL,
    protocol_min bigint NOT NULL,
    protocol_max bigint NOT NULL,
    link_key varbinary(32) NOT NULL,
    status bigint NOT NULL,
    registered_at bigint NOT NULL,
    heartbeat_at bigint NOT NULL,
    slow_cause bigint NOT NULL DEFAULT 0,
    slow_since bigint NOT NULL DEFAULT 0,
    KEY cluster_node_by_server (server_key)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Ids that each server had, the present one included. So a link with an old id still leads to the server.
CREATE TABLE IF NOT EXISTS server_ids (
    id bigint NOT NULL PRIMARY KEY,
    server_key varbinary(255) NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Resource usage and traffic of each server, one row for each minute of the last day.
-- cpu_permille: of one core. stanzas_in, stanzas_out: in that minute. The waits are averages.
CREATE TABLE IF NOT EXISTS node_history (
    server_key varbinary(255) NOT NULL,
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
    PRIMARY KEY (server_key, at),
    KEY node_history_by_time (at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Administrators ------------------------------------------------------------------------------------------------------

-- role: owner, host (of the host in host_id) or read-only.
CREATE TABLE IF NOT EXISTS administrators (
    account_id bigint NOT NULL PRIMARY KEY,
    role varbinary(16) NOT NULL,
    host_id bigint,
    granted_at bigint NOT NULL,
    granted_by varbinary(2600) NOT NULL,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE,
    FOREIGN KEY (host_id) REFERENCES hosts (id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Logins at the console. token_hash: SHA-256 of the token; the token itself is not stored.
-- verified_at: time of the last correct password or code.
CREATE TABLE IF NOT EXISTS console_sessions (
    token_hash varbinary(32) NOT NULL PRIMARY KEY,
    account_id bigint NOT NULL,
    address varbinary(64) NOT NULL,
    created_at bigint NOT NULL,
    used_at bigint NOT NULL,
    verified_at bigint NOT NULL,
    KEY console_sessions_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Warnings of the console that an administrator has dismissed.
-- warning: hash of its text, so that a changed warning is shown again.
CREATE TABLE IF NOT EXISTS dismissed_warnings (
    account_id bigint NOT NULL,
    warning varbinary(64) NOT NULL,
    dismissed_at bigint NOT NULL,
    PRIMARY KEY (account_id, warning),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Serious warnings that administrators got as a message.
-- warning: hash of its text, so that a changed warning is sent again. seen_at: when it was last there.
CREATE TABLE IF NOT EXISTS reported_warnings (
    warning varbinary(64) NOT NULL PRIMARY KEY,
    seen_at bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Logins at the console with a correct password that still need the code of the second factor.
CREATE TABLE IF NOT EXISTS console_pending_logins (
    token_hash varbinary(32) NOT NULL PRIMARY KEY,
    account_id bigint NOT NULL,
    address varbinary(64) NOT NULL,
    created_at bigint NOT NULL,
    KEY console_pending_logins_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Second factors (RFC 6238). confirmed_at: NULL until the first correct code.
-- last_step: time step of the last accepted code. No code is accepted twice.
-- attempts: wrong codes since the last correct one. No code is accepted before retry_at.
CREATE TABLE IF NOT EXISTS second_factors (
    account_id bigint NOT NULL PRIMARY KEY,
    secret varbinary(64) NOT NULL,
    made_at bigint NOT NULL,
    confirmed_at bigint,
    last_step bigint NOT NULL,
    attempts bigint NOT NULL,
    retry_at bigint NOT NULL,
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Codes that replace the second factor once. code_hash: SHA-256 of the code.
CREATE TABLE IF NOT EXISTS recovery_codes (
    account_id bigint NOT NULL,
    code_hash varbinary(32) NOT NULL,
    PRIMARY KEY (account_id, code_hash),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Tokens for the REST API. token_hash: SHA-256 of the token. role, host_id: as in administrators.
-- expires_at: NULL if the token never expires. used_at: NULL until it is used.
CREATE TABLE IF NOT EXISTS api_tokens (
    name varbinary(64) NOT NULL PRIMARY KEY,
    token_hash varbinary(32) NOT NULL UNIQUE,
    account_id bigint NOT NULL,
    role varbinary(16) NOT NULL,
    host_id bigint,
    created_at bigint NOT NULL,
    expires_at bigint,
    used_at bigint,
    KEY api_tokens_by_account (account_id),
    FOREIGN KEY (account_id) REFERENCES accounts (id) ON DELETE CASCADE,
    FOREIGN KEY (host_id) REFERENCES hosts (id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Actions of operators. outcome: NULL while an action runs. It stays NULL if the server fails meanwhile.
CREATE TABLE IF NOT EXISTS audit_log (
    id bigint NOT NULL PRIMARY KEY,
    done_at bigint NOT NULL,
    actor mediumblob NOT NULL,
    address varbinary(64),
    node varbinary(1023) NOT NULL,
    action varbinary(64) NOT NULL,
    target mediumblob NOT NULL,
    value_before mediumblob,
    value_after mediumblob,
    outcome mediumblob,
    KEY audit_log_by_time (done_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Certificates --------------------------------------------------------------------------------------------------------

-- Certificates for all servers that share this database.
-- sealed_key: private key, encrypted with a key that is not in the database. source: acme, or import by an operator.
CREATE TABLE IF NOT EXISTS certificates (
    host_id bigint NOT NULL PRIMARY KEY,
    chain mediumblob NOT NULL,
    sealed_key mediumblob NOT NULL,
    source varbinary(16) NOT NULL,
    stored_at bigint NOT NULL,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Accounts at certificate authorities (RFC 8555 §7.3), and who agreed to their terms.
CREATE TABLE IF NOT EXISTS acme_accounts (
    directory varbinary(1023) NOT NULL PRIMARY KEY,
    terms mediumblob NOT NULL,
    agreed_by mediumblob NOT NULL,
    agreed_at bigint NOT NULL,
    sealed_credentials mediumblob
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- State of the orders for each host.
-- next_at: time of the next automatic attempt. held_until: the authority allows no attempt before this time, not even
-- one that an operator requests.
-- requested_at: time when an operator requested an order.
-- claim: server that processes the order until claimed_until (milliseconds by the database's clock).
CREATE TABLE IF NOT EXISTS acme_orders (
    host_id bigint NOT NULL PRIMARY KEY,
    failures bigint NOT NULL,
    failed_at bigint,
    error mediumblob,
    next_at bigint NOT NULL,
    held_until bigint NOT NULL,
    requested_at bigint,
    claim varbinary(64) NOT NULL,
    claimed_until bigint NOT NULL,
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- Answers to challenges of the authority (RFC 8555 §8.3). Any server can give them.
CREATE TABLE IF NOT EXISTS acme_challenges (
    token varbinary(255) NOT NULL PRIMARY KEY,
    answer mediumblob NOT NULL,
    expires_at bigint NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
