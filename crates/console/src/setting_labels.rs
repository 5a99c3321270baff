//! Labels of settings. Forms show settings in the order of this table.

use crate::language::Label;

/// Labels of properties by name.
pub(crate) const LABELS: &[(&str, Label)] = &[
    ("registration.enabled", Label("Anybody can register an account")),
    (
        "registration.by_invitation",
        Label("Apps can register an account with an invitation"),
    ),
    ("registration.reserved_names", Label("Names that people cannot choose")),
    ("invitations.by_users", Label("Users can invite new people")),
    ("invitations.valid_days", Label("Invitations by users expire after")),
    (
        "accounts.refuse_lookalikes",
        Label("Refuse names that look like an existing one"),
    ),
    (
        "registration.account_removal",
        Label("Users can delete their own account"),
    ),
    (
        "registration.max_per_address",
        Label("Registrations in an hour from one address"),
    ),
    (
        "registration.max_per_network",
        Label("Registrations in an hour from one network"),
    ),
    (
        "registration.max_per_hour",
        Label("Registrations in an hour from everywhere"),
    ),
    ("registration.approval", Label("New accounts wait for approval")),
    ("registration.young_days", Label("A registered account is young for")),
    (
        "registration.young_recipients",
        Label("New recipients of a young account in an hour"),
    ),
    (
        "registration.address_days",
        Label("The IP address of a registration is kept for"),
    ),
    (
        "registration.reserved_days",
        Label("The name of a deleted account is reserved for"),
    ),
    (
        "registration.form_timeout_secs",
        Label("Time to fill in the registration form"),
    ),
    ("passwords.min_length", Label("Minimum length of a password")),
    (
        "passwords.admin_min_length",
        Label("Minimum length of an administrator’s password"),
    ),
    ("passwords.refused", Label("Refused passwords")),
    ("registration.password_change", Label("Users can change their password")),
    ("fast.enabled", Label("Clients can replace the password by a token")),
    ("fast.lifetime_secs", Label("Unused tokens expire after")),
    ("fast.rotation_secs", Label("Tokens are renewed after")),
    ("sasl.plain", Label("Offer PLAIN")),
    ("sasl.scram_sha_1", Label("Offer SCRAM-SHA-1")),
    ("sasl.scram_sha_1_hosts", Label("Hosts with SCRAM-SHA-1 only")),
    ("sasl.scram_iterations", Label("Iterations of the password hash")),
    ("sasl.external", Label("Clients can log in with a certificate")),
    ("sasl.certificate_accounts", Label("Accounts of other certificates")),
    ("sasl.anonymous_hosts", Label("Hosts for guests")),
    ("ldap.directories", Label("Directories, as JSON")),
    ("ldap.secrets", Label("Passwords for searches, as JSON")),
    ("ldap.refresh_secs", Label("Time between two comparisons")),
    (
        "lockout.failures_per_address",
        Label("Accounts with failed logins until their address is blocked"),
    ),
    (
        "lockout.failures_per_account",
        Label("Wrong passwords until logins are delayed"),
    ),
    ("lockout.account_delay_secs", Label("Longest delay of a login")),
    ("lockout.window_secs", Label("Failed logins are counted for")),
    ("lockout.exempt", Label("Networks that are never blocked")),
    ("c2s.sasl_tries", Label("Login attempts on one connection")),
    ("greetings.welcome_message", Label("Welcome message")),
    ("greetings.message_of_the_day", Label("Message of the day")),
    ("contacts.support", Label("Contacts for support")),
    ("contacts.admin", Label("Contacts of the administrators")),
    ("contacts.abuse", Label("Contacts for abuse reports")),
    ("contacts.security", Label("Contacts for security reports")),
    ("contacts.feedback", Label("Contacts for feedback")),
    ("contacts.sales", Label("Contacts for sales")),
    ("contacts.status", Label("Status pages")),
    ("outage_status.files", Label("Files about outages")),
    ("provider.details", Label("Facts for the list of providers")),
    ("vcard.audience", Label("Who can see vCards")),
    ("search.enabled", Label("Users can find each other by name")),
    ("version.shown", Label("Report the version of this server")),
    ("trust.senders", Label("Trusted senders")),
    (
        "trust.iq_senders",
        Label("Calls and other requests reach a client from"),
    ),
    (
        "trust.iq_recipients",
        Label("Accounts and hosts that get requests from everybody"),
    ),
    ("offline.policy", Label("Messages for users who are offline")),
    (
        "offline.quota_messages",
        Label("Maximum number of stored messages of an account"),
    ),
    (
        "offline.quota_bytes",
        Label("Maximum size of the stored messages of an account"),
    ),
    ("push.message_text", Label("Text in push notifications")),
    ("push.sender", Label("Show the sender in push notifications")),
    ("archive.enabled", Label("Archive the messages of users")),
    (
        "archive.default",
        Label("Archived messages of users who have not chosen"),
    ),
    ("archive.keep_days", Label("Archived messages are kept for")),
    (
        "archive.max_messages",
        Label("Maximum number of archived messages of an account"),
    ),
    ("archive.max_bytes", Label("Maximum size of the archive of an account")),
    (
        "archive.stranger_bytes",
        Label("Space for strangers in the archive of an account"),
    ),
    ("archive.room_max_bytes", Label("Maximum size of the archive of a room")),
    (
        "archive.room_stranger_bytes",
        Label("Space for strangers in the archive of a room"),
    ),
    (
        "archive.page_messages",
        Label("Messages that a client gets from an archive at once"),
    ),
    ("archive.full_text", Label("Users can search their archives for words")),
    ("muc.creation", Label("Who can create rooms")),
    ("muc.creators", Label("Others who can create rooms")),
    ("muc.subdomain", Label("First part of the rooms’ domain")),
    (
        "muc.rooms_per_creator",
        Label("Maximum number of rooms that a user creates"),
    ),
    ("muc.max_occupants", Label("Maximum number of people in a room")),
    ("muc.default_public", Label("New rooms are in the public list")),
    (
        "muc.default_persistent",
        Label("New rooms stay when everybody has left"),
    ),
    ("muc.default_members_only", Label("New rooms are for members only")),
    ("muc.default_invites", Label("Members can invite others to new rooms")),
    ("muc.default_moderated", Label("New rooms are moderated")),
    (
        "muc.default_subject_changes",
        Label("Everybody can change the subject of new rooms"),
    ),
    (
        "muc.default_addresses",
        Label("Everybody sees real addresses in new rooms"),
    ),
    ("muc.default_archived", Label("Archive the messages of new rooms")),
    (
        "muc.default_history",
        Label("Old messages for people who enter a new room"),
    ),
    ("muc.archive_days", Label("Messages are kept for")),
    ("muc.visit_days", Label("Visits are kept for")),
    (
        "muc.reserved_days",
        Label("Addresses of destroyed rooms are reserved for"),
    ),
    ("muc.unload_secs", Label("Empty rooms leave the memory after")),
    ("muc.user_rate_per_second", Label("Maximum messages of one user")),
    ("muc.user_bytes_per_second", Label("Maximum data of one user")),
    ("muc.room_rate_per_second", Label("Maximum messages in one room")),
    ("muc.room_bytes_per_second", Label("Maximum data in one room")),
    ("s2s.enabled", Label("Users can talk to people at other domains")),
    ("s2s.allowed", Label("Only these domains")),
    ("s2s.blocked", Label("Blocked domains")),
    ("s2s.tls_required", Label("Require encryption with other domains")),
    (
        "s2s.certificates_required",
        Label("Require valid certificates of other domains"),
    ),
    (
        "s2s.certificate_exceptions",
        Label("Domains that need no valid certificate"),
    ),
    ("s2s.routes", Label("Addresses that are not looked up in DNS")),
    (
        "s2s.private_networks",
        Label("Private networks with servers of other domains"),
    ),
    ("s2s.guests_allowed", Label("Guests can write to other domains")),
    ("s2s.timeout_secs", Label("Time to connect to another domain")),
    ("s2s.retry_secs", Label("Time until the next attempt to connect")),
    ("s2s.idle_secs", Label("Unused connections are closed after")),
    ("s2s.max_waiting", Label("Maximum number of waiting stanzas")),
    ("s2s.max_waiting_bytes", Label("Maximum size of waiting stanzas")),
    (
        "s2s.user_max_waiting_bytes",
        Label("Maximum size of waiting stanzas of one user"),
    ),
    (
        "s2s.user_max_connections",
        Label("Maximum number of connections for one user"),
    ),
    (
        "s2s.stanza_bytes",
        Label("Maximum size of a stanza from another domain"),
    ),
    ("s2s.bytes_per_second", Label("Maximum data of another domain")),
    ("s2s.burst_bytes", Label("Maximum data of another domain at once")),
    (
        "s2s.stranger_messages",
        Label("Messages of another domain to strangers in an hour"),
    ),
    ("components.secrets", Label("Components and their secrets")),
    ("components.for_guests", Label("Components that guests can write to")),
    ("files.enabled", Label("Users can share files")),
    ("files.max_bytes", Label("Maximum size of a file")),
    ("files.types", Label("Allowed types of files")),
    ("files.keep_days", Label("Files are deleted after")),
    ("files.per_day", Label("Maximum number of files of an account per day")),
    ("files.bytes_per_day", Label("Maximum uploads of an account per day")),
    ("files.total_bytes", Label("Maximum size of all files")),
    ("files.store", Label("Where files are stored")),
    ("files.s3_endpoint", Label("Address of the S3 server")),
    ("files.s3_region", Label("S3 region")),
    ("files.s3_bucket", Label("S3 bucket")),
    ("files.s3_access_key", Label("S3 access key")),
    ("files.s3_secret", Label("S3 secret")),
    (
        "proxy65.address",
        Label("Address of the proxy for files between clients"),
    ),
    (
        "proxy65.bytes_per_second",
        Label("Maximum speed of a file between clients"),
    ),
    ("external_services.servers", Label("STUN and TURN servers")),
    ("external_services.secret", Label("Secret of the TURN servers")),
    ("external_services.credentials_secs", Label("Credentials are valid for")),
    ("pubsub.service", Label("First part of the service’s domain")),
    ("pubsub.max_nodes", Label("Maximum number of nodes of an account")),
    ("pubsub.max_items", Label("Maximum number of items of a node")),
    (
        "pubsub.max_subscriptions",
        Label("Maximum number of subscriptions of a node"),
    ),
    ("pubsub.item_bytes", Label("Maximum size of an item")),
    ("pubsub.max_bytes", Label("Maximum size of all items of an account")),
    ("roster.max_items", Label("Maximum number of contacts")),
    ("roster.max_groups", Label("Maximum number of groups of a contact")),
    ("roster.max_bytes", Label("Maximum size of a contact list")),
    ("roster.name_bytes", Label("Maximum size of a contact’s name")),
    (
        "roster.max_requests",
        Label("Maximum number of waiting contact requests"),
    ),
    ("roster.max_asks", Label("Maximum number of own unanswered requests")),
    (
        "roster.request_bytes",
        Label("Maximum size of a stored contact request"),
    ),
    ("blocking.max_items", Label("Maximum number of blocked addresses")),
    ("blocking.max_bytes", Label("Maximum size of a block list")),
    ("vcard.max_bytes", Label("Maximum size of a vCard")),
    ("private.max_bytes", Label("Maximum size of private data")),
    (
        "multicast.max_recipients",
        Label("Maximum number of recipients of a message"),
    ),
    (
        "sessions.max_per_account",
        Label("Maximum number of sessions of an account"),
    ),
    (
        "c2s.conflict_policy",
        Label("Refusals of a second session with the same resource"),
    ),
    ("devices.keep_days", Label("Unused devices leave the list after")),
    ("c2s.tls_required", Label("Require encryption")),
    ("c2s.allowed", Label("Networks from which users can log in")),
    ("tls.oldest", Label("Oldest version of TLS")),
    ("connections.max", Label("Maximum number of connections")),
    (
        "connections.max_per_address",
        Label("Maximum number of connections of an address"),
    ),
    ("connections.unlimited", Label("Networks without this limit")),
    (
        "c2s.max_pending_logins",
        Label("Maximum number of clients that have not logged in"),
    ),
    ("connections.trusted", Label("Networks without any limit by address")),
    ("connections.blocked", Label("Networks that cannot connect")),
    ("connections.accepts_per_second", Label("Maximum new connections")),
    ("connections.accept_burst", Label("Maximum new connections at once")),
    ("c2s.bytes_per_second", Label("Maximum data of a client")),
    ("c2s.burst_bytes", Label("Maximum data of a client at once")),
    ("c2s.stanza_bytes", Label("Maximum size of a stanza")),
    ("sasl.password_queue", Label("Logins waiting for password hashing")),
    (
        "sessions.inbox_stanzas",
        Label("Stanzas waiting in memory for a session"),
    ),
    ("accounts.cached", Label("Accounts kept in memory")),
    ("sm.resume_secs", Label("Time to resume a lost connection")),
    ("sm.sleep_secs", Label("Time that a phone may sleep")),
    ("sm.hand_over_secs", Label("Time to change to another server")),
    ("sm.max_unacked", Label("Maximum number of unacknowledged stanzas")),
    ("sm.max_unacked_bytes", Label("Maximum size of unacknowledged stanzas")),
    (
        "sm.behind_timeout_secs",
        Label("Time to catch up with waiting messages"),
    ),
    ("csi.max_held", Label("Presences held back for an inactive client")),
    ("c2s.idle_timeout_secs", Label("Silent clients get a ping after")),
    ("c2s.ping_timeout_secs", Label("Time to answer a ping")),
    ("c2s.negotiation_secs", Label("Time to log in")),
    ("c2s.write_timeout_secs", Label("Time to read what was sent")),
    ("c2s.stanza_timeout_secs", Label("Time to send one stanza")),
    ("bosh.max_wait_secs", Label("Longest wait of a BOSH request")),
    (
        "bosh.inactivity_secs",
        Label("BOSH sessions end without a request after"),
    ),
    ("bosh.max_pause_secs", Label("Longest pause of a BOSH session")),
    ("http.public_url", Label("Public web address of this server")),
    ("http.chat_page", Label("Offer a chat page in the browser")),
    ("http.public_addresses", Label("Public IP addresses of this server")),
    ("http.proxies", Label("HTTP proxies in front of this server")),
    (
        "proxy_protocol.balancers",
        Label("Load balancers with the PROXY protocol"),
    ),
    ("http.origins", Label("Web pages that may connect chat clients")),
    ("cluster.enabled", Label("Servers with this database form a cluster")),
    ("cluster.discovery", Label("How servers find each other")),
    ("cluster.discovery.static", Label("Addresses of the other servers")),
    ("cluster.discovery.dns", Label("DNS name of the servers")),
    ("cluster.discovery.multicast_address", Label("Multicast group and port")),
    (
        "cluster.discovery.multicast_interface",
        Label("This machine’s address for multicast"),
    ),
    (
        "cluster.discovery.multicast_hops",
        Label("Routers that multicast may pass"),
    ),
    ("cluster.start.delay_secs", Label("Time between start and joining")),
    ("cluster.start.retry_count", Label("Further attempts to join")),
    ("cluster.start.retry_secs", Label("Time between these attempts")),
    ("cluster.task.timeout_secs", Label("Time for other servers to answer")),
    (
        "cluster.trust_refused",
        Label("A refused connection proves that a server has failed"),
    ),
    (
        "cluster.database_away_secs",
        Label("Time to continue without the database"),
    ),
    (
        "cluster.fence_grace_secs",
        Label("Time that a cut off server keeps its clients"),
    ),
    ("acme.enabled", Label("Order and renew certificates")),
    ("acme.directory_url", Label("Address of the certificate authority")),
    ("acme.contact", Label("Mail address for the authority")),
    ("acme.hosts", Label("Hosts that get certificates")),
    ("acme.eab_key_id", Label("ID of the account binding key (EAB)")),
    ("acme.eab_secret", Label("Account binding key (EAB)")),
    (
        "console.idle_timeout_secs",
        Label("Administrators are logged out after"),
    ),
    (
        "console.proof_lasts_secs",
        Label("Critical actions need the password again after"),
    ),
    ("console.second_factor", Label("Second factor of administrators")),
    ("console.allowed", Label("Networks that may use the console")),
    ("console.hosts", Label("Further host names of the console")),
    (
        "console.warning_messages",
        Label("Send serious warnings as chat messages"),
    ),
    ("mail.server", Label("Mail server")),
    ("mail.port", Label("Port of the mail server")),
    ("mail.encryption", Label("Encryption of mail")),
    ("mail.user", Label("User name at the mail server")),
    ("mail.password", Label("Password at the mail server")),
    ("mail.sender", Label("Sender of mail")),
    ("mail.warn", Label("Mail addresses for serious warnings")),
    ("audit.keep_days", Label("The audit log is kept for")),
    ("trace.keep_days", Label("Traces of messages are kept for")),
    ("trace.max_bytes", Label("Space for traces of messages")),
    (
        "properties.history_keep_days",
        Label("The history of settings is kept for"),
    ),
    ("backup.every_days", Label("Time between two backups")),
    ("backup.hour", Label("Hour of the day for backups, in UTC")),
    ("backup.directory", Label("Directory for backups")),
    ("backup.keep", Label("Number of backups that are kept")),
    ("backup.files", Label("Backups have the uploaded files")),
    (
        "database.slow_statement_ms",
        Label("Database statements are slow after"),
    ),
];

/// Label of a property's field.
pub(crate) fn label(name: &str) -> String {
    let found = LABELS.iter().find(|(known, _)| *known == name);
    found.map_or_else(|| name.to_owned(), |(_, label)| label.to_string())
}

/// Place of a property in forms.
pub(crate) fn place(name: &str) -> usize {
    let found = LABELS.iter().position(|(known, _)| *known == name);
    found.unwrap_or(LABELS.len())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn no_two_settings_have_the_same_label() {
        let names: HashSet<&str> = LABELS.iter().map(|(name, _)| *name).collect();
        let labels: HashSet<&str> = LABELS.iter().map(|(_, label)| label.0).collect();
        assert_eq!((names.len(), labels.len()), (LABELS.len(), LABELS.len()));
    }
}
