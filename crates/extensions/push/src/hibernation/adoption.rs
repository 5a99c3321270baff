//! Handover and failover for hibernating sessions, which stay alive without a connection so that incoming messages can
//! trigger push notifications.
//!
//! Each such session has a *record* in the database, which holds its state and names the node that owns it. A stopping
//! node offers its hibernating sessions to its peers. Sessions that it cannot hand over, and those on a node that
//! fails, are *orphaned* until some node *adopts* them by restoring them from their records.
//!
//! To spread the load, the orphans are sharded across the nodes by a hash of their JID. Each node first adopts its own
//! shard, and shortly afterward any orphans that remain.
//!
//! Invariant: a node restores a session only if it owns the record or has just claimed it in the database.
//!
//! A scan can stall for seconds, during which an owner may rejoin under a new ID. It therefore stops touching other
//! nodes' records as soon as the membership changes, and is repeated.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use protocol::{Condition, Jid};
use router::{Account, Router, Session, SessionEntry, TransferredSession};
use storage::{Clock, NodeStatus, PersistedSession, RegisteredNode, StorageError, SystemClock, WakeProgress};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{
    Disconnection, EndReason, HibernationTask, Replay, ResumableStream, hibernation_state, record::Record,
    restore_rooms, rooms::UNTRACKED_JOINS_FLAG,
};
use crate::Hibernator;

/// Interval between scans for orphaned sessions. A membership change triggers one immediately.
const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Time allowed for each node to adopt its own shard before any node may adopt the rest.
const SHARD_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Time without a heartbeat after which a node outside this cluster is considered failed.
const HEARTBEAT_TIMEOUT_MILLIS: i64 = 30_000;
/// If a client was still connected when its node failed, it is assumed to have received all room messages up to this
/// long before the adoption. This is longer than the cluster takes to detect a failure.
const FAILOVER_LOSS_WINDOW: Duration = Duration::from_secs(30);
/// Retention period for the room messages that are stored for hibernating sessions (see `room_buffer`).
const RETENTION_DAYS: u32 = 30;
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of concurrent adoptions, each of which queries the database.
const CONCURRENT_ADOPTIONS: usize = 16;
/// Maximum number of concurrent handovers, sized to fill one batch in the cluster log.
const CONCURRENT_HANDOVERS: usize = 256;

/// The orphaned sessions that a scan may adopt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    OwnShard,
    All,
}

/// The node that previously owned a record.
#[derive(Clone, Copy)]
struct PreviousOwner<'a> {
    /// The node's key in the cluster registry.
    key: &'a str,
    /// How far the node had gotten in waking devices for room messages.
    progress: &'a Arc<WakeProgress>,
    /// The cluster's members at the start of the scan that found the node missing.
    members: &'a [u64],
}

impl Hibernator {
    /// Adopts orphaned sessions in a loop until this node stops.
    pub async fn adopt_sessions(&self, router: &Arc<Router>) {
        let mut scope = Scope::OwnShard;
        let mut clean_up_at = Instant::now() + SCAN_INTERVAL;
        while !self.is_stopping() {
            router.wait_until_active().await;
            let members = self.members();
            let mut result = self.adopt_orphans(router, scope, &members).await;
            if result.is_ok() && Instant::now() >= clean_up_at {
                clean_up_at += CLEAN_UP_INTERVAL;
                let store = self.storage.hibernation();
                result = store.delete_older(self.storage.cutoff_days(RETENTION_DAYS)).await;
            }
            if let Err(error) = &result {
                tracing::warn!(target: "router", %error, "failed to read hibernating sessions; retrying in 2 s");
            }

            let is_complete = result.is_ok() && scope == Scope::All && self.members() == members;
            let pause = if is_complete { SCAN_INTERVAL } else { SHARD_GRACE_PERIOD };
            scope = match timeout(pause, self.nodes_changed.notified()).await {
                Ok(()) => Scope::OwnShard,
                Err(_) => Scope::All,
            };
        }
    }

    /// Returns the IDs of this node and its peers.
    fn members(&self) -> Vec<u64> {
        let peers = self.cluster_state.peers();
        let mut members = peers.nodes();
        members.push(peers.me());
        members.sort_unstable();
        members
    }

