//! Reconstructs the delivery traces of the messages between two JIDs.
//!
//! A trace consists of *steps*, the events in a message's delivery. Steps are stored in blocks, which are sharded into
//! *buckets* by conversation (see `buffers`). A search reads the relevant buckets and groups the matching steps by
//! message.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use protocol::Jid;
use serde::{Deserialize, Serialize};
use storage::{LogId, Storage, StorageError, trace_hash};

use super::{
    GapCause, Step, TraceGap,
    buffers::{MIXED_BUCKET, bucket_index},
    step::{self, EncodedStep, MessageKey, conversation},
};
use crate::{ClusterState, Core, Forwarder, Router, Tracer, TrustPolicy};

/// Time allowed for a peer to write its steps.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of steps that a search reads from one bucket.
const MAX_READ_STEPS: usize = 50_000;
/// Maximum number of messages in a result.
const MAX_MESSAGES: usize = 200;
/// Maximum number of steps per message in a result.
const MAX_STEPS: usize = 200;
/// Window within which per-device copies are treated as a single message.
const REPEAT_WINDOW: Duration = Duration::from_secs(5);

/// A query for the messages between two JIDs, in both directions.
#[derive(Debug, Clone)]
pub struct TraceQuery {
    /// The two JIDs. Resources are ignored.
    pub parties: [Jid; 2],
    /// Start of the period in which the messages were sent.
    pub since: Timestamp,
    /// End of that period. Later steps of matching messages are still included.
    pub until: Timestamp,
    /// If too many messages match, those closest to this time are returned.
    pub near: Timestamp,
}

/// Result of a search.
#[derive(Debug, Clone, Default)]
pub struct TraceSearchResult {
    /// The matching messages, oldest first.
    pub messages: Vec<TracedMessage>,
    /// Periods in which steps for these JIDs may be missing.
    pub gaps: Vec<TraceGap>,
    /// Whether messages or steps were omitted because there were too many.
    pub has_more: bool,
    /// The retention period in days, or 0 if tracing is disabled.
    pub retention_days: u32,
}

/// One message's delivery trace.
#[derive(Debug, Clone)]
pub struct TracedMessage {
    /// The sender's index in [`TraceQuery::parties`].
    pub sender: usize,
    /// The message's `id` attribute, possibly truncated, if known.
    pub id: Option<String>,
    /// Whether several messages share the same `id` or have none, in which case their steps may be mixed up.
    pub is_ambiguous: bool,
    /// The steps in order. Never empty.
    pub steps: Vec<TracedStep>,
}

/// One step in a delivery trace. Its strings contain only printable characters and may be empty.
#[derive(Debug, Clone)]
pub struct TracedStep {
    /// When the step happened.
    pub at: Timestamp,
    /// The kind of step.
    pub step: Step,
    /// Whether the step concerns a copy for the sender's own account.
    pub is_for_sender: bool,
    /// The device's resource.
    pub resource: String,
    /// The device's client software.
    pub software: String,
    /// Additional information, whose meaning depends on the [`Step`].
    pub detail: String,
}

/// Asks a node to write its buffered steps before a search. The response is the ID of the node's current tracing run
/// (see `gaps`), or `None` if the steps were not written.
#[derive(Serialize, Deserialize)]
struct WriteSteps;

base::rpc::requests! {
    "trace.write-steps": WriteSteps => Option<i64>;
}

/// Steps grouped by sender index and `id` hash.
type StepsByMessage = HashMap<(usize, [u8; 4]), Vec<TracedStep>>;

/// Searches the delivery traces of all nodes.
pub struct TraceSearch {
    pub(super) storage: Storage,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) trust_policy: Arc<TrustPolicy>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
}

