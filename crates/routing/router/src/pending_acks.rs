//! Withholds stream management acks (XEP-0198 §4) for a client's stanzas until their data is committed.
//!
//! The *handled count* (`h`) reports how many of its stanzas the client no longer needs to retransmit. A stanza is
//! *pending* until its database writes are committed, and the count stops before the first pending stanza.
//!
//! A bounce (the error returned for a rejected message) exists only in memory. If the count covered the message and the
//! bounce were then lost, the client would assume that the message was delivered. A bounce is therefore registered
//! before its message stops being pending, and limits the count in each stream management element as follows:
//!
//! | the bounce is | `<a/>` | `<resumed/>` | `<failed/>` |
//! |---|---|---|---|
//! | queued | stops before the message | stops before the message | stops before the message |
//! | written | no limit, as it follows the bounce | stops before the message | has no count |
//! | acknowledged | no limit | no limit | no limit |
//!
//! Only temporary errors (type `wait`, RFC 6120 §8.3.2) limit `<resumed/>`. Resending a permanently rejected message is
//! futile, and an oversized one would end every resumed stream. Its bounce is retransmitted like any other stanza.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use protocol::{ErrorType, Kind, Stanza, StanzaError};
use tokio::sync::Notify;

use crate::{Delivery, Router, Session};

/// The stanzas on one stream that are still waiting for a commit, oldest first.
#[derive(Debug, Default)]
pub struct PendingAcks {
    state: Mutex<State>,
    settled: Notify,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<PendingStanza>,
    /// Bounces that the client has not acknowledged. Bounded by the inbox and outbox limits.
    bounces: Vec<Bounce>,
    /// Incremented when resumption reuses stanza numbers, so that a late commit cannot settle a new stanza with the
    /// same number.
    epoch: u32,
    /// Whether the last `<a/>` covered fewer stanzas than the client had sent, so that another must follow.
    is_ack_due: bool,
    /// The count in the last `<a/>` or `<resumed/>`.
    last_reported: u32,
}

/// A stanza's sequence number on its stream, valid until the client resumes the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StanzaNumber {
    number: u32,
    epoch: u32,
}

#[derive(Debug)]
struct PendingStanza {
    number: u32,
    /// Number of commits that the stanza is still waiting for.
    pending_commits: u32,
}

#[derive(Debug)]
struct Bounce {
    /// The sequence number of the message that bounced.
    message: StanzaNumber,
    /// Whether the bounce has been written to the connection.
    is_written: bool,
    /// Whether the error has type `wait`.
    is_temporary: bool,
}

impl PendingAcks {
    /// Returns how many of the `received` stanzas precede the first pending one. This ignores bounces, so it must never
    /// be sent to a client.
    #[must_use]
    pub fn count(&self, received: u32) -> u32 {
        self.state.lock().count(received)
    }

    /// Returns the count for `<a/>`. If it is less than `received`, the session is woken when the count advances.
    #[must_use]
    pub fn count_for_ack(&self, received: u32) -> u32 {
        let mut state = self.state.lock();
        let count = state.count_before_bounces(received, |bounce| !bounce.is_written);
        state.is_ack_due = count != received;
        state.last_reported = count;
        count
    }

    /// Returns the count in the last `<a/>` or `<resumed/>`.
    pub(crate) fn last_reported(&self) -> u32 {
        self.state.lock().last_reported
    }

    /// Returns the count for `<failed/>`, once the stream can no longer be resumed.
    ///
    /// Returns `None` if a bounce was written but not acknowledged, because no count is safe then. Including its
    /// message could hide the error, while excluding it could yield a lower count than an `<a/>` that the client has
    /// already seen.
    #[must_use]
    pub fn final_count(&self, received: u32) -> Option<u32> {
        let state = self.state.lock();
        if state.bounces.iter().any(|bounce| bounce.is_written) {
            return None;
        }
        Some(state.count_before_bounces(received, |_| true))
    }

