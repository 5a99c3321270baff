//! Error responses as machine- and human-readable problem details (RFC 9457).

use axum::{
    http::{
        StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER},
    },
    response::{IntoResponse, Response},
};
use ops::OpsError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Describes why a request failed. No changes were made unless `detail` says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Machine-readable problem type, stable across versions.
    #[schema(example = "urn:hearth:problem:no-account")]
    pub r#type: String,
    /// Human-readable summary of the problem type.
    #[schema(example = "Not Found")]
    pub title: String,
    /// HTTP status code.
    #[schema(example = 404)]
    pub status: u16,
    /// Explanation of the error and how to resolve it.
    #[schema(example = "there is no account alice@example.org")]
    pub detail: String,
    /// The invalid body field, path parameter or query parameter, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
}

const TYPE_PREFIX: &str = "urn:hearth:problem:";

/// Media type for problem details (RFC 9457 §3).
pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

impl Problem {
    /// Returns whether the problem has the given type. Pass `kind` without the URN prefix, as in `no-account`.
    #[must_use]
    pub fn is(&self, kind: &str) -> bool {
        self.r#type.strip_prefix(TYPE_PREFIX) == Some(kind)
    }

    /// Creates a problem whose type is derived from the HTTP status.
    pub(crate) fn new(status: StatusCode, detail: &str) -> Self {
        let title = status.canonical_reason().unwrap_or("Problem");
        Self::with_type(&title.to_ascii_lowercase().replace(' ', "-"), status, detail)
    }

    fn with_type(kind: &str, status: StatusCode, detail: &str) -> Self {
        Self {
            r#type: format!("{TYPE_PREFIX}{kind}"),
            title: status.canonical_reason().unwrap_or("Problem").to_owned(),
            status: status.as_u16(),
            detail: detail.to_owned(),
            field: None,
        }
    }

    /// Attributes the problem to a request field.
    pub(crate) fn with_field(self, field: &str) -> Self {
        Self {
            field: Some(field.to_owned()),
            ..self
        }
    }

    /// Creates the 404 response for an unknown path.
    pub(crate) fn not_found() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "No endpoint exists at this path. See /api/v1/openapi.json for all routes.",
        )
    }

    /// Creates the 405 response for a known path requested with an unsupported method.
    pub(crate) fn method_not_allowed() -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "This endpoint does not support this method. See /api/v1/openapi.json for the supported methods.",
        )
    }

    /// Creates a generic server error that refers to the log for details.
    pub(crate) fn server_error(status: StatusCode) -> Self {
        Self::new(
            status,
            "The request failed or timed out. See the server log for details.",
        )
    }
}

impl From<OpsError> for Problem {
    fn from(error: OpsError) -> Self {
        let detail = error.to_string();
        let (problem, field) = match &error {
            OpsError::InvalidField { field, .. } => (
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, &detail),
                (*field).to_owned(),
            ),
            OpsError::MalformedField { field, .. } => {
                (Self::new(StatusCode::BAD_REQUEST, &detail), (*field).to_owned())
            }
            OpsError::InvalidProperties(invalid) => {
                let field = match invalid.keys().next() {
                    Some(name) if invalid.len() == 1 => format!("values.{name}"),
                    _ => "values".to_owned(),
                };
                (Self::new(StatusCode::UNPROCESSABLE_ENTITY, &detail), field)
            }
            OpsError::Certificate(rejection) => {
                let status = StatusCode::UNPROCESSABLE_ENTITY;
                let reason = rejection.reason.to_string();
                (
                    Self::with_type("bad-certificate", status, &reason),
                    rejection.field.clone(),
                )
            }
            error => {
                let (kind, status, field) = classify(error);
                (
                    Self::with_type(kind, status, &detail),
                    field.unwrap_or_default().to_owned(),
                )
            }
        };
        if field.is_empty() {
            problem
        } else {
            problem.with_field(&field)
        }
    }
}

