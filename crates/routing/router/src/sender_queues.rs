//! Stanzas of a stream with many senders, such as that of another server. Those of one sender are handled in their
//! order. A sender whose stanza waits for the database or for a hook delays no other one.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use base::limits::{Bound, Limit, Unit};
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

/// Number of stanzas that are handled at the same time.
const QUEUES: usize = 8;
/// Maximum size of the waiting stanzas, in bytes. With more, the stream is not read.
const BYTES_MAX: usize = 4 << 20;
/// A stanza counts as this many bytes at least. That limits their number, too.
const STANZA_BYTES_MIN: usize = 1 << 10;

/// Time from which a stanza counts as slow. No hook has a shorter timeout.
const SLOW: Duration = Duration::from_millis(100);
/// Stanzas behind a slow one that are never refused.
const LINE_KEPT: usize = 1;

pub(crate) const BEHIND_HOOKS: Limit = Limit {
    name: "hook_lines",
    subject: "Stanzas of another server or a component behind slow hooks; each counts as 1 KiB at least",
    unit: Unit::Bytes,
    bounds: &[("stream", Bound::Fixed(BYTES_MAX / 2))],
    excess: "The newest are refused.",
};

/// Queues for the stanzas of one stream. A sender always uses the same one.
pub struct SenderQueues {
    router: Arc<Router>,
    queues: Vec<UnboundedSender<Waiting>>,
    free_bytes: Arc<Semaphore>,
    hasher: RandomState,
}

struct Waiting {
    /// Hash of the bare JID.
    sender: u64,
    work: Work,
    _permit: OwnedSemaphorePermit,
}

enum Work {
    Route(Box<Stanza>),
    Other(BoxFuture<()>),
}

/// Stanzas of one sender behind one that has a task of its own.
struct Line {
    waiting: VecDeque<Waiting>,
    /// Start of that one, unless it is other work. Such work may be slow without a hook.
    routing_since: Option<Instant>,
    /// Whether the stanza before it was slow.
    was_slow: bool,
}

impl SenderQueues {
    /// Creates the queues. `spawn` starts a task for each; it ends when this is dropped and nothing waits.
    pub fn new(router: &Arc<Router>, mut spawn: impl FnMut(BoxFuture<()>)) -> Self {
        let free_bytes = Arc::new(Semaphore::new(BYTES_MAX));
        let start = |_| {
            let (queue, waiting) = unbounded_channel();
            spawn(Box::pin(handle(router.clone(), waiting, free_bytes.clone())));
            queue
        };
        Self {
            queues: (0..QUEUES).map(start).collect(),
            router: router.clone(),
            free_bytes,
            hasher: RandomState::new(),
        }
    }

    /// Routes a stanza after the earlier ones of its sender. Waits while too many stanzas do.
    ///
    /// # Errors
    /// If the task of the queue has failed.
    pub async fn push(&self, stanza: Stanza) -> Result<(), StreamError> {
        if is_for_this_server(&stanza) {
            // The queue of the sender may wait for this answer.
            self.router.route(stanza).await;
            return Ok(());
        }
        let sender = self.hasher.hash_one(stanza.from.as_ref().map_or("", Jid::bare_str));
        self.add(sender, stanza.size(), Work::Route(Box::new(stanza))).await
    }

    /// Like [`Self::push`], for a stanza of `bytes` that `work` handles instead of the router.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub async fn push_work(&self, sender: &Jid, bytes: usize, work: BoxFuture<()>) -> Result<(), StreamError> {
        self.add(self.hasher.hash_one(sender.bare_str()), bytes, Work::Other(work))
            .await
    }

    async fn add(&self, sender: u64, bytes: usize, work: Work) -> Result<(), StreamError> {
        let permits = u32::try_from(bytes.clamp(STANZA_BYTES_MIN, BYTES_MAX)).unwrap_or(u32::MAX);
        let failed = || StreamError::new(StreamCondition::InternalServerError);
        let permit = self.free_bytes.clone().acquire_many_owned(permits).await;
        let _permit = permit.map_err(|_| failed())?;
        let queue = &self.queues[usize::try_from(sender % QUEUES as u64).unwrap_or_default()];
        queue.send(Waiting { sender, work, _permit }).map_err(|_| failed())
    }
}