impl TraceSearch {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            cluster_state: core.cluster_state.clone(),
            trust_policy: core.trust_policy.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
        }
    }

    /// Finds the traces of the messages between two JIDs, across all nodes.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn find_traces(&self, query: &TraceQuery) -> Result<TraceSearchResult, StorageError> {
        let retention_days = self.tracer.buffers.settings().retention_days;
        if retention_days == 0 {
            return Ok(TraceSearchResult::default());
        }

        let responses = self.forwarder.call_peers(&WriteSteps, REQUEST_TIMEOUT).await;
        let mut runs: Vec<_> = responses.into_iter().map(Option::flatten).collect();
        runs.push(self.tracer.write_steps(false).await?);

        let now = self.storage.now();
        let since = query.since.max(self.tracer.retention_start().min(now));
        let (steps, is_truncated) = self.read_steps(query, since).await?;
        let mut messages: Vec<_> = steps
            .into_iter()
            .flat_map(|((sender, _), steps)| split_into_messages(sender, steps))
            .collect();
        messages.retain(|message| message.steps[0].at <= query.until);
        let has_more = keep_nearest(&mut messages, query.near) || is_truncated;

        let until = if messages.is_empty() { query.until.min(now) } else { now };
        let mut gaps = Vec::new();
        if since > query.since {
            gaps.push(TraceGap::new(GapCause::TooOld, query.since, since.min(query.until)));
        }
        if since <= until {
            gaps.extend(self.find_gaps(&query.parties, (since, until), &runs).await?);
        }
        Ok(TraceSearchResult {
            messages,
            gaps,
            has_more,
            retention_days,
        })
    }

    /// Reads the matching steps from `since` onward. Also returns whether the result was truncated.
    async fn read_steps(&self, query: &TraceQuery, since: Timestamp) -> Result<(StepsByMessage, bool), StorageError> {
        let [one, other] = query.parties.each_ref().map(|party| trace_hash(party.bare_str()));
        // Each entry is `(sender hash, recipient hash, index of the sender in query.parties)`.
        let mut directions = vec![(one, other, 0), (other, one, 1)];
        // A room records its fan-out as a message to itself.
        for (room, party) in [one, other].into_iter().enumerate() {
            directions.extend(
                self.trust_policy
                    .is_relay(&query.parties[room])
                    .then_some((party, party, room)),
            );
        }
        let sender_index = |message: MessageKey| {
            let found = directions
                .iter()
                .find(|(from, to, _)| (*from, *to) == (message.from, message.to));
            found.map(|(_, _, sender)| *sender)
        };

        let buckets = directions
            .iter()
            .map(|(from, to, _)| bucket_index(conversation(*from, *to)));
        let buckets: BTreeSet<i64> = buckets.map(i64::from).chain([MIXED_BUCKET]).collect();
        let erased = self.tracer.erased_accounts().await?;
        let mut found = StepsByMessage::new();
        let mut is_truncated = false;
        for bucket in buckets {
            let first = self.storage.clock().first_id_at(since);
            let mut after = LogId::from_raw(first.raw() - 1);
            let mut count = 0;
            while count < MAX_READ_STEPS {
                let blocks = self.storage.traces().blocks(bucket, after).await?;
                let Some(last) = blocks.last() else { break };
                after = last.id;
                let steps = blocks.iter().flat_map(|block| step::decode(&block.steps));
                let steps = steps.filter_map(|step| Some((sender_index(step.message)?, step)));
                let steps = steps.filter(|(_, step)| step.at >= since && !erased.contains(step));
                for (sender, step) in steps.take(MAX_READ_STEPS - count) {
                    let message_steps = found.entry((sender, step.message.id)).or_default();
                    message_steps.extend(TracedStep::from_encoded(&step));
                    count += 1;
                }
            }
            is_truncated |= count == MAX_READ_STEPS;
        }
        Ok((found, is_truncated))
    }
}

impl TracedStep {
    fn from_encoded(encoded: &EncodedStep<'_>) -> Option<Self> {
        let [resource, software, detail] = encoded.texts.map(printable);
        Some(Self {
            at: encoded.at,
            step: encoded.step?,
            is_for_sender: encoded.is_for_sender,
            resource,
            software,
            detail,
        })
    }
}

/// Replaces characters that could control a terminal or change the direction of the surrounding text.
fn printable(text: &[u8]) -> String {
    let is_printable = |character: char| !character.is_control() && character.escape_debug().len() <= 2;
    String::from_utf8_lossy(text).replace(|character| !is_printable(character), "\u{fffd}")
}

