//! Batches concurrent proposals into a single log entry on the leader.
//!
//! Each entry costs the leader two messages per member, regardless of its contents. Every client login proposes a write
//! to the session directory, so without batching the cost of a login would grow with the size of the cluster.

use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::{NotProposed, Raft};
use crate::state::{Batch, Command, MAX_BATCH_BYTES, MAX_BATCH_COMMANDS, Outcome};

/// Capacity of the proposal queue. Each member has at most two proposals in flight.
const QUEUE_CAPACITY: usize = 1024;
/// If an entry holds at least this many proposals, the leader counts as busy and delays the next entry to let more
/// accumulate.
const BUSY_PROPOSALS: usize = 3;
/// A busy leader spaces its entries by this duration times the number of members.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(1);
/// Maximum interval between entries on a busy leader. The interval is capped because it adds to login latency.
const INTERVAL_MAX: Duration = Duration::from_millis(20);
/// Maximum time to wait for an entry to commit before writing the next one. Without a quorum, it may never commit.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(100);

/// The log index and the outcomes of one proposal's commands.
type ProposalResult = Result<(u64, Vec<Outcome>), NotProposed>;

struct Proposal {
    commands: Vec<Command>,
    reply: oneshot::Sender<ProposalResult>,
}

/// Handle to the proposal queue. Dropping it stops the batching task.
pub(super) struct Proposals(mpsc::Sender<Proposal>);

impl Proposals {
    pub(super) fn start(raft: Raft) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(run(raft, receiver));
        Self(sender)
    }

    pub(super) async fn propose(&self, Batch { commands }: Batch) -> ProposalResult {
        let (reply, written) = oneshot::channel();
        self.0
            .send(Proposal { commands, reply })
            .await
            .map_err(|_| NotProposed::Stopped)?;
        written.await.unwrap_or(Err(NotProposed::Stopped))
    }
}

async fn run(raft: Raft, mut receiver: mpsc::Receiver<Proposal>) {
    let mut waiting = Vec::new();
    while !waiting.is_empty() || receiver.recv_many(&mut waiting, QUEUE_CAPACITY).await > 0 {
        let began = Instant::now();
        let entry: Vec<Proposal> = waiting.drain(..count_for_entry(&waiting)).collect();
        let is_busy = entry.len() >= BUSY_PROPOSALS;
        let _ = timeout(WRITE_WAIT_MAX, tokio::spawn(write(raft.clone(), entry))).await;
        if is_busy && waiting.is_empty() {
            let members = raft.metrics().borrow().membership_config.nodes().count();
            let members = u32::try_from(members).unwrap_or(u32::MAX);
            sleep_until(began + INTERVAL_MAX.min(INTERVAL_PER_MEMBER.saturating_mul(members))).await;
        }
    }
}

/// Returns how many leading proposals fit in one entry, which is always at least one.
fn count_for_entry(waiting: &[Proposal]) -> usize {
    let mut commands = 0;
    let mut bytes = 0;
    let fits = |proposal: &&Proposal| {
        commands += proposal.commands.len();
        bytes += proposal.commands.iter().map(Command::wire_size).sum::<usize>();
        commands <= MAX_BATCH_COMMANDS && bytes <= MAX_BATCH_BYTES
    };
    waiting.iter().take_while(fits).count().max(1)
}

/// Writes the proposals as one entry and sends each proposer its own outcomes.
async fn write(raft: Raft, proposals: Vec<Proposal>) {
    let mut batch = Batch::default();
    let mut replies = Vec::new();
    for Proposal { commands, reply } in proposals {
        replies.push((commands.len(), reply));
        batch.commands.extend(commands);
    }
    let mut written = match raft.client_write(batch).await {
        Ok(written) => Ok((written.log_id.index, written.data.into_iter())),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(NotProposed::NotLeader),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) | RaftError::Fatal(_)) => {
            Err(NotProposed::Stopped)
        }
    };
    for (count, reply) in replies {
        // The caller may have stopped waiting.
        let _ = reply.send(match &mut written {
            Ok((index, outcomes)) => Ok((*index, outcomes.take(count).collect())),
            Err(error) => Err(*error),
        });
    }
}
