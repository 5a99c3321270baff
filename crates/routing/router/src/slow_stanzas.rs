//! Moves a client's slow stanzas, typically those waiting for the database, to background tasks.
//!
//! A client's stanzas are normally handled sequentially. One that blocks is finished in a separate task so that it does
//! not hold up the rest, subject to three ordering rules:
//!
//! - Stanzas to the same recipient stay in order (RFC 6120 §10.1).
//! - All presence stays in order, so that a client never appears available after logging out.
//! - A logout follows all earlier messages, because it removes the client from the rooms that they may be addressed to.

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
use protocol::{Child, Jid, Kind, PresenceType, Stanza, stream::tree};
use tokio::{sync::Notify, time::sleep};

use crate::{AckGuard, BoxFuture, Router, Session, pending_acks::StanzaNumber, resend};

/// Time for which a stanza may block later ones, provided that none is in the background yet. A healthy database
/// responds sooner, so clients usually receive their responses in order.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Maximum number of background stanzas per client. Above it, no further stanzas are accepted.
const MAX_STANZAS: usize = 100;
/// Maximum total size in bytes of a client's background stanzas.
const MAX_BYTES: usize = 1024 * 1024;
/// Memory use at which a request counts as large. One with thousands of tags can need megabytes, so each account's
/// large requests are serialized.
const LARGE_REQUEST_BYTES: usize = 512 * 1024;

/// One client's background stanzas, oldest first.
#[derive(Debug, Default)]
pub(crate) struct SlowStanzas {
    state: Mutex<State>,
    finished: Notify,
    /// Whether the current stanza must move to the background as soon as it blocks. See
    /// [`Session::continue_in_background`].
    is_grace_over: AtomicBool,
    /// See [`Session::is_throttled`].
    is_throttled: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The background stanzas, each with its sequence number.
    waiting: Vec<(u64, QueuedStanza)>,
    /// The most recently assigned sequence number.
    last_number: u64,
}

/// The properties of a background stanza that determine its ordering and memory cost.
#[derive(Debug, Clone, Copy)]
struct QueuedStanza {
    /// Hash of the recipient. A collision only causes unnecessary waiting.
    recipient: u64,
    kind: Kind,
    /// Whether the stanza is an unavailable presence broadcast.
    is_logout: bool,
    bytes: usize,
}

/// Guard for a background stanza, which marks it as finished on drop.
struct BackgroundGuard {
    session: Arc<Session>,
    number: u64,
}

impl QueuedStanza {
    fn new(stanza: &Stanza, account: &Jid) -> Self {
        let mut hasher = DefaultHasher::new();
        let to = stanza.to.as_ref().unwrap_or(account);
        to.bare_str().hash(&mut hasher);
        // Requests to the server are only ordered within a namespace, so a ping never waits for unrelated requests.
        let is_for_server = to.local().is_none() || to == account;
        if is_for_server && matches!(stanza.kind, Kind::Iq(_)) {
            stanza.children.first().map(Child::ns).hash(&mut hasher);
        }
        Self {
            recipient: hasher.finish(),
            kind: stanza.kind,
            is_logout: stanza.kind == Kind::Presence(PresenceType::Unavailable) && stanza.to.is_none(),
            bytes: memory_cost(stanza),
        }
    }

    fn must_follow(&self, earlier: &Self) -> bool {
        self.recipient == earlier.recipient
            || (self.is_presence() && earlier.is_presence())
            || (self.is_logout && matches!(earlier.kind, Kind::Message(_)))
    }

    fn is_presence(&self) -> bool {
        matches!(self.kind, Kind::Presence(_))
    }
}

/// Estimates the memory in bytes needed to handle a stanza, including the parsed tree of an IQ payload.
fn memory_cost(stanza: &Stanza) -> usize {
    match (stanza.kind, stanza.children.first()) {
        (Kind::Iq(_), Some(payload)) => stanza.size() + tree::memory_overhead(payload.bytes()),
        _ => stanza.size(),
    }
}

impl State {
    fn must_wait(&self, queued: &QueuedStanza, number: u64) -> bool {
        let mut earlier = self.waiting.iter().take_while(|(other, _)| *other < number);
        earlier.any(|(_, other)| queued.must_follow(other))
    }

    fn is_full(&self) -> bool {
        let bytes = self.waiting.iter().map(|(_, queued)| queued.bytes);
        self.waiting.len() > MAX_STANZAS || bytes.sum::<usize>() > MAX_BYTES
    }
}

impl SlowStanzas {
    fn is_empty(&self) -> bool {
        self.state.lock().waiting.is_empty()
    }

    /// Returns whether a presence stanza is in the background.
    pub(crate) fn has_presence(&self) -> bool {
        self.state.lock().waiting.iter().any(|(_, queued)| queued.is_presence())
    }

    /// Returns whether a new stanza must wait for one that is in the background.
    fn blocks(&self, queued: &QueuedStanza) -> bool {
        self.state.lock().must_wait(queued, u64::MAX)
    }

    fn add(&self, queued: QueuedStanza) -> u64 {
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        state.waiting.push((number, queued));
        number
    }

    /// Drives `work` for at most [`GRACE_PERIOD`], and returns whether it finished.
    async fn run_for_grace_period(&self, work: &mut BoxFuture<()>) -> bool {
        let mut grace = pin!(sleep(GRACE_PERIOD));
        let poll = poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(true),
            Poll::Pending if self.is_grace_over.load(Ordering::Relaxed) => Poll::Ready(false),
            Poll::Pending => grace.as_mut().poll(cx).map(|()| false),
        });
        poll.await
    }

    /// Returns whether the background stanzas exceed their count or size limit.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().is_full()
    }

    /// Waits until all stanzas are finished.
    pub(crate) async fn all_finished(&self) {
        self.wait_until(|state| state.waiting.is_empty()).await;
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let finished = self.finished.notified();
            tokio::pin!(finished);
            finished.as_mut().enable();
            if condition(&self.state.lock()) {
                return;
            }
            finished.await;
        }
    }
}

