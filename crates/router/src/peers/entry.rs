//! Session as other nodes know it.

use jiff::Timestamp;
use protocol::Jid;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Published data of a session. Its presence stanza stays on its own node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    /// Full JID.
    #[serde(serialize_with = "write", deserialize_with = "read")]
    pub jid: Jid,
    /// Node that the session belongs to.
    pub node: u64,
    /// Distinguishes the session from all others of its node.
    pub generation: u64,
    /// ID of the account; 0 for anonymous users.
    pub account: i64,
    /// Priority of the available presence; `None` while the session is unavailable.
    pub priority: Option<i8>,
    /// Whether the session is or was available.
    pub has_been_available: bool,
    /// Whether the session gets roster pushes.
    pub is_interested: bool,
    /// Whether the session gets copies of messages (XEP-0280).
    pub has_carbons: bool,
    /// Time of resource binding.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub bound_at: Timestamp,
}

impl SessionEntry {
    /// Whether both entries describe the same session.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (self.node, self.generation) == (other.node, other.generation)
    }
}

pub(crate) fn write<S: Serializer>(jid: &Jid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(jid.as_str())
}

pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Jid, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}
