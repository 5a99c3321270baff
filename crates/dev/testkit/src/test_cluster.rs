//! Several [`Harness`]es over one database, joined to a cluster by a `FakeNetwork`. Tests can cut connections and
//! kill nodes. Frames stay in ordered queues until [`ClusterHarness::settle`] delivers them, so that a test controls
//! the order of events.

pub mod across_nodes;
mod fake_network;
mod resumption;

use std::{collections::HashMap, path::Path, sync::Arc};

use fake_network::{Endpoint, FakeNetwork};
use router::{Router, SessionEntry};
use sqlx::{Connection as _, Executor as _, SqliteConnection};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::{
    test_rooms::{RoomFeature, RoomTable},
    test_router::Harness,
};

/// Cluster nodes, numbered from 1.
pub struct ClusterHarness {
    harnesses: Vec<Harness>,
    network: Arc<FakeNetwork>,
    /// Nodes that run the chat rooms.
    pub(crate) rooms: RoomTable,
    /// One for each node, in their order.
    pub(crate) room_features: Vec<Arc<RoomFeature>>,
    dir: TempDir,
}

impl ClusterHarness {
    /// Opens `count` nodes that form one cluster.
    pub async fn open(count: u64) -> Self {
        let cluster = Self::standalone(count).await;
        for node in 1..=count {
            cluster.join(node).await;
        }
        cluster
    }

    /// Opens `count` nodes over one database, each standalone.
    ///
    /// # Panics
    /// If there is no temporary directory.
    pub async fn standalone(count: u64) -> Self {
        let dir = tempfile::tempdir().expect("there is a place for temporary files");
        let network = Arc::new(FakeNetwork::default());
        let (mut harnesses, mut room_features) = (Vec::new(), Vec::new());
        for node in 1..=count {
            let feature = Arc::new(RoomFeature::default());
            harnesses.push(harness(dir.path(), node, &feature).await);
            room_features.push(feature);
        }
        Self {
            harnesses,
            network,
            rooms: RoomTable::default(),
            room_features,
            dir,
        }
    }

    /// The harness of a node.
    ///
    /// # Panics
    /// If there is no node with this number.
    #[must_use]
    pub fn harness(&self, node: u64) -> &Harness {
        let index = usize::try_from(node - 1).expect("there are few nodes");
        &self.harnesses[index]
    }

    /// All harnesses, in the order of their nodes.
    #[must_use]
    pub fn harnesses(&self) -> &[Harness] {
        &self.harnesses
    }

    /// Joins a node to the cluster.
    pub async fn join(&self, node: u64) {
        self.join_router(node, &self.harness(node).router).await;
    }

    /// Joins a router that is not one of the harnesses.
    pub async fn join_router(&self, node: u64, router: &Arc<Router>) {
        self.rooms.add_node(node);
        let (sender, until_active) = watch::channel(true);
        let (known, unsent): (Vec<SessionEntry>, _) = {
            let mut state = self.network.state.lock();
            state.members.send_modify(|members| _ = members.insert(node));
            state.routers.insert(node, Arc::downgrade(router));
            state.until_active.insert(node, sender);
            let unsent = state.unsent.remove(&node).unwrap_or_default();
            (state.table.values().cloned().collect(), unsent)
        };
        for entry in known {
            router.on_remote_session(entry);
        }
        let network = self.network.clone();
        let endpoint = Endpoint {
            me: node,
            network,
            until_active,
        };
        router.join(Arc::new(endpoint), unsent).await;
    }

    /// A node leaves the cluster and goes on standalone. Frames that it sent and others did not receive come back to
    /// it.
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

    /// The others declare a node dead. It learns of that only when it joins again.
    pub async fn expel(&self, node: u64) {
        {
            let mut state = self.network.state.lock();
            let unsent = state.frames.extract_if(.., |(from, _), _| *from == node);
            let unsent = unsent.map(|((_, to), frames)| (to, frames.into())).collect();
            state.unsent.insert(node, unsent);
        }
        self.remove_node(node).await;
    }

    /// Kills a node. Everything that it had not sent is lost. It notifies neither its clients nor the other nodes.
    pub async fn kill(&self, node: u64) {
        self.fence(node, true);
        self.remove_node(node).await;
    }

