//! Proposals on the leader. Those that arrive together become one entry of the log.
//!
//! An entry costs the leader two messages to every member, whatever it contains. So without this, each login would cost
//! the leader more the larger the cluster is.

use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::{NotProposed, Raft};
use crate::state::{Batch, Command, MAX_BATCH_BYTES, MAX_BATCH_COMMANDS, Outcome};

/// Limit for waiting proposals. Each member has two at a time.
const WAITING_MAX: usize = 1024;
/// Number of proposals in an entry from which the leader counts as busy, and lets the next ones gather.
const BUSY_PROPOSALS: usize = 3;
/// Time between the entries of a busy leader, for each member.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(1);
/// Upper limit of that time. A login waits for one entry.
const INTERVAL_MAX: Duration = Duration::from_millis(20);
/// Longest time that the next entry waits for the one before. Without a majority, that may never be decided.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(100);

/// The index of an entry, and the outcomes of one proposal's commands.
type Written = Result<(u64, Vec<Outcome>), NotProposed>;

struct Proposal {
    commands: Vec<Command>,
    reply: oneshot::Sender<Written>,
}

/// The queue of proposals. Its task ends with it.
pub(super) struct Proposals(mpsc::Sender<Proposal>);

impl Proposals {
    pub(super) fn start(raft: Raft) -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        tokio::spawn(run(raft, receiver));
        Self(sender)
    }

    pub(super) async fn propose(&self, Batch { commands }: Batch) -> Written {
        let (reply, written) = oneshot::channel();
        self.0
            .send(Proposal { commands, reply })
            .await
            .map_err(|_| NotProposed::Ended)?;
        written.await.unwrap_or(Err(NotProposed::Ended))
    }
}

async fn run(raft: Raft, mut receiver: mpsc::Receiver<Proposal>) {
    let mut waiting = Vec::new();
    while !waiting.is_empty() || receiver.recv_many(&mut waiting, WAITING_MAX).await > 0 {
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

/// Number of the first proposals that fit into one entry; at least one.
fn count_for_entry(waiting: &[Proposal]) -> usize {
    let (mut commands, mut bytes) = (0, 0);
    let fits = |proposal: &&Proposal| {
        commands += proposal.commands.len();
        bytes += proposal.commands.iter().map(Command::weight).sum::<usize>();
        commands <= MAX_BATCH_COMMANDS && bytes <= MAX_BATCH_BYTES
    };
    waiting.iter().take_while(fits).count().max(1)
}

/// Writes one entry, and gives each proposal the outcomes of its commands.
async fn write(raft: Raft, proposals: Vec<Proposal>) {
    let (mut batch, mut replies) = (Batch::default(), Vec::new());
    for Proposal { commands, reply } in proposals {
        replies.push((commands.len(), reply));
        batch.commands.extend(commands);
    }
    let mut written = match raft.client_write(batch).await {
        Ok(written) => Ok((written.log_id.index, written.data.into_iter())),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(NotProposed::NotLeader),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) | RaftError::Fatal(_)) => {
            Err(NotProposed::Ended)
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
