//! The error type shared by all operations.

use cluster::secrets::SealError;
use std::collections::BTreeMap;

use auth::PasswordError;
use i18n::{StaticText, Text};
use protocol::Jid;
use storage::StorageError;

use crate::certificates::CertificateRejection;

/// An operation failure. The `error_text` module gives each variant a message that explains to an administrator what
/// went wrong and how to fix it.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OpsError {
    /// The actor lacks permission.
    PermissionDenied {
        /// The actor's display name.
        actor: String,
        /// The resource that access was denied to.
        what: Text,
    },
    /// Not a valid account JID.
    InvalidAccountJid(String),
    /// Unknown host.
    HostNotFound {
        /// Requested domain.
        domain: String,
        /// Comma-separated list of existing hosts.
        hosts: String,
    },
    /// The host already exists.
    HostExists(String),
    /// The last enabled host cannot be disabled or deleted.
    LastHost(String),
    /// The host cannot be disabled or deleted, because every owner's account is on it.
    LastOwnerHost(String),
    /// Unknown account.
    AccountNotFound(Jid),
    /// The account already exists.
    AccountExists(Jid),
    /// The account already exists in an authentication backend.
    InAuthBackend(Jid),
    /// Unknown authentication backend.
    AuthBackendNotFound(String),
    /// The name is reserved by an invitation.
    NameReserved(Jid),
    /// The requested account name is taken. The message does not reveal by whom.
    NameTaken,
    /// Unknown, used or expired invitation.
    InvitationNotFound,
    /// Too many failed attempts from this IP address.
    TooManyAttempts,
    /// Unknown or expired file.
    FileNotFound,
    /// The name is confusable with an existing one.
    LookalikeName {
        /// Existing account.
        other: Jid,
    },
    /// Unknown chat room.
    RoomNotFound(Jid),
    /// Not a valid room JID.
    InvalidRoomJid(String),
    /// The chat room already exists.
    RoomExists(Jid),
    /// Unknown group.
    GroupNotFound(String),
    /// The group already exists.
    GroupExists(String),
    /// Not a valid group name.
    BadGroupName,
    /// Not a member of the group.
    NotMember(String),
    /// Too many lines in one request.
    TooManyLines {
        /// Number of lines.
        count: usize,
        /// Maximum allowed.
        limit: usize,
    },
    /// The change was rejected for the given reason.
    Rejected(Text),
    /// Unknown offline or archived message.
    MessageNotFound,
    /// Unknown backup.
    BackupNotFound(String),
    /// Unknown report.
    ReportNotFound,
    /// Unknown device.
    DeviceNotFound,
    /// Unknown PubSub node.
    PubsubNodeNotFound(String),
    /// The account has no role.
    NotAdministrator(String),
    /// The last owner cannot be removed.
    LastOwner(String),
    /// Unknown token.
    TokenNotFound(String),
    /// The token name is already in use.
    TokenExists(String),
    /// Not a valid token name.
    InvalidTokenName,
    /// A token cannot create a token that outlives it.
    TokenOutlivesParent,
    /// An expiring token cannot grant permanent access.
    ExpiringToken,
    /// The request does not specify an owner for the token.
    TokenWithoutOwner,
    /// Too many tokens exist. Holds the limit.
    TooManyTokens(i64),
    /// Some input is missing or invalid. Unlike `InvalidField`, this does not identify the field.
    InvalidInput(Text),
    /// A request field is well-formed, but its value is not allowed.
    InvalidField {
        /// Field name in the REST API. Empty if several fields are involved.
        field: &'static str,
        /// The problem and how to fix it.
        reason: Text,
    },
    /// A request field could not be parsed.
    MalformedField {
        /// Field name in the REST API.
        field: &'static str,
        /// The problem and how to fix it.
        reason: Text,
    },
    /// A batch of property changes was rejected as a whole. Holds the error for each invalid property.
    InvalidProperties(BTreeMap<String, OpsError>),
    /// The server already has an administrator.
    AlreadySetUp,
    /// Invalid setup token.
    WrongSetupToken,
    /// First-run setup cannot change the domain or the database, because the configuration pins it.
    SetupValuePinned {
        /// Name of the value.
        what: StaticText,
        /// The file and line, environment variable or flag that sets it.
        by: String,
    },
    /// Not a valid domain.
    InvalidDomain(String),
    /// The database URL has an unsupported scheme.
    UnsupportedDatabase,
    /// Incorrect two-factor authentication code.
    WrongCode,
    /// Too many wrong codes.
    TooManyCodes,
    /// The account has no second factor.
    NoSecondFactor(String),
    /// Two-factor authentication is mandatory, and the actor has not enrolled.
    SecondFactorRequired,
    /// Administrator access is not allowed from this IP address.
    AddressNotAllowed(std::net::IpAddr),
    /// The account already has a second factor.
    HasSecondFactor,
    /// Invalid pagination cursor.
    BadCursor,
    /// The password is not valid.
    Password(#[from] PasswordError),
    /// A record in an import is not valid.
    InvalidRecord(Text),
    /// Unknown property.
    PropertyNotFound {
        /// Requested name.
        name: String,
        /// Property with a similar name, if there is one.
        nearest: Option<&'static str>,
    },
    /// The property does not allow this value.
    BadValue {
        /// Name of the property.
        name: &'static str,
        /// Requested value.
        value: String,
        /// Allowed values.
        allowed: Text,
    },
    /// The property is pinned in the configuration.
    PropertyPinned {
        /// Name of the property.
        name: &'static str,
        /// The file and line, or the environment variable, that pins it.
        by: String,
    },
    /// The property cannot be set per node.
    ClusterWide(&'static str),
    /// The database does not support this value. Holds the reason and the remedy.
    UnsupportedValue(Text),
    /// The property history has no change with this ID.
    PropertyChangeNotFound(i64),
    /// Only a property's most recent change can be undone.
    ChangeSuperseded(&'static str),
    /// The change would delete archived messages older than this many days, and was not confirmed.
    DeletesMessages(i64),
    /// The change cannot be undone because a secret's previous value is not stored.
    SecretChange(&'static str),
    /// The change would lock the actor out.
    WouldLockOut(std::net::IpAddr),
    /// Too many properties in one request. Holds the limit.
    TooManyProperties(usize),
    /// The operation needs a running server.
    NotRunning,
    /// Unknown node.
    NodeNotFound(String),
    /// Several nodes have this name.
    AmbiguousNode {
        /// The shared name.
        name: String,
        /// Comma-separated IDs of the matching nodes.
        numbers: String,
    },
    /// The property was changed, but this node did not join or leave the cluster in time.
    ClusterTimeout {
        /// Whether clustering was enabled or disabled.
        is_enabled: bool,
        /// Timeout in seconds.
        secs: u64,
        /// Reason, if known.
        reason: Text,
    },
    /// A peer did not respond.
    NodeUnreachable {
        /// Node ID.
        node: u64,
        /// Node name, or the ID if the name is unavailable.
        name: String,
        /// The underlying error.
        reason: Text,
    },
    /// The node cannot be drained.
    DrainFailed {
        /// Node name.
        name: String,
        /// The underlying error.
        reason: Text,
    },
    /// The node cannot be removed because it may still be running.
    StillRunning {
        /// Node name.
        name: String,
        /// Evidence that it is running.
        reason: Text,
    },
    /// Unknown cache.
    CacheNotFound(String),
    /// The cache cannot be cleared.
    CacheNotCleared {
        /// Name of the cache.
        name: String,
        /// The restriction or error that prevented it.
        reason: Text,
    },
    /// A stored secret could not be encrypted or decrypted. Holds the reason and the remedy.
    Encryption(Text),
    /// The placeholder for a redacted secret was submitted as its value.
    Placeholder(&'static str),
    /// The property has no value to encrypt.
    NothingToEncrypt(&'static str),
    /// The certificate was rejected.
    Certificate(CertificateRejection),
    /// Not a valid full JID.
    InvalidSessionJid(String),
    /// Unknown session.
    SessionNotFound(Jid),
    /// Unknown webhook, feed, hook or rule.
    IntegrationNotFound(String),
    /// The token lacks this scope.
    MissingScope(String),
    /// Events in a feed expired before the client read them. Holds the cursor of the last expired event.
    EventsExpired(i64),
    /// The server or the recipient rejected the message.
    MessageNotSent(Text),
    /// It is not known yet whether a message was sent.
    SendOutcomeUnknown,
    /// Nothing was done, but a later attempt may succeed.
    TryLater(Text),
    /// The API client exceeded its rate limit.
    RateLimited,
    /// A database error.
    Storage(#[from] StorageError),
}

impl From<crate::Denial> for OpsError {
    fn from(denial: crate::Denial) -> Self {
        match denial {
            crate::Denial::Busy | crate::Denial::Blocked => Self::TooManyAttempts,
            _ => Self::Rejected(i18n::Translatable::text(&denial)),
        }
    }
}

impl OpsError {
    /// Creates the error for a node that did not respond. [`Services::call`](crate::Services::call) fills in its name.
    #[must_use]
    pub fn node_unreachable(node: u64, reason: Text) -> Self {
        Self::NodeUnreachable {
            node,
            name: node.to_string(),
            reason,
        }
    }

    /// Creates the error for an unknown host. The message lists `hosts`, so pass only those visible to the actor.
    pub fn no_host(domain: &str, hosts: impl Iterator<Item = String>) -> Self {
        Self::HostNotFound {
            domain: domain.to_owned(),
            hosts: hosts.collect::<Vec<_>>().join(", "),
        }
    }

    pub(crate) fn invalid(field: &'static str, reason: Text) -> Self {
        Self::InvalidField { field, reason }
    }

    /// Returns the first error from a batch of property errors. Any other error is returned unchanged.
    pub fn into_first_error(self) -> Self {
        match &self {
            Self::InvalidProperties(errors) => errors.values().next().cloned().unwrap_or(self),
            _ => self,
        }
    }

    /// Returns whether the database is unavailable, as opposed to having rejected this particular request.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        let is_rejection = |error: &StorageError| matches!(error, StorageError::Nul | StorageError::TooLarge { .. });
        matches!(self, Self::Storage(error) if !is_rejection(error))
    }
}

impl From<SealError> for OpsError {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Key(reason) => Self::Encryption(reason),
            SealError::Storage(error) => Self::Storage(error),
        }
    }
}
