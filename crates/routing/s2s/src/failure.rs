//! Failures to connect to a remote server.

use std::fmt;

use protocol::{Condition, StanzaError, StreamCondition, StreamError};

const NOT_ALLOWED: &str = "federation with this domain is not allowed";

/// The reason a remote server could not be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// Error condition used to bounce queued stanzas.
    condition: Condition,
    /// Details shown only to administrators.
    reason: String,
}

impl Failure {
    /// Creates the failure for a domain that has no XMPP server (RFC 6120 §8.3.3.16).
    pub(crate) fn not_found(reason: impl Into<String>) -> Self {
        Self {
            condition: Condition::RemoteServerNotFound,
            reason: reason.into(),
        }
    }

    /// Creates the failure for an unresponsive server or a failed negotiation (RFC 6120 §8.3.3.17).
    pub(crate) fn unreachable(reason: impl Into<String>) -> Self {
        Self {
            condition: Condition::RemoteServerTimeout,
            reason: reason.into(),
        }
    }

    /// Creates the failure for a domain that local policy does not allow.
    pub(crate) fn not_allowed() -> Self {
        Self {
            condition: Condition::NotAllowed,
            reason: NOT_ALLOWED.to_owned(),
        }
    }

    /// Converts a stream error received from the remote server.
    pub(crate) fn from_stream_error(error: &StreamError) -> Self {
        let text = error.text.as_deref().map(|text| format!(": {text}"));
        let reason = format!(
            "the remote server closed the stream with {}{}",
            error.condition.as_str(),
            text.unwrap_or_default()
        );
        match error.condition {
            StreamCondition::HostUnknown | StreamCondition::HostGone => Self::not_found(reason),
            _ => Self::unreachable(reason),
        }
    }

    /// Returns whether the remote server caused the failure, in which case an immediate retry would probably fail as
    /// well.
    pub(crate) fn is_remote(&self) -> bool {
        self.condition != Condition::NotAllowed
    }

    /// Returns whether the domain has a server, which may be back shortly.
    pub(crate) fn is_transient(&self) -> bool {
        self.condition == Condition::RemoteServerTimeout
    }

    /// Returns the error used to bounce queued stanzas. It omits the details, which may reveal private IP addresses.
    pub(crate) fn to_stanza_error(&self) -> StanzaError {
        let text = match self.condition {
            Condition::NotAllowed => NOT_ALLOWED,
            Condition::RemoteServerNotFound => "no server found for this domain",
            _ => "the server for this domain is unreachable",
        };
        StanzaError::with_text(self.condition, text)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
