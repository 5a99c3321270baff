//! State shared between the router and its cluster code. The `Peers` implementation can be replaced at runtime.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{
    collections::{HashMap, HashSet},
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Mutex, RecursiveRwLockReadGuard};
use protocol::Jid;
use smallvec::SmallVec;
use storage::{LogId, Storage};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::{
    Peers, RemoteSessions, Standalone,
    frame::{self, Frame, MessageOutcome},
    late_acks::AcknowledgedRow,
};
use crate::Account;

/// Delay before retrying frames for a backlogged peer.
const RESEND_DELAY: Duration = Duration::from_millis(50);
/// Interval for checking whether the message log is writable again.
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The backpressure pause that `Peers::send` returns when the link to a peer is three quarters full. Sending of delayed
/// frames backs off at this point, because a slow commit releases thousands of them in a burst that would crowd out
/// stanzas.
const CONGESTED_PAUSE: Duration = Duration::from_millis(500);

/// This node's view of its peers and their sessions, plus its outstanding background work.
pub struct ClusterState {
    peers: ArcSwap<Arc<dyn Peers>>,
    /// Number of times that `peers` was replaced.
    epoch: AtomicU64,
    /// Notified when `peers` is replaced, and when a [`ResyncFence`] is dropped.
    on_replaced: Notify,
    /// Number of live [`ResyncFence`]s.
    resync_fences: AtomicUsize,
    /// Number of live [`RejoinGuard`]s.
    rejoins: AtomicUsize,
    /// Whether every peer has answered this node's [`Frame::Hello`] or is gone.
    is_welcomed: watch::Sender<bool>,
    /// Sessions on other nodes.
    pub(crate) remote_sessions: RemoteSessions,
    pub(crate) storage: Storage,
    /// Frames to send after the next message log commit. Bounded by the number of rows in flight, since each row
    /// appears once.
    after_commit: Mutex<Vec<DelayedFrame>>,
    /// [`Frame::MessagesWaiting`] frames that were sent while the log was unwritable, with their destinations. At most
    /// one per account and node.
    premature_frames: Mutex<HashSet<(u64, Bytes)>>,
    /// Blocked rows that are waiting for a task to delete them a second time. See `late_acks`.
    pub(super) late_acks: Arc<Mutex<Vec<AcknowledgedRow>>>,
    /// For each peer with a congested link, the time at which to retry delayed frames.
    congested_until: Mutex<HashMap<u64, Instant>>,
    /// Number of live `WorkGuard`s.
    work_count: AtomicUsize,
    /// Notified when the last `WorkGuard` is dropped.
    on_idle: Notify,
}

/// A frame to send after the next commit.
struct DelayedFrame {
    node: u64,
    frame: Bytes,
    /// The row whose ack the frame reports, if any.
    acknowledged: Option<AcknowledgedRow>,
    /// Whether the frame asks its receiver to read new rows.
    announces_rows: bool,
}

impl ClusterState {
    pub(crate) fn new(storage: Storage) -> Arc<Self> {
        Arc::new(Self {
            peers: ArcSwap::from_pointee(Arc::new(Standalone::default())),
            epoch: AtomicU64::new(0),
            on_replaced: Notify::new(),
            resync_fences: AtomicUsize::new(0),
            rejoins: AtomicUsize::new(0),
            is_welcomed: watch::Sender::new(true),
            remote_sessions: RemoteSessions::default(),
            storage,
            after_commit: Mutex::default(),
            premature_frames: Mutex::default(),
            late_acks: Arc::default(),
            congested_until: Mutex::default(),
            work_count: AtomicUsize::new(0),
            on_idle: Notify::new(),
        })
    }

    /// Returns the current cluster membership.
    pub fn peers(&self) -> Arc<dyn Peers> {
        Arc::clone(&self.peers.load())
    }

    /// Like [`Self::peers`], but first waits until each peer has answered this node's [`Frame::Hello`] or is gone.
    ///
    /// Sessions must be published through these peers. A node that has not received the `Hello` acquires and releases
    /// account locks without this one, so its successor's messages could overtake those that it sends here.
    pub(super) async fn welcoming_peers(&self) -> Arc<dyn Peers> {
        loop {
            // A join clears the flag before it replaces the peers, so they must be read first.
            let peers = self.peers();
            if *self.is_welcomed.borrow() {
                return peers;
            }
            // This fails only if the sender is dropped, and `self` owns it.
            let _ = self.is_welcomed.subscribe().wait_for(|is_welcomed| *is_welcomed).await;
        }
    }

    pub(crate) fn set_welcomed(&self, is_welcomed: bool) {
        self.is_welcomed.send_replace(is_welcomed);
    }

    /// Replaces the peers. Returns the number of replacements so far.
    pub(crate) fn replace(&self, peers: Arc<dyn Peers>) -> u64 {
        self.peers.store(Arc::new(peers));
        let epoch = self.epoch.fetch_add(1, Ordering::AcqRel) + 1;
        self.on_replaced.notify_waiters();
        epoch
    }

