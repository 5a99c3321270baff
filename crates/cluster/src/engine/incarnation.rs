//! Starting and ending incarnations.
//!
//! An *incarnation* is the lifetime of one node ID, together with its peer links and Raft instance. A node that was
//! declared dead may never rejoin under the same ID, so the process starts a new incarnation instead. Each incarnation
//! either joins an existing Raft *group* or, after a *takeover* has recorded a new group in the database, bootstraps
//! it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio_util::task::AbortOnDropHandle;

use super::driver::Driver;
use super::effects::group_id;
use super::input::Input;
use super::keys::{SharedKeys, load_keys};
use super::link_handler::LinkHandler;
use super::membership::{ActiveMembership, Membership};
use super::prober::{Mismatches, spawn_prober};
use super::proposer::{PROPOSAL_TIMEOUT, Proposer};
use super::streams::MemberStreams;
use crate::discovery::{Discovery, LocalNode};
use crate::lease::{Micros, SECOND};
use crate::link::{ClusterCa, Identity, LinkSettings, Links, Port};
use crate::raft::{ChangeListener, Consensus};
use crate::state::{Batch, Change, Command, Member, RemovalCause};
use crate::{Group, NodeId, clock};

/// State that lives as long as one node ID.
pub(super) struct Incarnation {
    pub(super) me: NodeId,
    pub(super) started_at: Micros,
    pub(super) links: Arc<Links>,
    pub(super) mismatches: Arc<Mismatches>,
    pub(super) advertised_addresses: Vec<String>,
    pub(super) consensus: Option<Arc<Consensus>>,
    pub(super) membership: Option<Arc<Membership>>,
    /// Whether this node has finished publishing its entries after joining.
    pub(super) is_published: bool,
    /// Whether this node is leaving for lack of database access. If so, this incarnation stays fenced.
    pub(super) is_withdrawing: bool,
    proposer: Option<Arc<Proposer>>,
    active_membership: Arc<ActiveMembership>,
    /// The Raft instance, shared with the link handler.
    shared_consensus: Arc<ArcSwapOption<Consensus>>,
    _discovery: Discovery,
    _prober: AbortOnDropHandle<()>,
}

impl Driver {
    /// Starts an incarnation once the keys and a node ID are available, loading the keys if necessary.
    pub(super) fn try_start_incarnation(&mut self, now: Micros) {
        if now < self.pending.next_start_at || self.pending.is_leaving {
            return;
        }
        if self.keys.is_none() {
            return self.load_keys();
        }
        let Some(node_id) = self.node_id else { return };
        match self.start_incarnation(node_id) {
            Ok(incarnation) => {
                self.problem = None;
                self.pending.failures = 0;
                self.incarnation = Some(incarnation);
            }
            Err(problem) => self.on_start_failed(problem, now),
        }
    }

    /// Records a failed start and schedules a retry. Failures beyond the configured retry count are logged as errors.
    fn on_start_failed(&mut self, problem: String, now: Micros) {
        self.pending.failures = self.pending.failures.saturating_add(1);
        self.pending.next_start_at = now + Micros::from(self.settings.start_retry_secs.max(1)) * SECOND;
        if self.pending.failures > self.settings.start_retry_count {
            tracing::error!(target: "cluster", problem, "failed to join the cluster; retrying");
        } else {
            tracing::warn!(target: "cluster", problem, "unable to join the cluster yet; retrying");
        }
        self.problem = Some(problem);
    }

