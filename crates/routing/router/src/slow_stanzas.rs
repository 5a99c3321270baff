//! Stanzas of a client that wait, usually for the database.
//!
//! A client's stanzas are handled one after another. If one of them has to wait, it is finished in a task of its own, so
//! that the next ones are not held up. A stanza still waits for earlier ones with the same recipient, because these must
//! stay in order (RFC 6120 §10.1). Presence waits for all earlier presence: a client must not seem available after it
//! has logged out.

use std::{
    future::{Future, poll_fn},
    hash::{DefaultHasher, Hash, Hasher},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Child, Jid, Kind, Stanza, stream::tree};
use tokio::{sync::Notify, time::sleep};

use crate::{AckGuard, BoxFuture, Router, Session, pending_acks::StanzaNumber};

/// Time for which one stanza may hold up the next ones, if no other is waiting. A database that works answers within it.
/// So a client usually gets its answers in order.
const GRACE: Duration = Duration::from_millis(500);
/// Maximum number of waiting stanzas of one client. With more, the next ones are not handled.
const STANZAS_MAX: usize = 100;
/// Maximum size of these stanzas in bytes.
const BYTES_MAX: usize = 1024 * 1024;
/// A request is large if it needs this many bytes. One with thousands of tags can need megabytes. The large
/// requests of an account are handled one after another.
const LARGE_REQUEST_BYTES: usize = 512 * 1024;

/// Waiting stanzas of one client, oldest first.
#[derive(Debug, Default)]
pub(crate) struct SlowStanzas {
    state: Mutex<State>,
    finished: Notify,
    /// The current stanza must not hold up the session: see [`Session::continue_in_background`].
    is_grace_over: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<(u64, QueuedStanza)>,
    /// Number of the last one.
    last: u64,
}

/// Properties of a waiting stanza that decide for which others it waits.
#[derive(Debug, Clone, Copy)]
struct QueuedStanza {
    /// Hash of the recipient. Two recipients with the same hash only wait for each other without need.
    recipient: u64,
    is_presence: bool,
    bytes: usize,
}

/// A waiting stanza. It is finished when this is dropped.
struct Entry {
    session: Arc<Session>,
    number: u64,
}

impl QueuedStanza {
    fn of(stanza: &Stanza, account: &Jid) -> Self {
        let mut hasher = DefaultHasher::new();
        let to = stanza.to.as_ref().unwrap_or(account);
        to.bare_str().hash(&mut hasher);
        // Requests to the server that concern different things need no order. So a ping waits for nothing.
        let is_for_server = to.local().is_none() || to == account;
        if is_for_server && matches!(stanza.kind, Kind::Iq(_)) {
            stanza.children.first().map(Child::ns).hash(&mut hasher);
        }
        Self {
            recipient: hasher.finish(),
            is_presence: matches!(stanza.kind, Kind::Presence(_)),
            bytes: memory_of(stanza),
        }
    }

    fn must_follow(&self, earlier: &Self) -> bool {
        self.recipient == earlier.recipient || (self.is_presence && earlier.is_presence)
    }
}

/// Memory that a stanza needs while it is handled, in bytes. A request is parsed into a tree.
fn memory_of(stanza: &Stanza) -> usize {
    let payload = stanza.children.first().filter(|_| matches!(stanza.kind, Kind::Iq(_)));
    stanza.size() + payload.map_or(0, |payload| tree::overhead(payload.bytes()))
}

impl State {
    fn must_wait(&self, queued: &QueuedStanza, number: u64) -> bool {
        let mut earlier = self.waiting.iter().take_while(|(other, _)| *other < number);
        earlier.any(|(_, other)| queued.must_follow(other))
    }

    fn is_full(&self) -> bool {
        let bytes = self.waiting.iter().map(|(_, queued)| queued.bytes);
        self.waiting.len() > STANZAS_MAX || bytes.sum::<usize>() > BYTES_MAX
    }
}

impl SlowStanzas {
    fn is_empty(&self) -> bool {
        self.state.lock().waiting.is_empty()
    }

    /// Whether a new stanza must wait for one of these.
    fn precede(&self, queued: &QueuedStanza) -> bool {
        self.state.lock().must_wait(queued, u64::MAX)
    }

    fn add(&self, queued: QueuedStanza) -> u64 {
        let mut state = self.state.lock();
        state.last += 1;
        let number = state.last;
        state.waiting.push((number, queued));
        number
    }

    /// Lets the work run for at most [`GRACE`]. Returns whether it is finished.
    async fn is_finished_in_grace(&self, work: &mut BoxFuture<()>) -> bool {
        let mut grace = pin!(sleep(GRACE));
        let poll = poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(true),
            Poll::Pending if self.is_grace_over.load(Ordering::Relaxed) => Poll::Ready(false),
            Poll::Pending => grace.as_mut().poll(cx).map(|()| false),
        });
        poll.await
    }

    /// Whether too many stanzas wait.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().is_full()
    }

    /// Waits until all stanzas are finished.
    pub(crate) async fn all_finished(&self) {
        self.until(|state| state.waiting.is_empty()).await;
    }

    async fn until(&self, is_reached: impl Fn(&State) -> bool) {
        loop {
            let finished = self.finished.notified();
            tokio::pin!(finished);
            finished.as_mut().enable();
            if is_reached(&self.state.lock()) {
                return;
            }
            finished.await;
        }
    }
}

impl Session {
    /// Moves the stanza that is being handled to a task of its own as soon as it waits. Call this before a wait that may
    /// end only when the client has read: the session sends nothing while it handles a stanza itself.
    pub fn continue_in_background(&self) {
        self.slow_stanzas.is_grace_over.store(true, Ordering::Relaxed);
    }
}

