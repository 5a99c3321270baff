//! Finds the messages between two addresses, each with its steps.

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
    buffers::{MIXED_BUCKET, bucket_of},
    step::{self, Encoded, MessageName, conversation},
};
use crate::{ClusterState, Core, Forwarder, Router, Tracer, TrustPolicy};

/// Timeout for another node to write its steps.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of steps that a search takes from one bucket.
const READ_STEPS_MAX: usize = 50_000;
/// Maximum number of messages in an answer.
const MESSAGES_MAX: usize = 200;
/// Maximum number of steps of one message in an answer.
const STEPS_MAX: usize = 200;
/// Time in which the copies of a message for several devices arrive.
const REPEAT_WINDOW: Duration = Duration::from_secs(5);

/// A search for the messages between two addresses, in both directions.
#[derive(Debug, Clone)]
pub struct TraceQuery {
    /// The addresses. Their resources do not matter.
    pub parties: [Jid; 2],
    /// Start of the period in which the messages were sent.
    pub since: Timestamp,
    /// End of that period. Later steps of the messages are found, too.
    pub until: Timestamp,
    /// If there are too many messages, those next to this time are returned.
    pub near: Timestamp,
}

/// Result of a search.
#[derive(Debug, Clone, Default)]
pub struct FoundTraces {
    /// The messages, the oldest first.
    pub messages: Vec<FoundMessage>,
    /// Periods in which steps of these addresses may be missing.
    pub gaps: Vec<TraceGap>,
    /// Whether messages or steps were left out, because there are too many.
    pub has_more: bool,
    /// Days for which steps are kept; 0 if none are recorded.
    pub keep_days: u32,
}

/// A message with its way.
#[derive(Debug, Clone)]
pub struct FoundMessage {
    /// Index of its sender in [`TraceQuery::parties`].
    pub sender: usize,
    /// The start of the `id` that its sender has chosen, if that is known.
    pub id: Option<String>,
    /// Whether other messages have the same `id`, or none. Their steps may then be mixed up.
    pub is_ambiguous: bool,
    /// Its steps in order. There is at least one.
    pub steps: Vec<FoundStep>,
}

/// A step of a message. Its texts have printable characters only, and may be empty.
#[derive(Debug, Clone)]
pub struct FoundStep {
    /// When the step happened.
    pub at: Timestamp,
    /// Kind of the step.
    pub step: Step,
    /// Whether the step is about a copy for the sender's own account.
    pub is_of_sender: bool,
    /// Resource of the device.
    pub resource: String,
    /// Software of the device.
    pub software: String,
    /// See [`Step`].
    pub detail: String,
}

/// Asks a node to write its steps before a search. It returns its run number, or `None` if they are not in the database.
#[derive(Serialize, Deserialize)]
struct WriteSteps;

base::rpc::requests! {
    "trace.write-steps": WriteSteps => Option<i64>;
}

/// Steps by the index of the sender and the hash of the `id`.
type StepsByName = HashMap<(usize, [u8; 4]), Vec<FoundStep>>;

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

    /// Finds the messages between two addresses, on all nodes.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn find_traces(&self, query: &TraceQuery) -> Result<FoundTraces, StorageError> {
        let keep_days = self.tracer.buffers.settings().keep_days;
        if keep_days == 0 {
            return Ok(FoundTraces::default());
        }
        let answers = self.forwarder.call_others(&WriteSteps, REQUEST_TIMEOUT).await;
        let mut runs: Vec<_> = answers.into_iter().map(Option::flatten).collect();
        runs.push(self.tracer.write_steps(false).await?);
        let now = self.storage.now();
        let since = query.since.max(self.tracer.trace_horizon().min(now));
        let (steps, is_cut) = self.read_steps(query, since).await?;
        let mut messages: Vec<_> = steps.into_iter().flat_map(|((by, _), it)| split(by, it)).collect();
        messages.retain(|message| message.steps[0].at <= query.until);
        let has_more = keep_nearest(&mut messages, query.near) || is_cut;

        let until = if messages.is_empty() { query.until.min(now) } else { now };
        let mut gaps = Vec::new();
        if since > query.since {
            gaps.push(TraceGap::new(GapCause::TooOld, query.since, since.min(query.until)));
        }
        if since <= until {
            gaps.extend(self.find_gaps(&query.parties, (since, until), &runs).await?);
        }
        Ok(FoundTraces {
            messages,
            gaps,
            has_more,
            keep_days,
        })
    }

    /// Reads the steps since a time. Also returns whether there were too many.
    async fn read_steps(&self, query: &TraceQuery, since: Timestamp) -> Result<(StepsByName, bool), StorageError> {
        let [one, other] = query.parties.each_ref().map(|party| trace_hash(party.bare_str()));
        let mut directions = vec![(one, other, 0), (other, one, 1)];
        // A room records a message for all occupants as one to itself.
        for (room, party) in [one, other].into_iter().enumerate() {
            directions.extend(
                self.trust_policy
                    .is_relay(&query.parties[room])
                    .then_some((party, party, room)),
            );
        }
        let sender_of = |name: MessageName| {
            let found = directions
                .iter()
                .find(|(from, to, _)| (*from, *to) == (name.from, name.to));
            found.map(|(_, _, sender)| *sender)
        };
        let buckets = directions
            .iter()
            .map(|(from, to, _)| bucket_of(conversation(*from, *to)));
        let buckets: BTreeSet<i64> = buckets.map(i64::from).chain([MIXED_BUCKET]).collect();
        let (erased, mut found, mut is_cut) = (self.tracer.erased().await?, StepsByName::new(), false);
        for bucket in buckets {
            let first = self.storage.clock().first_id_at(since);
            let mut after = LogId::from_raw(first.raw() - 1);
            let mut count = 0;
            while count < READ_STEPS_MAX {
                let blocks = self.storage.traces().blocks(bucket, after).await?;
                let Some(last) = blocks.last() else { break };
                after = last.id;
                let steps = blocks.iter().flat_map(|block| step::decode(&block.steps));
                let steps = steps.filter_map(|step| Some((sender_of(step.name)?, step)));
                let steps = steps.filter(|(_, step)| step.at >= since && !erased.contains(step));
                for (sender, step) in steps.take(READ_STEPS_MAX - count) {
                    let of_message = found.entry((sender, step.name.id)).or_default();
                    of_message.extend(FoundStep::of(&step));
                    count += 1;
                }
            }
            is_cut |= count == READ_STEPS_MAX;
        }
        Ok((found, is_cut))
    }
}

