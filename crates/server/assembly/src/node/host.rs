//! Delivers cluster events to the router, including the sessions and messages affected by a node failure.

use std::{
    collections::HashSet,
    future::{Future, poll_fn},
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use cluster::{
    Claims, ClusterHandler, Directory, DirectoryChange, Fence, Membership, NodeId,
    state::{Change, StateMachine},
    tables,
};
use futures_util::FutureExt as _;
use protocol::Jid;
use router::{Router, SessionEntry, Standalone};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};

use super::{
    entry::{self, EntryValue},
    peers::{ClusterPeers, FenceGate},
};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The [`ClusterHandler`] that keeps the router in sync with the cluster.
pub struct ClusterEventHandler {
    router: Arc<Router>,
    settings: watch::Receiver<cluster::Settings>,
    runtime: Handle,
    sessions: Arc<Directory<EntryValue>>,
    losses: mpsc::UnboundedSender<NodeLossEvent>,
    /// The current membership, if this node is in a cluster.
    current_membership: ArcSwapOption<Membership>,
    /// The membership before the current one, until the router starts to rejoin.
    previous_membership: ArcSwapOption<Membership>,
    /// The node ID under which the router last joined, or 0.
    router_node: Arc<AtomicU64>,
    /// Records, for each domain, the one node that is allowed to write its PubSub data.
    pubsub_writers: Arc<Claims<String>>,
}

/// The loss of a node, of its sessions or of messages sent to it. The router must notify the affected users.
///
/// The queues in [`handle_losses`] can be unbounded because a failed node adds only two entries, and each link to a peer
/// limits how many undelivered messages it holds.
enum NodeLossEvent {
    /// A lost node's stream has ended. Later events wait until its last frames have been handled.
    StreamEnded(Arc<Membership>, NodeId),
    /// A node was lost. Carries the messages it never received.
    Node(NodeId, Vec<Bytes>, Duration),
    /// Messages that could not be delivered to a node.
    Undelivered(NodeId, Vec<Bytes>),
    /// Remote sessions that are no longer in the directory, the IDs of the remaining members, and this node's
    /// membership at the time.
    Sessions(Vec<Arc<SessionEntry>>, HashSet<u64>, Option<Arc<Membership>>),
}

impl ClusterEventHandler {
    /// Creates the handler. Must be called within the tokio runtime.
    pub(super) fn new(
        router: &Arc<Router>,
        caches: &cluster::ClusteredCache,
        settings: watch::Receiver<cluster::Settings>,
    ) -> Arc<Self> {
        let weak_router = Arc::downgrade(router);
        let lookups = move || {
            weak_router
                .upgrade()
                .map_or((0, 0), |router| router.session_table().remote_lookups())
        };
        let (losses, receiver) = mpsc::unbounded_channel();
        let runtime = Handle::current();
        runtime.spawn(handle_losses(Arc::clone(router), receiver));
        Arc::new(Self {
            router: Arc::clone(router),
            settings,
            runtime,
            sessions: Arc::new(caches.directory(tables::SESSIONS, entry::DESCRIPTION, lookups)),
            losses,
            current_membership: ArcSwapOption::empty(),
            previous_membership: ArcSwapOption::empty(),
            router_node: Arc::default(),
            pubsub_writers: Arc::new(caches.claims(tables::PUBSUB)),
        })
    }

    /// Returns this node's membership, or `None` if it is not in a cluster.
    pub fn membership(&self) -> Option<Arc<Membership>> {
        self.current_membership.load_full()
    }

    /// Counts the sessions that the directory lists for `node`.
    pub fn sessions(&self, node: NodeId) -> u64 {
        self.membership().map_or(0, |membership| {
            membership.with_state(|state_machine| self.sessions.count(state_machine, node))
        })
    }

    fn to_peers(&self, membership: &Arc<Membership>) -> ClusterPeers {
        ClusterPeers {
            membership: Arc::clone(membership),
            sessions: Arc::new(self.sessions.writer(membership)),
            pubsub_writers: Arc::clone(&self.pubsub_writers),
            runtime: self.runtime.clone(),
        }
    }

    /// Queues fences in the message log. Must run before the router hears of a membership change.
    fn fence_former_members(&self, state_machine: &StateMachine) {
        let members = state_machine.members().keys().map(|node| node.0).collect();
        self.router.storage().log().set_members(members);
    }

    fn queue_loss(&self, loss: NodeLossEvent) {
        // Fails only when the server has stopped.
        let _ = self.losses.send(loss);
    }

