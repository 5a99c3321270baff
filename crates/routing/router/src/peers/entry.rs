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
    /// Whether the session hides its presence from other accounts (XEP-0126).
    ///
    /// Only the session directory carries this field. Hibernation records embed this struct and must keep their stored
    /// format; like transfers, they have the flag in their [`SessionSnapshot`](crate::SessionSnapshot).
    #[serde(skip)]
    pub is_invisible: bool,
    /// Time of resource binding.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub bound_at: Timestamp,
}

impl SessionEntry {
    /// Whether the session is available, and does not hide that from `viewer`. An account sees its own invisible sessions.
    #[must_use]
    pub fn is_shown_to(&self, viewer: &Jid) -> bool {
        self.is_shown() || (self.priority.is_some() && viewer.bare_str() == self.jid.bare_str())
    }

    /// Whether the account's contacts see the session as available.
    #[must_use]
    pub fn is_shown(&self) -> bool {
        self.priority.is_some() && !self.is_invisible
    }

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
