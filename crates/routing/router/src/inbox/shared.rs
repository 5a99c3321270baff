//! Memory that the inboxes of one account share. So an account with many sessions cannot fill the server's memory, and
//! none of its sessions takes the place of another.

use std::{
    ops::{Deref, DerefMut},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};

use super::{INBOX_BYTES_MAX, Inbox, State};

/// Size of the stanzas that may always wait for a session, in bytes.
pub const INBOX_BYTES_OWN: usize = 1 << 20;
/// Size of all further stanzas that may wait for the sessions of one account, in bytes. Enough to fill two inboxes.
pub const INBOX_BYTES_SHARED: usize = 2 * (INBOX_BYTES_MAX - INBOX_BYTES_OWN);
/// Free space that a long answer needs: a page of an archive, its last message, which may be long, and a few others.
const ANSWER_BYTES: usize = INBOX_BYTES_OWN / 8 * 7;

/// Part of the shared bytes that one inbox uses. Dropping this value gives them back.
#[derive(Debug, Default)]
pub(super) struct SharedPart {
    /// Shared bytes that all inboxes of the account use.
    account: Arc<AtomicUsize>,
    used: usize,
}

impl SharedPart {
    /// Shared bytes that this inbox may use. Others may take them at the same moment, so a few stanzas may exceed the
    /// limit.
    fn max(&self) -> usize {
        (INBOX_BYTES_SHARED + self.used).saturating_sub(self.account.load(Ordering::Relaxed))
    }

    /// Most inboxes need no shared bytes, and so do not write to the account's counter.
    fn set_used(&mut self, used: usize) {
        if used != self.used {
            // The addition wraps around when the number becomes smaller.
            self.account.fetch_add(used.wrapping_sub(self.used), Ordering::Relaxed);
            self.used = used;
        }
    }
}

impl Drop for SharedPart {
    fn drop(&mut self) {
        self.set_used(0);
    }
}

/// Lock of an inbox's state. Each release updates the account's counter, and the numbers that need no lock.
#[derive(Debug, Default)]
pub(super) struct StateLock {
    state: Mutex<State>,
    /// Number of the stanzas that wait, and their size in bytes. The number is the highest one while the queue overflows.
    pub(super) stanzas: AtomicUsize,
    pub(super) bytes: AtomicUsize,
}

impl StateLock {
    pub(super) fn lock(&self) -> StateGuard<'_> {
        StateGuard(self.state.lock(), self)
    }
}

/// Locked state of an inbox.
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
        self.0.shared.set_used(bytes.saturating_sub(INBOX_BYTES_OWN));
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
    /// Shares memory with the other inboxes of an account. `account` counts the shared bytes that they use.
    #[must_use]
    pub(crate) fn sharing(self, account: &Arc<AtomicUsize>) -> Self {
        self.state.lock().shared = SharedPart {
            account: account.clone(),
            used: 0,
        };
        self
    }
}

impl State {
    /// Size of the stanzas that may wait for the session now, in bytes.
    pub(super) fn bytes_max(&self) -> usize {
        INBOX_BYTES_MAX.min(INBOX_BYTES_OWN + self.shared.max())
    }

    /// Whether a long answer fits.
    pub(super) fn has_space_for_answer(&self) -> bool {
        self.bytes() + ANSWER_BYTES <= self.bytes_max()
    }
}
