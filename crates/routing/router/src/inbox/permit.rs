//! Backpressure for large responses such as archive pages, which wait until the client has consumed earlier stanzas.

use tokio::sync::{MutexGuard, SemaphorePermit};

use super::{Inbox, MAX_INBOX_BYTES, State};

/// Maximum total size in KiB of one session's requests that are waiting for space for their responses. Each request
/// counts as at least 1 KiB, so this also bounds their number. The limit is generous because a client may query all its
/// rooms concurrently.
pub(super) const MAX_REQUESTS_KIB: u32 = 1000;

/// A permit to queue one large response. The next response waits until it is dropped.
pub type InboxPermit<'a> = (SemaphorePermit<'a>, MutexGuard<'a, ()>);

impl Inbox {
    /// Waits until a large response fits or the session ends. Large responses are serialized, because several would not
    /// fit together.
    ///
    /// `request_bytes` is the size of the request, which stays in memory during the wait. Returns `None` immediately if
    /// the budget for waiting requests is exhausted.
    pub async fn reserve_response(&self, request_bytes: usize) -> Option<InboxPermit<'_>> {
        let permit = self.request_budget.try_acquire_many(permits(request_bytes)).ok()?;
        let lock = self.response_lock.lock().await;
        self.until_half_empty().await;
        Some((permit, lock))
    }

    /// Waits until at most half of the inbox is in use, or until the session ends.
    pub async fn until_half_empty(&self) {
        loop {
            let dequeued = self.dequeued.notified();
            tokio::pin!(dequeued);
            dequeued.as_mut().enable();
            if self.state.lock().is_half_empty(self.capacity) {
                return;
            }
            dequeued.await;
        }
    }

    /// Returns whether the session's teardown has been requested.
    pub(crate) fn is_ending(&self) -> bool {
        self.state.lock().is_ending
    }

    /// Unblocks all callers of [`Self::until_half_empty`], because the inbox will no longer be read.
    pub(crate) fn set_ending(&self) {
        self.state.lock().is_ending = true;
        self.dequeued.notify_waiters();
    }
}

/// Returns the number of permits that a request needs. The result is capped at the whole budget, so that an oversized
/// request is still accepted when no other request is waiting.
fn permits(request_bytes: usize) -> u32 {
    let kib = u32::try_from(request_bytes.div_ceil(1024)).unwrap_or(u32::MAX);
    kib.clamp(1, MAX_REQUESTS_KIB)
}

impl State {
    fn is_half_empty(&self, capacity: usize) -> bool {
        let has_space = self.queue.len() <= capacity / 2 && self.bytes() <= MAX_INBOX_BYTES / 2;
        let has_space = has_space && self.has_space_for_response();
        self.is_ending || self.is_closed || has_space && self.overflow.is_empty()
    }
}
