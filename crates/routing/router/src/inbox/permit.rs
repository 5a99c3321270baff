//! Long answers, such as a page of an archive. They wait until the client has taken what it got before.

use tokio::sync::{MutexGuard, SemaphorePermit};

use super::{INBOX_BYTES_MAX, Inbox, State};

/// Size of the requests whose long answers may wait for one session, in KiB. Each counts as at least one, so this is also
/// their maximum number. A client may ask all of its chat rooms at once.
pub(super) const REQUESTS_KIB_MAX: u32 = 1000;

/// Permit to queue a long answer. The next one waits until this is dropped.
pub type InboxPermit<'a> = (SemaphorePermit<'a>, MutexGuard<'a, ()>);

impl Inbox {
    /// Waits until there is room for a long answer, or until the session ends. Long answers come one after another,
    /// because together they would not fit. `request_bytes` is the size of the request, which stays in memory meanwhile.
    /// Returns `None` at once if too many or too large requests wait.
    pub async fn reserve_answer(&self, request_bytes: usize) -> Option<InboxPermit<'_>> {
        let waiting = self.waiting_answers.try_acquire_many(permits(request_bytes)).ok()?;
        let lock = self.answering.lock().await;
        self.until_half_empty().await;
        Some((waiting, lock))
    }

    /// Waits until at most half of the inbox is in use, or until the session ends.
    pub async fn until_half_empty(&self) {
        loop {
            let taken = self.taken.notified();
            tokio::pin!(taken);
            taken.as_mut().enable();
            if self.state.lock().is_half_empty(self.capacity) {
                return;
            }
            taken.await;
        }
    }

    /// Ends all calls of [`Self::until_half_empty`], because nobody reads the inbox any more.
    pub(crate) fn set_ending(&self) {
        self.state.lock().is_ending = true;
        self.taken.notify_waiters();
    }
}

/// Permits for a request of this size. One that is larger than the maximum can wait alone.
fn permits(request_bytes: usize) -> u32 {
    let kib = u32::try_from(request_bytes.div_ceil(1024)).unwrap_or(u32::MAX);
    kib.clamp(1, REQUESTS_KIB_MAX)
}

impl State {
    fn is_half_empty(&self, capacity: usize) -> bool {
        let has_space = self.queue.len() <= capacity / 2 && self.bytes() <= INBOX_BYTES_MAX / 2;
        let has_space = has_space && self.has_space_for_answer();
        self.is_ending || self.is_closed || has_space && self.overflow.is_empty()
    }
}
