//! Graceful departure from the cluster, when clustering is disabled or the process shuts down.
//!
//! **Invariant:** once a node has been removed from the Raft group, it closes its cluster port without waiting for the
//! database. During a database outage, the remaining members may keep serving only while every other registered node
//! either is an active member or refuses connections (rule 4 in the crate's README). A departed node with an open port
//! is neither, so it would bring the cluster to a halt.

use std::sync::Arc;
use std::time::Duration;

use base::failpoint::Failpoint;
use bytes::Bytes;
use storage::GroupId;
use tokio::time::{Instant, sleep};

use super::driver::Driver;
use super::effects::group_id;
use super::input::Input;
use crate::link::{Links, Purpose};
use crate::raft::Consensus;
use crate::{NodeId, message_kind};

/// Time the leader waits for the other members to leave once clustering is disabled, so that it can release the group
/// as the last member.
const OTHERS_LEAVE_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Timeout for notifying the leader. Allows for an election in case this node is the leader.
const NOTIFY_TIMEOUT: Duration = Duration::from_millis(3_500);
/// Timeout for the leader to remove this node.
const REMOVAL_TIMEOUT: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Driver {
    /// Starts leaving the cluster. Completion is reported as [`Input::Left`].
    pub(super) fn leave(&mut self) {
        if self.incarnation.is_none() && !self.has_joined || std::mem::replace(&mut self.pending.is_leaving, true) {
            return;
        }
        let had_joined = std::mem::take(&mut self.has_joined);
        let group_member = self.incarnation.as_ref().and_then(|incarnation| {
            incarnation.stop_callbacks();
            Some((incarnation.consensus.clone()?, Arc::clone(&incarnation.links)))
        });
        if had_joined {
            // Switch immediately, so that nothing reads replicated state that is no longer maintained.
            self.services.caches.leave();
        }
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        let services = self.services.clone();
        let me = self.lease.me();
        let events = Arc::clone(&self.events);
        let fence = Arc::clone(&self.fence);
        // If clustering is still enabled, only this node is leaving and there are no others to wait for.
        let timeout = if self.settings.is_enabled {
            Duration::ZERO
        } else {
            OTHERS_LEAVE_TIMEOUT
        };
        tokio::spawn(async move {
            if had_joined {
                services.handler.on_left(fence).await;
                events.on_left();
            }
            let former_group = match group_member {
                Some((consensus, links)) => leave_group(&consensus, &links, &registry, timeout).await,
                None => None,
            };
            if Failpoint::LingerAfterLeaving.is_active()
                && let Some(group) = former_group
            {
                let _ = registry.remove_member(group, me.0).await;
            }
            // The driver may have stopped.
            let _ = inbox.send(Input::Left(me)).await;

            // Remove this node from the member list in the database, so that it cannot delay the formation of a new
            // group later. If this fails, the leader removes it with its next lease renewal.
            if let Some(group) = former_group
                && let Err(error) = registry.remove_member(group, me.0).await
            {
                tracing::debug!(target: "cluster", %error, "failed to remove this node from the member list");
            }
        });
    }
}

/// Leaves the group or, if this node is the last member, releases the group's lease. A leader first waits up to
/// `timeout` for the others to leave.
///
/// Returns the group if the leader accepted this node's departure.
async fn leave_group(
    consensus: &Consensus,
    links: &Links,
    registry: &storage::Cluster,
    timeout: Duration,
) -> Option<GroupId> {
    let me = links.node();
    let group = group_id(consensus.group());
    let deadline = Instant::now() + timeout;
    while consensus.leader() == Some(me) && !is_last_member(consensus) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    if consensus.leader() == Some(me) && is_last_member(consensus) {
        let released = async {
            for member in registry.read().await?.members {
                if member.id != me.0 {
                    registry.remove_member(group, member.id).await?;
                }
            }
            registry.release(group, me.0).await
        };
        if let Err(error) = released.await {
            tracing::warn!(target: "cluster", %error, "failed to release group lease; it will expire");
        }
        return None;
    }
    if !notify_leader(consensus, links).await {
        tracing::warn!(target: "cluster", "failed to notify the leader that this node is leaving");
        return None;
    }
    Some(group)
}

/// Returns `true` if all other members have left.
fn is_last_member(consensus: &Consensus) -> bool {
    consensus.machine().members().len() <= 1
}

/// Notifies the leader that this node is leaving, first handing over leadership if necessary. Returns `false` on
/// timeout.
pub(super) async fn notify_leader(consensus: &Consensus, links: &Links) -> bool {
    let me = links.node();
    let deadline = Instant::now() + NOTIFY_TIMEOUT;
    while Instant::now() < deadline {
        let is_notified = match consensus.leader() {
            Some(leader) if leader == me => {
                if let Some(successor) = consensus.hand_over().await {
                    // If this request is lost, the successor starts an election on its own shortly afterward.
                    let _ = links.call(successor, message_kind::ELECT, Bytes::new(), deadline).await;
                }
                false
            }
            Some(leader) => {
                let is_notified = links
                    .call(leader, message_kind::LEAVE, Bytes::new(), deadline)
                    .await
                    .is_ok();
                if is_notified {
                    wait_for_removal(consensus, links, leader).await;
                }
                is_notified
            }
            None => false,
        };
        if is_notified {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

/// Waits, still voting, until the leader has removed this node or closed the link.
async fn wait_for_removal(consensus: &Consensus, links: &Links, leader: NodeId) {
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    let is_member = || consensus.machine().members().contains_key(&links.node());
    while is_member() && links.is_up(leader, Purpose::Control) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}
