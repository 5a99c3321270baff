//! Executes the effects (database statements, messages and probes) that the lease state machine requests.
//!
//! Most statements concern the *cluster row*, the database row that records the current Raft group, its lease and its
//! members. To *list* a member is to add it to that row, and to *take over* is to write a new group to it. Anything
//! that has to wait runs in its own task and reports back to the driver with an `Input`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage::{ClusterRow, GroupId, ListedMember, NodeStatus, Takeover};
use tokio::time::timeout;

use super::driver::{Driver, lease_settings};
use super::input::Input;
use super::registry_view;
use crate::lease::{Effect, Message, Micros, Peer, ProbeResult, RowVersion, SECOND, ServerId, TakeoverReason};
use crate::link::{HandshakeError, Links, Purpose, Rejection};
use crate::{Group, NodeId, clock, message_kind};

/// Timeout for allocating a node ID before a takeover. Allocation and takeover together must finish within
/// `TAKEOVER_TIMEOUT`, after which the lease state machine ignores the result.
const NODE_ID_TIMEOUT: Duration = Duration::from_millis(900);
/// Maximum number of concurrent probes of one server. A probe that races with the server's exit can hang until the
/// handshake times out. During a database outage, the lease would expire if the next probe had to wait for that.
const MAX_PROBES_PER_SERVER: usize = 2;

impl Driver {
    pub(super) fn run_effects(&mut self) {
        for effect in self.lease.take_effects() {
            match effect {
                Effect::ReadRow => self.read_row(),
                // A node outside the cluster only watches the row.
                _ if self.incarnation.is_none() || !self.should_be_member() && !self.pending.is_leaving => {}
                // Hold back a join request until every member is reachable.
                Effect::Send(_, Message::Join { .. }) if self.check_unreachable_member() => {}
                Effect::Send(to, message) => self.send(to, &message),
                Effect::RenewRow { group, list, unlist } => self.renew(group, list, unlist),
                Effect::ListMember(group, node, server) => self.list_member(group, node, server),
                Effect::AddMember(node, server) => self.admit(node, server),
                Effect::DeclareDead(node) => {
                    tracing::debug!(target: "cluster", %node, "node declared dead");
                    self.declare_dead(node);
                }
                Effect::TakeOver {
                    expected,
                    reason,
                    requested_at,
                } => self.take_over(expected, reason, requested_at),
                Effect::Probe(server) => self.probe_unless_alive(server),
                // Handled by the caller.
                Effect::Leave => {}
            }
        }
    }

    /// Starts reading the cluster row and the server registry, unless a read is already in progress.
    pub(super) fn read_row(&mut self) {
        if std::mem::replace(&mut self.pending.is_reading, true) {
            return;
        }
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        let started_at = clock::now();
        tokio::spawn(async move {
            let read = async { Ok::<_, storage::StorageError>((registry.read().await?, registry.nodes().await?)) };
            let input = match read.await {
                Ok((row, servers)) => Input::RowRead(started_at, row, servers),
                Err(error) => {
                    tracing::debug!(target: "cluster", %error, "failed to read cluster row");
                    Input::RowReadFailed
                }
            };
            // The driver may have stopped.
            let _ = inbox.send(input).await;
        });
    }

    /// Returns whether any member is unreachable, and updates the reported problem accordingly.
    ///
    /// All members must be able to reach each other, so if this node joined while one was unreachable, it would only be
    /// removed again. It waits instead until that member becomes reachable or leaves.
    fn check_unreachable_member(&mut self) -> bool {
        if self.incarnation.is_none() {
            return false;
        }
        let unreachable = self.unreachable_message(|peer| peer.state.node_status == NodeStatus::Member);
        if let Some(problem) = &unreachable
            && self.problem.is_none()
        {
            tracing::info!(target: "cluster", problem, "waiting to join the cluster");
        }
        self.problem = unreachable;
        self.problem.is_some()
    }

