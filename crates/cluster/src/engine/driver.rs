//! The driver task, which makes all membership decisions for this node.
//!
//! The driver feeds events into the lease state machine and executes the effects that it requests. It also starts and
//! ends *incarnations*: each time this process joins the cluster, it uses a new node ID, peer links and Raft instance.
//! A *server*, by contrast, is an installation, whose ID survives restarts. The crate's README defines the other terms.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage::{ChangeSubscription, ClusterRow, RegisteredNode};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::cluster::{ClusterStatus, MemberStatus, Options};
use super::eviction::ExclusionDetector;
use super::fence::Fence;
use super::handler::ClusterServices;
use super::heartbeat::Registration;
use super::incarnation::Incarnation;
use super::input::{Input, PendingOperations};
use super::keys::SharedKeys;
use super::registry_view::{RegistryView, server_id, to_lease_row};
use super::withdrawal::DatabaseAccess;
use crate::events::Events;
use crate::lease::{Lease, Message, Micros, NEVER, SECOND, ServerId, Settings as LeaseSettings};
use crate::link::{LinkEvent, Port, ProcessKey, Purpose, ServerKeys};
use crate::{NodeId, Settings, clock};

/// Interval between lease ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// Tick interval for a standalone node, which holds no lease but must still expire cache entries on time.
const STANDALONE_TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time a standalone node keeps serving while it joins, once clustering has been enabled.
const STANDALONE_GRACE: Micros = 10 * SECOND;

pub(super) struct Driver {
    pub(super) options: Options,
    pub(super) registry: storage::Cluster,
    pub(super) services: ClusterServices,
    pub(super) events: Arc<Events>,
    pub(super) fence: Arc<Fence>,
    pub(super) inbox: mpsc::Sender<Input>,
    pub(super) settings: Settings,
    pub(super) settings_updates: watch::Receiver<Settings>,
    /// The registry row that the heartbeat task should maintain.
    pub(super) registration: watch::Sender<Registration>,
    heartbeat: JoinHandle<()>,
    pub(super) status: watch::Sender<ClusterStatus>,
    pub(super) server: ServerId,
    pub(super) lease: Lease,
    pub(super) registry_view: RegistryView,
    /// Latest copy of the cluster row, the database row that records the current Raft group, its lease and its members.
    pub(super) row: Option<ClusterRow>,
    /// ID of the current or next incarnation, or `None` until a new one has been allocated.
    pub(super) node_id: Option<NodeId>,
    pub(super) keys: Option<SharedKeys>,
    pub(super) process_key: Arc<ProcessKey>,
    pub(super) server_keys: Arc<ServerKeys>,
    pub(super) incarnation: Option<Incarnation>,
    /// The listening socket for peers, which stays open between incarnations.
    pub(super) port: Option<Port>,
    /// Messages that earlier incarnations failed to deliver. Bounded by their links' send windows.
    pub(super) undelivered: Vec<(NodeId, Vec<Bytes>)>,
    pub(super) pending: PendingOperations,
    /// The reason this node has not joined, for status reports.
    pub(super) problem: Option<String>,
    /// Deadline until which a previously standalone node may act without having joined.
    pub(super) standalone_until: Micros,
    /// A leader that is proven dead but not yet replaced, and when its death was detected.
    pub(super) dead_leader: Option<(NodeId, Micros)>,
    /// When this node last forced a Raft election.
    pub(super) last_election_at: Micros,
    /// When this node last checked for expired cache entries.
    pub(super) last_expiry_at: Micros,
    /// Whether the fence was open at its last update. Used to detect that this node has just been fenced.
    pub(super) was_active: bool,
    pub(super) exclusion: ExclusionDetector,
    pub(super) database: DatabaseAccess,
    /// Whether the rest of the server treats this node as a member. Stays `true` while the node is cut off from its
    /// group.
    pub(super) has_joined: bool,
    /// Set once a stop has been requested, and signaled when it is complete.
    pub(super) stop: Option<oneshot::Sender<()>>,
}

