//! Tracks stanzas that have been queued for a push-enabled session but not yet acked by its client, and wakes the
//! device with a push notification if the ack does not arrive in time.
//!
//! Tracking starts when a stanza is offered to the session's inbox rather than when it is written to the socket. The
//! device is therefore woken regardless of what holds the stanza up, be it a stalled socket or an inbox that has
//! overflowed into the message log.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use router::{Delivery, EnqueueError, Router, Session, Step, is_history};
use storage::LogId;
use tokio::time::Instant;

use super::{Alert, Waker};
use crate::{Devices, hibernation::unacked_stanzas};

/// Time allowed for a connected client to ack a stanza. Needed because a phone may suspend the app yet keep its socket
/// open.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of entries per session. Further stanzas are merged into the last entry.
const MAX_ENTRIES: usize = 64;

/// One session's unacked stanzas. Allocates nothing while empty.
#[derive(Debug, Default)]
pub(crate) struct UnackedStanzas(Mutex<Option<Box<State>>>);

#[derive(Debug, Default)]
struct State {
    entries: VecDeque<Entry>,
    /// Whether the client has missed a deadline and acked nothing since. If so, new stanzas wake the device
    /// immediately.
    is_overdue: bool,
    has_timer: bool,
}

#[derive(Debug)]
struct Entry {
    /// The stanza's [`Delivery::sent_id`].
    id: LogId,
    deadline: Instant,
    alert: Alert,
}

impl Waker {
    /// Queues a new stanza for `session` by calling `enqueue`. If the stanza is user-visible, the device is woken unless
    /// the client acks it in time.
    pub(crate) fn enqueue_and_track(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        delivery: Delivery,
        enqueue: &dyn Fn(Delivery) -> Result<(), EnqueueError>,
    ) -> Result<(), EnqueueError> {
        let has_push = session.has_push();
        // Room history is left to the hibernation task, which knows whether the session missed it.
        if has_push && is_history(&delivery.stanza) {
            return enqueue(delivery);
        }
        let alert = has_push.then(|| self.build_alert(&session.account, Some(session), &delivery.stanza));
        let Some(alert) = alert.flatten() else {
            if !session.stats.is_connected() {
                let step = if has_push {
                    Step::NoPushForKind
                } else {
                    Step::NoPushService
                };
                self.tracer.trace_delivery(session, &delivery, step);
            }
            return enqueue(delivery);
        };

        // Add the entry first, because the ack may arrive before `enqueue` returns.
        let id = delivery.sent_id;
        unacked_stanzas(session).add(id, alert);
        enqueue(delivery).inspect_err(|_| unacked_stanzas(session).remove(id))?;
        if !session.stats.is_connected() || unacked_stanzas(session).is_overdue() {
            self.wake_for_unacked(router, session);
        } else if unacked_stanzas(session).start_timer() {
            tokio::spawn(wait_for_acks(Arc::downgrade(router), Arc::downgrade(session)));
        }
        Ok(())
    }

    /// Wakes the session's device for its unacked stanzas, and for every new one until the client sends an ack to this
    /// node.
    pub(crate) fn mark_acks_overdue(&self, router: &Arc<Router>, session: &Session) {
        if session.has_push() {
            unacked_stanzas(session).0.lock().get_or_insert_default().is_overdue = true;
        }
        self.wake_for_unacked(router, session);
    }

    /// Wakes the session's device for all of its unacked stanzas.
    pub(crate) fn wake_for_unacked(&self, router: &Arc<Router>, session: &Session) {
        for entry in unacked_stanzas(session).update(|state| std::mem::take(&mut state.entries)) {
            self.wake(router, &session.account, &session.push_devices(), &entry.alert);
        }
    }
}

/// Runs a session's ack timer. The timer need not keep the session alive, because ending a session already wakes its
/// device for any unacked stanzas.
async fn wait_for_acks(router: Weak<Router>, session: Weak<Session>) {
    let next_deadline = || {
        let session = session.upgrade()?;
        unacked_stanzas(&session).next_deadline()
    };
    while let Some(deadline) = next_deadline() {
        if deadline > Instant::now() {
            tokio::time::sleep_until(deadline).await;
        } else if let (Some(router), Some(session)) = (router.upgrade(), session.upgrade()) {
            Devices::from_router(&router).waker.mark_acks_overdue(&router, &session);
        } else {
            return;
        }
    }
}

impl UnackedStanzas {
    /// Clears the overdue flag, giving a reconnected client the full ack timeout again.
    pub(crate) fn on_reconnected(&self) {
        self.update(|state| state.is_overdue = false);
    }

    fn add(&self, id: LogId, alert: Alert) {
        let mut state = self.0.lock();
        let entries = &mut state.get_or_insert_default().entries;
        let mut entry = Entry {
            id,
            deadline: Instant::now() + ACK_TIMEOUT,
            alert,
        };
        if entries.len() >= MAX_ENTRIES
            && let Some(last) = entries.pop_back()
        {
            let count = last.alert.count.saturating_add(entry.alert.count);
            // Prefer an alert from a contact to one from a stranger (non-contact), so that the merged entry is not
            // subject to the rate limits for strangers.
            if entry.alert.trust.is_stranger() && !last.alert.trust.is_stranger() {
                entry.alert = last.alert;
            }
            (entry.deadline, entry.alert.count) = (last.deadline, count);
        }
        entries.push_back(entry);
    }

    fn remove(&self, id: LogId) {
        self.update(|state| state.remove(id));
    }

    fn is_overdue(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|state| state.is_overdue)
    }

    /// Marks the timer as running. Returns `true` if the caller must spawn it.
    fn start_timer(&self) -> bool {
        self.update(|state| !std::mem::replace(&mut state.has_timer, true))
    }

    /// Returns the oldest entry's deadline. On `None`, the timer task must exit.
    fn next_deadline(&self) -> Option<Instant> {
        self.update(|state| {
            state.has_timer = !state.entries.is_empty();
            state.entries.front().map(|entry| entry.deadline)
        })
    }

    /// Applies `change` to the state if it exists, then frees the state if it is idle.
    fn update<T: Default>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let result = state.as_deref_mut().map_or_default(change);
        state.take_if(|state| state.entries.is_empty() && !state.is_overdue && !state.has_timer);
        result
    }

    pub(crate) fn on_acked(&self, delivery: &Delivery) {
        self.update(|state| {
            state.is_overdue = false;
            state.remove(delivery.sent_id);
        });
    }

    pub(crate) fn has_unacked(&self) -> bool {
        let state = self.0.lock();
        state.as_ref().is_some_and(|state| !state.entries.is_empty())
    }
}

impl State {
    fn remove(&mut self, id: LogId) {
        if let Some(index) = self.entries.iter().position(|entry| entry.id == id) {
            self.entries.remove(index);
        }
    }
}