impl Session {
    /// Moves the current stanza to a background task as soon as it blocks. Call this before any wait that depends on
    /// the client reading, because the session cannot write while it handles a stanza inline.
    pub fn continue_in_background(&self) {
        self.slow_stanzas.is_grace_over.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::continue_in_background`], for a stanza that is about to wait for a rate limit.
    pub fn begin_throttling(&self) {
        self.continue_in_background();
        self.slow_stanzas.is_throttled.store(true, Ordering::Relaxed);
    }

    /// Returns whether a rate limit is delaying the client's stanzas. Such a backlog can take minutes to drain, and the
    /// stream must stay healthy in the meantime.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        self.slow_stanzas.is_throttled.load(Ordering::Relaxed)
    }
}

impl BackgroundGuard {
    /// Waits until all earlier stanzas that this one must follow have finished.
    async fn wait_for_turn(&self, queued: &QueuedStanza) {
        let is_next = |state: &State| !state.must_wait(queued, self.number);
        self.session.slow_stanzas.wait_until(is_next).await;
    }
}

impl Drop for BackgroundGuard {
    fn drop(&mut self) {
        let slow_stanzas = &self.session.slow_stanzas;
        let has_room_again = {
            let mut state = slow_stanzas.state.lock();
            let was_full = state.is_full();
            state.waiting.retain(|(number, _)| *number != self.number);
            if state.waiting.is_empty() {
                slow_stanzas.is_throttled.store(false, Ordering::Relaxed);
            }
            was_full && !state.is_full()
        };
        slow_stanzas.finished.notify_waiters();
        if has_room_again {
            self.session.inbox.notify();
        }
    }
}

impl Router {
    /// Accepts a stanza from a local client. Its `from` must already be set.
    ///
    /// Once the future completes, the next stanza may be accepted, unless [`Session::has_too_many_pending_stanzas`].
    /// This one may still be running in the background, which [`Session::stanzas_handled`] waits for.
    ///
    /// `number` is the stanza's sequence number if the stream uses acks (XEP-0198). The stanza counts as handled once
    /// all of its changes are committed.
    pub fn accept(
        self: &Arc<Self>,
        sender: &Arc<Session>,
        stanza: Stanza,
        number: Option<u32>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let queued = QueuedStanza::new(&stanza, &sender.account.jid);
        let identity = number.and_then(|number| resend::identify(self.storage(), sender, &stanza, number));
        let number = number.map(|number| sender.pending_acks.tag_number(number));
        // Box the future so that idle sessions, which are the vast majority, do not pay for its size.
        let mut work: BoxFuture<()> =
            Box::pin(
                self.clone()
                    .handle_client_stanza(sender.clone(), stanza, number, identity),
            );
        if queued.bytes >= LARGE_REQUEST_BYTES {
            let account = sender.account.clone();
            work = Box::pin(async move {
                let _lock = account.large_request_lock.lock().await;
                work.await;
            });
        }

        let router = self.clone();
        let sender = sender.clone();
        async move {
            sender.slow_stanzas.is_grace_over.store(false, Ordering::Relaxed);
            if sender.slow_stanzas.is_empty() && poll_once(&mut work).await {
                return;
            }
            Box::pin(router.finish_slow_stanza(sender, queued, number, work)).await;
        }
    }

    /// Finishes a stanza that could not complete immediately, moving it to a background task if necessary.
    async fn finish_slow_stanza(
        self: Arc<Self>,
        sender: Arc<Session>,
        queued: QueuedStanza,
        number: Option<StanzaNumber>,
        mut work: BoxFuture<()>,
    ) {
        let slow_stanzas = &sender.slow_stanzas;
        let must_wait = slow_stanzas.blocks(&queued);
        let is_done = if must_wait {
            false
        } else if slow_stanzas.is_empty() {
            slow_stanzas.run_for_grace_period(&mut work).await
        } else {
            poll_once(&mut work).await
        };
        if is_done {
            return;
        }

        base::metrics::STANZAS_SLOW.increment();
        let entry = BackgroundGuard {
            number: slow_stanzas.add(queued),
            session: sender.clone(),
        };
        let ack_guard = number.map(|number| AckGuard::for_stanza(&sender, number));
        self.cluster_state().spawn(async move {
            if must_wait {
                entry.wait_for_turn(&queued).await;
            }
            // If the client resumed its stream during the wait, it will retransmit the stanza.
            let is_retransmitted = ack_guard.as_ref().is_some_and(|guard| !guard.is_current());
            if !(must_wait && is_retransmitted) {
                work.await;
            }
            if let Some(ack_guard) = ack_guard {
                ack_guard.settle();
            }
            drop(entry);
        });
    }
}

/// Polls `work` once and returns whether it finished.
async fn poll_once(work: &mut BoxFuture<()>) -> bool {
    poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx).is_ready())).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn queued(xml: &str) -> QueuedStanza {
        let account = "romeo@localhost".parse().unwrap();
        QueuedStanza::new(&Stanza::parse(xml.as_bytes()).unwrap(), &account)
    }

    #[test]
    fn stanzas_to_same_recipient_stay_in_order() {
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
            (
                "<message to='juliet@localhost'/>",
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
            bytes: MAX_BYTES,
            ..small
        };
        for (queued, max) in [(small, MAX_STANZAS), (large, 1)] {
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
