//! Records client connections that end without a session, so that administrators can see who cannot connect and why.
//!
//! Invariant: whoever handles a connection holds a [`ConnectionAttempt`], which records a failure when it is dropped
//! unless it was dismissed. No early return, cancellation or panic can therefore skip the record.
//!
//! 1. The listener or stream calls [`Authenticator::begin_connection`].
//! 2. Each step adds what it learns to the [`AttemptNotes`]: the stage, the host, the account, the reason for a rejection.
//! 3. The attempt is dismissed once it has a session, or another attempt takes over.
//! 4. Otherwise, it is counted in a metric and in the bounded `table`, logged, and stored with its account if it has one.

mod table;

use std::{fmt, mem, net::IpAddr, ops::Deref, sync::Arc};

use parking_lot::Mutex;
use protocol::{Jid, sasl::FailureCondition};
use serde::{Deserialize, Serialize};
use storage::{AccountId, LoginFailure};
use transport::{ConnectionRejection, HandshakeFailure, TlsError};

pub(crate) use table::{ENTRIES, FailureTable, LOG_LINES};
pub use table::{FailedConnection, FailureEntry, FailureSnapshot, FailureTotal, Occurrences};

use crate::{Authenticator, admission::Denial, authenticator::Inner};

/// Details are truncated to this length.
const MAX_DETAIL_CHARS: usize = 120;

/// Records a failed connection when it is dropped, unless it was [dismissed](Self::dismiss).
#[must_use = "dropping an attempt records a failure"]
pub struct ConnectionAttempt {
    /// `None` once dismissed.
    inner: Option<Arc<Inner>>,
    transport: ClientTransport,
    address: IpAddr,
    notes: AttemptNotes,
}

/// What is known about a connection so far. Clones share their state.
#[derive(Clone, Default)]
pub struct AttemptNotes(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    stage: ConnectionStage,
    host: Option<Jid>,
    account: Option<(AccountId, Jid)>,
    software: Option<Box<str>>,
    cause: Option<Cause>,
}

struct Cause {
    reason: LoginFailure,
    detail: Option<Box<str>>,
    /// Whether `failure_report` has already logged and stored it.
    is_reported: bool,
}

/// How a client reaches the server. It is sent between nodes, so only append variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientTransport {
    /// TCP, with STARTTLS on offer (RFC 6120).
    Tcp,
    /// Direct TLS (XEP-0368).
    DirectTls,
    /// WebSocket (RFC 7395).
    #[serde(rename = "websocket")]
    WebSocket,
    /// BOSH (XEP-0206).
    Bosh,
    /// A connection to an HTTP or HTTPS port that has not reached either endpoint.
    Http,
}

/// How far a client got. It is sent between nodes, so only append variants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectionStage {
    /// Nothing valid has been received yet.
    #[default]
    Connect,
    /// The TLS handshake has begun.
    Tls,
    /// A stream header is expected or being checked.
    Stream,
    /// The stream features have been sent.
    Features,
    /// A SASL exchange has begun.
    Authentication,
    /// The client is authenticated and must bind a resource or resume a session.
    Bind,
    /// The client has a session.
    Session,
}

impl Authenticator {
    /// Starts tracking a client connection.
    pub fn begin_connection(&self, transport: ClientTransport, address: IpAddr) -> ConnectionAttempt {
        ConnectionAttempt {
            inner: Some(Arc::clone(&self.inner)),
            transport,
            address: address.to_canonical(),
            notes: AttemptNotes::default(),
        }
    }

    /// Returns the failed connections that this node has seen recently.
    #[must_use]
    pub fn failed_connections(&self) -> FailureSnapshot {
        self.inner.failed_connections.lock().snapshot(self.inner.clock.now())
    }
}

impl ConnectionAttempt {
    /// Ends the attempt without recording a failure, because it has succeeded or another attempt takes over.
    pub fn dismiss(mut self) {
        self.inner = None;
    }
}

impl Deref for ConnectionAttempt {
    type Target = AttemptNotes;

    fn deref(&self) -> &AttemptNotes {
        &self.notes
    }
}

