//! Keeps the Raft configuration in sync with the member list. The leader makes one change at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{ChangeMembers, EmptyNode, RaftMetrics};
use tokio::time::Instant;

use super::Consensus;
use crate::lease::SECOND;
use crate::voters::next_voters;
use crate::{NodeId, clock};

/// Timeout for a configuration change. One that takes longer is stuck without a quorum, but may still commit later.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a leadership handover.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the voters to receive a departing leader's last entries. The sum with `LEADER_TIMEOUT` must stay below
/// the 1.5 s after which they start elections of their own.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval for checking whether another change has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum lag, in log entries, for a node to be eligible as a voter.
const MAX_LAG: u64 = 1_000;

/// A single change to the Raft configuration.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    AddLearner(u64),
    SetVoters(BTreeSet<u64>),
    RemoveLearners(BTreeSet<u64>),
}

impl Consensus {
    /// Starts the next required change in the background. Does nothing unless this node is the leader.
    pub(crate) fn reconcile(self: &Arc<Self>) {
        if self.is_reconfiguring.load(Ordering::Acquire) {
            return;
        }
        let Some(change) = self.next_change() else { return };
        self.is_reconfiguring.store(true, Ordering::Release);
        let this = Arc::clone(self);
        tokio::spawn(async move {
            tracing::debug!(target: "cluster", ?change, "changing the Raft configuration");
            match tokio::time::timeout(CHANGE_TIMEOUT, this.apply_change(change)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(target: "cluster", error, "failed to change the Raft configuration"),
                Err(_) => {
                    tracing::warn!(target: "cluster", "timed out changing the Raft configuration");
                }
            }
            this.is_reconfiguring.store(false, Ordering::Release);
        });
    }