/// Dependencies for constructing a driver.
pub(super) struct DriverParts {
    pub(super) options: Options,
    pub(super) settings: watch::Receiver<Settings>,
    pub(super) process_key: Arc<ProcessKey>,
    pub(super) server_keys: Arc<ServerKeys>,
    pub(super) registry: storage::Cluster,
    pub(super) services: ClusterServices,
    pub(super) events: Arc<Events>,
    pub(super) fence: Arc<Fence>,
    pub(super) inbox: mpsc::Sender<Input>,
    pub(super) registration: watch::Sender<Registration>,
    /// The task that keeps this node registered. It exits once `registration` is dropped.
    pub(super) heartbeat: JoinHandle<()>,
}

impl Driver {
    /// Creates the driver. `registration_age` is the time since this server was first registered.
    pub(super) fn new(
        parts: DriverParts,
        node_id: NodeId,
        registration_age: Duration,
    ) -> (Self, watch::Receiver<ClusterStatus>) {
        let DriverParts {
            options,
            settings,
            process_key,
            server_keys,
            registry,
            services,
            events,
            fence,
            inbox,
            registration,
            heartbeat,
        } = parts;
        let server = server_id(&options.node_key);
        let now = clock::now();
        let registration_age = Micros::try_from(registration_age.as_micros()).unwrap_or(Micros::MAX / 4);
        let current = settings.borrow().clone();
        let lease = Lease::new(node_id, server, registration_age, lease_settings(&current), now);
        let delay = Micros::from(current.start_delay_secs) * SECOND;
        let status = watch::Sender::new(ClusterStatus {
            member_status: if current.is_enabled {
                MemberStatus::Joining
            } else {
                MemberStatus::Standalone
            },
            node: node_id,
            group: None,
            leader: None,
            members: Vec::new(),
            problem: None,
            addresses: Vec::new(),
            rejected: Vec::new(),
        });
        let watcher = status.subscribe();
        let driver = Self {
            options,
            registry,
            services,
            events,
            fence,
            inbox,
            settings: current,
            settings_updates: settings,
            registration,
            heartbeat,
            status,
            server,
            lease,
            registry_view: RegistryView::default(),
            row: None,
            node_id: Some(node_id),
            keys: None,
            process_key,
            server_keys,
            incarnation: None,
            port: None,
            undelivered: Vec::new(),
            pending: PendingOperations {
                next_start_at: now + delay,
                next_allocation_at: NEVER,
                ..PendingOperations::default()
            },
            problem: None,
            standalone_until: NEVER,
            dead_leader: None,
            last_election_at: NEVER,
            last_expiry_at: NEVER,
            was_active: false,
            exclusion: ExclusionDetector::default(),
            database: DatabaseAccess::default(),
            has_joined: false,
            stop: None,
        };
        (driver, watcher)
    }

