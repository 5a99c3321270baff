//! Batches commands, submits them to the Raft leader and waits for them to be applied locally.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use i18n::{Text, Translatable, text};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use crate::link::Links;
use crate::message_kind;
use crate::raft::{Consensus, RaftProposeError};
use crate::state::{Batch, Command, MAX_BATCH_BYTES, MAX_BATCH_COMMANDS, Outcome};

/// Maximum number of batches in flight. Further commands accumulate in the next batch.
const MAX_BATCHES_IN_FLIGHT: usize = 2;
/// Proposal timeout, long enough to cover an election.
pub(super) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before resending a batch that no leader has accepted.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of queued commands. This is more than a node's clients can generate before their requests time out.
const MAX_QUEUED_COMMANDS: usize = 64 * 1024;

/// Reasons why a proposal can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not confirmed in time, but may still be applied.
    Undecided,
    /// The proposal queue is full.
    Busy,
}

impl Translatable for ProposeError {
    fn text(&self) -> Text {
        match self {
            Self::Undecided => text!("timed out waiting for cluster consensus"),
            Self::Busy => text!("too many pending cluster requests"),
        }
    }
}

i18n::impl_display!(ProposeError);

struct QueuedCommand {
    command: Command,
    reply: oneshot::Sender<Result<Outcome, ProposeError>>,
}

/// Submits this node's commands to its Raft group.
pub(super) struct Proposer {
    consensus: Arc<Consensus>,
    links: Arc<Links>,
    queue: Mutex<Vec<QueuedCommand>>,
    batch_permits: Arc<Semaphore>,
}

impl Proposer {
    pub(super) fn new(consensus: Arc<Consensus>, links: Arc<Links>) -> Arc<Self> {
        Arc::new(Self {
            consensus,
            links,
            queue: Mutex::default(),
            batch_permits: Arc::new(Semaphore::new(MAX_BATCHES_IN_FLIGHT)),
        })
    }

    /// Proposes a command, and returns its outcome once it is applied on this node.
    pub(super) async fn propose(self: &Arc<Self>, command: Command) -> Result<Outcome, ProposeError> {
        let (reply, outcome) = oneshot::channel();
        {
            let mut queue = self.queue.lock();
            if queue.len() >= MAX_QUEUED_COMMANDS {
                return Err(ProposeError::Busy);
            }
            queue.push(QueuedCommand { command, reply });
        }
        if let Ok(next_permit) = Arc::clone(&self.batch_permits).try_acquire_owned() {
            let this = Arc::clone(self);
            self.links.runtime().spawn(async move {
                // Commands that arrive while a batch is in flight go into the next one.
                let mut next_permit = Some(next_permit);
                while let Some(permit) = next_permit.take() {
                    while let Some(batch) = this.next_batch() {
                        this.submit(batch).await;
                    }
                    drop(permit);
                    // Check again, because a command queued just before the permit was released has no task to submit
                    // it.
                    if !this.queue.lock().is_empty() {
                        next_permit = Arc::clone(&this.batch_permits).try_acquire_owned().ok();
                    }
                }
            });
        }
        outcome.await.unwrap_or(Err(ProposeError::Undecided))
    }

    fn next_batch(&self) -> Option<Vec<QueuedCommand>> {
        let mut queue = self.queue.lock();
        let mut count = 0;
        let mut bytes = 0;
        for next in queue.iter().take(MAX_BATCH_COMMANDS) {
            bytes += next.command.wire_size();
            if count > 0 && bytes > MAX_BATCH_BYTES {
                break;
            }
            count += 1;
        }
        (count > 0).then(|| queue.drain(..count).collect())
    }

    async fn submit(&self, batch: Vec<QueuedCommand>) {
        let (commands, replies): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|queued| (queued.command, queued.reply)).unzip();
        let result = self.commit(Batch { commands }).await;
        if let Some(outcomes) = result.filter(|outcomes| outcomes.len() == replies.len()) {
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                // The caller may have stopped waiting.
                let _ = reply.send(Ok(outcome));
            }
        }
    }

    /// Sends a batch to the leader, retrying until the timeout, and waits for it to be applied locally. A retry may
    /// apply the batch twice, which commands are designed to tolerate.
    async fn commit(&self, batch: Batch) -> Option<Vec<Outcome>> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let body: Bytes = postcard::to_vec(&batch)
            .expect("serializing plain data cannot fail")
            .into();
        while Instant::now() < deadline {
            let sent = self.send_to_leader(&batch, &body, deadline);
            if let Ok(Some((index, outcomes))) = timeout_at(deadline, sent).await {
                let mut applied = self.consensus.watch_applied_index();
                let reached = timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await;
                return reached.is_ok_and(|reached| reached.is_ok()).then_some(outcomes);
            }
            sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Makes one attempt to commit a batch. Returns its log index and the outcome of each command.
    async fn send_to_leader(&self, batch: &Batch, body: &Bytes, deadline: Instant) -> Option<(u64, Vec<Outcome>)> {
        let leader = self.consensus.leader()?;
        if leader == self.links.node() {
            return self.consensus.propose(batch.clone()).await.ok();
        }
        let response = self
            .links
            .call(leader, message_kind::PROPOSE, body.clone(), deadline)
            .await
            .ok()?;
        postcard::from_bytes(&response).ok()
    }
}

/// Proposes a batch forwarded by a follower. Called on the leader.
pub(super) async fn propose_forwarded(consensus: &Consensus, body: &[u8]) -> Option<Bytes> {
    let batch: Batch = postcard::from_bytes(body).ok()?;
    match consensus.propose(batch).await {
        Ok(written) => postcard::to_vec(&written).ok().map(Bytes::from),
        Err(RaftProposeError::NotLeader | RaftProposeError::Stopped) => None,
    }
}
