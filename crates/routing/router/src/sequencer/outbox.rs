//! The submissions that this node has made for one account.
//!
//! **Invariant:** a submission stays here until a sequencer reports that it is committed or rejected. If an earlier
//! attempt may have been stored, the next one asks for a duplicate lookup.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use protocol::{Jid, Stanza, StanzaError};
use storage::{AccountId, LogId};
use tokio::{sync::oneshot, time::Instant};

use super::{message::Submission, state::LOCAL};
use crate::{AckGuard, Router};

/// Number of undelivered submissions at which the origin asks for progress reports.
pub(super) const PROGRESS_THRESHOLD: u32 = 16;
/// Numbers of undelivered submissions at which throttling starts, and at which it reaches [`MAX_PAUSE`].
const THROTTLE_RANGE: std::ops::Range<u32> = 32..160;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// A message that has waited this long for a sequencer may have been overtaken by its own resend.
const STALE_AFTER: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Outbox {
    /// Waiting for a sequencer, by receipt ID.
    unsent: BTreeMap<LogId, Pending>,
    /// Waiting for an outcome, by number, each with the node that it went to.
    sent: BTreeMap<u64, (u64, Pending)>,
    /// In doubt, and waiting to be resubmitted. Later messages wait for these (see `barrier`).
    parked: Vec<Pending>,
    /// The highest number in a progress report.
    delivered: u64,
    bytes: usize,
}

/// A submission and the party that is waiting for its outcome.
pub(super) struct Pending {
    pub(super) submission: Submission,
    pub(super) sender: Option<Jid>,
    pub(super) ack_guard: Option<AckGuard>,
    /// Receives the outcome in place of the sender.
    pub(super) waiter: Option<oneshot::Sender<Result<(), StanzaError>>>,
    pub(super) created_at: Instant,
}

impl Outbox {
    pub(super) fn push(&mut self, pending: Pending) {
        self.bytes += pending.bytes();
        self.unsent.insert(pending.receipt(), pending);
    }

    /// Marks the oldest unsent submission as sent to `node` under `number`, and returns it.
    pub(super) fn send_next(&mut self, node: u64, number: u64) -> Option<Submission> {
        let (_, mut pending) = self.unsent.pop_first()?;
        let identity = &mut pending.submission.identity;
        identity.needs_lookup |= identity.provenance.fingerprint != 0 && pending.created_at.elapsed() >= STALE_AFTER;
        let submission = pending.submission.clone();
        self.sent.insert(number, (node, pending));
        Some(submission)
    }

    /// Removes a submission whose outcome `node` has reported, unless it has been taken back in the meantime.
    pub(super) fn finish(&mut self, node: u64, number: u64) -> Option<Pending> {
        let (_, (_, pending)) = self.sent.extract_if(number..=number, |_, (to, _)| *to == node).next()?;
        self.bytes -= pending.bytes();
        Some(pending)
    }

    /// Takes back the submissions that match a predicate on their node and number.
    pub(super) fn take_back(&mut self, may_be_stored: bool, predicate: impl Fn(u64, u64) -> bool) {
        for (_, (_, mut pending)) in self.sent.extract_if(.., |number, (node, _)| predicate(*node, *number)) {
            pending.submission.identity.needs_lookup |= may_be_stored;
            self.unsent.insert(pending.receipt(), pending);
        }
    }

    /// Drops the submissions that their senders will resend, unless this node is already storing them. Returns their
    /// total size.
    pub(super) fn abandon_resendable(&mut self) -> usize {
        let sent = self
            .sent
            .extract_if(.., |_, (node, pending)| *node != LOCAL && pending.is_resendable());
        let mut bytes: usize = sent.map(|(_, (_, pending))| pending.bytes()).sum();
        let unsent = self.unsent.extract_if(.., |_, pending| pending.is_resendable());
        bytes += unsent.map(|(_, pending)| pending.bytes()).sum::<usize>();
        self.bytes -= bytes;
        bytes
    }

