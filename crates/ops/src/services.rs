//! All operations together.

use crate::{
    Accounts, Acme, Administrators, Audit, Backups, Blocklist, Certificates, ChatPage, Clustering, Components,
    Databases, Directories, Files, Groups, Hosts, Invitations, Lockouts, Logins, Logs, Mail, Properties, RemoteServers,
    Rooms, SecondFactors, Senders, Servers, Sessions, Tokens, Traces, Warnings,
};

/// All operations for administrators. The console, the REST API and ad-hoc commands share them.
#[derive(Clone)]
pub struct Services {
    /// Certificates from ACME authorities.
    pub acme: Acme,
    /// Accounts.
    pub accounts: Accounts,
    /// Administrators and their roles.
    pub administrators: Administrators,
    /// The audit log.
    pub audit: Audit,
    /// Backups.
    pub backups: Backups,
    /// The block list of the server.
    pub blocklist: Blocklist,
    /// TLS certificates of hosts.
    pub certificates: Certificates,
    /// The chat page.
    pub chat_page: ChatPage,
    /// The cluster.
    pub clustering: Clustering,
    /// External components.
    pub components: Components,
    /// The database.
    pub databases: Databases,
    /// Directories (LDAP) with the accounts of hosts.
    pub directories: Directories,
    /// Uploaded files.
    pub files: Files,
    /// Groups.
    pub groups: Groups,
    /// Hosts: the domains served here.
    pub hosts: Hosts,
    /// Invitations.
    pub invitations: Invitations,
    /// Addresses with failed logins.
    pub lockouts: Lockouts,
    /// Logging in and out.
    pub logins: Logins,
    /// Logs of the servers.
    pub logs: Logs,
    /// Mail.
    pub mail: Mail,
    /// System properties.
    pub properties: Properties,
    /// Connections with the servers of other domains.
    pub remote_servers: RemoteServers,
    /// Chat rooms.
    pub rooms: Rooms,
    /// Second factors of administrators.
    pub second_factors: SecondFactors,
    /// Senders that write to strangers or hit limits.
    pub senders: Senders,
    /// The server itself.
    pub servers: Servers,
    /// Live sessions.
    pub sessions: Sessions,
    /// Tokens for the API.
    pub tokens: Tokens,
    /// Traces of messages.
    pub traces: Traces,
    /// Warnings, which administrators can dismiss.
    pub warnings: Warnings,
}
