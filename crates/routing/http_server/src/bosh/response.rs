//! BOSH responses and terminal conditions (XEP-0124 §17).

use bytes::Bytes;
use protocol::xep::bosh::write_response;
use serde::{Deserialize, Serialize};

use super::parameters::{DEFAULT_CONTENT_TYPE, SessionParams};

/// A response to a BOSH request, serializable so that it can be relayed between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoshResponse {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: String,
    /// The `<body/>` element.
    pub body: Bytes,
}

/// A terminal binding condition, which ends the session (§17.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BoshCondition {
    /// The request is not a valid `<body/>`.
    BadRequest,
    /// The requested domain is not hosted here.
    HostUnknown,
    /// The session creation request has no `to` attribute.
    ImproperAddressing,
    /// The session does not exist, it requires encryption, or the request ID is out of range. These cases are
    /// deliberately indistinguishable, so that an attacker learns nothing.
    ItemNotFound,
    /// The client's requests are too large or too frequent.
    PolicyViolation,
    /// The stream ended unexpectedly, without a stream error.
    RemoteConnectionFailed,
    /// The stream ended with an error, which is included in the response.
    RemoteStreamError,
    /// The response is too large to relay between nodes.
    UndefinedCondition,
}

impl BoshCondition {
    /// Returns the value for the `condition` attribute.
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

    /// Returns the equivalent HTTP status for legacy clients that do not understand conditions.
    fn legacy_status(self) -> u16 {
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
    /// Builds a terminal response without session parameters, for example when the session is unknown.
    #[must_use]
    pub fn terminated(condition: BoshCondition) -> Self {
        let attributes = [("type", "terminate"), ("condition", condition.as_str())];
        Self {
            status: OK,
            content_type: DEFAULT_CONTENT_TYPE.to_owned(),
            body: write_response(&attributes, NO_PAYLOADS).into(),
        }
    }

    /// Builds a recoverable error (§17.3) that asks the client to retry, for example because the session's node is
    /// unreachable.
    ///
    /// It also carries an HTTP error status, since not all clients understand recoverable errors.
    #[must_use]
    pub fn try_again() -> Self {
        Self {
            status: UNAVAILABLE,
            content_type: DEFAULT_CONTENT_TYPE.to_owned(),
            body: write_response(&[("type", "error")], NO_PAYLOADS).into(),
        }
    }

    /// Builds the response to a request whose HTTP framing is invalid. A proxy might count a 5xx status against this
    /// server.
    pub(crate) fn malformed_http() -> Self {
        let condition = BoshCondition::BadRequest;
        Self {
            status: condition.legacy_status(),
            ..Self::terminated(condition)
        }
    }

    /// Builds a response using the session's negotiated parameters.
    pub(super) fn new(params: &SessionParams, attributes: &[(&str, &str)], payloads: &[Bytes]) -> Self {
        Self {
            status: OK,
            content_type: params.content_type.to_owned(),
            body: write_response(attributes, payloads).into(),
        }
    }

    /// Builds the response that terminates a session.
    pub(super) fn terminal(params: &SessionParams, condition: Option<BoshCondition>, payloads: &[Bytes]) -> Self {
        let mut attributes = vec![("type", "terminate")];
        attributes.extend(condition.map(|condition| ("condition", condition.as_str())));
        let response = Self::new(params, &attributes, payloads);
        let legacy_status = condition.map_or(OK, BoshCondition::legacy_status);
        Self {
            status: if params.supports_conditions { OK } else { legacy_status },
            ..response
        }
    }

    /// Builds the recoverable error (§17.3) for a request that was superseded by a retransmission.
    pub(super) fn superseded(params: &SessionParams) -> Self {
        Self::new(params, &[("type", "error")], &[])
    }
}

const NO_PAYLOADS: &[Bytes] = &[];
