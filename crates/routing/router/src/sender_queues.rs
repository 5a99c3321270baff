//! Per-sender ordering for streams that multiplex many senders, such as s2s streams.
//!
//! Each sender's stanzas are handled in order, while different senders are handled concurrently. This limits
//! head-of-line blocking when a stanza waits for the database or for a *hook*, an external service that approves
//! stanzas (see `policy`).

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::{Condition, IqType, Jid, Kind, Stanza, StanzaError, StreamCondition, StreamError};
use tokio::sync::{
    OwnedSemaphorePermit, Semaphore,
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{BoxFuture, Router, catch_panic};

/// Number of queues per stream, which are processed concurrently.
const QUEUE_COUNT: usize = 8;
/// Maximum total size in bytes of the queued stanzas. At this limit, reading from the stream pauses.
const MAX_BYTES: usize = 4 << 20;
/// Minimum size charged per stanza, which also bounds the number of queued stanzas.
const MIN_STANZA_BYTES: usize = 1 << 10;

/// Time spent waiting for hooks after which a stanza counts as slow. No hook has a shorter timeout.
const SLOW_THRESHOLD: Duration = Duration::from_millis(100);
/// Number of stanzas in a sender's backlog that are exempt from load shedding.
const MIN_BACKLOG: usize = 1;

pub(crate) const HOOK_BACKLOG_LIMIT: Limit = Limit {
    name: "hook_lines",
    subject: "Stanzas from a remote server or component that are delayed by slow hooks; each counts as at least 1 KiB",
    unit: Unit::Bytes,
    bounds: &[("stream", Bound::Fixed(MAX_BYTES / 2))],
    when_exceeded: "The newest stanzas are rejected.",
};

/// The stanza queues for one stream. A given sender always maps to the same queue.
pub struct SenderQueues {
    router: Arc<Router>,
    queues: Vec<UnboundedSender<QueuedWork>>,
    free_bytes: Arc<Semaphore>,
    hasher: RandomState,
}

struct QueuedWork {
    /// Hash of the sender's bare JID.
    sender: u64,
    work: Work,
    _permit: OwnedSemaphorePermit,
}

enum Work {
    Route(Box<Stanza>),
    Other(BoxFuture<()>),
}

/// The work that one sender has queued while its current item runs in a separate task.
#[derive(Default)]
struct SenderBacklog {
    waiting: VecDeque<QueuedWork>,
    hook_timer: Arc<HookTimer>,
    /// Whether the previous stanza was slow.
    was_slow: bool,
}

/// Measures how long a sender's current stanza waits for hooks. Other delays, such as a room's rate limit, must cause
/// backpressure rather than load shedding.
#[derive(Default)]
pub(crate) struct HookTimer(Mutex<HookTime>);

#[derive(Default)]
struct HookTime {
    finished: Duration,
    running_since: Option<Instant>,
}

impl SenderQueues {
    /// Creates the queues, calling `spawn` to start a task for each. The tasks exit once this value is dropped and
    /// their queues are drained.
    pub fn new(router: &Arc<Router>, mut spawn: impl FnMut(BoxFuture<()>)) -> Self {
        let free_bytes = Arc::new(Semaphore::new(MAX_BYTES));
        let start = |_| {
            let (queue, receiver) = unbounded_channel();
            spawn(Box::pin(run_queue(router.clone(), receiver, free_bytes.clone())));
            queue
        };
        Self {
            queues: (0..QUEUE_COUNT).map(start).collect(),
            router: router.clone(),
            free_bytes,
            hasher: RandomState::new(),
        }
    }

    /// Queues a stanza to be routed after its sender's earlier ones. Waits while the queues are full.
    ///
    /// # Errors
    /// Fails if the queue's task has died.
    pub async fn push(&self, stanza: Stanza) -> Result<(), StreamError> {
        if is_response_to_server(&stanza) {
            // Bypass the sender's queue, which may be blocked waiting for this very response.
            self.router.route(stanza).await;
            return Ok(());
        }
        let sender = self.hasher.hash_one(stanza.from.as_ref().map_or("", Jid::bare_str));
        self.add(sender, stanza.size(), Work::Route(Box::new(stanza))).await
    }

    /// Like [`Self::push`], but for a stanza of size `bytes` that is handled by `work` instead of the router.
    ///
    /// # Errors
    /// See [`Self::push`].
    pub async fn push_work(&self, sender: &Jid, bytes: usize, work: BoxFuture<()>) -> Result<(), StreamError> {
        self.add(self.hasher.hash_one(sender.bare_str()), bytes, Work::Other(work))
            .await
    }

    async fn add(&self, sender: u64, bytes: usize, work: Work) -> Result<(), StreamError> {
        let permits = u32::try_from(bytes.clamp(MIN_STANZA_BYTES, MAX_BYTES)).unwrap_or(u32::MAX);
        let internal_error = || StreamError::new(StreamCondition::InternalServerError);
        let permit = self.free_bytes.clone().acquire_many_owned(permits).await;
        let _permit = permit.map_err(|_| internal_error())?;
        let queue = &self.queues[usize::try_from(sender % QUEUE_COUNT as u64).unwrap_or_default()];
        queue
            .send(QueuedWork { sender, work, _permit })
            .map_err(|_| internal_error())
    }
}

/// Returns whether the stanza is from a component to a local relay, such as a room, which delays excess traffic from
/// local senders instead of rejecting it.
fn may_be_throttled(router: &Router, stanza: &Stanza) -> bool {
    let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
        return false;
    };
    router.trust_policy.is_relay(to) && router.trust_policy.is_component(from)
}

