//! `Consensus`, the crate's interface to this node's Raft instance.
//!
//! Each instance belongs to one *group*. A new group, with an empty log, is created whenever the cluster is formed from
//! scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use openraft::metrics::WaitError;
use openraft::{Config, EmptyNode, RaftMetrics, SnapshotPolicy};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::Raft;
use super::inbound::{IncomingSnapshot, handle_request};
use super::log::Log;
use super::network::Network;
use super::proposals::Proposals;
use super::rounds::Rounds;
use super::store::{ChangeListener, Store, StoreHandle};
use super::transport::RaftTransport;
use crate::lease::{Micros, RaftView};
use crate::state::{Batch, Outcome, StateMachine};
use crate::{Group, NodeId, clock};

/// Interval between leader heartbeats.
const HEARTBEAT_INTERVAL_MILLIS: u64 = 150;
/// Minimum and maximum election timeout. After hearing from its leader, a follower withholds its vote for the maximum
/// timeout, unless it has since become a candidate itself.
const ELECTION_TIMEOUT_MILLIS: (u64, u64) = (600, 900);
/// Maximum time to wait for a snapshot to be built before requesting a log purge.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// Lag, in log entries, above which openraft considers a learner to be behind.
const MAX_LAG_ENTRIES: u64 = 10_000;
/// Maximum number of log entries per request. The byte limit is usually reached first.
const MAX_ENTRIES_PER_REQUEST: u64 = 64;

/// Error returned by [`Consensus::propose`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RaftProposeError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// This node's Raft instance has shut down or handed over leadership.
    #[error("Raft instance no longer accepts proposals")]
    Stopped,
}

/// This node's Raft instance in a group.
pub(crate) struct Consensus {
    pub(super) me: NodeId,
    group: Group,
    pub(super) raft: Raft,
    pub(super) store: Arc<Store>,
    pub(super) rounds: Arc<Rounds>,
    pub(super) proposals: Proposals,
    incoming_snapshot: IncomingSnapshot,
    /// Set while a configuration change is in progress.
    pub(super) is_reconfiguring: AtomicBool,
    /// The log compaction task, aborted on drop.
    _purger: AbortOnDropHandle<()>,
}

impl Consensus {
    /// Starts a Raft instance with an empty log on the current runtime, ready to be added to `group`.
    pub(crate) async fn join(
        transport: Arc<dyn RaftTransport>,
        group: Group,
        listener: ChangeListener,
    ) -> Result<Arc<Self>, String> {
        let me = transport.node();
        let rounds = Arc::new(Rounds::default());
        let log = Log::default();
        let store = Store::new(log.clone(), listener);
        let network = Network {
            transport,
            group,
            rounds: Arc::clone(&rounds),
        };
        let config = Arc::new(config(group).validate().map_err(|error| error.to_string())?);
        let store_handle = StoreHandle(Arc::clone(&store));
        let raft = Raft::new(me.0, config, network, log, store_handle).await;
        let raft = raft.map_err(|error| error.to_string())?;
        let purger = AbortOnDropHandle::new(tokio::spawn(compact_log(raft.clone(), Arc::clone(&store))));
        Ok(Arc::new(Self {
            me,
            group,
            proposals: Proposals::start(raft.clone()),
            raft,
            store,
            rounds,
            incoming_snapshot: IncomingSnapshot::default(),
            is_reconfiguring: AtomicBool::new(false),
            _purger: purger,
        }))
    }

    /// Bootstraps a new group with this node as its only voter.
    pub(crate) async fn bootstrap(
        transport: Arc<dyn RaftTransport>,
        group: Group,
        listener: ChangeListener,
    ) -> Result<Arc<Self>, String> {
        let consensus = Self::join(transport, group, listener).await?;
        let me = BTreeSet::from([consensus.me.0]);
        consensus.raft.initialize(me).await.map_err(|error| error.to_string())?;
        Ok(consensus)
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    pub(crate) fn group(&self) -> Group {
        self.group
    }

    /// Locks the replicated state. Release the guard promptly, since it blocks Raft from applying entries.
    pub(crate) fn machine(&self) -> impl Deref<Target = StateMachine> {
        self.store.machine()
    }

    /// Returns the last applied log index and a copy of the state at that index.
    pub(crate) fn snapshot(&self) -> (u64, StateMachine) {
        self.store.clone_state()
    }

    /// Subscribes to the last applied log index.
    pub(crate) fn watch_applied_index(&self) -> watch::Receiver<u64> {
        self.store.watch_applied_index()
    }

    /// Returns the current term, the last log index and the last applied index.
    pub(crate) fn progress(&self) -> (u64, Option<u64>, Option<u64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let applied = metrics.last_applied.map(|id| id.index);
        (metrics.current_term, metrics.last_log_index, applied)
    }

    /// Returns the leader, if it is known to this node.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow().current_leader.map(NodeId)
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.membership_config.voter_ids().map(NodeId).collect()
    }