    async fn adopt_orphans(&self, router: &Arc<Router>, scope: Scope, members: &[u64]) -> Result<(), StorageError> {
        let store = self.storage.hibernation();
        let keys = store.nodes().await?;
        let registered_nodes = match keys.iter().all(|key| key == self.records.node_key()) {
            true => Vec::new(),
            false => self.storage.cluster().nodes().await?,
        };
        for key in &keys {
            let owner = registered_nodes.iter().find(|owner| owner.node_key == *key);
            let is_own = key == self.records.node_key();
            if !is_own && owner.is_some_and(|owner| self.is_serving(owner)) {
                continue;
            }
            let mut sessions = store.sessions(key).await?;
            sessions.retain(|session| is_own || scope == Scope::All || self.is_in_own_shard(session));
            sessions.retain(|session| !self.is_held_locally(session));
            if sessions.is_empty() {
                continue;
            }

            // Flush pending deletions, so that a session that has just ended on this node is not restored.
            self.records.flush_records(router).await;
            let progress = &Arc::new(store.progress(key).await?);
            let previous = PreviousOwner { key, progress, members };
            let adopt = |session| async move { self.adopt(router, &session, previous).await };
            // Run every adoption to completion even after an error. Canceling one would leave a session without a task.
            let adoptions = stream::iter(sessions).map(adopt).buffer_unordered(CONCURRENT_ADOPTIONS);
            adoptions
                .fold(Ok(()), |overall, result| std::future::ready(overall.and(result)))
                .await?;
        }
        Ok(())
    }

    /// Returns whether another node may still be serving its sessions.
    fn is_serving(&self, node: &RegisteredNode) -> bool {
        let peers = self.cluster_state.peers();
        let is_member = matches!(
            node.state.node_status,
            NodeStatus::Member | NodeStatus::Draining | NodeStatus::Fenced
        );
        match is_member && !peers.is_standalone() {
            true => peers.nodes().contains(&node.id),
            false => node.heartbeat_age_millis < HEARTBEAT_TIMEOUT_MILLIS,
        }
    }

    fn is_in_own_shard(&self, session: &PersistedSession) -> bool {
        let peers = self.cluster_state.peers();
        let me = peers.me();
        let others = peers.nodes();
        let mut hasher = DefaultHasher::new();
        session.jid.hash(&mut hasher);
        hasher.finish() % (others.len() as u64 + 1) == others.iter().filter(|other| **other < me).count() as u64
    }

    /// Returns whether a local session owns `record` or is about to replace it.
    fn is_held_locally(&self, record: &PersistedSession) -> bool {
        let session = record.jid.parse().ok().and_then(|jid| self.directory.find(&jid));
        session.is_some_and(|session| hibernation_state(&session).lock().is_recorded)
    }