    /// Prepares the bounce for the stanza just received as `number`. The caller must queue the returned delivery.
    #[must_use]
    pub fn bounce_latest(&self, number: Option<u32>, error: Stanza) -> Delivery {
        self.bounce(number.map(|number| self.tag_number(number)), error)
    }

    /// Prepares the bounce for a stanza. A bounced message does not count as handled until the client has the error.
    pub(crate) fn bounce(&self, number: Option<StanzaNumber>, error: Stanza) -> Delivery {
        let mut delivery = Delivery::new(error);
        let mut state = self.state.lock();
        if let Some(message) = number
            && message.epoch == state.epoch
            && matches!(delivery.stanza.kind, Kind::Message(_))
        {
            state.bounces.push(Bounce {
                message,
                is_written: false,
                is_temporary: StanzaError::from_stanza(&delivery.stanza)
                    .is_some_and(|error| error.kind == ErrorType::Wait),
            });
            delivery.bounced_seq = Some(message);
        }
        delivery
    }

    /// Records that a stanza was written to the connection, so that any later `<a/>` arrives after it.
    pub fn mark_written(&self, delivery: &Delivery) {
        let Some(message) = delivery.bounced_seq else { return };
        let mut state = self.state.lock();
        // A multicast message can bounce once per recipient.
        let mut bounces = state.bounces.iter_mut();
        if let Some(bounce) = bounces.find(|bounce| bounce.message == message && !bounce.is_written) {
            bounce.is_written = true;
        }
    }

    /// Records that the client has acknowledged a stanza.
    pub(crate) fn confirm(&self, delivery: &Delivery) {
        let Some(message) = delivery.bounced_seq else { return };
        let mut state = self.state.lock();
        if let Some(index) = state.bounces.iter().position(|bounce| bounce.message == message) {
            state.bounces.remove(index);
        }
    }

    /// Returns the number of pending stanzas.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.state.lock().queue.len()
    }

    /// Returns the handled count for a resuming client (XEP-0198 §5) and discards the pending stanzas, which the client
    /// will retransmit under the same numbers.
    pub fn rewind(&self, received: u32) -> u32 {
        let mut state = self.state.lock();
        let count = state.count_before_bounces(received, |bounce| bounce.is_temporary);
        state.queue.clear();
        state.bounces.clear();
        state.epoch = state.epoch.wrapping_add(1);
        state.last_reported = count;
        count
    }

    /// Waits until no stanza is pending.
    pub async fn all_settled(&self) {
        loop {
            let settled = self.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            if self.pending_count() == 0 {
                return;
            }
            settled.await;
        }
    }

    /// Tags the sequence number of a newly received stanza with the current epoch.
    pub(crate) fn tag_number(&self, number: u32) -> StanzaNumber {
        let epoch = self.state.lock().epoch;
        StanzaNumber { number, epoch }
    }

    /// Returns `false` if the client has resumed its stream since sending the stanza, and will therefore retransmit it.
    pub(crate) fn is_current(&self, number: StanzaNumber) -> bool {
        self.state.lock().epoch == number.epoch
    }

    /// Cancels `commits` of a bounced stanza's pending commits. Returns `true` if the count advanced and the client is
    /// owed an ack.
    pub(crate) fn release(&self, number: StanzaNumber, commits: u32) -> bool {
        self.subtract(number, commits)
    }

    /// Adds a pending commit to a stanza. A slow stanza may add commits after later stanzas have added theirs.
    fn hold(&self, StanzaNumber { number, epoch }: StanzaNumber) {
        let mut state = self.state.lock();
        if state.epoch != epoch {
            return;
        }
        let pending = state.queue.iter_mut().rev().find(|entry| entry.number == number);
        match pending {
            Some(pending) => pending.pending_commits += 1,
            None => state.queue.push_back(PendingStanza {
                number,
                pending_commits: 1,
            }),
        }
    }

    /// Records one completed commit. Returns `true` if the count advanced and the client is owed an ack.
    fn settle(&self, number: StanzaNumber) -> bool {
        self.subtract(number, 1)
    }

    /// Reduces a stanza's pending commits, then pops all fully settled stanzas from the front of the queue.
    fn subtract(&self, StanzaNumber { number, epoch }: StanzaNumber, commits: u32) -> bool {
        let mut state = self.state.lock();
        if state.epoch != epoch {
            return false;
        }
        let queue = &mut state.queue;
        if let Some(entry) = queue.iter_mut().find(|entry| entry.number == number) {
            entry.pending_commits = entry.pending_commits.saturating_sub(commits);
        }
        let before = queue.len();
        while queue.front().is_some_and(|first| first.pending_commits == 0) {
            queue.pop_front();
        }

        let has_advanced = queue.len() < before;
        let must_ack = has_advanced && std::mem::take(&mut state.is_ack_due);
        drop(state);
        if has_advanced {
            self.settled.notify_waiters();
        }
        must_ack
    }
}

