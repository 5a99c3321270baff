//! Security-relevant effects of operations and properties.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A security-relevant consequence of running an operation or changing a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// Reveals messages, files or published items, or redirects them.
    RevealsContent,
    /// Reveals message traffic: who wrote to whom, and when.
    RevealsMetadata,
    /// Creates privileged access or weakens a safeguard, and remains in effect after the caller's credential is
    /// revoked. Managing ordinary accounts does not count.
    #[serde(rename = "lasting_access")]
    PersistentAccess,
    /// Exposes password hashes or backups, or offers a way to log in with the owner role, which can download both.
    FullControl,
    /// Makes the server connect to a destination chosen by an administrator.
    Outbound,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RevealsContent => "reveals content",
            Self::RevealsMetadata => "reveals metadata",
            Self::PersistentAccess => "creates persistent access",
            Self::FullControl => "gives full control",
            Self::Outbound => "makes outbound connections",
        })
    }
}