    /// Restores a session from its record, unless the device has since started a new session.
    async fn adopt(
        &self,
        router: &Arc<Router>,
        stored: &PersistedSession,
        previous: PreviousOwner<'_>,
    ) -> Result<(), StorageError> {
        let store = self.storage.hibernation();
        let me = self.records.node_key();
        let Ok(jid) = stored.jid.parse::<Jid>() else {
            return store.delete(stored, previous.key).await;
        };
        let peer_session = self.session_table.find_remote(&jid);
        let is_on_departed_node = |entry: &SessionEntry| !self.cluster_state.peers().nodes().contains(&entry.node);
        let may_have_rejoined = || previous.key != me && self.members() != previous.members;
        if self.is_stopping()
            || may_have_rejoined()
            || self.is_held_locally(stored)
            || peer_session.as_deref().is_some_and(is_on_departed_node)
        {
            return Ok(());
        }
        if self.session_table.is_bound(&jid) {
            return store.delete(stored, previous.key).await;
        }

        // Leave records written by a newer version to the nodes that can decode them.
        let record = store.find_record(stored.account, &stored.stream_id).await?;
        let Some(record) = record.as_deref().and_then(Record::decode) else {
            return Ok(());
        };
        if may_have_rejoined() {
            return Ok(());
        }
        if previous.key != me && !store.transfer(stored, previous.key, me).await? {
            return Ok(());
        }

        let account = self.accounts.find(&jid.to_bare()).await?;
        let Some(account) = account.filter(|account| account.id == stored.account) else {
            return store.delete(stored, me).await;
        };
        account.profile(&self.storage).await?;
        match self.restore_session(router, &account, record, previous.progress).await {
            // The password has changed, or the account is locked.
            Err(Condition::NotAuthorized) => store.delete(stored, me).await,
            // After any other error, the next scan either retries or finds that a new session exists.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Recreates a session from its record, binds it and starts its task. Even an expired session is restored, so that
    /// its task can end it and leave its rooms.
    async fn restore_session(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        mut record: Record,
        progress: &Arc<WakeProgress>,
    ) -> Result<(), Condition> {
        let now = SystemClock.now();
        let connected_until = record
            .stream
            .disconnection
            .is_none()
            .then_some(now - FAILOVER_LOSS_WINDOW);
        let complete_until = connected_until
            .unwrap_or(Timestamp::UNIX_EPOCH)
            .max(progress.until)
            .max(record.written_at);

        let session = self
            .session_table
            .new_session(record.entry.jid.clone(), account, record.client());
        session.restore(&record.entry, record.snapshot);
        restore_rooms(&session, record.rooms);
        hibernation_state(&session).lock().replay = Replay::finished();
        session.stats.set_connected(false);
        let since = restore_stream(&session, &mut record.stream, now);
        router.bind_adopted(&session).await.map_err(|error| error.condition)?;

        router.on_disconnected(&session);
        let cx = router.context();
        for feature in router.features().iter() {
            feature.session_moved(&cx, &session).await;
        }
        let mut task = HibernationTask::new(router, &session, since, complete_until);
        task.schedule_catch_up(record.is_graceful_shutdown, progress);
        self.start_adopted(router, &session, task);
        Ok(())
    }

    fn start_adopted(&self, router: &Arc<Router>, session: &Arc<Session>, task: HibernationTask) {
        base::metrics::SESSIONS_ADOPTED.increment();
        self.records.update_record(router, session);
        tokio::spawn(task.run(VecDeque::new()));
    }

    /// Hands over all hibernating sessions because this node is stopping. Each one either moves to a peer or stays in
    /// the database until it is adopted.
    pub(crate) async fn hand_over_hibernated(&self) {
        self.is_stopping.store(true, Ordering::Release);
        let sessions = stream::iter(self.directory.all());
        let handovers = sessions.for_each_concurrent(CONCURRENT_HANDOVERS, |session| async move {
            let (done_tx, done_rx) = oneshot::channel();
            {
                let mut state = hibernation_state(&session).lock();
                if !state.is_hibernating() {
                    return;
                }
                state.handover_request = Some(done_tx);
            }
            session.inbox.notify();
            tokio::select! {
                _ = done_rx => {}
                () = session.ended() => {}
            }
        });
        handovers.await;
    }

    /// Offers a hibernating session to a peer. Returns `false` if the session is still on this node.
    pub(super) async fn move_to_peer(&self, router: &Arc<Router>, session: &Arc<Session>) -> bool {
        if !router.is_active() {
            return false;
        }
        let nodes = self.cluster_state.peers().nodes();
        // Use the session's generation number to spread the sessions across the peers.
        let generation = usize::try_from(session.generation).unwrap_or(0);
        let node = generation.checked_rem(nodes.len()).map(|index| nodes[index]);
        match node.zip(Record::encode(session)) {
            Some((node, record)) => router.transfers().offer_session(router, node, session, record).await,
            None => false,
        }
    }

    /// Accepts a hibernating session from a stopping peer. Returns whether the transfer succeeded.
    pub(crate) async fn accept_from_peer(&self, router: &Arc<Router>, transferred: TransferredSession) -> bool {
        if !router.is_active() || self.is_stopping() {
            return false;
        }
        let Some(mut record) = Record::decode(&transferred.state) else {
            return false;
        };
        let Ok(Some(account)) = self.accounts.find(&record.entry.jid.to_bare()).await else {
            return false;
        };
        if account.profile(&self.storage).await.is_err() {
            return false;
        }

        let Ok((session, _)) = router
            .transfers()
            .install_transferred(router, &account, record.client(), transferred)
            .await
        else {
            return false;
        };
        let now = SystemClock.now();
        let since = restore_stream(&session, &mut record.stream, now);
        router.on_disconnected(&session);
        self.start_adopted(router, &session, HibernationTask::new(router, &session, since, now));
        true
    }

    /// Marks a session that a peer adopted while this node was partitioned, so that it ends silently. Returns `false` if
    /// `other` is instead a new session with the same full JID.
    pub(crate) fn yield_to_adopted(&self, session: &Session, other: &SessionEntry) -> bool {
        let is_recorded = hibernation_state(session).lock().is_recorded;
        let is_adopted = is_recorded && other.bound_at == session.client.bound_at;
        if is_adopted {
            hibernation_state(session).lock().end_reason = EndReason::AdoptedElsewhere;
        }
        is_adopted
    }
}

/// Restores an adopted session's stream state and returns the time at which hibernation began.
fn restore_stream(session: &Session, stream: &mut ResumableStream, now: Timestamp) -> Timestamp {
    let assumed_disconnection = Disconnection {
        at: now,
        handled: None,
        unacked: Vec::new(),
    };
    let since = stream.disconnection.get_or_insert(assumed_disconnection).at;
    session.set_flag(UNTRACKED_JOINS_FLAG);
    let mut state = hibernation_state(session).lock();
    (state.stream, state.is_recorded) = (Some(Box::new(stream.clone())), true);
    since
}