/// Maps an operation error to its problem type, HTTP status and offending field.
fn classify(error: &OpsError) -> (&'static str, StatusCode, Option<&'static str>) {
    use StatusCode as Status;
    match error {
        OpsError::PermissionDenied { .. } => ("denied", Status::FORBIDDEN, None),
        OpsError::InvalidAccountJid(_) => ("no-account-address", Status::UNPROCESSABLE_ENTITY, Some("jid")),
        OpsError::HostNotFound { .. } => ("no-host", Status::NOT_FOUND, None),
        OpsError::AccountNotFound(_) => ("no-account", Status::NOT_FOUND, Some("jid")),
        OpsError::NotAdministrator(_) => ("no-administrator", Status::NOT_FOUND, Some("jid")),
        OpsError::PropertyNotFound { .. } => ("no-property", Status::NOT_FOUND, Some("name")),
        OpsError::NodeNotFound(_) => ("no-node", Status::NOT_FOUND, Some("node")),
        OpsError::SessionNotFound(_) => ("no-session", Status::NOT_FOUND, Some("jid")),
        OpsError::TokenNotFound(_) => ("no-token", Status::NOT_FOUND, Some("name")),
        OpsError::IntegrationNotFound(_) => ("no-integration", Status::NOT_FOUND, Some("name")),
        OpsError::MissingScope(_) => ("no-scope", Status::FORBIDDEN, None),
        OpsError::EventsExpired(_) => ("events-expired", Status::GONE, Some("after")),
        OpsError::MessageNotSent(_) => ("not-sent", Status::UNPROCESSABLE_ENTITY, None),
        OpsError::SendOutcomeUnknown => ("in-doubt", Status::GATEWAY_TIMEOUT, None),
        OpsError::TryLater(_) => ("try-later", Status::SERVICE_UNAVAILABLE, None),
        OpsError::RateLimited => ("too-fast", Status::TOO_MANY_REQUESTS, None),
        OpsError::RoomNotFound(_) => ("no-room", Status::NOT_FOUND, Some("room")),
        OpsError::InvalidRoomJid(_) => ("no-room-address", Status::UNPROCESSABLE_ENTITY, Some("room")),
        OpsError::RoomExists(_) => ("room-exists", Status::CONFLICT, Some("jid")),
        OpsError::GroupNotFound(_) => ("no-group", Status::NOT_FOUND, Some("group")),
        OpsError::NotMember(_) => ("no-member", Status::NOT_FOUND, Some("jid")),
        OpsError::InvitationNotFound => ("no-invitation", Status::NOT_FOUND, Some("id")),
        OpsError::FileNotFound => ("no-file", Status::NOT_FOUND, Some("id")),
        OpsError::MessageNotFound => ("no-message", Status::NOT_FOUND, Some("message")),
        OpsError::PubsubNodeNotFound(_) => ("no-published-node", Status::NOT_FOUND, Some("node")),
        OpsError::BackupNotFound(_) => ("no-backup", Status::NOT_FOUND, Some("backup")),
        OpsError::ReportNotFound => ("no-report", Status::NOT_FOUND, Some("report")),
        OpsError::DeviceNotFound => ("no-device", Status::NOT_FOUND, Some("device")),
        OpsError::PropertyChangeNotFound(_) => ("no-change", Status::NOT_FOUND, Some("change")),
        OpsError::CacheNotFound(_) => ("no-cache", Status::NOT_FOUND, Some("cache")),
        OpsError::GroupExists(_) => ("group-exists", Status::CONFLICT, Some("name")),
        OpsError::HostExists(_) => ("host-exists", Status::CONFLICT, Some("domain")),
        OpsError::ChangeSuperseded(_) => ("changed-since", Status::CONFLICT, Some("change")),
        OpsError::DeletesMessages(_) => ("deletes-messages", Status::CONFLICT, Some("confirmed")),
        OpsError::SecretChange(_) => ("secret-change", Status::CONFLICT, Some("change")),
        OpsError::CacheNotCleared { .. } => ("not-cleared", Status::CONFLICT, Some("cache")),
        OpsError::StillRunning { .. } => ("still-lives", Status::CONFLICT, Some("node")),
        OpsError::BadGroupName => ("bad-group-name", Status::UNPROCESSABLE_ENTITY, Some("name")),
        OpsError::InvalidDomain(_) => ("no-domain", Status::UNPROCESSABLE_ENTITY, Some("domain")),
        OpsError::TooManyLines { .. } => ("too-many-members", Status::UNPROCESSABLE_ENTITY, Some("members")),
        OpsError::AccountExists(_) => ("account-exists", Status::CONFLICT, Some("jid")),
        OpsError::NameTaken => ("name-taken", Status::CONFLICT, Some("name")),
        OpsError::InAuthBackend(_) => ("account-in-directory", Status::CONFLICT, Some("jid")),
        OpsError::AuthBackendNotFound(_) => ("no-source", Status::NOT_FOUND, None),
        OpsError::NameReserved(_) => ("account-reserved", Status::CONFLICT, Some("jid")),
        OpsError::LookalikeName { .. } => ("account-looks-like-another", Status::CONFLICT, Some("jid")),
        OpsError::TokenExists(_) => ("token-exists", Status::CONFLICT, Some("name")),
        OpsError::LastOwner(_) | OpsError::LastOwnerHost(_) => ("last-owner", Status::CONFLICT, None),
        OpsError::LastHost(_) => ("last-host", Status::CONFLICT, None),
        OpsError::PropertyPinned { .. } => ("pinned", Status::CONFLICT, Some("name")),
        OpsError::TooManyTokens(_) => ("too-many-tokens", Status::CONFLICT, None),
        OpsError::DrainFailed { .. } => ("not-drained", Status::CONFLICT, Some("node")),
        OpsError::AmbiguousNode { .. } => ("many-nodes", Status::CONFLICT, Some("node")),
        OpsError::BadCursor => ("bad-cursor", Status::BAD_REQUEST, Some("after")),
        OpsError::Password(_) => ("bad-password", Status::UNPROCESSABLE_ENTITY, Some("password")),
        OpsError::BadValue { .. } | OpsError::UnsupportedValue(_) | OpsError::WouldLockOut(_) => {
            ("bad-value", Status::UNPROCESSABLE_ENTITY, Some("value"))
        }
        OpsError::Placeholder(_) => ("bad-value", Status::UNPROCESSABLE_ENTITY, Some("value")),
        OpsError::NothingToEncrypt(_) => ("not-set", Status::CONFLICT, Some("name")),
        OpsError::Encryption(_) => ("no-key", Status::CONFLICT, Some("name")),
        OpsError::ClusterWide(_) => ("bad-scope", Status::UNPROCESSABLE_ENTITY, Some("scope")),
        OpsError::InvalidTokenName => ("bad-token-name", Status::UNPROCESSABLE_ENTITY, Some("name")),
        OpsError::TokenOutlivesParent => ("token-outlives", Status::UNPROCESSABLE_ENTITY, Some("expires_at")),
        OpsError::ExpiringToken => ("token-expires", Status::FORBIDDEN, None),
        OpsError::ClusterTimeout { .. } | OpsError::NodeUnreachable { .. } => {
            ("no-answer", Status::GATEWAY_TIMEOUT, None)
        }
        error if error.is_unavailable() => ("unavailable", Status::SERVICE_UNAVAILABLE, None),
        OpsError::Storage(_) => ("not-storable", Status::BAD_REQUEST, None),
        _ => ("refused", Status::UNPROCESSABLE_ENTITY, None),
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let json = serde_json::to_vec(&self).expect("strings and integers always serialize");
        let retry = (self.is("too-fast") || self.is("try-later")).then_some([(RETRY_AFTER, "1")]);
        (status, retry, [(CONTENT_TYPE, MEDIA_TYPE)], json).into_response()
    }
}
