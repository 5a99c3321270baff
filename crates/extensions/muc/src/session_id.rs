//! Distinguishes local users' sessions that share a full JID.

use protocol::Jid;
use router::{Context, Session};
use serde::{Deserialize, Serialize};

/// A session's bind time in Unix microseconds, which is preserved by resumption, transfer and adoption.
///
/// Remote occupants have no ID. Neither has an occupant that was restored from the database, until it rejoins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SessionId(pub(crate) i64);

impl SessionId {
    pub(crate) fn of(session: &Session) -> Self {
        Self(session.client.bound_at.as_microsecond())
    }

    /// Identifies the session with this full JID on this node.
    pub(crate) fn local(cx: &Context, jid: &Jid) -> Option<Self> {
        let sessions = cx.local_sessions(jid);
        let session = sessions.iter().find(|session| session.jid == *jid)?;
        Some(Self::of(session))
    }

    /// Identifies the session with this full JID according to the session directory, which may be behind.
    pub(crate) fn current(cx: &Context, jid: &Jid) -> Option<Self> {
        Self::local(cx, jid).or_else(|| {
            let entry = cx.resources(jid).into_iter().find(|entry| entry.jid == *jid)?;
            Some(Self(entry.bound_at.as_microsecond()))
        })
    }
}

/// Returns whether two sessions are known to be different. A missing ID matches any session.
pub(crate) fn are_distinct(one: Option<SessionId>, other: Option<SessionId>) -> bool {
    one.is_some() && other.is_some() && one != other
}
