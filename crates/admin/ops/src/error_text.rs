//! Translatable messages for `OpsError`.

use i18n::{Text, Translatable, quoted, text};

use crate::OpsError;

impl Translatable for OpsError {
    fn text(&self) -> Text {
        match self {
            Self::PermissionDenied { actor, what } => text!("{actor} does not have permission to do this on {what}"),
            Self::InvalidField { reason, .. } | Self::MalformedField { reason, .. } => reason.clone(),
            Self::InvalidProperties(invalid) => {
                let mut errors: Vec<_> = invalid.values().map(ToString::to_string).collect();
                errors.sort();
                text!("nothing was set: {errors}", errors = errors.join("; "))
            }
            Self::InvalidAccountJid(address) => explain_invalid_jid(address),
            Self::HostNotFound { domain, hosts } => text!("this server has no host {domain}; its hosts are {hosts}"),
            Self::HostExists(domain) => text!("{domain} is already a host on this server"),
            Self::LastHost(domain) => {
                text!("{domain} is the only enabled host: add or enable another one first")
            }
            Self::LastOwnerHost(domain) => {
                text!("all owners have their accounts on {domain}: first make an account on another host an owner")
            }
            Self::AccountNotFound(account) => text!("account {account} not found"),
            Self::AccountExists(account) => text!("the account {account} already exists"),
            Self::InAuthBackend(account) => {
                text!(
                    "{account} is managed by an authentication backend: the user logs in with the password stored \
                     there"
                )
            }
            Self::AuthBackendNotFound(name) => text!("this host has no authentication backend named {name}"),
            Self::NameReserved(account) => {
                text!("{account} is reserved by an invitation: revoke the invitation first")
            }
            Self::NameTaken => text!("this name is taken: choose another one"),
            Self::InvitationNotFound => text!("this invitation is not valid: it was used, has expired, or was revoked"),
            Self::TooManyAttempts => text!("too many attempts from your IP address; try again later"),
            Self::FileNotFound => text!("file not found: it may have expired"),
            Self::LookalikeName { other } => text!(
                "this name looks like the existing account {other}: choose another name, or allow lookalike names"
            ),
            Self::RoomNotFound(room) => text!("chat room {room} not found"),
            Self::InvalidRoomJid(address) => text!(
                "{address} is not a valid room JID: it must look like name@conference.example.org",
                address = quoted(address)
            ),
            Self::RoomExists(room) => text!("the chat room {room} already exists"),
            Self::GroupNotFound(group) => text!("group {group} not found"),
            Self::GroupExists(group) => text!("the group {group} already exists"),
            Self::BadGroupName => text!(
                "a group name must not be empty or only dots, begin or end with a space, or contain control characters"
            ),
            Self::NotMember(account) => text!("{account} is not a member of this group"),
            Self::TooManyLines { count, limit } => text!("too many lines ({count}): add at most {limit} at a time"),
            Self::Rejected(reason)
            | Self::InvalidInput(reason)
            | Self::InvalidRecord(reason)
            | Self::UnsupportedValue(reason)
            | Self::Encryption(reason) => reason.clone(),
            Self::MessageNotFound => text!("message not found"),
            Self::PubsubNodeNotFound(name) => text!("PubSub node {name} not found"),
            Self::BackupNotFound(name) => text!("backup {name} not found; it may have been deleted"),
            Self::ReportNotFound => text!("report not found; it may have been dismissed"),
            Self::DeviceNotFound => text!("device not found; it may already be logged out"),
            Self::NotAdministrator(account) => text!("{account} is not an administrator"),
            Self::LastOwner(account) => text!("{account} is the only owner: make another account an owner first"),
            Self::IntegrationNotFound(name) => text!("integration {name} not found"),
            Self::MissingScope(scope) => text!("this requires a token with the scope {scope}"),
            Self::EventsExpired(cursor) => {
                text!(
                    "events expired before they were read: to continue without them, use after={cursor}",
                    cursor = cursor.to_string()
                )
            }
            Self::MessageNotSent(reason) | Self::TryLater(reason) => reason.clone(),
            Self::SendOutcomeUnknown => {
                text!("the message may still be sent: retry the request with the same idempotency key")
            }
            Self::RateLimited => text!("too many requests: try again in a second"),
            Self::TokenNotFound(name) => text!("token {name} not found"),
            Self::TokenExists(name) => text!("the token {name} already exists"),
            Self::InvalidTokenName => {
                text!("a token name must be 1 to 64 characters long: letters a to z, digits, and - _ .")
            }
            Self::TokenOutlivesParent => {
                text!(
                    "a token cannot create another token that expires later than it does: log in to the console \
                     to do this"
                )
            }
            Self::ExpiringToken => {
                text!("an expiring token cannot grant permanent access: log in to the console to do this")
            }
            Self::TokenWithoutOwner => text!("specify the administrator who will own the token"),
            Self::TooManyTokens(count) => text!("there are already {count} tokens: revoke any that are not in use"),
            Self::AlreadySetUp => text!("this server already has an administrator"),
            Self::WrongSetupToken => {
                text!(
                    "invalid setup token: copy it from the server's terminal, or restart the server to print a new \
                     one"
                )
            }
            Self::SetupValuePinned { what, by } => text!("{what} is set by {by}: change it there"),
            Self::InvalidDomain(domain) => text!(
                "{domain} is not a valid domain: it must look like example.org, or be localhost",
                domain = quoted(domain)
            ),
            Self::UnsupportedDatabase => {
                text!("unsupported database: the URL must begin with sqlite:, postgres:// or mysql://")
            }
            Self::WrongCode => {
                text!("incorrect code: check that the app's clock is within 30 seconds of the server's")
            }
            Self::TooManyCodes => text!("too many incorrect codes: try again in 15 minutes"),
            Self::NoSecondFactor(account) => text!("{account} has not set up two-factor authentication"),
            Self::SecondFactorRequired => {
                text!(
                    "two-factor authentication is required for administrators: log in to the console and set it up \
                     first"
                )
            }
            Self::AddressNotAllowed(address) => {
                text!(
                    "administrator access is not allowed from your IP address {address} (see the property \
                     console.allowed)"
                )
            }
            Self::HasSecondFactor => text!("two-factor authentication is already set up: remove it first"),
            Self::BadCursor => text!("invalid pagination cursor: start again from the first page"),
            Self::Password(error) => error.text(),
            Self::PropertyNotFound { name, nearest: None } => text!("unknown property {name}"),
            Self::PropertyNotFound {
                name,
                nearest: Some(nearest),
            } => text!("unknown property {name}; did you mean {nearest}?"),
            Self::BadValue { name, value, allowed } => text!(
                "{name} = {value} is not allowed (expected: {allowed})",
                value = quoted(value)
            ),
            Self::PropertyPinned { name, by } => text!("{name} is pinned by {by}: change it there"),
            Self::ClusterWide(name) => {
                text!("{name} applies to all nodes that share the database: it cannot be set per node")
            }
            Self::PropertyChangeNotFound(number) => {
                text!("property change {number} not found: it may have been deleted")
            }
            Self::ChangeSuperseded(name) => {
                text!("{name} has since been changed again: undo the later change first, or set the value manually")
            }
            Self::DeletesMessages(days) => text!(
                "this permanently deletes archived messages within an hour: the retention period in days will be \
                 {days}"
            ),
            Self::SecretChange(name) => {
                text!("{name} is a secret, so its previous value is not stored: set it manually")
            }
            Self::WouldLockOut(address) => {
                text!("this would lock you out: your IP address {address} is not in any of these networks")
            }
            Self::TooManyProperties(max) => text!("a request can set at most {max} properties"),
            Self::NotRunning => text!("no server is running on this data directory"),
            Self::NodeNotFound(node) => text!("no node with the ID or name {node} is registered in this database"),
            Self::AmbiguousNode { name, numbers } => {
                text!("several nodes are named {name}: use one of their IDs instead ({numbers})")
            }
            Self::ClusterTimeout {
                is_enabled: true,
                secs,
                reason,
            } => {
                text!("clustering is enabled, but this node did not join the cluster within {secs} s: {reason}")
            }
            Self::ClusterTimeout {
                is_enabled: false,
                secs,
                reason,
            } => {
                text!("clustering is disabled, but this node did not leave the cluster within {secs} s: {reason}")
            }
            Self::NodeUnreachable { name, reason, .. } => text!("node {node} is not responding: {reason}", node = name),
            Self::DrainFailed { name, reason } => text!("{name} cannot be drained: {reason}"),
            Self::StillRunning { name, reason } => text!("{name} cannot be removed: {reason}"),
            Self::CacheNotFound(name) => text!("cache {name} not found"),
            Self::CacheNotCleared { name, reason } => text!("{name} cannot be cleared: {reason}"),
            Self::Placeholder(name) => {
                text!("this is the placeholder for the redacted value of {name}: enter the actual value")
            }
            Self::NothingToEncrypt(name) => text!("{name} is not set, so there is nothing to encrypt: set it first"),
            Self::Certificate(rejection) => rejection.reason.clone(),
            Self::InvalidSessionJid(address) => text!(
                "{address} is not a full JID: it must look like user@host/resource",
                address = quoted(address)
            ),
            Self::SessionNotFound(session) => text!("session {session} not found"),
            Self::Storage(error) => error.text(),
        }
    }
}

/// Explains why `address` is not a valid account JID.
fn explain_invalid_jid(address: &str) -> Text {
    let parts = address.split_once('@');
    let address = quoted(address);
    let Some((name, rest)) = parts else {
        return text!("{address} is not a valid JID: it must look like user@host");
    };
    if name.is_empty() {
        return text!("{address} has no name before the @");
    }
    if name.contains(char::is_whitespace) || rest.contains(char::is_whitespace) {
        return text!("{address} must not contain spaces");
    }
    if let Some(character) = name
        .chars()
        .find(|character| FORBIDDEN_LOCALPART_CHARS.contains(character))
    {
        return text!("the name in {address} must not contain the character {character}");
    }
    if rest.contains('/') {
        return text!("{address} refers to a session: remove the part after the host");
    }
    text!("{address} is not a valid JID: it must look like user@host")
}

/// Characters that are not allowed in a localpart (RFC 7622 §3.3.1).
const FORBIDDEN_LOCALPART_CHARS: [char; 7] = ['"', '&', '\'', '/', ':', '<', '>'];

i18n::impl_display!(OpsError);