impl FoundStep {
    fn of(encoded: &Encoded<'_>) -> Option<Self> {
        let [resource, software, detail] = encoded.texts.map(printable);
        Some(Self {
            at: encoded.at,
            step: encoded.step?,
            is_of_sender: encoded.is_of_sender,
            resource,
            software,
            detail,
        })
    }
}

/// Replaces characters that could control a terminal, or turn the direction of the text around them.
fn printable(text: &[u8]) -> String {
    let is_printable = |character: char| !character.is_control() && character.escape_debug().len() <= 2;
    String::from_utf8_lossy(text).replace(|character| !is_printable(character), "\u{fffd}")
}

/// Divides the steps with one name into messages. There are several if the sender repeats an `id`, or uses none.
fn split(sender: usize, mut steps: Vec<FoundStep>) -> Vec<FoundMessage> {
    // Alone, these belong to an earlier message, or to a chat state.
    if (steps.iter()).all(|step| matches!(step.step, Step::ErrorReturned | Step::Fetched)) {
        return Vec::new();
    }
    steps.sort_by_key(|step| step.at);
    // A message of a local room for all occupants begins with its distribution.
    let has_first = steps.iter().any(|step| step.step.is_first());
    let is_start = |step: &FoundStep| step.step.is_first() || !has_first && step.step == Step::Distributed;
    let (mut firsts, others): (Vec<_>, Vec<_>) = steps.into_iter().partition(is_start);
    // A room sends a message once for each device.
    firsts.dedup_by(|next, first| {
        next.step != Step::FromClient && next.resource != first.resource && next.at < first.at + REPEAT_WINDOW
    });
    let is_ambiguous = firsts.len() > 1;
    let starts: Vec<Timestamp> = firsts.iter().map(|first| first.at).collect();
    let message = |mut first: Option<FoundStep>| FoundMessage {
        sender,
        id: (first
            .as_mut()
            .filter(|_| has_first)
            .map(|it| std::mem::take(&mut it.detail)))
        .filter(|id| !id.is_empty()),
        is_ambiguous,
        steps: first.map(without_addressed_device).into_iter().collect(),
    };
    let mut messages: Vec<_> = firsts.into_iter().map(Some).map(message).collect();
    if messages.is_empty() {
        messages.push(message(None));
    }
    for step in others {
        let latest = starts.partition_point(|start| *start <= step.at).saturating_sub(1);
        let waiting = (latest.saturating_sub(MESSAGES_MAX)..latest).find(|index| is_next(&messages[*index], &step));
        messages[waiting.unwrap_or(latest)].steps.push(step);
    }
    messages
}

/// A first step from elsewhere has the resource that the message was sent to. It only tells copies apart.
fn without_addressed_device(mut first: FoundStep) -> FoundStep {
    if first.step != Step::FromClient {
        first.resource.clear();
    }
    first
}

/// Whether an earlier message waits for this step. Devices and servers get messages in order.
fn is_next(message: &FoundMessage, next: &FoundStep) -> bool {
    let awaited = match next.step {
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
    let is_push = |step: Step| (Step::Pushed as u8..Step::Refused as u8).contains(&(step as u8));
    let mut steps = message
        .steps
        .iter()
        .rev()
        .take(STEPS_MAX)
        .filter(|it| !is_push(it.step));
    let is_same_device = |it: &&FoundStep| it.resource == next.resource;
    // A stored message goes to whichever device comes first.
    let last = match next.step {
        Step::Sent | Step::SentAsCarbon => steps.next(),
        _ => steps.find(is_same_device),
    };
    last.is_some_and(|last| awaited.contains(&last.step))
}

/// Keeps as many messages and steps as an answer may have, the oldest first. Returns whether any were removed.
fn keep_nearest(messages: &mut Vec<FoundMessage>, near: Timestamp) -> bool {
    let has_more = messages.len() > MESSAGES_MAX || messages.iter().any(|message| message.steps.len() > STEPS_MAX);
    // The messages of a busy room must not hide those of the person who is asked about.
    messages.sort_by_key(|it| {
        (
            it.steps[0].step == Step::Distributed,
            it.steps[0].at.duration_since(near).unsigned_abs(),
        )
    });
    messages.truncate(MESSAGES_MAX);
    messages.iter_mut().for_each(|it| it.steps.truncate(STEPS_MAX));
    messages.sort_by_key(|message| message.steps[0].at);
    has_more
}

pub(crate) fn register_rpc(router: &Arc<Router>) {
    let handlers = router.services().rpc();
    handlers.register_weak(router, |router, _, WriteSteps| async move {
        router.tracer.write_steps(false).await.ok().flatten()
    });
}
