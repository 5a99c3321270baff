//! A cluster of [`Harness`]es that share a database and communicate over a `FakeNetwork`.
//!
//! Tests can cut links and kill nodes. Frames stay in per-link FIFO queues until [`ClusterHarness::settle`] delivers
//! them, which gives the test control over the order of events. Binding a client also delivers them, so that its
//! account has a sequencer.

pub mod across_nodes;
mod directory_lag;
mod fake_network;
mod paused_sender;
mod resumption;

use std::{collections::HashMap, path::Path, sync::Arc, time::Duration};

use fake_network::Endpoint;
pub(crate) use fake_network::FakeNetwork;
pub use paused_sender::PausedSender;
use router::{Feature, Router, SessionEntry};
use sqlx::{Connection as _, Executor as _, SqliteConnection};
use storage::{GroupId, ListedMember, Takeover, TakeoverReason};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::{
    test_rooms::{RoomFeature, RoomTable},
    test_router::Harness,
};

/// An in-process cluster whose nodes are numbered from 1.
pub struct ClusterHarness {
    harnesses: Vec<Harness>,
    network: Arc<FakeNetwork>,
    /// Tracks which node owns each room.
    pub(crate) rooms: RoomTable,
    /// Each node's adapter that forwards account events to its MUC service, indexed like `harnesses`.
    pub(crate) room_features: Vec<Arc<RoomFeature>>,
    dir: TempDir,
}

impl ClusterHarness {
    /// Starts a cluster of `count` nodes.
    pub async fn open(count: u64) -> Self {
        let cluster = Self::standalone(count).await;
        cluster.join_all().await;
        cluster
    }

    /// Like [`Self::open`], but all nodes run `feature` in place of the adapter for rooms.
    pub async fn open_with_feature(count: u64, feature: Arc<dyn Feature>) -> Self {
        let cluster = Self::start(count, Some(feature)).await;
        cluster.join_all().await;
        cluster
    }

    async fn join_all(&self) {
        for (node, harness) in (1..).zip(&self.harnesses) {
            self.join_router(node, &harness.router).await;
        }
        self.deliver_frames().await;
    }

    /// Starts `count` standalone nodes that share a database.
    ///
    /// # Panics
    /// If a temporary directory cannot be created.
    pub async fn standalone(count: u64) -> Self {
        Self::start(count, None).await
    }