    /// Proposes a batch on the leader, and returns its log index and outcomes. Without a quorum this may hang, and the
    /// batch may still be applied later.
    pub(crate) async fn propose(&self, batch: Batch) -> Result<(u64, Vec<Outcome>), RaftProposeError> {
        self.proposals.propose(batch).await
    }

    /// Starts an election immediately.
    pub(crate) async fn elect(&self) {
        if let Err(error) = self.raft.trigger().elect().await {
            tracing::debug!(target: "cluster", %error, "failed to start an election");
        }
    }

    /// Handles a Raft RPC from a peer.
    pub(crate) async fn handle_request(&self, body: &[u8]) -> Option<Bytes> {
        handle_request(&self.raft, &self.incoming_snapshot, self.group, body).await
    }

    /// Returns the Raft state from which the `lease` module decides how long this node may serve clients.
    pub(crate) fn view(&self) -> RaftView {
        let now = clock::now();
        let metrics = self.raft.metrics().borrow().clone();
        let term = metrics.current_term;
        let voters: Vec<BTreeSet<u64>> = metrics.membership_config.membership().get_joint_config().clone();
        // Do not report this node as leader until it has applied an entry from its own term. Before that, it may not
        // know all the members that its predecessor admitted.
        let has_applied_all = self.store.applied_term() == Some(term);
        let leader = metrics
            .current_leader
            .filter(|leader| *leader != self.me.0 || has_applied_all);
        let machine = self.machine();
        let members: BTreeMap<_, _> = machine
            .members()
            .values()
            .map(|member| (member.node, member.server))
            .collect();
        RaftView {
            group: self.group,
            term,
            leader: leader.map(NodeId),
            members,
            voters: voters.iter().flatten().copied().map(NodeId).collect(),
            quorum_acked_at: self.rounds.last_acked_by_quorum(self.me.0, term, &voters, now),
            departed: machine.departed().clone(),
        }
    }

    /// Returns the send time of the last heartbeat that `node` acknowledged in `term`.
    pub(super) fn last_acknowledged(&self, node: NodeId, term: u64) -> Micros {
        self.rounds.last_acked(node.0, term)
    }

    /// Shuts down this node's Raft instance.
    pub(crate) async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(target: "cluster", %error, "failed to shut down Raft");
        }
    }
}

/// Takes a snapshot and purges the log whenever it grows too long. Runs until openraft stops.
async fn compact_log(raft: Raft, store: Arc<Store>) {
    loop {
        store.purge_needed.notified().await;
        let Some((applied_index, purge_index)) = store.purge_indexes() else {
            continue;
        };
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        let is_built =
            |metrics: &RaftMetrics<u64, EmptyNode>| metrics.snapshot.is_some_and(|last| last.index >= applied_index);
        let result = raft.wait(Some(SNAPSHOT_TIMEOUT)).metrics(is_built, "snapshot").await;
        if matches!(result, Err(WaitError::ShuttingDown)) || raft.trigger().purge_log(purge_index).await.is_err() {
            return;
        }
    }
}

fn config(group: Group) -> Config {
    Config {
        cluster_name: group.to_string(),
        heartbeat_interval: HEARTBEAT_INTERVAL_MILLIS,
        election_timeout_min: ELECTION_TIMEOUT_MILLIS.0,
        election_timeout_max: ELECTION_TIMEOUT_MILLIS.1,
        max_payload_entries: MAX_ENTRIES_PER_REQUEST,
        // Compaction is triggered manually, based on the log's size in bytes.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: MAX_LAG_ENTRIES,
        ..Config::default()
    }
}

/// Time after the leader's last message at which every follower will vote for a replacement.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_millis(ELECTION_TIMEOUT_MILLIS.1 + 20);