impl Entry {
    /// Waits until no earlier stanza has to be finished first.
    async fn wait_for_turn(&self, queued: &QueuedStanza) {
        let is_next = |state: &State| !state.must_wait(queued, self.number);
        self.session.slow_stanzas.until(is_next).await;
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let slow_stanzas = &self.session.slow_stanzas;
        let has_room_again = {
            let mut state = slow_stanzas.state.lock();
            let was_full = state.is_full();
            state.waiting.retain(|(number, _)| *number != self.number);
            was_full && !state.is_full()
        };
        slow_stanzas.finished.notify_waiters();
        if has_room_again {
            self.session.inbox.notify();
        }
    }
}

impl Router {
    /// Accepts a stanza from a local client. Its `from` is already set. When this returns, the client's next stanza may
    /// be handled, unless [`Session::has_too_many_stanzas`]. [`Session::stanzas_handled`] waits for those that take
    /// longer.
    ///
    /// `number` is the stanza's number on a stream with acknowledgements (XEP-0198). It counts as handled once
    /// everything that it changed is in the database.
    pub fn accept(
        self: &Arc<Self>,
        sender: &Arc<Session>,
        stanza: Stanza,
        number: Option<u32>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let queued = QueuedStanza::of(&stanza, &sender.account.jid);
        let number = number.map(|number| sender.pending_acks.number(number));
        // On the heap, because few sessions handle a stanza at any moment: the others need no memory for it.
        let mut work: BoxFuture<()> = Box::pin(self.clone().handle(sender.clone(), stanza, number));
        if queued.bytes >= LARGE_REQUEST_BYTES {
            let account = sender.account.clone();
            work = Box::pin(async move {
                let _lock = account.large_request.lock().await;
                work.await;
            });
        }
        let (router, sender) = (self.clone(), sender.clone());
        async move {
            sender.slow_stanzas.is_grace_over.store(false, Ordering::Relaxed);
            if sender.slow_stanzas.is_empty() && is_finished(&mut work).await {
                return;
            }
            Box::pin(router.finish_slowly(sender, queued, number, work)).await;
        }
    }

    /// Finishes a stanza that has to wait, in a task of its own if that takes long.
    async fn finish_slowly(
        self: Arc<Self>,
        sender: Arc<Session>,
        queued: QueuedStanza,
        number: Option<StanzaNumber>,
        mut work: BoxFuture<()>,
    ) {
        let slow_stanzas = &sender.slow_stanzas;
        let must_wait = slow_stanzas.precede(&queued);
        let is_done = if must_wait {
            false
        } else if slow_stanzas.is_empty() {
            slow_stanzas.is_finished_in_grace(&mut work).await
        } else {
            is_finished(&mut work).await
        };
        if is_done {
            return;
        }
        base::metrics::STANZAS_SLOW.increment();
        let entry = Entry {
            number: slow_stanzas.add(queued),
            session: sender.clone(),
        };
        let ack_guard = number.map(|number| AckGuard::numbered(&sender, number));
        self.cluster_state().spawn(async move {
            if must_wait {
                entry.wait_for_turn(&queued).await;
            }
            // A client that has resumed its stream during that wait sends the stanza again.
            let is_repeated = ack_guard.as_ref().is_some_and(|guard| !guard.is_current());
            if !(must_wait && is_repeated) {
                work.await;
            }
            if let Some(ack_guard) = ack_guard {
                ack_guard.settle();
            }
            drop(entry);
        });
    }
}

/// Lets the work do what it can do without waiting. Returns whether that was all.
async fn is_finished(work: &mut BoxFuture<()>) -> bool {
    poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx).is_ready())).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn queued(xml: &str) -> QueuedStanza {
        let account = "romeo@localhost".parse().unwrap();
        QueuedStanza::of(&Stanza::parse(xml.as_bytes()).unwrap(), &account)
    }

    #[test]
    fn stanzas_wait_for_earlier_ones_with_the_same_recipient() {
        const PING: &str = "<iq type='get' id='p'><ping xmlns='urn:xmpp:ping'/></iq>";
        const ROSTER: &str = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";
        for (earlier, later, must_follow) in [
            (
                "<message to='juliet@localhost'/>",
                "<message to='juliet@localhost/x'/>",
                true,
            ),
            (
                "<message to='juliet@localhost'/>",
                "<message to='nurse@localhost'/>",
                false,
            ),
            (
                "<message to='juliet@localhost'/>",
                "<presence to='juliet@localhost'/>",
                true,
            ),
            ("<message to='juliet@localhost'/>", "<presence/>", false),
            (
                "<presence to='juliet@localhost'/>",
                "<presence type='unavailable'/>",
                true,
            ),
            ("<message to='juliet@localhost'/>", PING, false),
            (ROSTER, PING, false),
            (ROSTER, ROSTER, true),
            (
                ROSTER,
                "<iq type='set' id='s' to='romeo@localhost'><query xmlns='jabber:iq:roster'/></iq>",
                true,
            ),
        ] {
            assert_eq!(
                queued(later).must_follow(&queued(earlier)),
                must_follow,
                "{earlier} {later}"
            );
        }
    }

    #[test]
    fn number_and_size_of_waiting_stanzas_are_limited() {
        let small = queued("<message to='juliet@localhost'/>");
        let large = QueuedStanza {
            bytes: BYTES_MAX,
            ..small
        };
        for (queued, max) in [(small, STANZAS_MAX), (large, 1)] {
            let slow_stanzas = SlowStanzas::default();
            for _ in 0..max {
                assert!(!slow_stanzas.state.lock().is_full());
                slow_stanzas.add(queued);
            }
            assert!(!slow_stanzas.state.lock().is_full());
            slow_stanzas.add(queued);
            assert!(slow_stanzas.state.lock().is_full());
        }
    }
}