    async fn start(count: u64, custom_feature: Option<Arc<dyn Feature>>) -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let network = Arc::new(FakeNetwork::default());
        let mut harnesses = Vec::new();
        let mut room_features = Vec::new();
        for node in 1..=count {
            let room_feature = Arc::new(RoomFeature::default());
            let feature: Arc<dyn Feature> = match &custom_feature {
                Some(feature) => feature.clone(),
                None => room_feature.clone(),
            };
            let mut harness = start_harness(dir.path(), node, feature).await;
            harness.network = Some(network.clone());
            harnesses.push(harness);
            room_features.push(room_feature);
        }
        Self {
            harnesses,
            network,
            rooms: RoomTable::default(),
            room_features,
            dir,
        }
    }

    /// Returns a node's harness.
    ///
    /// # Panics
    /// If there is no node with this number.
    #[must_use]
    pub fn harness(&self, node: u64) -> &Harness {
        let index = usize::try_from(node - 1).expect("node number should fit in usize");
        &self.harnesses[index]
    }

    /// Returns all harnesses in node order.
    #[must_use]
    pub fn harnesses(&self) -> &[Harness] {
        &self.harnesses
    }

    /// Adds a node to the cluster.
    pub async fn join(&self, node: u64) {
        self.join_router(node, &self.harness(node).router).await;
    }

    /// Adds a router to the cluster as `node`. The router need not belong to one of the harnesses.
    ///
    /// If one of the node's links is cut, this completes only once the link is healed and its frames are delivered.
    pub async fn join_router(&self, node: u64, router: &Arc<Router>) {
        self.rooms.add_node(node);
        let (sender, active) = watch::channel(true);
        let (existing_sessions, unsent): (Vec<SessionEntry>, _) = {
            let mut state = self.network.state.lock();
            state.members.send_modify(|members| _ = members.insert(node));
            state.routers.insert(node, Arc::downgrade(router));
            state.active.insert(node, sender);
            let unsent = state.unsent.remove(&node).unwrap_or_default();
            (state.sessions.values().cloned().collect(), unsent)
        };
        for entry in existing_sessions {
            router.on_remote_session(entry);
        }
        let network = self.network.clone();
        let endpoint = Endpoint {
            me: node,
            network,
            active,
        };
        let handshake = self.network.deliver_frames_on(|from, to| from == node || to == node);
        // The join must be polled first, because it starts the handshake.
        tokio::join!(biased; router.join(Arc::new(endpoint), unsent), handshake);
    }

    /// Makes a node leave the cluster and continue standalone. Its undelivered frames are handed back to it.
    pub async fn leave(&self, node: u64) {
        let unsent: Vec<_> = {
            let mut state = self.network.state.lock();
            state.frames.extract_if(.., |(from, _), _| *from == node).collect()
        };
        for ((_, to), frames) in unsent {
            self.harness(node).router.on_undelivered(to, frames.into()).await;
        }
        self.harness(node)
            .router
            .leave(Arc::new(router::Standalone::default()))
            .await;
        self.remove_node(node).await;
    }

    /// Disables clustering on a node that owns no room, before its peers notice.
    pub async fn leave_unnoticed(&self, node: u64) {
        self.rooms.dissolve();
        let standalone = Arc::new(router::Standalone::default());
        self.harness(node).router.leave(standalone).await;
    }

    /// Lists a node in the cluster row, which is otherwise empty, until the test releases the returned group.
    ///
    /// # Panics
    /// If the row cannot be written, or already lists a member.
    pub async fn list_member(&self, node: u64) -> GroupId {
        let storage = self.harness(node).router.storage();
        let takeover = Takeover {
            me: ListedMember { id: node, server: 1 },
            new_group: 7,
            lease_millis: 1000,
            reason: TakeoverReason::Released,
        };
        let row = storage.cluster().read().await.expect("the cluster row is readable");
        let group = storage.cluster().take_over(&row, &takeover).await;
        group.expect("the database is up").expect("the lease is free")
    }

    /// Makes a node's peers declare it dead. The node does not find out until it rejoins.
    pub async fn expel(&self, node: u64) {
        {
            let mut state = self.network.state.lock();
            let unsent = state.frames.extract_if(.., |(from, _), _| *from == node);
            let unsent = unsent.map(|((_, to), frames)| (to, frames.into())).collect();
            state.unsent.insert(node, unsent);
        }
        self.remove_node(node).await;
    }

    /// Kills a node without letting it notify its clients or peers. Its unsent frames are lost.
    pub async fn kill(&self, node: u64) {
        self.fence(node, true);
        self.remove_node(node).await;
    }

    async fn remove_node(&self, node: u64) {
        self.rooms.remove_node(node);
        let mut undelivered_by_sender = HashMap::new();
        let others = {
            let mut state = self.network.state.lock();
            state.members.send_modify(|members| _ = members.remove(&node));
            state.sessions.retain(|_, entry| entry.node != node);
            let frames = std::mem::take(&mut state.frames);
            for ((from, to), frames) in frames {
                match (from == node, to == node) {
                    (false, false) => _ = state.frames.insert((from, to), frames),
                    (false, true) => _ = undelivered_by_sender.insert(from, frames),
                    (true, _) => {}
                }
            }
            state.others(node)
        };
        for (other, router) in others {
            let undelivered = undelivered_by_sender.remove(&other).unwrap_or_default();
            router.on_node_gone(node, undelivered.into(), Duration::ZERO).await;
        }
    }

    /// Fences or unfences a node. A fenced node behaves as if its lease had expired: its router is inactive until it is
    /// unfenced.
    ///
    /// # Panics
    /// If the node never joined the cluster.
    pub fn fence(&self, node: u64, is_fenced: bool) {
        let state = self.network.state.lock();
        state
            .active
            .get(&node)
            .expect("node never joined the cluster")
            .send_replace(!is_fenced);
    }

    /// Makes a node's next `times` attempts to add a session to the cluster's session table fail with
    /// `PublishError::Undecided`, which means that the cluster reached no decision.
    pub fn fail_session_publications(&self, node: u64, times: u32) {
        self.network.state.lock().undecided_publishes.insert(node, times);
    }

    /// Makes the given number of upcoming requests to `node` time out.
    pub fn time_out_requests(&self, node: u64, requests: u32) {
        self.network.state.lock().pending_timeouts.insert(node, requests);
    }

    /// Cuts a link in one direction until [`Self::heal`]. Frames stay queued and requests time out.
    pub fn cut(&self, from: u64, to: u64) {
        self.network.state.lock().cut_links.insert((from, to));
    }

    /// Makes the next request that `node` sends wait until its caller gives up.
    pub fn stall_next_request(&self, node: u64) {
        self.network.state.lock().pending_stalls.insert(node, 1);
    }

    /// Pauses or resumes the requests that `node` sends. They do not time out while paused.
    pub fn delay_requests(&self, node: u64, is_delayed: bool) {
        let mut state = self.network.state.lock();
        if is_delayed {
            state.delayed_requesters.insert(node);
        } else {
            state.delayed_requesters.remove(&node);
        }
    }

    /// Like [`Self::delay_requests`], but the requests are handled, and only their responses are paused.
    pub fn delay_responses(&self, node: u64, is_delayed: bool) {
        let mut state = self.network.state.lock();
        if is_delayed {
            state.delayed_responses.insert(node);
        } else {
            state.delayed_responses.remove(&node);
        }
    }

    /// Delivers the requests that have timed out, as a congested link eventually would. The responses are discarded.
    pub async fn deliver_late_requests(&self) {
        let requests = std::mem::take(&mut self.network.state.lock().late_requests);
        for (from, to, request) in requests {
            let _response = self.harness(to).router.services().rpc().handle(from, request).await;
        }
    }

    /// Discards the frames queued on a cut link.
    pub fn drop_frames(&self, from: u64, to: u64) {
        self.network.state.lock().frames.remove(&(from, to));
    }

    /// Restores a link, allowing its queued frames to be delivered.
    pub fn heal(&self, from: u64, to: u64) {
        self.network.state.lock().cut_links.remove(&(from, to));
    }

    /// Stalls or unblocks session handovers. While stalled, a node that asks the cluster to transfer a session gets no
    /// response.
    pub fn delay_decisions(&self, decisions_delayed: bool) {
        self.network.state.lock().decisions_delayed = decisions_delayed;
    }

    /// Pauses or resumes the removal of ended sessions from the session table.
    pub fn delay_withdrawals(&self, withdrawals_delayed: bool) {
        self.network.state.lock().withdrawals_delayed = withdrawals_delayed;
    }

    /// Runs `work` while holding the database's write lock, so that no harness can commit. Reads are not affected.
    ///
    /// # Panics
    /// If the database cannot be locked.
    pub async fn without_commits(&self, work: impl Future<Output = ()>) {
        let url = database_url(self.dir.path());
        let mut holder = SqliteConnection::connect(&url)
            .await
            .expect("failed to open the database");
        holder
            .execute("BEGIN IMMEDIATE")
            .await
            .expect("failed to take the write lock");
        work.await;
        holder.execute("ROLLBACK").await.expect("failed to roll back");
    }

    /// Runs `work` while no node can load a profile from the database.
    ///
    /// # Panics
    /// Panics if the schema cannot be changed.
    pub async fn without_profiles(&self, work: impl Future<Output = ()>) {
        self.without_table(
            "ALTER TABLE blocked RENAME TO hidden",
            "ALTER TABLE hidden RENAME TO blocked",
            work,
        )
        .await;
    }

    /// Runs `work` while no node can read the cluster row.
    ///
    /// # Panics
    /// Panics if the schema cannot be changed.
    pub async fn without_cluster_row(&self, work: impl Future<Output = ()>) {
        self.without_table(
            "ALTER TABLE cluster RENAME TO hidden",
            "ALTER TABLE hidden RENAME TO cluster",
            work,
        )
        .await;
    }

    async fn without_table(&self, hide: &'static str, restore: &'static str, work: impl Future<Output = ()>) {
        let url = database_url(self.dir.path());
        let mut connection = SqliteConnection::connect(&url)
            .await
            .expect("failed to open the database");
        connection.execute(hide).await.expect("failed to hide the table");
        work.await;
        connection.execute(restore).await.expect("failed to restore the table");
    }

    /// Sets the flow control window, which is the maximum number of queued frames per link, or removes it with `None`.
    /// As in a real cluster, backpressure starts once the window is half full.
    pub fn set_window(&self, frames: Option<u32>) {
        self.network.state.lock().window = frames;
    }

    /// Returns the total number of frames sent so far.
    #[must_use]
    pub fn frames_sent(&self) -> u64 {
        self.network.state.lock().frames_sent
    }

    /// Delivers the queued frames without waiting for the work they trigger.
    pub async fn deliver_frames(&self) {
        self.network.deliver_frames().await;
    }

    /// Delivers frames, including any they trigger, until all nodes are idle and all messages are stored.
    pub async fn settle(&self) {
        loop {
            self.deliver_frames().await;
            // No node has the number 0, so this returns every member.
            let routers = self.network.state.lock().others(0);
            for (node, router) in &routers {
                let done = async {
                    router.settled().await;
                    // Flushing fails only if the database is unavailable. That can be ignored, because readers of the
                    // message log wait for pending writes themselves.
                    let _ = router.storage().log().flush().await;
                    // The database query runs on another thread. Awaiting it lets tasks that the router does not track
                    // make progress.
                    let _ = router.storage().check().await;
                };
                self.network.while_member(*node, done).await;
            }
            let is_settled = |(node, router): &(u64, Arc<Router>)| {
                !self.network.state.lock().is_member(*node) || router.is_settled()
            };
            if self.network.is_empty() && routers.iter().all(is_settled) {
                return;
            }
        }
    }
}

async fn start_harness(dir: &Path, node: u64, feature: Arc<dyn Feature>) -> Harness {
    crate::databases::copy_sqlite_template(&dir.join("hearth.db"))
        .await
        .expect("failed to copy the database template");
    let url = database_url(dir);
    let node = u16::try_from(node).expect("node number should fit in u16");
    Harness::with_shared_database(&url, node, feature).await
}

fn database_url(dir: &Path) -> String {
    format!("sqlite:{}", dir.join("hearth.db").display())
}
