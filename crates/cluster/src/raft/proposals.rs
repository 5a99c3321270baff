//! Batches concurrent proposals into a single log entry on the leader.
//!
//! Each entry costs the leader two messages per member, regardless of its contents. Every client login proposes a write
//! to the session directory, so without batching the cost of a login would grow with the size of the cluster.

use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Raft, RaftProposeError};
use crate::state::{Batch, Command, MAX_BATCH_BYTES, MAX_BATCH_COMMANDS, Outcome};

/// Capacity of the proposal queue. Each member has at most two proposals in flight.
const QUEUE_CAPACITY: usize = 1024;
/// If an entry holds at least this many proposals, the leader counts as busy and delays the next entry to let more
/// accumulate.
const BUSY_PROPOSALS: usize = 3;
/// A busy leader spaces its entries by this duration times the number of members.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(1);
/// Maximum interval between entries on a busy leader. The interval is capped because it adds to login latency.
const MAX_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time to wait for an entry to commit before writing the next one. Without a quorum, it may never commit.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(100);

/// The log index and the outcomes of one proposal's commands.
type ProposalResult = Result<(u64, Vec<Outcome>), RaftProposeError>;

struct Proposal {
    commands: Vec<Command>,
    reply: oneshot::Sender<ProposalResult>,
}

/// Handle to the proposal queue. Dropping it stops the batching task.
pub(super) struct Proposals {
    sender: mpsc::Sender<Proposal>,
    task: AbortHandle,
}

impl Proposals {
    pub(super) fn start(raft: Raft) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let task = tokio::spawn(run(raft, receiver)).abort_handle();
        Self { sender, task }
    }

    /// Fails all queued and future proposals with [`RaftProposeError::Stopped`].
    pub(super) fn stop(&self) {
        self.task.abort();
    }

    pub(super) async fn propose(&self, Batch { commands }: Batch) -> ProposalResult {
        let (reply, result) = oneshot::channel();
        self.sender
            .send(Proposal { commands, reply })
            .await
            .map_err(|_| RaftProposeError::Stopped)?;
        result.await.unwrap_or(Err(RaftProposeError::Stopped))
    }
}

async fn run(raft: Raft, mut receiver: mpsc::Receiver<Proposal>) {
    let mut queue = Vec::new();
    while !queue.is_empty() || receiver.recv_many(&mut queue, QUEUE_CAPACITY).await > 0 {
        let started_at = Instant::now();
        let entry: Vec<Proposal> = queue.drain(..count_for_entry(&queue)).collect();
        let is_busy = entry.len() >= BUSY_PROPOSALS;
        let _ = timeout(COMMIT_TIMEOUT, tokio::spawn(write(raft.clone(), entry))).await;
        if is_busy && queue.is_empty() {
            let members = raft.metrics().borrow().membership_config.nodes().count();
            let members = u32::try_from(members).unwrap_or(u32::MAX);
            sleep_until(started_at + MAX_INTERVAL.min(INTERVAL_PER_MEMBER.saturating_mul(members))).await;
        }
    }
}

/// Returns how many leading proposals fit in one entry, which is always at least one.
fn count_for_entry(queue: &[Proposal]) -> usize {
    let mut commands = 0;
    let mut bytes = 0;
    let fits = |proposal: &&Proposal| {
        commands += proposal.commands.len();
        bytes += proposal.commands.iter().map(Command::wire_size).sum::<usize>();
        commands <= MAX_BATCH_COMMANDS && bytes <= MAX_BATCH_BYTES
    };
    queue.iter().take_while(fits).count().max(1)
}

/// Writes the proposals as one entry and sends each proposer its own outcomes.
async fn write(raft: Raft, proposals: Vec<Proposal>) {
    let mut batch = Batch::default();
    let mut replies = Vec::new();
    for Proposal { commands, reply } in proposals {
        replies.push((commands.len(), reply));
        batch.commands.extend(commands);
    }
    let mut result = match raft.client_write(batch).await {
        Ok(result) => Ok((result.log_id.index, result.data.into_iter())),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(RaftProposeError::NotLeader),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) | RaftError::Fatal(_)) => {
            Err(RaftProposeError::Stopped)
        }
    };
    for (count, reply) in replies {
        // The caller may have stopped waiting.
        let _ = reply.send(match &mut result {
            Ok((index, outcomes)) => Ok((*index, outcomes.take(count).collect())),
            Err(error) => Err(*error),
        });
    }
}