impl Drop for ConnectionAttempt {
    fn drop(&mut self) {
        let Some(inner) = self.inner.take() else { return };
        let notes = mem::take(&mut *self.notes.0.lock());
        let cause = notes.cause.unwrap_or(Cause {
            reason: LoginFailure::Unknown,
            detail: None,
            is_reported: false,
        });
        let (account_id, account) = notes.account.unzip();
        let failure = FailedConnection {
            reason: cause.reason,
            stage: notes.stage,
            transport: self.transport,
            address: self.address,
            host: notes.host,
            account,
            software: notes.software,
            detail: cause.detail,
        };

        base::metrics::CLIENT_CONNECTIONS_FAILED
            .series(failure.reason.as_str())
            .increment();
        let is_log_due = {
            let mut table = inner.failed_connections.lock();
            let is_entry_due = table.add(&failure, inner.clock.now());
            is_entry_due && !cause.is_reported && is_worth_logging(failure.reason) && table.may_log(&failure)
        };
        if is_log_due {
            log(&failure);
        }

        // A node that is overloaded or has lost its database must not queue more writes.
        if let Some(account) = account_id
            && !cause.is_reported
            && failure.reason != LoginFailure::Unavailable
        {
            let software = failure.software.map(String::from);
            inner.store_failure(account, failure.reason, failure.address, software);
        }
    }
}

/// Excludes routine failures, and those that the connection limiter logs itself or omits on purpose.
fn is_worth_logging(reason: LoginFailure) -> bool {
    use LoginFailure::{AddressLimit, ConnectionLimit, NetworkBlocked, ProxyHeader};
    !reason.is_routine() && !matches!(reason, AddressLimit | ConnectionLimit | NetworkBlocked | ProxyHeader)
}

fn log(failure: &FailedConnection) {
    let event = match failure.stage {
        ConnectionStage::Session => "session failed",
        _ => "login failed",
    };
    tracing::info!(
        target: "auth",
        account = failure.account.as_ref().map(Jid::as_str),
        address = %failure.address,
        transport = failure.transport.as_str(),
        stage = failure.stage.as_str(),
        client = failure.software.as_deref(),
        detail = failure.detail.as_deref(),
        "{event}: {}",
        failure.reason
    );
}

impl AttemptNotes {
    /// Notes that the client has begun `stage`. This forgets any earlier rejection, since the client has moved on.
    pub fn advance(&self, stage: ConnectionStage) {
        let mut notes = self.0.lock();
        notes.stage = stage;
        notes.cause = None;
    }

    /// Returns how far the client has got.
    #[must_use]
    pub fn stage(&self) -> ConnectionStage {
        self.0.lock().stage
    }

    /// Notes the virtual host, which must exist on this server.
    pub fn set_host(&self, host: Jid) {
        self.0.lock().host = Some(host);
    }

    /// Notes the account. It takes an ID so that a name without an account, which may be a password typed into the wrong
    /// field, cannot be recorded.
    pub fn set_account(&self, account: Option<(AccountId, Jid)>) {
        self.0.lock().account = account;
    }

    /// Notes the software name that the client reports (XEP-0388 §2.4).
    pub fn set_software(&self, software: Option<&str>) {
        self.0.lock().software = software.map(|name| name.replace(char::is_control, " ").into());
    }

    /// Notes why the connection fails. The first reason since [`advance`](Self::advance) wins, because a rejection
    /// explains more than the disconnect that follows it.
    pub fn fail(&self, reason: LoginFailure) {
        self.fail_with(reason, "");
    }

    /// Like [`fail`](Self::fail), with a short technical detail. It may come from the client, but must not be a secret.
    pub fn fail_with(&self, reason: LoginFailure, detail: impl fmt::Display) {
        self.0.lock().cause.get_or_insert_with(|| Cause {
            reason,
            detail: sanitize(&detail.to_string()),
            is_reported: false,
        });
    }