    pub(super) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) {
        let mut changes = self.registry.changes();
        let mut last_tick = Instant::now();
        loop {
            let interval = if self.is_idle_standalone() {
                STANDALONE_TICK_INTERVAL
            } else {
                TICK_INTERVAL
            };
            tokio::select! {
                biased;
                () = sleep_until(last_tick + interval) => {
                    last_tick = Instant::now();
                    self.tick();
                }
                Some(()) = next_change(&mut changes) => self.read_row(),
                Ok(()) = self.settings_updates.changed() => self.on_settings_changed(),
                Some(input) = inputs.recv() => self.handle(input).await,
            }
            self.apply_results();
            if self.stop.is_some() && self.incarnation.is_none() && !self.pending.is_leaving {
                return self.finish().await;
            }
        }
    }

    /// Returns `true` if this node is standalone and has no cluster work pending.
    fn is_idle_standalone(&self) -> bool {
        !self.should_be_member() && self.incarnation.is_none() && self.node_id.is_some()
    }

    pub(super) fn should_be_member(&self) -> bool {
        self.settings.is_enabled && self.stop.is_none()
    }

    async fn handle(&mut self, input: Input) {
        let now = clock::now();
        let me = self.incarnation.as_ref().map(|incarnation| incarnation.me);
        match input {
            Input::LeaseMessage(incarnation, from, message) if me == Some(incarnation) => {
                self.exclusion.is_declared_dead |= matches!(message, Message::DeclaredDead { .. });
                self.lease.on_message(from, message, now);
            }
            Input::RaftRequest(incarnation, group) if me == Some(incarnation) => self.on_raft_request(group, now).await,
            Input::Link(incarnation, event) if me == Some(incarnation) => self.on_link_event(&event, now),
            Input::PeersLocated(incarnation, located) if me == Some(incarnation) => {
                self.registry_view.update_addresses(located);
            }
            Input::RenewalFinished(incarnation, group, is_ours, sent_at) if me == Some(incarnation) => {
                self.lease.on_renewed(group, is_ours, sent_at, now);
            }
            Input::ListMemberFinished(incarnation, group, node, server, is_listed) if me == Some(incarnation) => {
                self.lease.on_listed(group, node, server, is_listed, now);
            }
            Input::EntriesPublished(incarnation) if me == Some(incarnation) => self.on_published(),
            Input::RowRead(started_at, row, servers) => self.on_row_read(started_at, row, &servers, now),
            Input::RowReadFailed => {
                self.pending.is_reading = false;
                self.database.record_failure(now);
            }
            Input::PeerReachesDatabase(incarnation) if me == Some(incarnation) => self.withdraw_if_cut_off(now),
            Input::Withdrawn(incarnation) if me == Some(incarnation) && !self.pending.is_leaving => self.lease.leave(),
            Input::TakeoverSucceeded(node_id, group, sent_at) => {
                self.pending.is_taking_over = false;
                self.on_takeover(node_id, group, sent_at, now).await;
            }
            Input::TakeoverFailed => self.pending.is_taking_over = false,
            Input::ProbeFinished(server, response, started_at) => {
                self.pending.probes.entry(server).and_modify(|count| *count -= 1);
                self.pending.probes.retain(|_, count| *count > 0);
                if let Some(response) = response {
                    self.lease.on_probe_result(server, response, started_at, now);
                }
            }
            Input::KeysLoaded(keys) => self.on_keys(keys, now),
            Input::NewNodeId(node_id) => self.on_node_id(node_id, now),
            Input::Left(incarnation) => {
                self.pending.is_leaving = false;
                if me == Some(incarnation) {
                    self.end_incarnation();
                    self.hand_over_undelivered();
                    self.port = None;
                    self.node_id = None;
                    // Node ID 0 is a placeholder until a new ID has been allocated.
                    self.lease = self.lease.next_incarnation(NodeId(0), now);
                }
            }
            Input::Stop(done) => {
                self.stop = Some(done);
                self.leave();
            }
            // Stale input from an earlier incarnation.
            Input::LeaseMessage(..)
            | Input::RaftRequest(..)
            | Input::Link(..)
            | Input::PeersLocated(..)
            | Input::RenewalFinished(..)
            | Input::ListMemberFinished(..)
            | Input::PeerReachesDatabase(_)
            | Input::Withdrawn(_)
            | Input::EntriesPublished(_) => {}
        }
    }

    fn on_row_read(&mut self, started_at: Micros, stored_row: ClusterRow, servers: &[RegisteredNode], now: Micros) {
        self.pending.is_reading = false;
        self.registry_view.update(&stored_row, servers);
        if self.server_keys.update(servers) {
            self.send_keys(self.registry_view.nodes());
        }
        self.lease.on_servers(self.registry_view.registered_servers());
        self.lease.on_row(&to_lease_row(&stored_row), started_at, now);
        self.database.record_read(stored_row.lease_remaining_millis > 0, now);
        self.notify_cut_off_members(servers, now);
        self.row = Some(stored_row);
    }

    fn on_link_event(&mut self, event: &LinkEvent, now: Micros) {
        match event {
            LinkEvent::Up { peer, purpose, .. } => {
                self.lease.on_heard(peer.node, now);
                if *purpose == Purpose::Control {
                    self.send_keys([peer.node]);
                }
            }
            LinkEvent::Down { purpose, node, .. } => {
                // Check whether the node has died, in which case its port refuses connections.
                if *purpose == Purpose::Control
                    && let Some(server) = self.registry_view.server(*node)
                {
                    self.probe(server);
                }
            }
            LinkEvent::RejectedAsDead { node } => {
                // A peer that considers this node dead rejects its connections, so the `DeclaredDead` message cannot
                // arrive. Synthesize it, unless this node is leaving and expects the rejection.
                if !self.pending.is_leaving
                    && let Some(group) = self.lease.group()
                {
                    self.exclusion.is_declared_dead = true;
                    self.lease.on_message(*node, Message::DeclaredDead { group }, now);
                }
            }
        }
    }

    fn on_settings_changed(&mut self) {
        let new = self.settings_updates.borrow_and_update().clone();
        let old = std::mem::replace(&mut self.settings, new);
        match (old.is_enabled, self.settings.is_enabled) {
            (false, true) => {
                tracing::info!(target: "cluster", "clustering enabled");
                self.pending.failures = 0;
                self.pending.next_start_at = NEVER;
                self.standalone_until = clock::now() + STANDALONE_GRACE;
            }
            (true, false) => {
                tracing::info!(target: "cluster", "clustering disabled");
                self.problem = None;
                self.leave();
            }
            _ => {}
        }
    }

    /// Executes pending lease effects, then brings the membership, fence and status up to date.
    fn apply_results(&mut self) {
        self.run_effects();
        if self.lease.has_left() {
            self.end_incarnation();
            self.node_id = None;
        }
        let now = clock::now();
        if let Some(consensus) = self
            .incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.consensus.as_ref())
        {
            consensus.reconcile();
        }
        self.start_membership_if_ready(now);
        self.update_fence(now);
        self.publish_status(now);
    }

    /// Completes a join once this node's cache entries and sessions have been published to the cluster.
    fn on_published(&mut self) {
        self.standalone_until = NEVER;
        let Some(incarnation) = &mut self.incarnation else {
            return;
        };
        incarnation.is_published = true;
        if !self.pending.is_leaving
            && let Some(consensus) = &incarnation.consensus
        {
            // Hold the state lock so that this cannot race with a membership change.
            let machine = consensus.machine();
            self.events.on_joined(incarnation.me, machine.members().keys().copied());
        }
    }

    /// Returns undelivered messages to the handler when there is no next incarnation to resend them.
    fn hand_over_undelivered(&mut self) {
        for (node, messages) in std::mem::take(&mut self.undelivered) {
            self.services.handler.on_undelivered(node, messages);
        }
    }

    async fn finish(self) {
        // Refused connections prove to peers that this node is gone, even if the database is unreachable.
        drop(self.port);
        let node_id = self.registration.borrow().node_id;
        // Stop the heartbeat task first, or it could register this node again.
        drop(self.registration);
        let _ = self.heartbeat.await;
        if let Err(error) = self.registry.leave(node_id).await {
            tracing::warn!(target: "cluster", %error, "failed to remove this node from the registry");
        }
        if let Some(done) = self.stop {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
    }
}

async fn next_change(changes: &mut ChangeSubscription) -> Option<()> {
    match changes.changed().await {
        Some(_) => Some(()),
        // Storage has been closed, so there will be no further changes.
        None => std::future::pending().await,
    }
}

pub(super) fn lease_settings(settings: &Settings) -> LeaseSettings {
    LeaseSettings {
        max_database_outage: Micros::from(settings.database_outage_grace_secs) * SECOND,
        trust_refused: settings.trust_refused,
        ..LeaseSettings::default()
    }
}