impl State {
    /// Like [`Self::count`], but also stops before the first message whose bounce satisfies `is_missing`.
    fn count_before_bounces(&self, received: u32, is_missing: impl Fn(&Bounce) -> bool) -> u32 {
        let mut count = self.count(received);
        for bounce in &self.bounces {
            let before = bounce.message.number.wrapping_sub(1);
            // Counts wrap around, so compare their distances from `received`.
            if is_missing(bounce) && received.wrapping_sub(before) > received.wrapping_sub(count) {
                count = before;
            }
        }
        count
    }

    /// Returns the number of stanzas before the first pending one.
    fn count(&self, received: u32) -> u32 {
        self.queue
            .front()
            .map_or(received, |first| first.number.wrapping_sub(1))
    }
}

/// Withholds the ack for one stanza until its data is committed.
///
/// If the guard is dropped without calling [`AckGuard::settle`], the stanza is never acknowledged and the sender
/// retransmits it.
#[derive(Debug)]
pub struct AckGuard {
    session: Arc<Session>,
    number: StanzaNumber,
}

impl AckGuard {
    /// Creates a guard for the stanza with this 1-based sequence number on the session's stream.
    #[must_use]
    pub fn new(session: &Arc<Session>, number: u32) -> Self {
        Self::for_stanza(session, session.pending_acks.tag_number(number))
    }

    pub(crate) fn for_stanza(session: &Arc<Session>, number: StanzaNumber) -> Self {
        session.pending_acks.hold(number);
        Self {
            session: session.clone(),
            number,
        }
    }

    /// See [`PendingAcks::is_current`].
    pub(crate) fn is_current(&self) -> bool {
        self.session.pending_acks.is_current(self.number)
    }

    /// Queues a service's bounce for the guarded message. Call it before [`Self::settle`].
    ///
    /// Returns `false` if the stream that sent the message is gone. The caller should then route the bounce.
    #[must_use]
    pub fn try_bounce(&self, router: &Arc<Router>, error: &Stanza) -> bool {
        let session = &self.session;
        // A session with a bare JID sends on behalf of an account, and has no stream.
        if session.jid.is_bare() || !self.is_current() {
            return false;
        }

        let delivery = session.pending_acks.bounce(Some(self.number), error.clone());
        if session.inbox.push(delivery).is_err() {
            return false;
        }
        router.carbons.copy_error(router, session, error);
        true
    }