/// Whether the stanza answers a request of this server itself, or of an account.
fn is_for_this_server(stanza: &Stanza) -> bool {
    let is_answer = matches!(stanza.kind, Kind::Iq(IqType::Result | IqType::Error));
    is_answer && stanza.to.as_ref().is_some_and(Jid::is_bare)
}

/// Works through one queue. Whatever may wait for long gets a task of its own, and the later stanzas of its sender line up
/// behind it.
async fn handle(router: Arc<Router>, mut waiting: UnboundedReceiver<Waiting>, free_bytes: Arc<Semaphore>) {
    let (mut lines, mut tasks) = (HashMap::<u64, Line>::new(), JoinSet::new());
    let mut looked_at = Instant::now();
    loop {
        tokio::select! {
            Some(Ok(sender)) = tasks.join_next() => match lines.get_mut(&sender).and_then(Line::pop) {
                Some(next) => _ = tasks.spawn(next.run(router.clone())),
                None => _ = lines.remove(&sender),
            },
            Some(next) = waiting.recv() => match lines.get_mut(&next.sender) {
                Some(line) => line.waiting.push_back(next),
                None if next.may_wait(&router) => {
                    lines.insert(next.sender, Line::behind(&next));
                    tasks.spawn(next.run(router.clone()));
                }
                None => _ = next.run(router.clone()).await,
            },
            // The timer is only made if there are lines.
            () = async { sleep_until(looked_at + SLOW).await }, if !lines.is_empty() => {
                for line in lines.values_mut().filter(|line| line.is_slow()) {
                    Box::pin(line.shorten(&router, &free_bytes)).await;
                }
                looked_at = Instant::now();
            }
            else => return,
        }
    }
}

impl Waiting {
    fn may_wait(&self, router: &Router) -> bool {
        match &self.work {
            Work::Route(stanza) => router.may_wait_for_hooks(stanza),
            Work::Other(_) => true,
        }
    }

    /// Does the work, and returns its sender.
    async fn run(self, router: Arc<Router>) -> u64 {
        // While this node is cut off from its cluster, others may act for its users.
        if !router.is_active() {
            router.until_active().await;
        }
        let work = async {
            match self.work {
                Work::Route(stanza) => router.route_incoming(*stanza).await,
                Work::Other(work) => work.await,
            }
            Ok(())
        };
        // The line must go on.
        let _ = catch_panic(work).await;
        self.sender
    }
}

impl Line {
    fn behind(first: &Waiting) -> Self {
        Self {
            waiting: VecDeque::new(),
            routing_since: matches!(first.work, Work::Route(_)).then(Instant::now),
            was_slow: false,
        }
    }

    fn pop(&mut self) -> Option<Waiting> {
        let next = self.waiting.pop_front()?;
        self.was_slow = self.routing_since.is_some_and(|since| since.elapsed() >= SLOW);
        self.routing_since = matches!(next.work, Work::Route(_)).then(Instant::now);
        Some(next)
    }

    fn is_slow(&self) -> bool {
        self.was_slow || self.routing_since.is_some_and(|since| since.elapsed() >= SLOW)
    }

    /// Refuses the newest stanzas while the stream has little room. Otherwise one sender behind a hook that hangs would
    /// stop the stream for all.
    async fn shorten(&mut self, router: &Arc<Router>, free_bytes: &Semaphore) {
        let text = "too many stanzas of this sender wait for a decision; try again later";
        let error = StanzaError::with_text(Condition::ResourceConstraint, text);
        while self.waiting.len() > LINE_KEPT
            && free_bytes.available_permits() < BYTES_MAX / 2
            && let Some(Waiting {
                work: Work::Route(stanza),
                ..
            }) = self.waiting.pop_back_if(|last| matches!(last.work, Work::Route(_)))
        {
            BEHIND_HOOKS.count_refusal();
            router.return_to_sender(&stanza, &error).await;
        }
    }
}
