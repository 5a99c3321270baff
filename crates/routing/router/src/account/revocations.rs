//! Records who has lost access to an account's presence, in the order in which this node found out.
//!
//! A viewer who loses access is sent unavailable presence, possibly much later. It must come only from sessions that
//! were available before the loss, or it would reveal the newer ones.

use std::collections::VecDeque;

use protocol::Jid;

use super::BlockedJids;

/// Number of revocations kept. A session that predates a dropped one is assumed to have been visible to anyone.
const MAX_REVOCATIONS: usize = 64;

/// The JIDs that were most recently blocked or unsubscribed in the cached profile.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    recent: VecDeque<Jid>,
    dropped: usize,
}

impl Revocations {
    /// Returns the number of revocations so far.
    pub(crate) fn position(&self) -> usize {
        self.dropped + self.recent.len()
    }

    /// Returns whether a revocation after `position` may apply to `viewer`.
    pub(crate) fn may_include_since(&self, position: usize, viewer: &Jid) -> bool {
        let Some(earlier) = position.checked_sub(self.dropped) else {
            return true;
        };
        let revoked = BlockedJids {
            jids: self.recent.iter().skip(earlier).cloned().collect(),
            ..BlockedJids::default()
        };
        revoked.matches(viewer)
    }

    pub(super) fn record(&mut self, jid: &Jid) {
        if self.recent.len() == MAX_REVOCATIONS {
            self.recent.pop_front();
            self.dropped += 1;
        }
        self.recent.push_back(jid.clone());
    }
}