/// Splits the steps that share a message key into messages. There are several if the sender reuses or omits the `id`.
fn split_into_messages(sender: usize, mut steps: Vec<TracedStep>) -> Vec<TracedMessage> {
    // If there are only errors and archive fetches, they refer to a message from before the search period, or to one
    // that is not traced, such as a chat state.
    if (steps.iter()).all(|step| matches!(step.step, Step::ErrorReturned | Step::Fetched)) {
        return Vec::new();
    }

    steps.sort_by_key(|step| step.at);
    // The trace of a local room's fan-out starts at the distribution step.
    let has_first = steps.iter().any(|step| step.step.is_first());
    let is_start = |step: &TracedStep| step.step.is_first() || !has_first && step.step == Step::Distributed;
    let (mut first_steps, others): (Vec<_>, Vec<_>) = steps.into_iter().partition(is_start);
    // Collapse the copies that a room sends to each device.
    first_steps.dedup_by(|next, first| {
        next.step != Step::FromClient && next.resource != first.resource && next.at < first.at + REPEAT_WINDOW
    });

    let is_ambiguous = first_steps.len() > 1;
    let starts: Vec<Timestamp> = first_steps.iter().map(|first| first.at).collect();
    let message = |mut first: Option<TracedStep>| TracedMessage {
        sender,
        id: match &mut first {
            Some(step) if has_first && !step.detail.is_empty() => Some(std::mem::take(&mut step.detail)),
            _ => None,
        },
        is_ambiguous,
        steps: first.map(without_addressed_device).into_iter().collect(),
    };
    let mut messages: Vec<_> = first_steps.into_iter().map(Some).map(message).collect();
    if messages.is_empty() {
        messages.push(message(None));
    }

    // Assign each remaining step to the earliest message that is waiting for it, or else to the latest message.
    for step in others {
        let latest = starts.partition_point(|start| *start <= step.at).saturating_sub(1);
        let waiting = (latest.saturating_sub(MAX_MESSAGES)..latest).find(|index| awaits_step(&messages[*index], &step));
        messages[waiting.unwrap_or(latest)].steps.push(step);
    }
    messages
}

/// Clears the resource on a trace's first step, unless the message came from a local client. For other senders, the
/// field holds the recipient's resource, which is only recorded to distinguish per-device copies.
fn without_addressed_device(mut first: TracedStep) -> TracedStep {
    if first.step != Step::FromClient {
        first.resource.clear();
    }
    first
}

/// Returns whether `message` is waiting for the step `next`. Relies on devices and servers receiving messages in order.
fn awaits_step(message: &TracedMessage, next: &TracedStep) -> bool {
    let predecessors = match next.step {
        Step::Sent | Step::SentAsCarbon => &[
            Step::StoredOffline,
            Step::Waiting,
            Step::NotAcknowledged,
            Step::LeftForLogin,
        ][..],
        Step::LeftForLogin => &[Step::Waiting, Step::Sent],
        Step::SentToComponent => &[Step::QueuedForComponent],
        Step::Acknowledged | Step::Written | Step::NotAcknowledged => &[Step::Sent, Step::SentAsCarbon],
        Step::SentToServer | Step::WrittenToServer => &[Step::QueuedForServer],
        Step::AcknowledgedByServer => &[Step::SentToServer],
        _ => return false,
    };

    let is_push = |step: Step| (Step::Pushed as u8..Step::Rejected as u8).contains(&(step as u8));
    let mut steps = message
        .steps
        .iter()
        .rev()
        .take(MAX_STEPS)
        .filter(|found| !is_push(found.step));
    let is_same_device = |found: &&TracedStep| found.resource == next.resource;
    // A stored message goes to whichever device comes first.
    let last = match next.step {
        Step::Sent | Step::SentAsCarbon => steps.next(),
        _ => steps.find(is_same_device),
    };
    last.is_some_and(|last| predecessors.contains(&last.step))
}

/// Truncates the result to the messages closest to `near`, sorted oldest first. Returns whether any messages or steps
/// were dropped.
fn keep_nearest(messages: &mut Vec<TracedMessage>, near: Timestamp) -> bool {
    let has_more = messages.len() > MAX_MESSAGES || messages.iter().any(|message| message.steps.len() > MAX_STEPS);
    // Rank room fan-out last, so that a busy room cannot crowd out the user's own messages.
    messages.sort_by_key(|message| {
        (
            message.steps[0].step == Step::Distributed,
            message.steps[0].at.duration_since(near).unsigned_abs(),
        )
    });
    messages.truncate(MAX_MESSAGES);
    messages
        .iter_mut()
        .for_each(|message| message.steps.truncate(MAX_STEPS));
    messages.sort_by_key(|message| message.steps[0].at);
    has_more
}

pub(crate) fn register_rpc(router: &Arc<Router>) {
    let handlers = router.services().rpc();
    handlers.register_weak(router, |router, _, WriteSteps| async move {
        router.tracer.write_steps(false).await.ok().flatten()
    });
}
