//! State that the router shares with its cluster code. The peers can be replaced while the server runs.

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
use parking_lot::{Mutex, RwLockReadGuard};
use protocol::Jid;
use storage::{LogId, Storage};
use tokio::{sync::Notify, time::Instant};

use super::{
    Peers, RemoteSessions, Standalone,
    frame::{self, Frame, MessageOutcome},
    late_acks::Acknowledged,
};
use crate::Account;

/// Delay before frames are sent again to a node that is behind.
const RESEND_DELAY: Duration = Duration::from_millis(50);
/// Interval between checks whether the message log can be written again.
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Pause that a link asks for when three quarters of it are full. Delayed frames wait from then on. A slow commit releases
/// thousands of them at once, and they would leave no room for stanzas.
const CROWDED_PAUSE: Duration = Duration::from_millis(500);

/// Peers, their sessions, and work in progress for them.
pub struct ClusterState {
    peers: ArcSwap<Arc<dyn Peers>>,
    /// Number of times that `peers` was replaced.
    replaced: AtomicU64,
    /// Notified when `peers` is replaced, and when a [`ResyncFence`] is dropped.
    on_replaced: Notify,
    /// Number of live [`ResyncFence`]s.
    resync_fences: AtomicUsize,
    /// Sessions on other nodes.
    pub(crate) remote_sessions: RemoteSessions,
    pub(super) storage: Storage,
    /// Frames to send after the next commit of the message log. Bounded by the rows in flight: each row is named once.
    after_commit: Mutex<Vec<DelayedFrame>>,
    /// [`Frame::MessagesWaiting`] frames, by node, that were sent while the log could not be written. At most one per
    /// account and node.
    premature: Mutex<HashSet<(u64, Bytes)>>,
    /// Blocked rows that no task has picked up for their second deletion yet (`late_acks`).
    pub(super) late_acks: Arc<Mutex<Vec<Acknowledged>>>,
    /// Nodes whose links are crowded, each with the time of the next attempt to send a delayed frame.
    crowded_until: Mutex<HashMap<u64, Instant>>,
    busy: AtomicUsize,
    idle: Notify,
}

/// Frame that is sent after the next commit.
struct DelayedFrame {
    node: u64,
    frame: Bytes,
    /// Row whose acknowledgement the frame reports.
    acknowledged: Option<Acknowledged>,
    /// Whether the frame tells its receiver to read new rows.
    announces_rows: bool,
}

impl ClusterState {
    pub(crate) fn new(storage: Storage) -> Arc<Self> {
        Arc::new(Self {
            peers: ArcSwap::from_pointee(Arc::new(Standalone::default())),
            replaced: AtomicU64::new(0),
            on_replaced: Notify::new(),
            resync_fences: AtomicUsize::new(0),
            remote_sessions: RemoteSessions::default(),
            storage,
            after_commit: Mutex::default(),
            premature: Mutex::default(),
            late_acks: Arc::default(),
            crowded_until: Mutex::default(),
            busy: AtomicUsize::new(0),
            idle: Notify::new(),
        })
    }

    /// The current cluster membership.
    pub fn peers(&self) -> Arc<dyn Peers> {
        Arc::clone(&self.peers.load())
    }

    /// Replaces the peers. Returns the number of replacements so far.
    pub(crate) fn replace(&self, peers: Arc<dyn Peers>) -> u64 {
        self.peers.store(Arc::new(peers));
        let replaced = self.replaced.fetch_add(1, Ordering::AcqRel) + 1;
        self.on_replaced.notify_waiters();
        replaced
    }

    /// Whether the peers are still those of this replacement.
    pub(crate) fn is_current(&self, replaced: u64) -> bool {
        self.replaced.load(Ordering::Acquire) == replaced
    }

