//! Coalescing of session directory updates.
//!
//! A client can change its session faster than the cluster can commit the updates. Since each update carries the whole
//! entry, only the latest one needs to be queued.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Maximum number of concurrent proposals per session. A typical login needs fewer.
const MAX_PROPOSALS: usize = 4;

/// In-flight and queued updates for each session, keyed by the generation number that identifies its directory entry.
pub(super) struct PendingUpdates<T>(Mutex<HashMap<u64, SessionUpdates<T>>>);

struct SessionUpdates<T> {
    in_flight: usize,
    queued: Option<T>,
}

impl<T> Default for PendingUpdates<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PendingUpdates<T> {
    /// Registers an update. If it is returned, the caller must propose it and then call [`Self::next`]; otherwise it
    /// has been queued. `create` runs under the lock, so the queued update is always the most recently created.
    pub(super) fn begin(&self, generation: u64, create: impl FnOnce() -> T) -> Option<T> {
        let mut sessions = self.0.lock();
        let change = create();
        let updates = sessions.entry(generation).or_insert(SessionUpdates {
            in_flight: 0,
            queued: None,
        });
        if updates.in_flight == MAX_PROPOSALS {
            updates.queued = Some(change);
            return None;
        }
        updates.in_flight += 1;
        Some(change)
    }

    /// Completes a proposal and returns the queued update, if any, under the same contract as [`Self::begin`].
    pub(super) fn next(&self, generation: u64) -> Option<T> {
        let mut sessions = self.0.lock();
        let updates = sessions.get_mut(&generation)?;
        if let Some(change) = updates.queued.take() {
            return Some(change);
        }
        updates.in_flight -= 1;
        if updates.in_flight == 0 {
            sessions.remove(&generation);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_latest_update_is_queued() {
        let updates = PendingUpdates::default();
        let proposed = (0..100).filter_map(|change| updates.begin(1, || change));
        assert_eq!(proposed.count(), MAX_PROPOSALS);
        assert_eq!(updates.begin(2, || 7), Some(7), "other sessions should be unaffected");
        assert_eq!(updates.next(2), None);
        assert_eq!(updates.next(1), Some(99));
        assert!((0..MAX_PROPOSALS).all(|_| updates.next(1).is_none()));
        assert!(updates.0.lock().is_empty());
    }
}
