//! Propagates this node's membership state to the fence (which stops the node from serving clients when it has no
//! lease), to the server registry in the database, and to status watchers.

use storage::{HeartbeatState, RegisteredNode};

use super::cluster::{ClusterStatus, MemberInfo, MemberStatus};
use super::driver::Driver;
use super::heartbeat::Registration;
use super::prober::Mismatch;
use super::registry_view::to_lease_row;
use crate::NodeId;
use crate::lease::{Micros, SECOND};
use crate::link::Purpose;

/// Time that a new incarnation gets to discover and dial its peers before they are reported as unreachable.
const CONNECT_GRACE: Micros = 5 * SECOND;

impl Driver {
    /// Returns `true` during the grace period after clustering is enabled, in which a previously standalone node keeps
    /// serving its clients while it joins.
    fn is_in_standalone_grace(&self, now: Micros) -> bool {
        now < self.standalone_until
    }

    /// Sets the fence's deadline, and notifies the handler if the node has just been fenced.
    pub(super) fn update_fence(&mut self, now: Micros) {
        if !self.should_be_member() {
            self.was_active = false;
            return self.fence.open();
        }
        let incarnation = self
            .incarnation
            .as_ref()
            .filter(|incarnation| incarnation.membership.is_some() && !incarnation.is_withdrawing);
        match incarnation {
            Some(incarnation) if incarnation.is_published || self.is_in_standalone_grace(now) => {
                let until = self.lease.active_until(now);
                self.fence.open_until(until);
                let is_active = now < until;
                if self.was_active && !is_active {
                    tracing::warn!(
                        target: "cluster",
                        server = self.options.name,
                        node = %incarnation.me,
                        "this node is fenced: lost contact with the cluster",
                    );
                    self.services.handler.on_fenced();
                }
                self.was_active = is_active;
            }
            _ if self.is_in_standalone_grace(now) => {
                self.fence.open_until(self.standalone_until);
                self.was_active = true;
            }
            _ => {
                self.fence.close();
                if std::mem::take(&mut self.was_active) {
                    tracing::warn!(target: "cluster", "this node is fenced: looking for a group to join");
                    self.services.handler.on_fenced();
                }
            }
        }
    }

    fn member_status(&self, now: Micros) -> MemberStatus {
        let is_member = self
            .incarnation
            .as_ref()
            .is_some_and(|incarnation| incarnation.membership.is_some() && !incarnation.is_withdrawing);
        match (self.should_be_member(), is_member) {
            _ if self.pending.is_leaving => MemberStatus::Leaving,
            (false, _) => MemberStatus::Standalone,
            (true, true) if self.lease.is_active(now) => MemberStatus::Member,
            (true, true) => MemberStatus::Fenced,
            (true, false) => MemberStatus::Joining,
        }
    }

    /// Returns a diagnostic if this node is trying to join and a peer has rejected it.
    fn rejection_message(&self, member_status: MemberStatus) -> Option<String> {
        let address = self.server_keys.rejected_by()?;
        matches!(member_status, MemberStatus::Joining | MemberStatus::Fenced).then(|| {
            format!(
                "the node at {address} cannot find this node in its database; check that both use the same database"
            )
        })
    }

    /// Explains why this node can neither form nor join a cluster, and what an administrator can do about it.
    fn waiting_message(&self, member_status: MemberStatus, now: Micros) -> Option<String> {
        if !matches!(member_status, MemberStatus::Joining | MemberStatus::Fenced) {
            return None;
        }
        if self.database.is_cut_off() {
            let message = "this node cannot reach the database; restore the connection, or promote the standby if the \
                           primary has failed";
            return Some(message.to_owned());
        }
        if let Some(message) = self.link_message(now) {
            return Some(message);
        }

        let wait = self.lease.registration_wait(&to_lease_row(self.row.as_ref()?), now)?;
        let minutes = wait / (60 * SECOND) + 1;
        Some(format!(
            "waiting up to {minutes} min to form a cluster, because this node registered recently and an unreachable \
             node could still be serving without knowing about it; start the missing nodes, or make sure that they \
             are powered off and run `hearth cluster remove NODE` for each"
        ))
    }