    /// Returns whether the peers are unchanged since the call to `replace` that returned `epoch`.
    pub(crate) fn is_current(&self, epoch: u64) -> bool {
        self.epoch.load(Ordering::Acquire) == epoch
    }

    /// Returns the guard to hold from looking up an account's sessions until the stanza is sent to them or queued for
    /// the log. The holder must not block or await.
    pub(crate) fn routing_guard(&self, bare: &str) -> RecursiveRwLockReadGuard<'_, ()> {
        self.remote_sessions.routing_guard(bare)
    }

    /// Returns whether this node is running without a cluster.
    pub fn is_standalone(&self) -> bool {
        self.peers.load().is_standalone()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.peers.load().is_active() && !self.is_resyncing()
    }

    /// Keeps this node inactive, regardless of its membership state, until the returned guard is dropped.
    pub(super) fn fence_for_resync(&self) -> ResyncFence<'_> {
        self.resync_fences.fetch_add(1, Ordering::AcqRel);
        ResyncFence(self)
    }

    /// Marks this node as rejoining its cluster until the returned guard is dropped.
    pub(super) fn begin_rejoin(&self) -> RejoinGuard<'_> {
        self.rejoins.fetch_add(1, Ordering::AcqRel);
        RejoinGuard(self)
    }

    /// Returns whether this node is rejoining its cluster, and has yet to learn which of its sessions were displaced.
    pub(super) fn is_rejoining(&self) -> bool {
        self.rejoins.load(Ordering::Acquire) > 0
    }

    pub(crate) fn is_resyncing(&self) -> bool {
        self.resync_fences.load(Ordering::Acquire) > 0
    }

    /// Waits until no [`ResyncFence`] is left.
    pub(crate) async fn wait_for_resync(&self) {
        loop {
            let on_replaced = self.on_replaced.notified();
            if !self.is_resyncing() {
                return;
            }
            on_replaced.await;
        }
    }

    /// Waits until this node is active, even if the peers are replaced in the meantime.
    pub(crate) async fn wait_until_active(&self) {
        loop {
            let on_replaced = self.on_replaced.notified();
            tokio::pin!(on_replaced);
            on_replaced.as_mut().enable();
            let peers = self.peers();
            tokio::select! {
                () = peers.wait_until_active(), if !self.is_resyncing() => return,
                () = on_replaced => {}
            }
        }
    }

    pub(crate) fn me(&self) -> u64 {
        self.peers.load().me()
    }

    /// Returns the distinct peers on which the account has sessions.
    pub fn nodes_with_sessions(&self, account: &Jid) -> SmallVec<u64, 2> {
        let mut nodes: SmallVec<_, _> = self
            .remote_sessions
            .sessions(account.bare_str())
            .iter()
            .map(|entry| entry.node)
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Sends a frame that can safely be dropped if the peer is gone. Returns how long to throttle the client that
    /// caused it.
    pub(crate) fn send(&self, node: u64, frame: &Frame<'_>) -> Duration {
        // If the node is gone, so are the sessions that the frame is about.
        self.peers.load().send(node, frame::encode(frame)).unwrap_or_default()
    }

    /// Sends a frame to all peers.
    pub(crate) fn send_all(&self, frame: &Frame<'_>) {
        let peers = self.peers.load();
        if peers.is_standalone() {
            return;
        }
        let bytes = frame::encode(frame);
        for node in peers.nodes() {
            let _ = peers.send(node, bytes.clone());
        }
    }

    /// Sends a frame once everything currently queued for the message log is committed, so that the receiver sees those
    /// writes when it reads the log. Pending frames are sent in batches.
    pub(crate) fn send_after_commit(self: &Arc<Self>, node: u64, frame: &Frame<'_>) {
        self.send_later(DelayedFrame {
            node,
            frame: frame::encode(frame),
            acknowledged: None,
            announces_rows: matches!(frame, Frame::MessagesWaiting { .. }),
        });
    }

    /// Releases a row that a local session's client has acknowledged, and notifies the row's origins.
    pub(crate) fn release_acknowledged(self: &Arc<Self>, account: &Account, session: u64, row: LogId) {
        let stays_blocked = self.block_if_orphaned(account, row);
        for (node, generation) in account.in_flight().acknowledge(row, session) {
            let frame = Frame::RowsReleased {
                account: account.jid.as_str(),
                rows: vec![row.raw()],
                generation,
                outcome: MessageOutcome::Acknowledged,
            };
            self.send_later(DelayedFrame {
                node,
                frame: frame::encode(&frame),
                acknowledged: (!stays_blocked).then(|| AcknowledgedRow::new(account, row)),
                announces_rows: false,
            });
        }
    }

    fn send_later(self: &Arc<Self>, delayed: DelayedFrame) {
        let is_first = {
            let mut after_commit = self.after_commit.lock();
            after_commit.push(delayed);
            after_commit.len() == 1
        };
        if is_first {
            let cluster_state = self.clone();
            self.spawn(async move { cluster_state.flush_and_send().await });
        }
    }

    async fn flush_and_send(self: &Arc<Self>) {
        // Taking the list leaves it empty, so the next frame spawns a new task.
        let mut unsent = std::mem::take(&mut *self.after_commit.lock());
        if let Err(error) = self.storage.log().flush_messages().await {
            tracing::warn!(target: "router", %error, "failed to flush message log before notifying peers");
            if error.is_transient() {
                self.repeat_after_recovery(&unsent);
            }
        }

        // Deduplicate identical frames.
        let mut seen = HashSet::new();
        unsent.retain(|delayed| seen.insert((delayed.node, delayed.frame.clone())));
        loop {
            let peers = self.peers();
            for delayed in unsent.extract_if(.., |delayed| self.send_delayed(&*peers, delayed)) {
                delayed.acknowledged.iter().for_each(AcknowledgedRow::release);
            }
            // Drop frames for peers that are gone. Retry for slow peers, which would otherwise wait forever.
            let nodes = peers.nodes();
            let unreachable = unsent.extract_if(.., |delayed| !nodes.contains(&delayed.node));
            self.retry_acks(unreachable.filter_map(|delayed| delayed.acknowledged).collect());
            if unsent.is_empty() {
                return;
            }
            tokio::time::sleep(RESEND_DELAY).await;
        }
    }

    /// Announces new rows again once the log is writable. A session that has read the log in the meantime would otherwise
    /// not get them until its next login.
    fn repeat_after_recovery(self: &Arc<Self>, frames: &[DelayedFrame]) {
        let announcements = frames.iter().filter(|delayed| delayed.announces_rows);
        let mut premature = self.premature_frames.lock();
        let has_task = !premature.is_empty();
        premature.extend(announcements.map(|delayed| (delayed.node, delayed.frame.clone())));
        if has_task || premature.is_empty() {
            return;
        }

        // Not counted as pending work, because a drain must not wait for the database.
        let state = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(RECOVERY_POLL_INTERVAL).await;
            while state
                .storage
                .log()
                .flush_messages()
                .await
                .is_err_and(|error| error.is_transient())
            {
                tokio::time::sleep(RECOVERY_POLL_INTERVAL).await;
            }
            let premature = std::mem::take(&mut *state.premature_frames.lock());
            for (node, frame) in premature {
                state.send_later(DelayedFrame {
                    node,
                    frame,
                    acknowledged: None,
                    announces_rows: true,
                });
            }
        });
    }

    /// Tries to send a delayed frame, returning `false` if it must be retried later.
    fn send_delayed(&self, peers: &dyn Peers, delayed: &DelayedFrame) -> bool {
        let mut congested_until = self.congested_until.lock();
        congested_until.retain(|_, until| Instant::now() < *until);
        if congested_until.contains_key(&delayed.node) {
            return false;
        }
        let Ok(pause) = peers.send(delayed.node, delayed.frame.clone()) else {
            return false;
        };
        if pause >= CONGESTED_PAUSE {
            congested_until.insert(delayed.node, Instant::now() + RESEND_DELAY);
        }
        true
    }

    /// Returns a guard that keeps [`crate::Router::settled`] waiting until it is dropped.
    pub(crate) fn begin_work(self: &Arc<Self>) -> WorkGuard {
        self.work_count.fetch_add(1, Ordering::AcqRel);
        WorkGuard(self.clone())
    }

    /// Spawns a background task that [`crate::Router::settled`] waits for.
    pub fn spawn(self: &Arc<Self>, work: impl Future<Output = ()> + Send + 'static) {
        let guard = self.begin_work();
        tokio::spawn(async move {
            let _guard = guard;
            work.await;
        });
    }

    /// Returns whether any tracked background work is running.
    pub(crate) fn is_busy(&self) -> bool {
        self.work_count.load(Ordering::Acquire) > 0
    }

    /// Waits until all tracked background work has finished.
    pub(crate) async fn settled(&self) {
        loop {
            let idle = self.on_idle.notified();
            tokio::pin!(idle);
            idle.as_mut().enable();
            if !self.is_busy() {
                return;
            }
            idle.await;
        }
    }
}

/// See [`ClusterState::fence_for_resync`].
pub(super) struct ResyncFence<'a>(&'a ClusterState);

impl Drop for ResyncFence<'_> {
    fn drop(&mut self) {
        self.0.resync_fences.fetch_sub(1, Ordering::AcqRel);
        self.0.on_replaced.notify_waiters();
    }
}

/// See [`ClusterState::begin_rejoin`].
pub(super) struct RejoinGuard<'a>(&'a ClusterState);

impl Drop for RejoinGuard<'_> {
    fn drop(&mut self) {
        self.0.rejoins.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Tracks work that [`Router::settled`](crate::Router::settled) waits for. Dropping the guard, including during a
/// panic, marks the work as finished.
#[derive(Debug)]
#[must_use = "the work counts as finished when this is dropped"]
pub struct WorkGuard(Arc<ClusterState>);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        if self.0.work_count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.on_idle.notify_waiters();
        }
    }
}

impl std::fmt::Debug for ClusterState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterState")
            .field("me", &self.me())
            .field("remote_sessions", &self.remote_sessions.len())
            .finish_non_exhaustive()
    }
}