    async fn remove_node(&self, node: u64) {
        self.rooms.remove_node(node);
        let mut lost = HashMap::new();
        let others = {
            let mut state = self.network.state.lock();
            state.members.send_modify(|members| _ = members.remove(&node));
            state.table.retain(|_, entry| entry.node != node);
            let frames = std::mem::take(&mut state.frames);
            for ((from, to), frames) in frames {
                match (from == node, to == node) {
                    (false, false) => _ = state.frames.insert((from, to), frames),
                    (false, true) => _ = lost.insert(from, frames),
                    (true, _) => {}
                }
            }
            state.others(node)
        };
        for (other, router) in others {
            let undelivered = lost.remove(&other).unwrap_or_default();
            router.on_node_gone(node, undelivered.into()).await;
        }
    }

    /// Fences a node, so that it must not act, or releases it.
    ///
    /// # Panics
    /// If it never joined.
    pub fn fence(&self, node: u64, is_fenced: bool) {
        let state = self.network.state.lock();
        state
            .until_active
            .get(&node)
            .expect("it has joined")
            .send_replace(!is_fenced);
    }

    /// Leaves the publication of a node's next `times` sessions undecided.
    pub fn leave_undecided(&self, node: u64, times: u32) {
        self.network.state.lock().undecided.insert(node, times);
    }

    /// Lets a node miss the deadline for the next `requests` requests.
    pub fn leave_unanswered(&self, node: u64, requests: u32) {
        self.network.state.lock().unanswered.insert(node, requests);
    }

    /// Cuts the connection in one direction until [`Self::heal`]. Frames are kept; requests time out.
    pub fn cut(&self, from: u64, to: u64) {
        self.network.state.lock().cuts.insert((from, to));
    }

    /// Drops the frames kept by a cut.
    pub fn drop_frames(&self, from: u64, to: u64) {
        self.network.state.lock().frames.remove(&(from, to));
    }

    /// Restores a connection. Kept frames are delivered.
    pub fn heal(&self, from: u64, to: u64) {
        self.network.state.lock().cuts.remove(&(from, to));
    }

    /// While true, the cluster does not decide whether a session has moved.
    pub fn delay_decisions(&self, decisions_delayed: bool) {
        self.network.state.lock().decisions_delayed = decisions_delayed;
    }

    /// While true, the entries of sessions that have ended stay.
    pub fn delay_withdrawals(&self, withdrawals_delayed: bool) {
        self.network.state.lock().withdrawals_delayed = withdrawals_delayed;
    }

    /// Runs `work` while holding the database's write lock, so that no harness can commit. Reads are not affected.
    ///
    /// # Panics
    /// If the database cannot be locked.
    pub async fn without_commits(&self, work: impl Future<Output = ()>) {
        let url = database_url(self.dir.path());
        let mut holder = SqliteConnection::connect(&url).await.expect("the database exists");
        holder.execute("BEGIN IMMEDIATE").await.expect("the write lock is free");
        work.await;
        holder.execute("ROLLBACK").await.expect("the transaction is open");
    }

    /// Limits the frames that wait for each link. As in a real cluster, senders are told to pause from half of it on.
    pub fn set_window(&self, frames: Option<u32>) {
        self.network.state.lock().window = frames;
    }

    /// Number of frames sent so far.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.network.state.lock().sent
    }

    /// Delivers the frames that were sent already. Does not wait for the work that they cause.
    pub(crate) async fn deliver_frames(&self) {
        while let Some((from, to, router, frame)) = self.network.next() {
            self.network.while_member(to, router.on_message(from, frame)).await;
        }
    }

    /// Delivers all frames, and the frames caused by them, until no node has work left and all messages are stored.
    pub async fn settle(&self) {
        loop {
            self.deliver_frames().await;
            let routers = self.network.state.lock().others(0);
            for (node, router) in &routers {
                let done = async {
                    router.settled().await;
                    // An error means that the database is unavailable. Readers wait for it themselves.
                    let _ = router.storage().log().flush().await;
                    // Waits for another thread, so that tasks have a turn which nobody waits for.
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

async fn harness(dir: &Path, node: u64, feature: &Arc<RoomFeature>) -> Harness {
    crate::databases::copy_sqlite_template(&dir.join("hearth.db"))
        .await
        .expect("the template is copied");
    let url = database_url(dir);
    let node = u16::try_from(node).expect("there are few nodes");
    Harness::at(&url, node, Arc::clone(feature) as _).await
}

fn database_url(dir: &Path) -> String {
    format!("sqlite:{}", dir.join("hearth.db").display())
}
