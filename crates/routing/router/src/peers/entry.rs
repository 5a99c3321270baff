//! The cluster-wide view of a session.

use jiff::Timestamp;
use protocol::Jid;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use crate::Session;

/// The session data published to all nodes. The presence stanza itself stays on the owning node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    /// Full JID.
    #[serde(serialize_with = "write", deserialize_with = "read")]
    pub jid: Jid,
    /// The node that owns the session.
    pub node: u64,
    /// Uniquely identifies the session on its node.
    pub generation: u64,
    /// The account ID, or 0 for anonymous users.
    pub account: i64,
    /// The presence priority, or `None` while the session is unavailable.
    pub priority: Option<i8>,
    /// Whether the session has ever been available.
    pub has_been_available: bool,
    /// Whether the session receives roster pushes.
    pub is_interested: bool,
    /// Whether the session has enabled carbons (XEP-0280).
    pub has_carbons: bool,
    /// Whether the session hides its presence from other accounts (XEP-0126).
    ///
    /// Serde skips this field because the stored records of hibernating sessions embed this struct, and their format
    /// must not change. The cluster's session directory carries the flag separately, while stored records and session
    /// transfers have it in their [`SessionSnapshot`](crate::SessionSnapshot).
    #[serde(skip)]
    pub is_invisible: bool,
    /// Time of resource binding.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub bound_at: Timestamp,
}

impl SessionEntry {
    /// Returns whether `viewer` sees the session as available. An account can see its own invisible sessions.
    #[must_use]
    pub fn is_shown_to(&self, viewer: &Jid) -> bool {
        self.is_shown() || (self.priority.is_some() && viewer.bare_str() == self.jid.bare_str())
    }

    /// Returns whether the account's contacts see the session as available.
    #[must_use]
    pub fn is_shown(&self) -> bool {
        self.priority.is_some() && !self.is_invisible
    }

    /// Returns whether both entries describe the same session.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (self.node, self.generation) == (other.node, other.generation)
    }

    /// Returns whether this entry describes `session`, on any node, rather than another login with its full JID.
    pub(crate) fn is_same_login(&self, session: &Session) -> bool {
        // Entries are serialized with microsecond precision.
        self.jid == session.jid && self.bound_at.as_microsecond() == session.client.bound_at.as_microsecond()
    }
}

/// Serializes a JID as a string.
pub(crate) fn write<S: Serializer>(jid: &Jid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(jid.as_str())
}

/// Deserializes a JID from a string.
pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Jid, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}