    /// Explains why this node has no link to a running peer.
    fn link_message(&self, now: Micros) -> Option<String> {
        let incarnation = self.incarnation.as_ref()?;
        match incarnation.mismatches.first() {
            Some((address, Mismatch::Secret)) => Some(format!(
                "authentication with the node at {address} failed because only one side has a cluster secret; set the \
                 same `cluster.secret` on all nodes, and restart those that you change"
            )),
            Some((address, Mismatch::Release)) => Some(format!(
                "the node at {address} runs an incompatible release; stop all nodes and upgrade them to the same \
                 release"
            )),
            None if now - incarnation.started_at < CONNECT_GRACE => None,
            // A node without addresses is not listening for peers.
            None => self.unreachable_message(|peer| !peer.state.addresses.is_empty()),
        }
    }

    /// Names a peer that satisfies `is_needed` and sends heartbeats to the database, but has no link to this node.
    pub(super) fn unreachable_message(&self, is_needed: impl Fn(&RegisteredNode) -> bool) -> Option<String> {
        let links = &self.incarnation.as_ref()?.links;
        let peer = self.registry_view.live_servers().iter().find(|peer| {
            let node = NodeId(peer.id);
            let is_own = self.registry_view.server(node) == Some(self.server);
            is_needed(peer) && !is_own && !links.is_up(node, Purpose::Control)
        })?;
        Some(format!(
            "node {} is unreachable at {}; check the firewall, `cluster.advertise` and `cluster.discovery`",
            peer.name,
            peer.state.addresses.join(", ")
        ))
    }

    /// Publishes the current status to the registry and to watchers.
    pub(super) fn publish_status(&mut self, now: Micros) {
        let member_status = self.member_status(now);
        let mut problem = self.rejection_message(member_status).or_else(|| self.problem.clone());
        if problem.is_none() {
            problem = self.waiting_message(member_status, now);
            let is_new = self.status.borrow().problem != problem;
            if is_new && let Some(problem) = &problem {
                tracing::warn!(target: "cluster", problem, "this node is not serving clients");
            }
        }

        let mut status = ClusterStatus {
            member_status,
            node: self.lease.me(),
            group: None,
            leader: None,
            members: Vec::new(),
            problem,
            addresses: self
                .incarnation
                .as_ref()
                .map_or_default(|incarnation| incarnation.links.addresses().to_vec()),
            rejected: self.server_keys.rejected_peers(),
        };
        if let Some(consensus) = self
            .incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.consensus.as_ref())
        {
            let view = consensus.view();
            let voters = consensus.voters();
            status.group = Some(consensus.group().to_string());
            status.leader = view.leader.filter(|leader| view.members.contains_key(leader));
            let machine = consensus.machine();
            status.members = machine
                .members()
                .values()
                .map(|member| MemberInfo {
                    node: member.node,
                    server_id: member.server.0,
                    joined_at: crate::clock::timestamp(member.joined_at_micros),
                    is_voter: voters.contains(&member.node),
                })
                .collect();
        }

        self.events.set_leader(status.leader);
        self.status.send_if_modified(|current| {
            let is_new = *current != status;
            *current = status;
            is_new
        });

        let registration = Registration {
            node_id: self.lease.me().0,
            state: HeartbeatState {
                node_status: member_status.node_status(),
                addresses: self
                    .incarnation
                    .as_ref()
                    .map_or_default(|incarnation| incarnation.advertised_addresses.clone()),
            },
        };
        // ID 0 is a placeholder that is used after leaving, until a new node ID has been allocated. Keep the old ID
        // registered until then.
        if registration.node_id > 0 {
            self.registration.send_if_modified(|current| {
                let is_new = *current != registration;
                *current = registration;
                is_new
            });
        }
    }
}