    /// Releases the ack, because the data is committed or does not need to be stored.
    pub fn settle(self) {
        if self.session.pending_acks.settle(self.number) {
            self.session.inbox.notify();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a pending commit to the stanza with this number.
    fn hold(pending_acks: &PendingAcks, number: u32) -> StanzaNumber {
        let number = pending_acks.tag_number(number);
        pending_acks.hold(number);
        number
    }

    #[test]
    fn ack_count_stops_at_first_pending_stanza() {
        let pending_acks = PendingAcks::default();
        assert_eq!(pending_acks.count(7), 7);
        let [third, fifth, _] = [3, 5, 5].map(|number| hold(&pending_acks, number));
        assert_eq!(pending_acks.count_for_ack(7), 2);
        assert!(!pending_acks.settle(fifth));
        assert_eq!(pending_acks.count(7), 2);
        assert!(pending_acks.settle(third));
        assert_eq!(
            pending_acks.count_for_ack(7),
            4,
            "the fifth stanza should still be waiting for its second commit"
        );
        assert!(pending_acks.settle(fifth));
        assert_eq!(pending_acks.count(7), 7);
    }

    #[test]
    fn slow_stanza_can_add_commits_after_later_stanzas() {
        let pending_acks = PendingAcks::default();
        let [slow, later] = [3, 4].map(|number| hold(&pending_acks, number));
        pending_acks.hold(slow);
        assert!(!pending_acks.settle(later));
        assert!(!pending_acks.settle(slow));
        assert_eq!(pending_acks.count_for_ack(7), 2);
        assert!(pending_acks.settle(slow));
        assert_eq!(pending_acks.count(7), 7);
    }

    #[test]
    fn rejected_stanza_does_not_delay_acks() {
        let pending_acks = PendingAcks::default();
        let [rejected, later] = [3, 4].map(|number| hold(&pending_acks, number));
        assert!(!pending_acks.settle(later));
        assert_eq!(pending_acks.count_for_ack(4), 2);
        assert!(pending_acks.release(rejected, 1));
        assert_eq!(pending_acks.count(4), 4);
    }

    #[test]
    fn session_is_woken_only_when_ack_is_due() {
        let pending_acks = PendingAcks::default();
        for (number, is_ack_due) in [(1, false), (2, true), (3, false)] {
            let pending = hold(&pending_acks, number);
            if is_ack_due {
                assert_eq!(pending_acks.count_for_ack(number), number - 1);
            }
            assert_eq!(pending_acks.settle(pending), is_ack_due, "{number}");
            assert_eq!(pending_acks.count_for_ack(number), number);
        }
    }

    #[test]
    fn error_for_one_recipient_keeps_other_commits_pending() {
        let pending_acks = PendingAcks::default();
        let first = hold(&pending_acks, 1);
        pending_acks.hold(first);
        pending_acks.release(first, 0);
        pending_acks.release(first, 1);
        assert_eq!(pending_acks.count(1), 0);
        pending_acks.settle(first);
        assert_eq!(pending_acks.count(1), 1);
    }

    #[test]
    fn late_commit_does_not_settle_retransmitted_stanza() {
        let pending_acks = PendingAcks::default();
        let first = hold(&pending_acks, 3);
        assert_eq!(pending_acks.rewind(4), 2);
        pending_acks.hold(first);
        assert_eq!(pending_acks.count(2), 2);
        let second = hold(&pending_acks, 3);
        assert!(!pending_acks.settle(first) && !pending_acks.release(first, 1));
        assert_eq!(
            pending_acks.count_for_ack(3),
            2,
            "the second commit should still be pending"
        );
        assert!(pending_acks.settle(second));
        assert_eq!(pending_acks.count(3), 3);
    }

    #[test]
    fn resumption_stops_only_before_missing_temporary_bounce() {
        for (kind, has_arrived, handled) in [
            (ErrorType::Wait, false, 1),
            (ErrorType::Wait, true, 3),
            (ErrorType::Modify, false, 3),
        ] {
            let pending_acks = PendingAcks::default();
            let error = StanzaError::new(protocol::Condition::PolicyViolation).with_type(kind);
            let bounce = Stanza::message(protocol::MessageType::Chat).bounce(&error);
            let delivery = pending_acks.bounce_latest(Some(2), bounce.expect("a chat message can bounce"));
            pending_acks.mark_written(&delivery);
            if has_arrived {
                pending_acks.confirm(&delivery);
            }
            assert_eq!(pending_acks.rewind(3), handled, "{kind:?}, arrived: {has_arrived}");
        }
    }

    #[test]
    fn count_wraps_at_u32_max() {
        let pending_acks = PendingAcks::default();
        hold(&pending_acks, 0);
        assert_eq!(pending_acks.count(1), u32::MAX);
    }
}