    /// Replaces the router's remote sessions with those in the cluster's state.
    fn replace_remote_sessions(&self, state_machine: &StateMachine) {
        let _guard = self.runtime.enter();
        let mut current = HashSet::new();
        for entry in self.sessions.entries(state_machine) {
            if let Some(entry) = entry::decode(&entry) {
                current.insert((entry.node, entry.generation));
                self.router.on_remote_session(entry);
            }
        }
        let ended = |entry: &SessionEntry| !current.contains(&(entry.node, entry.generation));
        let lost = self.router.session_table().take_ended_remote_sessions(ended);
        let nodes = state_machine.members().keys().map(|node| node.0).collect();
        self.queue_loss(NodeLossEvent::Sessions(lost, nodes, self.membership()));
    }

    fn apply_change(&self, state_machine: &StateMachine, change: &Change) {
        let _guard = self.runtime.enter();
        match self.sessions.decode_change(change) {
            Some(DirectoryChange::Put(entry)) => {
                if let Some(session) = entry::decode(&entry) {
                    self.router.on_remote_session(session);
                }
            }
            Some(DirectoryChange::Removed(entry)) => {
                if let Some(full_jid) = entry::decode_key(&entry.key) {
                    self.router
                        .on_remote_session_ended(&full_jid, entry.node.0, entry.generation);
                }
            }
            Some(DirectoryChange::Reset) => self.replace_remote_sessions(state_machine),
            // `on_node_lost` handles failed nodes, because it has their undelivered messages.
            None => {}
        }
    }
}

/// Joins the router to the cluster, and sets `router_node` as soon as it has installed `peers`.
///
/// Inbound frames must wait that long, or the replies to them would be lost with the previous membership. They must not
/// wait any longer, because the rest of the join depends on the database and on other nodes.
async fn join(
    router: &Arc<Router>,
    peers: ClusterPeers,
    undelivered: Vec<(NodeId, Vec<Bytes>)>,
    router_node: &AtomicU64,
) {
    if peers.membership.has_ended() {
        // Do not replace the peers of a later join or leave.
        for (node, messages) in undelivered {
            router.on_undelivered(node.0, messages).await;
        }
        return;
    }

    let me = peers.membership.me().0;
    let undelivered = undelivered.into_iter().map(|(node, messages)| (node.0, messages));
    let mut joining = pin!(router.join(Arc::new(peers), undelivered.collect()));
    // Checking between polls also keeps frames out of the cleanup that directly follows the installation.
    poll_fn(|cx| {
        let progress = joining.as_mut().poll(cx);
        if router.cluster_state().peers().me() == me {
            router_node.store(me, Ordering::Release);
        }
        progress
    })
    .await;
}

/// Processes node and session losses in order.
///
/// The cleanup after a loss may wait for the database, so it runs on a second task. Otherwise, an outage would keep the
/// sequencer from learning of the next loss, and one-to-one chat would stall.
async fn handle_losses(router: Arc<Router>, mut receiver: mpsc::UnboundedReceiver<NodeLossEvent>) {
    let (cleanups, mut pending_cleanups) = mpsc::unbounded_channel::<BoxFuture<()>>();
    tokio::spawn(async move {
        while let Some(cleanup) = pending_cleanups.recv().await {
            cleanup.await;
        }
    });

    while let Some(loss) = receiver.recv().await {
        let router = Arc::clone(&router);
        let cleanup: BoxFuture<()> = match loss {
            NodeLossEvent::StreamEnded(membership, node) => {
                membership.drained(node).await;
                continue;
            }
            NodeLossEvent::Node(node, undelivered, loss_window) => {
                router.on_node_gone(node.0, undelivered, loss_window)
            }
            NodeLossEvent::Undelivered(node, messages) => Box::pin(async move {
                router.on_undelivered(node.0, messages).await;
            }),
            NodeLossEvent::Sessions(sessions, mut nodes, membership) => Box::pin(async move {
                // A node that was admitted while this event was queued is not gone.
                if let Some(membership) = membership {
                    nodes.extend(membership.others().into_iter().map(|node| node.0));
                }
                router.on_sessions_lost(sessions, |node| !nodes.contains(&node)).await;
            }),
        };
        // Fails only if a cleanup has panicked or the server has stopped.
        let _ = cleanups.send(cleanup);
    }
}

/// Returns the full JID and generation of each of this node's directory entries that has no live session. An entry is
/// left behind when its session ends while the cluster cannot accept writes.
fn stale_entries(router: &Router, sessions: &Directory<EntryValue>, membership: &Membership) -> Vec<(Jid, u64)> {
    let own_node = membership.me();
    let own_entries: Vec<(Jid, u64)> = membership.with_state(|state_machine| {
        let entries = sessions.entries(state_machine).filter(|entry| entry.node == own_node);
        entries
            .filter_map(|entry| Some((entry::decode_key(&entry.key)?, entry.generation)))
            .collect()
    });
    let exists = |full_jid: &Jid, generation: u64| {
        let session = router.directory().find(full_jid);
        session.is_some_and(|session| session.generation == generation)
    };
    own_entries
        .into_iter()
        .filter(|(full_jid, generation)| !exists(full_jid, *generation))
        .collect()
}

