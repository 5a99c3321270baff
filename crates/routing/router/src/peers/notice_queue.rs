//! Keeps presence and feature messages that wait for the database from blocking their link.
//!
//! **Invariant:** each account's notices from one peer are handled in order.
//!
//! A notice is normally handled inline, which also keeps it in order with messages. If it is slow, it continues in the
//! background and the account's later notices queue behind it. Links then stop waiting for any notice for a while.

use std::{sync::Arc, task::Poll, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    task::JoinHandle,
    time::{Instant, timeout},
};

use crate::{BoxFuture, Context};

/// Time that a link waits for a notice.
const INLINE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for which links do not wait after a notice has timed out.
const COOLDOWN: Duration = Duration::from_secs(10);
/// Maximum number of notices in the background. Beyond this, links apply backpressure.
const MAX_QUEUED: usize = 16_384;

/// The tail of one account's queue.
pub(super) type LastNotice = Mutex<Option<JoinHandle<()>>>;

pub(super) struct NoticeQueue {
    slots: Arc<Semaphore>,
    timed_out_at: Mutex<Option<Instant>>,
}

impl NoticeQueue {
    pub(super) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(MAX_QUEUED)),
            timed_out_at: Mutex::default(),
        }
    }

    /// Returns whether the notice has finished. Otherwise, it continues in the background.
    pub(super) async fn run(&self, cx: &Context, last: &LastNotice, mut notice: BoxFuture<()>) -> bool {
        let is_first = last.lock().as_ref().is_none_or(JoinHandle::is_finished);
        if is_first && self.try_inline(&mut notice).await {
            return true;
        }

        // A notice that has started may hold a lock that the queued ones need, so it must keep running.
        let slot = tokio::select! {
            biased;
            slot = self.slots.clone().acquire_owned() => slot,
            () = &mut notice, if is_first => return true,
        };
        let work = cx.begin_work();
        let mut last_notice = last.lock();
        let previous = last_notice.take();
        *last_notice = Some(tokio::spawn(async move {
            let _guards = (slot, work);
            if is_first {
                notice.await;
                wait_for(previous).await;
            } else {
                wait_for(previous).await;
                notice.await;
            }
        }));
        false
    }

    /// Returns whether the notice has finished.
    async fn try_inline(&self, notice: &mut BoxFuture<()>) -> bool {
        if std::future::poll_fn(|task| Poll::Ready(notice.as_mut().poll(task).is_ready())).await {
            return true;
        }
        if self.timed_out_at.lock().is_some_and(|at| at.elapsed() < COOLDOWN) {
            return false;
        }
        let has_finished = timeout(INLINE_TIMEOUT, notice).await.is_ok();
        if !has_finished {
            *self.timed_out_at.lock() = Some(Instant::now());
        }
        has_finished
    }
}

async fn wait_for(task: Option<JoinHandle<()>>) {
    if let Some(task) = task {
        // A panic in one notice must not drop the later ones.
        let _ = task.await;
    }
}
