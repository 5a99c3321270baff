//! Changes of this node's sessions on their way into the session directory. A client can change its session faster
//! than the cluster decides. Then only the newest change waits, because it has the whole entry.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Maximum number of changes of one session that are proposed at the same time. A usual login has fewer.
const PROPOSALS_MAX: usize = 4;

/// Changes by the generation of their session.
pub(super) struct PendingUpdates<T>(Mutex<HashMap<u64, Updates<T>>>);

struct Updates<T> {
    proposals: usize,
    waiting: Option<T>,
}

impl<T> Default for PendingUpdates<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PendingUpdates<T> {
    /// Adds a change. Returns it if the caller must propose it, and call [`Self::next`] afterwards. `create`
    /// runs under the lock, so the change that waits is the one that was created last.
    pub(super) fn begin(&self, generation: u64, create: impl FnOnce() -> T) -> Option<T> {
        let mut sessions = self.0.lock();
        let change = create();
        let updates = sessions.entry(generation).or_insert(Updates {
            proposals: 0,
            waiting: None,
        });
        if updates.proposals == PROPOSALS_MAX {
            updates.waiting = Some(change);
            return None;
        }
        updates.proposals += 1;
        Some(change)
    }

    /// Ends a proposal. Returns the next change, like [`Self::begin`].
    pub(super) fn next(&self, generation: u64) -> Option<T> {
        let mut sessions = self.0.lock();
        let updates = sessions.get_mut(&generation)?;
        if let Some(change) = updates.waiting.take() {
            return Some(change);
        }
        updates.proposals -= 1;
        if updates.proposals == 0 {
            sessions.remove(&generation);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_of_many_changes_waits() {
        let updates = PendingUpdates::default();
        let proposed = (0..100).filter_map(|change| updates.begin(1, || change));
        assert_eq!(proposed.count(), PROPOSALS_MAX);
        assert_eq!(updates.begin(2, || 7), Some(7), "another session does not wait");
        assert_eq!(updates.next(2), None);
        assert_eq!(updates.next(1), Some(99));
        assert!((0..PROPOSALS_MAX).all(|_| updates.next(1).is_none()));
        assert!(updates.0.lock().is_empty());
    }
}
