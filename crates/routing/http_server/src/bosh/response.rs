//! Responses to BOSH requests, and the conditions that end a session (XEP-0124 §17).

use bytes::Bytes;
use protocol::xep::bosh::write_response;
use serde::{Deserialize, Serialize};

use super::agreement::{Agreement, DEFAULT_CONTENT_TYPE};

/// Response to a BOSH request. It may come from another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoshResponse {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: String,
    /// The `<body/>` element.
    pub body: Bytes,
}

/// Condition that ends a session (§17.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BoshCondition {
    /// The request is no valid `<body/>`.
    BadRequest,
    /// No such domain.
    HostUnknown,
    /// The first request names no domain.
    ImproperAddressing,
    /// There is no such session, or its client has lost count of its requests. The client learns no more, and an
    /// attacker neither.
    ItemNotFound,
    /// The client sends too much or too often.
    PolicyViolation,
    /// The stream has ended without a reason.
    RemoteConnectionFailed,
    /// The stream has ended with an error, which is in the response.
    RemoteStreamError,
    /// The response is too large for the way between two nodes.
    UndefinedCondition,
}

impl BoshCondition {
    /// Value of the attribute `condition`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadRequest => "bad-request",
            Self::HostUnknown => "host-unknown",
            Self::ImproperAddressing => "improper-addressing",
            Self::ItemNotFound => "item-not-found",
            Self::PolicyViolation => "policy-violation",
            Self::RemoteConnectionFailed => "remote-connection-failed",
            Self::RemoteStreamError => "remote-stream-error",
            Self::UndefinedCondition => "undefined-condition",
        }
    }

    /// HTTP status for clients that do not know conditions.
    fn old_status(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::PolicyViolation => 403,
            Self::ItemNotFound => 404,
            _ => OK,
        }
    }
}

const OK: u16 = 200;
const UNAVAILABLE: u16 = 503;

impl BoshResponse {
    /// Response that ends a session, or says that there is none.
    #[must_use]
    pub fn terminated(condition: BoshCondition) -> Self {
        let attributes = [("type", "terminate"), ("condition", condition.as_str())];
        Self {
            status: OK,
            content_type: DEFAULT_CONTENT_TYPE.to_owned(),
            body: write_response(&attributes, NONE).into(),
        }
    }

    /// Tells the client to repeat its request (§17.3): the node of the session does not answer now. With an HTTP error,
    /// because not all clients know this condition.
    #[must_use]
    pub fn try_again() -> Self {
        Self {
            status: UNAVAILABLE,
            content_type: DEFAULT_CONTENT_TYPE.to_owned(),
            body: write_response(&[("type", "error")], NONE).into(),
        }
    }

    /// Response within a session.
    pub(super) fn new(agreement: &Agreement, attributes: &[(&str, &str)], payloads: &[Bytes]) -> Self {
        Self {
            status: OK,
            content_type: agreement.content_type.to_owned(),
            body: write_response(attributes, payloads).into(),
        }
    }

    /// The last response of a session.
    pub(super) fn last(agreement: &Agreement, condition: Option<BoshCondition>, payloads: &[Bytes]) -> Self {
        let mut attributes = vec![("type", "terminate")];
        attributes.extend(condition.map(|condition| ("condition", condition.as_str())));
        let response = Self::new(agreement, &attributes, payloads);
        let old_status = condition.map_or(OK, BoshCondition::old_status);
        Self {
            status: if agreement.knows_conditions { OK } else { old_status },
            ..response
        }
    }

    /// Recoverable error (§17.3): another request has taken the place of this one.
    pub(super) fn replaced(agreement: &Agreement) -> Self {
        Self::new(agreement, &[("type", "error")], &[])
    }
}

const NONE: &[Bytes] = &[];