    fn load_keys(&mut self) {
        if std::mem::replace(&mut self.pending.is_loading_keys, true) {
            return;
        }
        let registry = self.registry.clone();
        let secret = self.options.secret.clone();
        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            let keys = load_keys(registry, secret).await.map_err(|error| error.to_string());
            // The driver may have stopped.
            let _ = inbox.send(Input::KeysLoaded(keys)).await;
        });
    }

    pub(super) fn on_keys(&mut self, keys: Result<SharedKeys, String>, now: Micros) {
        self.pending.is_loading_keys = false;
        match keys {
            Ok(keys) => self.keys = Some(keys),
            Err(problem) => self.on_start_failed(problem, now),
        }
    }

    pub(super) fn request_node_id(&mut self) {
        if std::mem::replace(&mut self.pending.is_allocating_node_id, true) {
            return;
        }
        let registry = self.registry.clone();
        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            let node_id = registry.reserve_id().await;
            if let Err(error) = &node_id {
                tracing::debug!(target: "cluster", %error, "failed to allocate a node ID");
            }
            // The driver may have stopped.
            let _ = inbox.send(Input::NewNodeId(node_id.ok().map(NodeId))).await;
        });
    }

    pub(super) fn on_node_id(&mut self, node_id: Option<NodeId>, now: Micros) {
        self.pending.is_allocating_node_id = false;
        match node_id {
            Some(node_id) if self.node_id.is_none() => {
                self.node_id = Some(node_id);
                self.lease = self.lease.next_incarnation(node_id, now);
            }
            Some(_) => {}
            None => {
                self.database.record_failure(now);
                self.pending.next_allocation_at = now + SECOND;
            }
        }
    }

    /// Starts links and discovery for a new incarnation, reusing the cluster port if it is already open.
    pub(super) fn start_incarnation(&mut self, me: NodeId) -> Result<Incarnation, String> {
        let keys = self.keys.clone().ok_or("cluster keys are not loaded yet")?;
        let cluster_ca = keys.ca.map(|cluster_ca| ClusterCa::from_bytes(&cluster_ca, None));
        let cluster_ca = cluster_ca.transpose().map_err(|error| error.to_string())?;
        let process_key = Arc::clone(&self.process_key);
        let server_keys = Arc::clone(&self.server_keys);
        let identity = Identity::with_registered_keys(me, process_key, server_keys, cluster_ca);
        let identity = identity.map_err(|error| error.to_string())?;

        let settings = LinkSettings {
            trust_refused: self.settings.trust_refused,
            name: self.options.name.clone(),
            version: self.options.version.clone(),
            ..self.options.links.clone()
        };
        if self.port.is_none() {
            let opened = Port::open(&settings).map_err(|error| {
                let ports = &settings.ports;
                format!(
                    "failed to open a cluster port in the range {} to {}: {error}",
                    ports.start(),
                    ports.end()
                )
            });
            self.port = Some(opened?);
        }
        let port = self.port.as_ref().ok_or("the cluster port is not open")?;

        let shared_consensus = Arc::new(ArcSwapOption::empty());
        let link_handler = Arc::new(LinkHandler {
            me,
            consensus: Arc::clone(&shared_consensus),
            inbox: self.inbox.clone(),
            services: self.services.clone(),
            server_keys: Arc::clone(&self.server_keys),
        });
        let random = Arc::new(|| u64::from_be_bytes(base::random::bytes()));
        let runtime = tokio::runtime::Handle::current();
        let links = Links::open(port, identity, settings, link_handler, &runtime, random);
        let links = Arc::new(links.map_err(|error| format!("failed to listen on the cluster port: {error}"))?);

        let discovery = Discovery::start(
            &self.settings.discovery,
            LocalNode {
                node: me,
                addresses: links.addresses().to_vec(),
                registry: self.registry.clone(),
                beacon_key: keys.beacon_key,
            },
        );
        let discovery = discovery.map_err(|error| error.to_string())?;
        let mismatches = Arc::new(Mismatches::default());
        let prober = spawn_prober(
            Arc::clone(&links),
            discovery.candidates(),
            self.inbox.clone(),
            Arc::clone(&mismatches),
        );
        tracing::info!(target: "cluster", server = self.options.name, node = %me, addresses = ?links.addresses(), "listening for other nodes");
        Ok(Incarnation {
            me,
            advertised_addresses: self.advertised_addresses(links.addresses()),
            started_at: clock::now(),
            links,
            mismatches,
            consensus: None,
            membership: None,
            is_published: false,
            is_withdrawing: false,
            proposer: None,
            active_membership: Arc::default(),
            shared_consensus,
            _discovery: discovery,
            _prober: prober,
        })
    }

    /// Returns the addresses at which peers can reach this node.
    fn advertised_addresses(&self, addresses: &[SocketAddr]) -> Vec<String> {
        if let Some(advertised) = &self.options.advertise {
            return vec![advertised.clone()];
        }
        let reachable = |address: &SocketAddr| {
            if address.ip().is_unspecified() {
                SocketAddr::new(self.options.local_address, address.port())
            } else {
                *address
            }
        };
        addresses.iter().map(|address| reachable(address).to_string()).collect()
    }

    /// Handles a Raft request from a group that this node is not part of, joining that group if the node has none yet.
    pub(super) async fn on_raft_request(&mut self, group: Group, now: Micros) {
        let has_consensus = self
            .incarnation
            .as_ref()
            .is_some_and(|incarnation| incarnation.consensus.is_some());
        if has_consensus || self.lease.group().is_some() || !self.should_be_member() {
            return self.lease.on_group_seen(group, now);
        }
        let Some(incarnation) = &self.incarnation else { return };
        let listener = self.change_listener(incarnation);
        match Consensus::join(incarnation.links.clone(), group, listener).await {
            Ok(consensus) => self.join_group(consensus),
            Err(problem) => self.on_start_failed(problem, now),
        }
    }

    /// Handles a successful takeover by bootstrapping the new group in a new incarnation.
    pub(super) async fn on_takeover(&mut self, node_id: NodeId, group: Group, requested_at: Micros, now: Micros) {
        let next = if self.should_be_member() {
            self.lease.after_takeover(node_id, group, requested_at, now)
        } else {
            None
        };
        let Some(next) = next else {
            return self.release_group(node_id, group);
        };
        tracing::info!(target: "cluster", server = self.options.name, node = %node_id, %group, "bootstrapping a new group");
        self.end_incarnation();
        self.lease = next;
        self.node_id = Some(node_id);
        let result = match self.start_incarnation(node_id) {
            Ok(incarnation) => {
                let listener = self.change_listener(&incarnation);
                let result = Consensus::bootstrap(incarnation.links.clone(), group, listener).await;
                self.incarnation = Some(incarnation);
                result
            }
            Err(problem) => Err(problem),
        };
        match result {
            Ok(consensus) => {
                self.join_group(consensus);
                self.admit(node_id, self.server);
            }
            Err(problem) => {
                // Let the new group's lease expire.
                self.end_incarnation();
                self.node_id = None;
                self.on_start_failed(problem, now);
            }
        }
    }

    /// Releases an unused group, so that other nodes need not wait for its lease to expire.
    fn release_group(&self, node_id: NodeId, group: Group) {
        let registry = self.registry.clone();
        tokio::spawn(async move {
            if let Err(error) = registry.release(group_id(group), node_id.0).await {
                tracing::debug!(target: "cluster", %error, "failed to release unused group; its lease will expire");
            }
        });
    }

    fn join_group(&mut self, consensus: Arc<Consensus>) {
        let Some(incarnation) = &mut self.incarnation else {
            return;
        };
        incarnation.links.set_group(Some(consensus.group()));
        incarnation.proposer = Some(Proposer::new(Arc::clone(&consensus), Arc::clone(&incarnation.links)));
        incarnation.shared_consensus.store(Some(Arc::clone(&consensus)));
        incarnation.consensus = Some(consensus);
    }

    /// Proposes adding a member. Called on the leader.
    pub(super) fn admit(&self, node: NodeId, server: crate::lease::ServerId) {
        self.spawn_proposal(Command::AddMember(Member {
            node,
            server,
            joined_at_micros: clock::unix_micros(),
        }));
    }

    /// Proposes removing a dead member, provided that this node is still the leader.
    ///
    /// This bypasses the [`Proposer`], which would forward the command to a new leader that may since have extended the
    /// member's lease. The lease state machine repeats the request for as long as this node leads.
    pub(super) fn declare_dead(&self, node: NodeId) {
        let Some(consensus) = self
            .incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.consensus.clone())
        else {
            return;
        };
        let command = if self.lease.has_exited(node) {
            Command::RemoveMember(node)
        } else {
            Command::ExpelMember(node)
        };
        tokio::spawn(async move {
            let commands = vec![command];
            let result = tokio::time::timeout(PROPOSAL_TIMEOUT, consensus.propose(Batch { commands })).await;
            if !matches!(result, Ok(Ok(_))) {
                tracing::debug!(target: "cluster", %node, ?result, "removal of dead member was not confirmed");
            }
        });
    }

    /// Proposes a command without waiting for the result.
    pub(super) fn spawn_proposal(&self, command: Command) {
        let Some(proposer) = self
            .incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.proposer.clone())
        else {
            return;
        };
        tokio::spawn(async move {
            if let Err(error) = proposer.propose(command).await {
                tracing::debug!(target: "cluster", %error, "proposal was not confirmed");
            }
        });
    }

    /// Builds the callback that passes state changes to the handler and drops links to dead members.
    fn change_listener(&self, incarnation: &Incarnation) -> ChangeListener {
        let active_membership = Arc::clone(&incarnation.active_membership);
        let handler = Arc::clone(&self.services.handler);
        let streams = MemberStreams::default();
        let links = Arc::downgrade(&incarnation.links);
        let events = Arc::clone(&self.events);
        let dead_after = Duration::from_micros(self.lease.dead_after().unsigned_abs());
        Arc::new(move |machine, changes| {
            let Some(links) = links.upgrade() else { return };
            // This comes first, because the handler may send to a new member right away.
            let gone = streams.update(&links, machine, changes);
            let membership = active_membership.get();
            if let Some(membership) = &membership {
                handler.on_state_changed(membership, machine, changes);
                if changes.iter().any(Change::affects_members) {
                    events.set_members(machine.members().keys().copied());
                }
            }
            for (node, cause) in gone {
                let silence = links.last_heard(node).map_or(Duration::MAX, |at| at.elapsed());
                let loss_window = match cause {
                    RemovalCause::Exit => silence,
                    // A partition can heal just before the removal, in time for a handshake but not for the backlog.
                    RemovalCause::Expulsion => silence.max(dead_after),
                };
                let messages = links.remove_peer(node);
                if membership.is_some() {
                    handler.on_node_lost(node, messages, loss_window);
                }
            }
        })
    }

    /// Starts the membership once this node has been admitted and holds a valid lease.
    pub(super) fn start_membership_if_ready(&mut self, now: Micros) {
        let is_active = self.lease.is_active(now);
        let Some(incarnation) = &mut self.incarnation else {
            return;
        };
        let (None, Some(consensus), Some(proposer)) =
            (&incarnation.membership, &incarnation.consensus, &incarnation.proposer)
        else {
            return;
        };
        if !is_active || self.pending.is_leaving {
            return;
        }
        let machine = consensus.machine();
        if !machine.members().contains_key(&incarnation.me) {
            return;
        }

        let membership = Arc::new(Membership::new(
            Arc::clone(&incarnation.links),
            Arc::clone(consensus),
            Arc::clone(proposer),
            Arc::clone(&self.fence),
        ));
        // Hold the state lock so that no change is missed between `on_joined` and the first `on_state_changed`.
        self.services.caches.join(&membership);
        self.services.handler.on_joined(&membership, &machine);
        incarnation.active_membership.set(&membership);
        drop(machine);

        self.has_joined = true;
        incarnation.membership = Some(Arc::clone(&membership));
        let services = self.services.clone();
        let inbox = self.inbox.clone();
        let me = incarnation.me;
        let undelivered = std::mem::take(&mut self.undelivered);
        tokio::spawn(async move {
            services.caches.publish(&membership).await;
            services.handler.publish(membership, undelivered).await;
            // The driver may have stopped.
            let _ = inbox.send(Input::EntriesPublished(me)).await;
        });
    }

    /// Ends the current incarnation. The port stays open, since peers would take a closed port as proof that this
    /// process has died.
    pub(super) fn end_incarnation(&mut self) {
        let Some(incarnation) = self.incarnation.take() else {
            return;
        };
        incarnation.shared_consensus.store(None);
        incarnation.active_membership.clear();
        if let Some(membership) = &incarnation.membership {
            membership.end();
            if self.has_joined {
                self.services.caches.cut_off();
                self.events.on_left();
            }
        }
        incarnation.links.shutdown();
        if incarnation.membership.is_some() {
            self.undelivered.extend(incarnation.links.take_unacked());
        }
        if let Some(consensus) = incarnation.consensus {
            tokio::spawn(async move { consensus.shutdown().await });
        }
        tracing::debug!(target: "cluster", node = %incarnation.me, at = clock::now(), "incarnation ended");
    }
}

impl Incarnation {
    /// Stops the callbacks into the rest of the server.
    pub(super) fn stop_callbacks(&self) {
        self.active_membership.clear();
        if let Some(membership) = &self.membership {
            membership.end();
        }
    }
}