    pub(super) fn send(&self, to: Peer, message: &Message) {
        let node = match to {
            Peer::Node(node) => Some(node),
            Peer::Server(server) => self.registry_view.newest_node(server),
        };
        let (Some(incarnation), Some(node)) = (&self.incarnation, node) else {
            return;
        };
        let body = postcard::to_vec(message)
            .expect("serializing plain data cannot fail")
            .into();
        // The lease state machine retransmits lost messages.
        let _ = incarnation.links.notify_any_group(node, message_kind::LEASE, body);
    }

    /// Sends peers the public key hashes of all registered nodes.
    ///
    /// Nodes normally look these up in the database to authenticate each other. A peer that cannot reach the database
    /// would reject links from a new node, and the new node would then be removed for not reaching every member.
    pub(super) fn send_keys(&self, to: impl IntoIterator<Item = NodeId>) {
        let Some(incarnation) = &self.incarnation else { return };
        let keys = postcard::to_vec(&self.server_keys.all()).expect("serializing plain data cannot fail");
        let keys = Bytes::from(keys);
        for node in to {
            // A disconnected peer receives the keys when its link comes up.
            let _ = incarnation
                .links
                .notify_any_group(node, message_kind::KEYS, keys.clone());
        }
    }

    /// Renews the group's lease in the cluster row, adding the members in `list` and removing those in `unlist`.
    fn renew(&self, group: Group, list: BTreeMap<NodeId, ServerId>, unlist: BTreeSet<NodeId>) {
        let Some(me) = self.incarnation.as_ref().map(|incarnation| incarnation.me) else {
            return;
        };
        let listed: BTreeSet<ListedMember> = self.row.iter().flat_map(|row| row.members.iter().copied()).collect();
        let list: Vec<ListedMember> = list
            .into_iter()
            .map(to_listed_member)
            .filter(|new| !listed.contains(new))
            .collect();
        let unlist: Vec<u64> = unlist.into_iter().map(|node| node.0).collect();
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        let sent_at = clock::now();
        let lease_millis = lease_millis(self);
        tokio::spawn(async move {
            let renewed = if list.is_empty() && unlist.is_empty() {
                registry.renew(group_id(group), lease_millis).await
            } else {
                registry
                    .renew_and_update_members(group_id(group), lease_millis, &list, &unlist)
                    .await
            };
            match renewed {
                Ok(is_ours) => _ = inbox.send(Input::RenewalFinished(me, group, is_ours, sent_at)).await,
                Err(error) => tracing::debug!(target: "cluster", %error, "failed to renew group lease"),
            }
        });
    }

