//! Reasons why the server of a domain cannot be reached.

use std::fmt;

use protocol::{Condition, StanzaError, StreamCondition, StreamError};

const NOT_ALLOWED: &str = "this server does not talk to that domain";

/// Reason why the server of a domain cannot be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// Condition of the error for the senders of waiting stanzas.
    condition: Condition,
    /// Details for operators.
    reason: String,
}

impl Failure {
    /// The domain has no XMPP server (RFC 6120 §8.3.3.16).
    pub(crate) fn not_found(reason: impl Into<String>) -> Self {
        Self {
            condition: Condition::RemoteServerNotFound,
            reason: reason.into(),
        }
    }

    /// The server does not answer, or the two servers do not agree on a stream (RFC 6120 §8.3.3.17).
    pub(crate) fn unreachable(reason: impl Into<String>) -> Self {
        Self {
            condition: Condition::RemoteServerTimeout,
            reason: reason.into(),
        }
    }

    /// The settings do not allow the domain.
    pub(crate) fn not_allowed() -> Self {
        Self {
            condition: Condition::NotAllowed,
            reason: NOT_ALLOWED.to_owned(),
        }
    }

    /// The server has ended the stream with this error.
    pub(crate) fn refused(error: &StreamError) -> Self {
        let text = error.text.as_deref().map(|text| format!(": {text}"));
        let reason = format!(
            "it ended the stream with {}{}",
            error.condition.as_str(),
            text.unwrap_or_default()
        );
        match error.condition {
            StreamCondition::HostUnknown | StreamCondition::HostGone => Self::not_found(reason),
            _ => Self::unreachable(reason),
        }
    }

    /// Whether the other server has caused the failure, so that another attempt would probably fail, too.
    pub(crate) fn is_remote(&self) -> bool {
        self.condition != Condition::NotAllowed
    }

    /// Error for the senders of waiting stanzas. The details may name addresses that are not public.
    pub(crate) fn error(&self) -> StanzaError {
        let text = match self.condition {
            Condition::NotAllowed => NOT_ALLOWED,
            Condition::RemoteServerNotFound => "there is no server for this domain",
            _ => "the server of this domain cannot be reached",
        };
        StanzaError::with_text(self.condition, text)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
