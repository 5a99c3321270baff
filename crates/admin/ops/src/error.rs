//! Errors of operations.

use cluster::secrets::SealError;
use std::collections::BTreeMap;

use auth::PasswordError;
use i18n::{StaticText, Text};
use protocol::Jid;
use storage::StorageError;

use crate::certificates::CertificateRefusal;

/// Error of an operation. Its text tells an operator what is wrong and what to do; see `error_text`.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OpsError {
    /// The actor lacks permission.
    Denied {
        /// Actor.
        actor: String,
        /// Object of the operation.
        what: Text,
    },
    /// Not an account address.
    NoAccountAddress(String),
    /// Unknown host.
    NoHost {
        /// Requested domain.
        domain: String,
        /// Existing hosts.
        hosts: String,
    },
    /// The host already exists.
    HostExists(String),
    /// The last enabled host cannot be disabled or deleted.
    LastHost(String),
    /// All owners are accounts of this host.
    LastOwnerHost(String),
    /// Unknown account.
    NoAccount(Jid),
    /// The account already exists.
    Exists(Jid),
    /// A source of accounts has the account.
    InSource(Jid),
    /// Unknown source of accounts.
    NoSource(String),
    /// An invitation reserves the name for somebody else.
    Reserved(Jid),
    /// The name of a new account is taken. The text does not say by whom.
    NameTaken,
    /// Unknown, used or expired invitation.
    NoInvitation,
    /// Too many failed attempts from this IP address.
    TooManyTries,
    /// Unknown or expired file.
    NoFile,
    /// The name looks like an existing one.
    LooksLike {
        /// Existing account.
        other: Jid,
    },
    /// Unknown chat room.
    NoRoom(Jid),
    /// Not the address of a chat room.
    NoRoomAddress(String),
    /// The chat room already exists.
    RoomExists(Jid),
    /// Unknown group.
    NoGroup(String),
    /// The group already exists.
    GroupExists(String),
    /// Not a valid group name.
    BadGroupName,
    /// Not a member of the group.
    NoMember(String),
    /// Too many lines in one request.
    TooManyLines {
        /// Number of lines.
        count: usize,
        /// Upper limit.
        limit: usize,
    },
    /// The server refuses the change, for the reason in the text.
    Refused(Text),
    /// Unknown offline message.
    NoMessage,
    /// Unknown backup.
    NoBackup(String),
    /// Unknown report.
    NoReport,
    /// Unknown device.
    NoDevice,
    /// Nobody publishes under this name.
    NoPublished(String),
    /// The account has no role.
    NoAdministrator(String),
    /// The last owner cannot be removed.
    LastOwner(String),
    /// Unknown token.
    NoToken(String),
    /// The token name is already in use.
    TokenExists(String),
    /// Not a valid token name.
    TokenName,
    /// A token cannot create another one that expires later than itself.
    TokenOutlives,
    /// A token that expires cannot give rights that last.
    TokenExpires,
    /// The request does not name the administrator that the token acts for.
    TokenWithoutOwner,
    /// Too many tokens.
    TooManyTokens(i64),
    /// The value of a field is missing or not valid.
    Field(Text),
    /// A field of a request has a value that is not allowed.
    Invalid {
        /// Name of the field in the REST API. Empty: it is about several.
        field: &'static str,
        /// The error, and what to do.
        why: Text,
    },
    /// A field of a request cannot be read.
    Malformed {
        /// Name of the field in the REST API.
        field: &'static str,
        /// The error, and what to do.
        why: Text,
    },
    /// None of several properties was set. Each one with a wrong value has its error.
    Values(BTreeMap<String, OpsError>),
    /// The server already has an administrator.
    AlreadySetUp,
    /// Wrong set-up token.
    WrongToken,
    /// The configuration fixes the value.
    Fixed {
        /// Name of the value.
        what: StaticText,
        /// File and line, variable or flag.
        by: String,
    },
    /// Not a domain.
    NoDomain(String),
    /// Not a supported database.
    NoDatabase,
    /// Wrong code of the second factor.
    WrongCode,
    /// Too many wrong codes.
    TooManyCodes,
    /// The account has no second factor.
    NoSecondFactor(String),
    /// Every administrator needs a second factor, and the actor has none.
    SecondFactorRequired,
    /// Administrators may not use this IP address.
    AddressNotAllowed(std::net::IpAddr),
    /// The account already has a second factor.
    HasSecondFactor,
    /// Not a valid cursor for a list.
    BadCursor,
    /// The password is not valid.
    Password(#[from] PasswordError),
    /// A record in an import is not valid.
    Record(Text),
    /// Unknown property.
    NoProperty {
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
    /// The configuration pins the property.
    Pinned {
        /// Name of the property.
        name: &'static str,
        /// File and line, or variable.
        by: String,
    },
    /// The property cannot have a value for one server only.
    ClusterWide(&'static str),
    /// The database does not support this value. The text has the reason and the remedy.
    Impossible(Text),
    /// Unknown property change.
    NoChange(i64),
    /// Only the latest change of a property can be undone.
    ChangedSince(&'static str),
    /// The change deletes archived messages that are older than this number of days, and nobody has confirmed it.
    DeletesMessages(i64),
    /// The earlier value of a secret is not stored.
    SecretChange(&'static str),
    /// The change would lock out the actor who makes it.
    WouldLockOut(std::net::IpAddr),
    /// Too many properties in one request. The value is the upper limit.
    TooManyProperties(usize),
    /// The operation needs a running server.
    NoServer,
    /// Unknown server.
    NoNode(String),
    /// Several servers have this name.
    AmbiguousNode {
        /// Name of the servers.
        name: String,
        /// Their node IDs.
        numbers: String,
    },
    /// The setting was changed, but this server has not followed before the timeout.
    ClusterTimeout {
        /// New setting.
        is_on: bool,
        /// Timeout in seconds.
        secs: u64,
        /// Reason, if known.
        why: Text,
    },
    /// Another server does not answer.
    NoAnswer {
        /// Node ID.
        node: u64,
        /// Node name, or the ID if the name is unavailable.
        name: String,
        /// Reason.
        why: Text,
    },
    /// The server cannot be drained.
    NotDrained {
        /// Name of the server.
        name: String,
        /// Reason.
        why: Text,
    },
    /// The server may still be running, so it cannot be removed.
    StillRunning {
        /// Name of the server.
        name: String,
        /// Evidence that it is running.
        why: Text,
    },
    /// Unknown cache.
    NoCache(String),
    /// The cache must not be cleared.
    NotCleared {
        /// Name of the cache.
        name: String,
        /// Reason.
        why: Text,
    },
    /// A secret in the database cannot be encrypted or decrypted. The text has the reason and the remedy.
    Sealed(Text),
    /// The placeholder for a hidden secret was sent as its value.
    Placeholder(&'static str),
    /// The property has no value to encrypt.
    NothingToSeal(&'static str),
    /// The certificate was refused.
    Certificate(CertificateRefusal),
    /// Not a session address.
    NoSessionAddress(String),
    /// Unknown session.
    NoSession(Jid),
    /// Unknown webhook, feed, hook or rule.
    NoIntegration(String),
    /// The token lacks this scope.
    NoScope(String),
    /// Events have expired unread. The value is the cursor of the last one.
    EventsExpired(i64),
    /// The server or the recipient has refused a message.
    NotSent(Text),
    /// It is not known yet whether a message was sent.
    InDoubt,
    /// Nothing was done, but a later attempt may succeed.
    TryLater(Text),
    /// A program sends too many requests.
    TooFast,
    /// The database failed.
    Storage(#[from] StorageError),
}

impl From<crate::Denial> for OpsError {
    fn from(denial: crate::Denial) -> Self {
        match denial {
            crate::Denial::Busy | crate::Denial::Blocked => Self::TooManyTries,
            _ => Self::Refused(i18n::Translatable::text(&denial)),
        }
    }
}

impl OpsError {
    /// A node did not respond. [`Services::call`](crate::Services::call) fills in its name.
    #[must_use]
    pub fn no_answer(node: u64, why: Text) -> Self {
        Self::NoAnswer {
            node,
            name: node.to_string(),
            why,
        }
    }

    /// Error for an unknown host. It names `hosts`, those that the actor may know.
    pub fn no_host(domain: &str, hosts: impl Iterator<Item = String>) -> Self {
        Self::NoHost {
            domain: domain.to_owned(),
            hosts: hosts.collect::<Vec<_>>().join(", "),
        }
    }

    /// Error for a value that is not allowed in this field of a request.
    pub(crate) fn invalid(field: &'static str, why: Text) -> Self {
        Self::Invalid { field, why }
    }

    /// Of the errors of several properties, the first one. Otherwise this error.
    pub fn first(self) -> Self {
        match &self {
            Self::Values(wrong) => wrong.values().next().cloned().unwrap_or(self),
            _ => self,
        }
    }

    /// Whether the database is not available. `false` if it refused the request itself.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        let is_refusal = |error: &StorageError| matches!(error, StorageError::Nul | StorageError::TooLarge { .. });
        matches!(self, Self::Storage(error) if !is_refusal(error))
    }
}

impl From<SealError> for OpsError {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Key(why) => Self::Sealed(why),
            SealError::Storage(error) => Self::Storage(error),
        }
    }
}