impl ClusterHandler for ClusterEventHandler {
    fn on_joined(&self, membership: &Arc<Membership>, state_machine: &StateMachine) {
        self.router
            .storage()
            .log()
            .join(membership.group().id, membership.me().0);
        self.fence_former_members(state_machine);
        let previous = self.current_membership.swap(Some(Arc::clone(membership)));
        self.previous_membership.store(previous);
        self.replace_remote_sessions(state_machine);
    }

    fn publish(&self, membership: Arc<Membership>, undelivered: Vec<(NodeId, Vec<Bytes>)>) -> BoxFuture<()> {
        let router = Arc::clone(&self.router);
        let peers = self.to_peers(&membership);
        let previous = self.previous_membership.swap(None);
        let router_node = Arc::clone(&self.router_node);
        let joining = self.runtime.spawn(async move {
            if let Some(previous) = previous {
                previous.all_drained().await;
            }
            join(&router, peers, undelivered, &router_node).await;
        });
        Box::pin(async move {
            // If the task panics, the sessions it has already published stay in the directory.
            let _ = joining.await;
        })
    }

    fn on_state_changed(&self, _membership: &Arc<Membership>, state_machine: &StateMachine, changes: &[Change]) {
        if changes.iter().any(Change::affects_members) {
            self.fence_former_members(state_machine);
        }
        for change in changes {
            self.apply_change(state_machine, change);
        }
    }

    fn on_node_lost(&self, node: NodeId, undelivered: Vec<Bytes>, loss_window: Duration) {
        self.router.storage().log().fence(node.0);
        if let Some(membership) = self.membership() {
            self.queue_loss(NodeLossEvent::StreamEnded(membership, node));
        }
        self.queue_loss(NodeLossEvent::Node(node, undelivered, loss_window));
    }

    fn on_undelivered(&self, node: NodeId, messages: Vec<Bytes>) {
        self.queue_loss(NodeLossEvent::Undelivered(node, messages));
    }

    fn on_fenced(&self) {
        base::metrics::CLUSTER_FENCED.increment();
        let grace = Duration::from_secs(u64::from(self.settings.borrow().fence_grace_secs));
        let router = Arc::clone(&self.router);
        let current = self.membership();
        let peers = current.as_ref().map(|membership| self.to_peers(membership));
        let sessions = Arc::clone(&self.sessions);
        self.runtime.spawn(async move {
            router.membership().on_fenced(&router, grace).await;
            let Some(peers) = peers else { return };
            peers.membership.fence().wait_until_active().await;
            for (full_jid, generation) in stale_entries(&router, &sessions, &peers.membership) {
                peers.sessions.remove(entry::encode_key(&full_jid), generation).await;
            }
        });
    }

    fn on_excluded(&self) {
        if self.settings.borrow().disconnect_clients_early {
            let router = Arc::clone(&self.router);
            self.runtime.spawn(async move {
                router.membership().abandon_sessions();
                router.membership().disconnect_clients(&router);
            });
        }
    }

    fn on_left(&self, fence: Arc<Fence>) -> BoxFuture<()> {
        self.router.storage().log().leave();
        let membership = self.current_membership.swap(None);
        let router = Arc::clone(&self.router);
        let leaving = self.runtime.spawn(async move {
            if let Some(membership) = membership {
                membership.all_drained().await;
            }
            set_standalone(&router, &fence).await;
        });
        Box::pin(async move {
            // A panic has already been logged.
            let _ = leaving.await;
        })
    }

    fn is_ready(&self, me: NodeId) -> bool {
        self.router_node.load(Ordering::Acquire) == me.0
    }

    fn on_message(&self, from: NodeId, body: Bytes) -> BoxFuture<()> {
        let router = Arc::clone(&self.router);
        Box::pin(async move {
            let handled = AssertUnwindSafe(router.on_message(from.0, body)).catch_unwind().await;
            if handled.is_err() {
                // Continue with the next message.
                tracing::error!(target: "cluster", from = storage::node_name(from.0), "panicked while handling a message from a peer");
            }
        })
    }

    fn runtime(&self) -> Option<Handle> {
        Some(self.runtime.clone())
    }
}

/// Switches the router to standalone mode, in which it is active only while `fence` is open.
pub(super) async fn set_standalone(router: &Arc<Router>, fence: &Arc<Fence>) {
    let gate = FenceGate(Arc::clone(fence));
    router.leave(Arc::new(Standalone::with_gate(Arc::new(gate)))).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise new messages would pass a gap that a partition has left.
    #[test]
    fn expulsion_is_never_taken_for_an_exit() {
        let dead_after = cluster::lease::Settings::default().dead_after;
        assert!(Duration::from_micros(dead_after.unsigned_abs()) > router::MAX_EXIT_DETECTION);
    }
}