    /// Guard to hold between the lookup of an account's sessions and the sending of a stanza to them. The holder must
    /// not wait for anything. A standalone server needs no guard.
    pub(crate) fn routing_guard(&self, bare: &str) -> Option<RwLockReadGuard<'_, ()>> {
        (!self.is_standalone()).then(|| self.remote_sessions.routing_guard(bare))
    }

    /// Whether this server is in no cluster.
    pub fn is_standalone(&self) -> bool {
        self.peers.load().is_standalone()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.peers.load().is_active() && !self.is_resyncing()
    }

    /// Keeps this node inactive, whatever its peers say, until the returned value is dropped.
    pub(super) fn fence_for_resync(&self) -> ResyncFence<'_> {
        self.resync_fences.fetch_add(1, Ordering::AcqRel);
        ResyncFence(self)
    }

    pub(crate) fn is_resyncing(&self) -> bool {
        self.resync_fences.load(Ordering::Acquire) > 0
    }

    /// Waits until this node is active again, through whatever peers it has then.
    pub(crate) async fn until_active(&self) {
        loop {
            let on_replaced = self.on_replaced.notified();
            tokio::pin!(on_replaced);
            on_replaced.as_mut().enable();
            let peers = self.peers();
            tokio::select! {
                () = peers.until_active(), if !self.is_resyncing() => return,
                () = on_replaced => {}
            }
        }
    }

    pub(crate) fn me(&self) -> u64 {
        self.peers.load().me()
    }

    /// Nodes with sessions of the account, without duplicates.
    pub fn nodes_of(&self, account: &Jid) -> Vec<u64> {
        let mut nodes: Vec<u64> = self
            .remote_sessions
            .of(account.bare_str())
            .iter()
            .map(|entry| entry.node)
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Sends a frame that is not needed if the node is gone. Returns how long the client that has caused it should pause.
    pub(crate) fn send(&self, node: u64, frame: &Frame<'_>) -> Duration {
        // If the node is gone, so are the sessions that the frame is about.
        self.peers.load().send(node, frame::encode(frame)).unwrap_or_default()
    }

    /// Sends a frame to all other nodes.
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

    /// Sends a frame after everything queued for the message log so far is written. So the receiver sees it when it
    /// reads the log. One task sends all frames that have gathered.
    pub(crate) fn send_after_commit(self: &Arc<Self>, node: u64, frame: &Frame<'_>) {
        self.send_later(DelayedFrame {
            node,
            frame: frame::encode(frame),
            acknowledged: None,
            announces_rows: matches!(frame, Frame::MessagesWaiting { .. }),
        });
    }

    /// Releases a row that the client of a local session has acknowledged, and notifies the nodes that sent it here.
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
                acknowledged: (!stays_blocked).then(|| Acknowledged::of(account, row)),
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
        // The list is empty now, so the next frame starts a new task.
        let mut unsent = std::mem::take(&mut *self.after_commit.lock());
        if let Err(error) = self.storage.log().flush_messages().await {
            tracing::warn!(target: "router", %error, "could not flush the message log before notifying other nodes");
            if error.is_transient() {
                self.repeat_after_recovery(&unsent);
            }
        }
        // Identical frames are sent once.
        let mut seen = HashSet::new();
        unsent.retain(|delayed| seen.insert((delayed.node, delayed.frame.clone())));
        loop {
            let peers = self.peers();
            for delayed in unsent.extract_if(.., |delayed| self.send_delayed(&*peers, delayed)) {
                delayed.acknowledged.iter().for_each(Acknowledged::release);
            }
            // If the node is gone, drop the frame. If it is only slow, retry: without this frame it would wait forever.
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
        let mut premature = self.premature.lock();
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
            let premature = std::mem::take(&mut *state.premature.lock());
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

    /// Returns false if the frame has to wait.
    fn send_delayed(&self, peers: &dyn Peers, delayed: &DelayedFrame) -> bool {
        let mut crowded_until = self.crowded_until.lock();
        crowded_until.retain(|_, until| Instant::now() < *until);
        if crowded_until.contains_key(&delayed.node) {
            return false;
        }
        let Ok(pause) = peers.send(delayed.node, delayed.frame.clone()) else {
            return false;
        };
        if pause >= CROWDED_PAUSE {
            crowded_until.insert(delayed.node, Instant::now() + RESEND_DELAY);
        }
        true
    }

    /// Starts work that only [`crate::Router::settled`] waits for. It ends when the guard is dropped.
    pub(crate) fn begin_work(self: &Arc<Self>) -> WorkGuard {
        self.busy.fetch_add(1, Ordering::AcqRel);
        WorkGuard(self.clone())
    }

    /// Runs a task that only [`crate::Router::settled`] waits for.
    pub fn spawn(self: &Arc<Self>, work: impl Future<Output = ()> + Send + 'static) {
        let guard = self.begin_work();
        tokio::spawn(async move {
            let _guard = guard;
            work.await;
        });
    }

    /// Whether tasks for other nodes are running.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy.load(Ordering::Acquire) > 0
    }

    /// Waits until no task for other nodes is running.
    pub(crate) async fn settled(&self) {
        loop {
            let idle = self.idle.notified();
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

/// Work that [`Router::settled`](crate::Router::settled) waits for. It counts as finished when this is dropped, also
/// after a panic.
#[derive(Debug)]
#[must_use = "the work counts as finished when this is dropped"]
pub struct WorkGuard(Arc<ClusterState>);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        if self.0.busy.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.idle.notify_waiters();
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