/// Returns whether the stanza is a response to a request sent by the server itself or on behalf of an account.
fn is_response_to_server(stanza: &Stanza) -> bool {
    let is_response = matches!(stanza.kind, Kind::Iq(IqType::Result | IqType::Error));
    is_response && stanza.to.as_ref().is_some_and(Jid::is_bare)
}

/// Processes one queue. Work that may block for long runs in a separate task, and its sender's later stanzas wait in a
/// backlog until it finishes.
async fn run_queue(router: Arc<Router>, mut receiver: UnboundedReceiver<QueuedWork>, free_bytes: Arc<Semaphore>) {
    let mut backlogs = HashMap::<u64, SenderBacklog>::new();
    let mut tasks = JoinSet::new();
    let mut last_check = Instant::now();
    loop {
        tokio::select! {
            Some(Ok(sender)) = tasks.join_next() => match backlogs.get_mut(&sender).and_then(SenderBacklog::pop) {
                Some((next, hook_timer)) => _ = tasks.spawn(next.run(router.clone(), Some(hook_timer))),
                None => _ = backlogs.remove(&sender),
            },
            Some(next) = receiver.recv() => match backlogs.get_mut(&next.sender) {
                Some(backlog) => backlog.waiting.push_back(next),
                None if next.may_wait(&router) => {
                    let backlog = backlogs.entry(next.sender).or_default();
                    tasks.spawn(next.run(router.clone(), Some(backlog.hook_timer.clone())));
                }
                None => _ = next.run(router.clone(), None).await,
            },
            // The async block avoids creating the timer unless there are backlogs.
            () = async { sleep_until(last_check + SLOW_THRESHOLD).await }, if !backlogs.is_empty() => {
                for backlog in backlogs.values_mut().filter(|backlog| backlog.is_slow()) {
                    Box::pin(backlog.shed_load(&router, &free_bytes)).await;
                }
                last_check = Instant::now();
            }
            else => return,
        }
    }
}

impl QueuedWork {
    fn may_wait(&self, router: &Router) -> bool {
        match &self.work {
            Work::Route(stanza) => may_be_throttled(router, stanza) || router.may_wait_for_hooks(stanza),
            Work::Other(_) => true,
        }
    }

    /// Runs the work and returns the sender's hash.
    async fn run(self, router: Arc<Router>, hook_timer: Option<Arc<HookTimer>>) -> u64 {
        // Pause while this node is cut off from its cluster, because peers may be acting for its users.
        if !router.is_active() {
            router.wait_until_active().await;
        }
        let work = async {
            match self.work {
                Work::Route(stanza) => router.route_incoming(*stanza, hook_timer.as_deref()).await,
                Work::Other(work) => work.await,
            }
            Ok(())
        };
        // A panic must not stall the sender's backlog.
        let _ = catch_panic(work).await;
        self.sender
    }
}

impl SenderBacklog {
    /// Returns the next item, and the timer to run it with.
    fn pop(&mut self) -> Option<(QueuedWork, Arc<HookTimer>)> {
        let next = self.waiting.pop_front()?;
        self.was_slow = self.hook_timer.is_slow();
        self.hook_timer = Arc::default();
        Some((next, self.hook_timer.clone()))
    }

    fn is_slow(&self) -> bool {
        self.was_slow || self.hook_timer.is_slow()
    }

    /// Bounces the newest stanzas while the stream's queues are over half full. Otherwise a single sender stuck on a
    /// hung hook would stall the whole stream.
    async fn shed_load(&mut self, router: &Arc<Router>, free_bytes: &Semaphore) {
        let text = "too many stanzas from this sender are awaiting a policy decision; try again later";
        let error = StanzaError::with_text(Condition::ResourceConstraint, text);
        while self.waiting.len() > MIN_BACKLOG
            && free_bytes.available_permits() < MAX_BYTES / 2
            && let Some(QueuedWork {
                work: Work::Route(stanza),
                ..
            }) = self.waiting.pop_back_if(|last| matches!(last.work, Work::Route(_)))
        {
            HOOK_BACKLOG_LIMIT.count_rejection();
            router.return_to_sender(&stanza, &error).await;
        }
    }
}

impl HookTimer {
    pub(crate) fn start(&self) {
        self.0.lock().running_since = Some(Instant::now());
    }

    pub(crate) fn stop(&self) {
        let mut time = self.0.lock();
        if let Some(since) = time.running_since.take() {
            time.finished += since.elapsed();
        }
    }

    fn is_slow(&self) -> bool {
        let time = self.0.lock();
        let running = time.running_since.map_or_default(|since| since.elapsed());
        time.finished + running >= SLOW_THRESHOLD
    }
}