    /// Returns whether a reason has been noted at this stage.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.0.lock().cause.is_some()
    }

    /// Notes a rejection by the connection limiter.
    pub fn fail_limit(&self, rejection: ConnectionRejection) {
        let reason = match rejection {
            ConnectionRejection::Full | ConnectionRejection::Descriptors => LoginFailure::ConnectionLimit,
            ConnectionRejection::PerIpLimit | ConnectionRejection::Rate => LoginFailure::AddressLimit,
            ConnectionRejection::Blocked => LoginFailure::NetworkBlocked,
            ConnectionRejection::Proxy => LoginFailure::ProxyHeader,
        };
        self.fail_with(reason, rejection);
    }

    /// Notes a failed TLS handshake.
    pub fn fail_tls(&self, error: &TlsError) {
        let reason = match error.cause() {
            HandshakeFailure::NoData if self.stage() == ConnectionStage::Connect => {
                return self.fail(LoginFailure::NoData);
            }
            HandshakeFailure::NoData | HandshakeFailure::Aborted => LoginFailure::TlsAborted,
            HandshakeFailure::NotTls => LoginFailure::WrongProtocol,
            HandshakeFailure::Incompatible => LoginFailure::TlsIncompatible,
            HandshakeFailure::Timeout => LoginFailure::Timeout,
        };
        self.advance(ConnectionStage::Tls);
        self.fail_with(reason, error);
    }

    /// Notes a SASL failure, unless the exchange has noted a more specific reason.
    pub fn fail_sasl(&self, failure: &protocol::sasl::Failure) {
        let reason = match failure.condition {
            FailureCondition::Aborted => LoginFailure::SaslAbandoned,
            FailureCondition::AccountDisabled => LoginFailure::Locked,
            FailureCondition::CredentialsExpired | FailureCondition::NotAuthorized => LoginFailure::CredentialsRejected,
            FailureCondition::EncryptionRequired => LoginFailure::TlsRequired,
            FailureCondition::IncorrectEncoding | FailureCondition::MalformedRequest => LoginFailure::SaslMalformed,
            FailureCondition::InvalidAuthzid => LoginFailure::InvalidAuthzid,
            FailureCondition::InvalidMechanism | FailureCondition::MechanismTooWeak => {
                LoginFailure::UnsupportedMechanism
            }
            FailureCondition::TemporaryAuthFailure => LoginFailure::Unavailable,
        };
        self.fail_with(reason, failure.text.as_deref().unwrap_or_default());
    }

    pub(crate) fn fail_admission(&self, denial: &Denial) {
        match denial {
            Denial::Busy => self.fail(LoginFailure::Unavailable),
            Denial::Blocked => self.fail(LoginFailure::Blocked),
            Denial::Network => self.fail(LoginFailure::NetworkNotAllowed),
            Denial::Locked => self.fail(LoginFailure::Locked),
            Denial::DisabledHost => self.fail(LoginFailure::HostDisabled),
            Denial::Policy(rejection) => self.fail_with(LoginFailure::PolicyDenied, &rejection.text),
        }
    }

    /// Notes a failure that `failure_report` has logged and stored, so that it is not counted twice.
    pub(crate) fn fail_reported(&self, reason: LoginFailure) {
        self.fail(reason);
        if let Some(cause) = &mut self.0.lock().cause {
            cause.is_reported = true;
        }
    }
}

/// Reduces untrusted text to a short line of printable ASCII.
fn sanitize(text: &str) -> Option<Box<str>> {
    let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    let line: String = text.chars().take(MAX_DETAIL_CHARS).map(printable).collect();
    (!line.is_empty()).then(|| line.into())
}

impl ClientTransport {
    /// Returns the name used in the REST API, the CLI and the log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::DirectTls => "direct-tls",
            Self::WebSocket => "websocket",
            Self::Bosh => "bosh",
            Self::Http => "http",
        }
    }
}

impl ConnectionStage {
    /// Returns the name used in the REST API, the CLI and the log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Tls => "tls",
            Self::Stream => "stream",
            Self::Features => "features",
            Self::Authentication => "authentication",
            Self::Bind => "bind",
            Self::Session => "session",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_cannot_forge_lines_or_grow_without_bound() {
        assert_eq!(sanitize("a\n\u{1b}[2J\u{202e} b").as_deref(), Some("a??[2J? b"));
        assert_eq!(
            sanitize(&"x".repeat(9000)).map(|line| line.len()),
            Some(MAX_DETAIL_CHARS)
        );
    }
}