    fn list_member(&self, group: Group, node: NodeId, server: ServerId) {
        let Some(me) = self.incarnation.as_ref().map(|incarnation| incarnation.me) else {
            return;
        };
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            match registry
                .add_member(group_id(group), to_listed_member((node, server)))
                .await
            {
                Ok(is_listed) => {
                    _ = inbox
                        .send(Input::ListMemberFinished(me, group, node, server, is_listed))
                        .await;
                }
                Err(error) => {
                    tracing::debug!(target: "cluster", %error, %node, "failed to add new member to the cluster row");
                }
            }
        });
    }

    /// Tries to write a new group to the cluster row, provided that the row is still at version `expected`.
    fn take_over(&mut self, expected: RowVersion, reason: TakeoverReason, requested_at: Micros) {
        let Some(observed_row) = self.row.clone().filter(|row| matches_version(row, expected)) else {
            return;
        };
        if !self.should_be_member() || std::mem::replace(&mut self.pending.is_taking_over, true) {
            return;
        }
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        let server = self.server;
        let member_id = self.lease.me().0;
        let lease_millis = lease_millis(self);
        tokio::spawn(async move {
            let attempt = async {
                let node_id = timeout(NODE_ID_TIMEOUT, registry.reserve_id());
                let node_id = node_id
                    .await
                    .map_err(|_| "timed out allocating a node ID".to_owned())?
                    .map_err(|error| error.to_string())?;
                let takeover = Takeover {
                    me: to_listed_member((NodeId(node_id), server)),
                    new_group: random_group_id(),
                    lease_millis,
                    reason: match reason {
                        TakeoverReason::Expired => storage::TakeoverReason::Expired,
                        TakeoverReason::AllDead => storage::TakeoverReason::AllDead { member_id },
                        TakeoverReason::Released => storage::TakeoverReason::Released,
                    },
                };
                let taken = registry.take_over(&observed_row, &takeover).await;
                Ok::<_, String>((node_id, taken.map_err(|error| error.to_string())?))
            };
            let input = match attempt.await {
                Ok((node_id, Some(GroupId { epoch, id }))) => {
                    Input::TakeoverSucceeded(NodeId(node_id), Group { epoch, id }, requested_at)
                }
                Ok((_, None)) => Input::TakeoverFailed,
                Err(error) => {
                    tracing::debug!(target: "cluster", error, "takeover failed");
                    Input::TakeoverFailed
                }
            };
            // If the driver has stopped, the new group stays empty and its lease expires.
            let _ = inbox.send(input).await;
        });
    }

    /// Probes a server unless recent link traffic shows it to be alive. This avoids most connection attempts, since the
    /// lease state machine requests probes even for healthy servers.
    fn probe_unless_alive(&mut self, server: ServerId) {
        let is_alive = self
            .incarnation
            .as_ref()
            .zip(self.registry_view.newest_node(server))
            .is_some_and(|(incarnation, node)| {
                let is_fresh = incarnation
                    .links
                    .last_heard(node)
                    .is_some_and(|heard| heard.elapsed().as_micros() < SECOND as u128);
                is_fresh && incarnation.links.is_up(node, Purpose::Control)
            });
        if !is_alive {
            self.probe(server);
        }
    }

    /// Tries to connect to a server to find out whether its process has exited.
    pub(super) fn probe(&mut self, server: ServerId) {
        let addresses = self.registry_view.addresses(server);
        if addresses.is_empty() {
            return;
        }
        let Some(incarnation) = &self.incarnation else {
            return;
        };
        let in_progress = self.pending.probes.entry(server).or_default();
        if *in_progress == MAX_PROBES_PER_SERVER {
            return;
        }
        *in_progress += 1;

        let links = Arc::clone(&incarnation.links);
        let inbox = self.inbox.clone();
        let started_at = clock::now();
        tokio::spawn(async move {
            let response = probe_addresses(&links, &addresses).await;
            // The driver may have stopped.
            let _ = inbox.send(Input::ProbeFinished(server, response, started_at)).await;
        });
    }
}

/// Probes each address in turn, returning `None` if the outcome is inconclusive. The process counts as gone only if
/// every address refuses the connection.
async fn probe_addresses(links: &Links, addresses: &[SocketAddr]) -> Option<ProbeResult> {
    let mut all_refuse = true;
    for address in addresses {
        match links.probe(*address).await {
            Ok(hello) => return Some(ProbeResult::Alive(hello.node)),
            Err(HandshakeError::UnexpectedNode(hello)) => return Some(ProbeResult::Alive(hello.node)),
            Err(HandshakeError::Rejected(Rejection::SelfConnection)) => return Some(ProbeResult::Alive(links.node())),
            Err(HandshakeError::ConnectionRefused) => {}
            Err(HandshakeError::Rejected(_) | HandshakeError::Io(_)) => all_refuse = false,
        }
    }
    all_refuse.then_some(ProbeResult::Refused)
}

fn matches_version(row: &ClusterRow, expected: RowVersion) -> bool {
    (registry_view::row_group(row), row.lease_seq) == (expected.group, expected.lease_seq)
}

fn to_listed_member((node, server): (NodeId, ServerId)) -> ListedMember {
    ListedMember {
        id: node.0,
        server: server.0,
    }
}

pub(super) fn group_id(group: Group) -> GroupId {
    GroupId {
        epoch: group.epoch,
        id: group.id,
    }
}

fn lease_millis(driver: &Driver) -> u32 {
    u32::try_from(lease_settings(&driver.settings).group_lease / 1_000).unwrap_or(u32::MAX)
}

fn random_group_id() -> u128 {
    let mut bytes = [0; 16];
    base::random::fill(&mut bytes);
    u128::from_be_bytes(bytes)
}