    /// Demotes a departing member from the voter set. Called on the leader.
    pub(crate) async fn remove_voter(&self, node: NodeId) {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        // Exclude concurrent configuration changes.
        while self.is_reconfiguring.swap(true, Ordering::AcqRel) {
            if Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let metrics = self.raft.metrics().borrow().clone();
        let mut voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().map(NodeId).collect();
        if voters.remove(&node) {
            let mut members: BTreeSet<NodeId> = self.machine().members().keys().copied().collect();
            members.remove(&node);
            let mut ready = self.caught_up_members(&members);
            ready.insert(self.me);
            let next = next_voters(self.me, &members, &ready, &voters).unwrap_or(voters);
            let next: BTreeSet<u64> = next.iter().map(|node| node.0).collect();
            let change = self.raft.change_membership(next, true);
            if !matches!(tokio::time::timeout_at(deadline, change).await, Ok(Ok(_))) {
                tracing::debug!(target: "cluster", %node, "failed to demote departing voter");
            }
        }
        self.is_reconfiguring.store(false, Ordering::Release);
    }

    /// Hands over leadership by removing this node from the voter set. Returns the intended successor, which can win
    /// an election after `LEADER_TIMEOUT`, or `None` if the handover is not possible.
    pub(crate) async fn hand_over(&self) -> Option<NodeId> {
        // Exclude concurrent configuration changes.
        if self.is_reconfiguring.swap(true, Ordering::AcqRel) {
            return None;
        }

        let metrics = self.raft.metrics().borrow().clone();
        let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().map(NodeId).collect();
        let members: BTreeSet<NodeId> = self.machine().members().keys().copied().collect();
        let ready = self.caught_up_members(&members);
        let successor = ready
            .iter()
            .find(|node| voters.contains(*node))
            .or(ready.first())
            .copied();
        let next = successor.map(|successor| {
            let others: BTreeSet<NodeId> = members.iter().copied().filter(|node| *node != self.me).collect();
            let remaining: BTreeSet<NodeId> = voters.intersection(&others).copied().collect();
            next_voters(successor, &others, &ready, &remaining).unwrap_or(remaining)
        });

        let new_leader = match (successor, next) {
            (Some(successor), Some(next)) => {
                let next: BTreeSet<u64> = next.iter().map(|node| node.0).collect();
                let change = self.raft.change_membership(next, true);
                match tokio::time::timeout(HANDOVER_TIMEOUT, change).await {
                    Ok(Ok(_)) => Some(successor),
                    Ok(Err(error)) => {
                        tracing::debug!(target: "cluster", %error, "failed to hand over leadership");
                        None
                    }
                    Err(_) => None,
                }
            }
            _ => None,
        };
        // After a successful handover, this node must make no further changes.
        self.is_reconfiguring.store(new_leader.is_some(), Ordering::Release);
        if new_leader.is_some() {
            self.stop_leading().await;
        }
        new_leader
    }

    /// Stops sending heartbeats and new entries, and waits for the voters to catch up, so that none rejects the
    /// successor for having a shorter log.
    ///
    /// COMPAT(openraft, 0.9): a leader that is demoted to learner keeps leading, and voters reject all candidates while
    /// they hear from it.
    async fn stop_leading(&self) {
        self.proposals.stop();
        self.raft.runtime_config().heartbeat(false);

        let wait = self.raft.wait(Some(DRAIN_TIMEOUT));
        if let Err(error) = wait.metrics(is_log_replicated, "handover").await {
            tracing::debug!(target: "cluster", %error, "failed to replicate the log before the handover");
        }
    }

    async fn apply_change(&self, change: Change) -> Result<(), String> {
        let change = match change {
            Change::AddLearner(node) => {
                let added = self.raft.add_learner(node, EmptyNode {}, false).await;
                return added.map(|_| ()).map_err(|error| error.to_string());
            }
            Change::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
            Change::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
        };
        let changed = self.raft.change_membership(change, true).await;
        changed.map(|_| ()).map_err(|error| error.to_string())
    }

    fn next_change(&self) -> Option<Change> {
        let metrics = self.raft.metrics().borrow().clone();
        // Only the leader has replication metrics.
        metrics.replication.as_ref()?;
        let membership = metrics.membership_config.membership();
        let configured: BTreeSet<u64> = membership.nodes().map(|(node, _)| *node).collect();
        let members: BTreeSet<NodeId> = self.machine().members().keys().copied().collect();
        self.rounds.retain(|node| configured.contains(&node));
        if let Some(new) = members.iter().find(|node| !configured.contains(&node.0)) {
            return Some(Change::AddLearner(new.0));
        }

        let mut ready = self.caught_up_members(&members);
        ready.insert(self.me);
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        if let Some(next) = next_voters(self.me, &members, &ready, &voters) {
            return Some(Change::SetVoters(next.iter().map(|node| node.0).collect()));
        }

        let former_members = configured.iter().copied();
        let former_members: BTreeSet<u64> = former_members
            .filter(|node| !members.contains(&NodeId(*node)) && !voters.contains(&NodeId(*node)))
            .collect();
        (!former_members.is_empty()).then_some(Change::RemoveLearners(former_members))
    }

    /// Returns the other members that are responsive and have caught up with the log.
    fn caught_up_members(&self, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics().borrow().clone();
        let Some(replication) = &metrics.replication else {
            return BTreeSet::new();
        };
        let last = metrics.last_log_index.unwrap_or(0);
        let term = metrics.current_term;
        let now = clock::now();
        let keeps_up = |node: &&NodeId| {
            let matched = replication
                .get(&node.0)
                .copied()
                .flatten()
                .map_or(0, |log_id| log_id.index);
            matched > 0
                && last.saturating_sub(matched) <= MAX_LAG
                && now - self.last_acknowledged(**node, term) < SECOND
        };
        members
            .iter()
            .filter(|node| **node != self.me)
            .filter(keeps_up)
            .copied()
            .collect()
    }
}

/// Returns `true` if every voter has this node's whole log, or if this node is no longer the leader.
fn is_log_replicated(metrics: &RaftMetrics<u64, EmptyNode>) -> bool {
    let Some(replication) = &metrics.replication else {
        return true;
    };
    metrics.membership_config.voter_ids().all(|voter| {
        let matched = replication.get(&voter).copied().flatten();
        matched.map(|log_id| log_id.index) >= metrics.last_log_index
    })
}
