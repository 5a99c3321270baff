//! The memory budget shared by an account's inboxes (the outgoing stanza queues of its sessions). It stops an account
//! with many sessions from exhausting the node's memory, while guaranteeing each session a minimum.

use std::{
    ops::{Deref, DerefMut},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};

use super::{Inbox, MAX_INBOX_BYTES, State};

/// Inbox capacity in bytes that is guaranteed to every session.
pub const GUARANTEED_INBOX_BYTES: usize = 1 << 20;
/// Additional capacity in bytes shared by an account's sessions. Enough to fill two inboxes.
pub const SHARED_INBOX_BYTES: usize = 2 * (MAX_INBOX_BYTES - GUARANTEED_INBOX_BYTES);
/// Free space required for a large response: an archive page, its possibly long last message, and a few other stanzas.
const RESPONSE_BYTES: usize = GUARANTEED_INBOX_BYTES / 8 * 7;

/// One inbox's reservation from the shared budget, released on drop.
#[derive(Debug, Default)]
pub(super) struct SharedReservation {
    /// Total shared bytes used by the account's inboxes.
    account_usage: Arc<AtomicUsize>,
    /// Shared bytes used by this inbox.
    used: usize,
}

impl SharedReservation {
    /// Returns the shared bytes available to this inbox. This races with other inboxes, so the limit can be exceeded by
    /// a few stanzas.
    fn available(&self) -> usize {
        (SHARED_INBOX_BYTES + self.used).saturating_sub(self.account_usage.load(Ordering::Relaxed))
    }

    /// Updates the reservation. Most inboxes use no shared bytes, and so never write to the account's counter.
    fn set_used(&mut self, used: usize) {
        if used != self.used {
            // Wrapping arithmetic lets the same addition handle a decrease.
            self.account_usage
                .fetch_add(used.wrapping_sub(self.used), Ordering::Relaxed);
            self.used = used;
        }
    }
}

impl Drop for SharedReservation {
    fn drop(&mut self) {
        self.set_used(0);
    }
}

/// A mutex around the inbox state. Unlocking it updates the account's counter and the lock-free gauges below.
#[derive(Debug, Default)]
pub(super) struct StateLock {
    state: Mutex<State>,
    /// Number of queued stanzas, or `usize::MAX` while the queue is overflowing.
    pub(super) stanzas: AtomicUsize,
    /// Total size of the queued stanzas.
    pub(super) bytes: AtomicUsize,
}

impl StateLock {
    pub(super) fn lock(&self) -> StateGuard<'_> {
        StateGuard(self.state.lock(), self)
    }
}

/// Guard for the inbox state, which updates the counters on drop.
pub(super) struct StateGuard<'a>(MutexGuard<'a, State>, &'a StateLock);

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.0
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        let bytes = self.0.bytes();
        self.0.shared.set_used(bytes.saturating_sub(GUARANTEED_INBOX_BYTES));
        self.1.bytes.store(bytes, Ordering::Relaxed);
        let stanzas = if self.0.overflow.is_empty() {
            self.0.stanzas()
        } else {
            usize::MAX
        };
        self.1.stanzas.store(stanzas, Ordering::Relaxed);
    }
}

impl Inbox {
    /// Attaches the inbox to an account's shared budget, whose usage is counted in `account_usage`.
    #[must_use]
    pub(crate) fn with_shared_budget(self, account_usage: &Arc<AtomicUsize>) -> Self {
        self.state.lock().shared = SharedReservation {
            account_usage: account_usage.clone(),
            used: 0,
        };
        self
    }
}

impl State {
    /// Returns the inbox's current byte limit.
    pub(super) fn max_bytes(&self) -> usize {
        MAX_INBOX_BYTES.min(GUARANTEED_INBOX_BYTES + self.shared.available())
    }

    /// Returns whether a large response fits.
    pub(super) fn has_space_for_response(&self) -> bool {
        self.bytes() + RESPONSE_BYTES <= self.max_bytes()
    }
}