    /// Sets a submission aside. Returns `true` if the caller must schedule [`Self::unpark`].
    pub(super) fn park(&mut self, mut pending: Pending) -> bool {
        pending.submission.identity.needs_lookup = true;
        self.bytes += pending.bytes();
        self.parked.push(pending);
        self.parked.len() == 1
    }

    pub(super) fn unpark(&mut self) {
        let parked = self.parked.drain(..);
        self.unsent.extend(parked.map(|pending| (pending.receipt(), pending)));
    }

    /// Records a progress report, and returns the sender of that submission.
    pub(super) fn record_progress(&mut self, number: u64) -> Option<&Jid> {
        self.delivered = self.delivered.max(number);
        self.sent.get(&number)?.1.sender.as_ref()
    }

    /// Counts the submissions that are not known to be delivered, up to the end of [`THROTTLE_RANGE`].
    pub(super) fn undelivered(&self) -> u32 {
        let sent = self.sent.range(self.delivered + 1..).map(|(_, (_, pending))| pending);
        let counts = (1..=THROTTLE_RANGE.end).zip(sent.chain(self.unsent.values()));
        counts.last().map_or(0, |(count, _)| count)
    }

    pub(super) fn backpressure_delay(&self) -> Duration {
        let excess = self.undelivered().saturating_sub(THROTTLE_RANGE.start);
        MAX_PAUSE * excess / (THROTTLE_RANGE.end - THROTTLE_RANGE.start)
    }

    pub(super) fn has_older_than(&self, receipt: LogId) -> bool {
        let sent = self.sent.values().map(|(_, pending)| pending);
        let mut all = sent.chain(self.unsent.values()).chain(&self.parked);
        all.any(|pending| pending.receipt() < receipt)
    }

    /// Returns whether a submission may yet be stored again after the next one that goes to `node`.
    pub(super) fn has_stragglers(&self, node: u64) -> bool {
        // Checking the oldest suffices, because submissions to different nodes only mix if the barrier was waived.
        let oldest = self.sent.first_key_value();
        !self.parked.is_empty() || oldest.is_some_and(|(_, (to, _))| *to != node)
    }

    /// Returns the ID of the account that the oldest unsent submission is for.
    pub(super) fn next_owner(&self) -> Option<AccountId> {
        Some(self.unsent.first_key_value()?.1.submission.account)
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Pending {
    fn receipt(&self) -> LogId {
        self.submission.identity.provenance.receipt
    }

    fn is_resendable(&self) -> bool {
        self.submission.identity.provenance.fingerprint != 0
    }

    pub(super) fn bytes(&self) -> usize {
        self.submission.stanza.len() + size_of::<Self>()
    }

    /// Lets the message be acknowledged.
    pub(super) fn settle(self) {
        if let Some(waiter) = self.waiter {
            // The waiter may have timed out.
            let _ = waiter.send(Ok(()));
        }
        if let Some(ack_guard) = self.ack_guard {
            ack_guard.settle();
        }
    }

    /// Returns an error to the sender, and only then lets the message be acknowledged.
    pub(super) async fn bounce(mut self, router: Arc<Router>, account: Jid, error: StanzaError) {
        if let Some(waiter) = self.waiter.take() {
            let _ = waiter.send(Err(error));
        } else if let Ok(stanza) = Stanza::parse(&self.submission.stanza)
            && let Some(mut response) = stanza.bounce(&error)
        {
            router.tracer.trace_rejection(&stanza, &error);
            base::metrics::STANZAS_REJECTED
                .with(error.condition.as_str())
                .increment();
            response.from.get_or_insert(account);
            if !self
                .ack_guard
                .as_ref()
                .is_some_and(|guard| guard.try_bounce(&router, &response))
            {
                router.route_bounce(response).await;
            }
        }
        self.settle();
    }
}
