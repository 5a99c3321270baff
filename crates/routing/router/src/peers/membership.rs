//! Handles membership changes: a peer failing, or this node joining or leaving a cluster. Local sessions stay open
//! unless their access was revoked in the meantime.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use protocol::{Jid, StreamCondition, StreamError};
use storage::{LogId, Storage, StorageError};
use tokio::sync::watch;

use super::{
    Peers, PublishError, SessionEntry,
    frame::{self, Frame, MessageOutcome},
    requests::displaced_error,
    undelivered::is_service_message,
};
use crate::{
    Account, BoxFuture, ClusterState, ConflictPolicy, Core, DeviceHooks, Forwarder, Replayer, Resync, Router, Session,
    SessionTable, in_flight::Origins, resend, resync::REVOKED_FLAG, sequencer::GapRisk,
};

/// Maximum number of attempts to publish a session by displacing others with the same full JID.
const PUBLISH_ATTEMPTS: usize = 8;
/// Number of sessions published concurrently, which is enough to fill one batch of the cluster's log.
const CONCURRENT_PUBLISHES: usize = 256;
/// Delay before retrying a publish that the cluster left undecided.
pub(super) const PUBLISH_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Delay before retrying after a database error.
const DATABASE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// One account's rows that are no longer in flight anywhere, each with the origins awaiting its release.
struct ReleasedMessages {
    account: Arc<Account>,
    rows: Vec<(LogId, Origins)>,
}

/// The outcome of republishing a local session.
enum PublishResult {
    Published,
    /// Another session holds the full JID.
    Displaced,
    /// A peer has a copy of the session, which takes its place.
    Yielded,
    /// This node has left or rejoined in the meantime.
    Superseded,
}

impl Router {
    /// Returns `false` while this node is fenced. Lock-free and cheap, because every stream calls it frequently.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.cluster_state().is_active()
    }

    /// Waits until this node is active again.
    pub async fn wait_until_active(&self) {
        self.cluster_state().wait_until_active().await;
    }

    /// Handles a peer that has died or left the cluster.
    ///
    /// Each surviving node notifies its own users that the peer's sessions have ended. Unacknowledged messages go to
    /// other sessions or stay in the log. `undelivered` holds the frames that never reached the peer (see
    /// [`Router::on_undelivered`]), and `loss_window` is how far back its frames may have been lost.
    ///
    /// The call itself removes the peer from routing and sequencing, so its fence must already be queued in the log.
    /// The returned future does the rest, and may wait for the database.
    pub fn on_node_gone(self: &Arc<Self>, node: u64, undelivered: Vec<Bytes>, loss_window: Duration) -> BoxFuture<()> {
        // Stop trusting cached logins, because the peer may have changed a password without notifying the other nodes.
        self.storage().accounts().mark_login_cache_stale();
        self.resync.on_node_gone(&self.context(), node, loss_window);
        self.forwarder.retry_undelivered_acks(node, &undelivered);
        let lost = self.cluster_state().remote_sessions.take(|entry| entry.node == node);
        // The peer's clients may reconnect and resend before the cleanup runs.
        self.broken_streams.on_sessions_lost(&lost);
        self.sequencer.on_node_gone(self, node, GapRisk::after(loss_window));

        let router = self.clone();
        Box::pin(async move {
            // Return service messages before announcing the loss, so that services can preserve their ordering.
            let (service_frames, undelivered) = undelivered
                .into_iter()
                .partition(|frame| is_service_message(node, frame));
            router.inbound.reroute_undelivered(&router, node, service_frames).await;
            router.on_sessions_lost(lost, |other| other == node).await;
            router.inbound.reroute_undelivered(&router, node, undelivered).await;
        })
    }

    /// Handles the loss of remote sessions, and of the nodes that match `is_gone`. Notifies the features and replays
    /// the messages that are no longer in flight.
    pub async fn on_sessions_lost(
        self: &Arc<Self>,
        lost: Vec<Arc<SessionEntry>>,
        is_gone: impl Fn(u64) -> bool + Copy,
    ) {
        self.broken_streams.on_sessions_lost(&lost);
        self.device_hooks.sessions_lost(self, &lost);
        self.transfers.on_transfer_targets_gone(self, &lost, is_gone);
        self.transfers.on_transfer_sources_gone(self, is_gone);

        if !lost.is_empty() {
            let cx = self.context();
            for feature in self.features().iter() {
                feature.sessions_lost(&cx, &lost).await;
            }
        }
        let unannounced = self.cluster_state().remote_sessions.take_unannounced(is_gone);
        if !unannounced.is_empty() {
            let cx = self.context();
            for feature in self.features().iter() {
                feature.unavailable_presence_lost(&cx, &unannounced).await;
            }
        }

        self.cluster_state().remote_sessions.on_losses_announced(&lost);
        let announced: HashSet<&Jid> = lost.iter().map(|entry| &entry.jid).collect();
        self.resync.presence.recheck(&self.context(), |session, node| {
            is_gone(node) || announced.contains(session)
        });
        if !lost.is_empty() || !unannounced.is_empty() {
            self.resync.on_fault();
        }

        let mut accounts_to_replay = self
            .forwarder
            .announce_released(self.forwarder.release_rows_of_nodes(is_gone));
        accounts_to_replay.extend(lost.iter().map(|entry| entry.jid.to_bare()));
        self.replayer.spawn_replays(self, accounts_to_replay);
        self.inbound.notify_services(self).await;
        self.device_hooks.nodes_changed();
    }

    /// Joins or rejoins a cluster and publishes this node's sessions to it.
    ///
    /// If two sessions have the same full JID, the newer one wins and the other is closed with `conflict`. If this node
    /// was cut off, the cluster's session counts as newer, whatever the clocks say.
    ///
    /// `undelivered` holds the frames that this node failed to deliver under its previous ID (see
    /// [`Router::on_undelivered`]).
    pub async fn join(self: &Arc<Self>, peers: Arc<dyn Peers>, undelivered: Vec<(u64, Vec<Bytes>)>) {
        for (node, frames) in &undelivered {
            self.forwarder.retry_undelivered_acks(*node, frames);
        }

        // This node gets a new ID when it joins, and peers only report a release to the ID that sent the row. Those
        // reports would never arrive, so release every row sent under the previous ID now. That is safe because peers
        // still report the rows that they hold when this node tries to lock them.
        //
        // This must happen in one step and before new rows are sent, or messages could be reordered or duplicated.
        let released = self.forwarder.release_rows_of_nodes(|_| true);
        if self.membership.check_accepting_clients().is_err() {
            // All local sessions were closed, and the peers treat those of the previous ID as lost.
            self.membership.abandon_sessions();
        }
        // An active standalone node is up to date. Any other node may have been paused or cut off.
        let is_up_to_date = self.cluster_state().is_standalone() && self.is_active();
        let rejoin = (!is_up_to_date).then(|| self.cluster_state().begin_rejoin());
        let fence = (!is_up_to_date).then(|| self.cluster_state().fence_for_resync());
        self.sequencer.reset(self, peers.clone(), !is_up_to_date);
        if !self.cluster_state().is_standalone() || !undelivered.is_empty() {
            // Archive results may have been lost in either direction. Fail their pages before `<fin/>` can be routed.
            self.transfers.fail_all_queries();
            for node in peers.nodes() {
                let _ = peers.send(node, frame::encode(&Frame::Rejoined));
            }
        }
        let epoch = self.cluster_state().replace(peers);
        let accounts_to_replay = self.forwarder.announce_released(released);
        self.transfers.on_transfer_targets_gone(self, &[], |_| true);
        self.transfers.on_transfer_sources_gone(self, |_| true);
        self.broken_streams.on_joined();
        // No session can be published before then, so a node that was fenced stays inactive meanwhile.
        self.cluster_state().welcoming_peers().await;
        if let Some(_fence) = fence {
            self.membership.resync_after_rejoin(self, epoch).await;
            self.sequencer.resubmit(self, epoch).await;
            for session in self.directory().all() {
                resend::on_unfenced(&session);
            }
        }

        let mut sessions = self.directory().all();
        sessions.retain(|session| !session.has_flag(REVOKED_FLAG) && !session.inbox.is_ending());
        stream::iter(sessions)
            .for_each_concurrent(CONCURRENT_PUBLISHES, |session| async move {
                match self.membership.republish(&session, epoch, is_up_to_date).await {
                    PublishResult::Published => {
                        self.device_hooks.session_changed(self, &session);
                        let cx = self.context();
                        for feature in self.features().iter() {
                            feature.session_joined_cluster(&cx, &session).await;
                        }
                    }
                    PublishResult::Yielded => {
                        let cx = self.context();
                        for feature in self.features().iter() {
                            feature.session_yielded(&cx, &session);
                        }
                        let text = "this node lost contact with its cluster";
                        session.close(StreamError::with_text(StreamCondition::SystemShutdown, text));
                    }
                    PublishResult::Displaced => session.close(displaced_error()),
                    PublishResult::Superseded => {}
                }
            })
            .await;
        drop(rejoin);

        self.membership.resync_sessions(self);
        for (node, frames) in undelivered {
            self.inbound.reroute_undelivered(self, node, frames).await;
        }
        self.inbound.notify_services(self).await;
        self.replayer.spawn_replays(self, accounts_to_replay);
        self.device_hooks.nodes_changed();
        // Run this in the background, because the database may be slow.
        let router = self.clone();
        self.cluster_state()
            .spawn(async move { router.replayer.replay_all(&router, epoch).await });
    }

    /// Leaves the cluster, replacing the peers with `standalone`. All remote sessions are treated as lost.
    pub async fn leave(self: &Arc<Self>, standalone: Arc<dyn Peers>) {
        self.cluster_state().replace(standalone.clone());
        let lost = self.cluster_state().remote_sessions.take(|_| true);
        self.sequencer.reset(self, standalone, false);
        self.on_sessions_lost(lost, |_| true).await;
    }

    /// Waits until all tracked background work has finished. Used by tests and when draining a node.
    pub async fn settled(&self) {
        self.cluster_state().settled().await;
    }

    /// Returns whether all tracked background work has finished.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        !self.cluster_state().is_busy()
    }
}

/// Closes this node's sessions while it is fenced, and republishes them when it joins a cluster.
pub struct Membership {
    storage: Storage,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    resync: Arc<Resync>,
    device_hooks: Arc<dyn DeviceHooks>,
    /// Whether this node has disconnected its clients because it is fenced.
    is_rejecting_clients: AtomicBool,
    /// See [`Membership::abandon_sessions`].
    is_abandoning: watch::Sender<bool>,
}

impl Membership {
    pub(crate) fn new(core: &Core, device_hooks: &Arc<dyn DeviceHooks>) -> Self {
        Self {
            storage: core.storage.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            resync: core.resync.clone(),
            device_hooks: device_hooks.clone(),
            is_rejecting_clients: AtomicBool::new(false),
            is_abandoning: watch::Sender::new(false),
        }
    }

    /// Handles this node being fenced. Unless it becomes active again within `grace`, all streams are closed so that
    /// clients reconnect to other nodes.
    pub async fn on_fenced(&self, router: &Arc<Router>, grace: Duration) {
        self.storage.accounts().mark_login_cache_stale();
        if tokio::time::timeout(grace, router.wait_until_active()).await.is_err() {
            self.disconnect_clients(router);
        }
    }

    /// Closes all streams on this fenced node, and rejects new ones until it is active again.
    pub fn disconnect_clients(&self, router: &Arc<Router>) {
        self.is_rejecting_clients.store(true, Ordering::Release);
        if !self.cluster_state.is_active() {
            self.session_table.close_all(&fenced_error());
        }
        let router = router.clone();
        tokio::spawn(async move {
            router.wait_until_active().await;
            router.membership.is_rejecting_clients.store(false, Ordering::Release);
            router.membership.is_abandoning.send_replace(false);
        });
    }

    /// Leaves it to the peers to announce the sessions that end while this node is fenced. Call this when all sessions
    /// are being closed and this node will not serve again under its current ID.
    pub fn abandon_sessions(&self) {
        self.is_abandoning.send_replace(true);
    }

    /// Waits until this node is active. Returns `false` if it abandons its sessions first.
    pub(crate) async fn wait_for_recovery(&self) -> bool {
        let mut is_abandoning = self.is_abandoning.subscribe();
        tokio::select! {
            biased;
            _ = is_abandoning.wait_for(|is_abandoning| *is_abandoning) => false,
            () = self.cluster_state.wait_until_active() => true,
        }
    }

    /// Checks that this node is accepting new clients.
    ///
    /// # Errors
    /// Returns `system-shutdown` if the node is fenced and has disconnected its clients.
    pub fn check_accepting_clients(&self) -> Result<(), StreamError> {
        match self.is_rejecting_clients.load(Ordering::Acquire) && !self.cluster_state.is_active() {
            true => Err(fenced_error()),
            false => Ok(()),
        }
    }

    /// Retries a resync until it succeeds, or until this node leaves or joins again.
    async fn resync_after_rejoin(&self, router: &Arc<Router>, epoch: u64) {
        let cx = router.context();
        while self.cluster_state.is_current(epoch) {
            match self.resync.run(&cx).await {
                Ok(()) | Err(StorageError::Closed) => return,
                Err(error) => {
                    tracing::warn!(target: "router", %error, "failed to resync after joining the cluster; retrying in 1 s");
                    tokio::time::sleep(DATABASE_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Schedules the repair of what sessions on either side missed before this node joined.
    fn resync_sessions(&self, router: &Arc<Router>) {
        let cx = router.context();
        if cx.all_local_sessions().is_empty() {
            return;
        }
        self.resync.moves.on_rejoin(&self.resync.gaps);
        self.resync.resend_last_items(&cx);
        self.resync.presence.recheck(&cx, |_, _| true);
        self.cluster_state.send_all(&Frame::JoinedWithSessions);
    }

    /// Republishes a session after a join, displacing older sessions with the same full JID.
    async fn republish(&self, session: &Arc<Session>, epoch: u64, is_up_to_date: bool) -> PublishResult {
        let mut attempts = 0;
        while attempts < PUBLISH_ATTEMPTS {
            let peers = self.cluster_state.welcoming_peers().await;
            if !self.cluster_state.is_current(epoch) {
                return PublishResult::Superseded;
            }
            let entry = session.entry();
            match peers.publish(entry.clone()).await {
                _ if !self.cluster_state.is_current(epoch) => return PublishResult::Superseded,
                Ok(()) => {
                    self.session_table.sync_published(session, &entry).await;
                    return PublishResult::Published;
                }
                Err(PublishError::Taken(other)) if other.is_same(&entry) => {
                    self.session_table.sync_published(session, &other).await;
                    return PublishResult::Published;
                }
                Err(PublishError::Taken(other)) if self.device_hooks.yield_to_adopted(session, &other) => {
                    return PublishResult::Yielded;
                }
                Err(PublishError::Taken(other)) if may_displace(&entry, &other, is_up_to_date) => {
                    attempts += 1;
                    if self
                        .session_table
                        .displace_remote(&other, ConflictPolicy::Kick)
                        .await
                        .is_err()
                    {
                        return PublishResult::Displaced;
                    }
                }
                Err(PublishError::Taken(_) | PublishError::Ended) => return PublishResult::Displaced,
                // The cluster has no leader, or this node is about to leave it. Keep the session open and retry.
                Err(PublishError::Undecided) => tokio::time::sleep(PUBLISH_RETRY_DELAY).await,
            }
        }
        PublishResult::Displaced
    }
}

impl Replayer {
    /// Spawns a replay task for each of these accounts.
    fn spawn_replays(&self, router: &Arc<Router>, accounts: HashSet<Jid>) {
        for jid in accounts {
            if let Some(account) = self.accounts.get_cached(jid.as_str()) {
                self.spawn_replay(router, account);
            }
        }
    }

    /// Replays the logs of all accounts with local sessions. Retries on database errors until this node leaves or
    /// rejoins.
    async fn replay_all(&self, router: &Arc<Router>, epoch: u64) {
        while self.cluster_state.is_current(epoch) {
            match self.accounts_with_messages().await {
                Ok(accounts_to_replay) => return self.spawn_replays(router, accounts_to_replay),
                Err(error) => {
                    tracing::warn!(target: "router", %error, "failed to read offline messages; retrying in 1 s");
                    tokio::time::sleep(DATABASE_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the accounts that have both local sessions and undelivered messages. Peers may have stored such messages
    /// while they could not see the sessions.
    async fn accounts_with_messages(&self) -> Result<HashSet<Jid>, StorageError> {
        let sessions = self.directory.all().into_iter();
        let accounts = sessions.map(|session| session.account.clone());
        let accounts: HashMap<_, _> = accounts
            .filter(|account| !account.is_anonymous)
            .map(|account| (account.id, account.jid.clone()))
            .collect();
        let ids: Vec<_> = accounts.keys().copied().collect();
        let found = self.storage.log().accounts_with_undelivered(&ids).await?;
        Ok(found.iter().filter_map(|id| accounts.get(id).cloned()).collect())
    }
}

impl Forwarder {
    /// Releases the rows that were in flight only on nodes that are gone.
    fn release_rows_of_nodes(&self, is_gone: impl Fn(u64) -> bool + Copy) -> Vec<ReleasedMessages> {
        let accounts = self.accounts.all().into_iter();
        let released = accounts.map(|account| {
            let rows = account.in_flight().remove_nodes(is_gone);
            rows.iter().for_each(|(row, _)| account.mark_queued_offline(*row));
            ReleasedMessages { account, rows }
        });
        released.filter(|released| !released.rows.is_empty()).collect()
    }

    /// Notifies the origins of released rows, and returns the affected accounts.
    fn announce_released(&self, released: Vec<ReleasedMessages>) -> HashSet<Jid> {
        let accounts = released.into_iter().map(|ReleasedMessages { account, rows }| {
            for (row, origins) in &rows {
                self.notify_released(&account, origins, *row, MessageOutcome::GivenBack);
            }
            account.jid.clone()
        });
        accounts.collect()
    }
}

fn fenced_error() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "this node is fenced")
}

/// Returns whether a joining node's session may take its full JID from `holder`.
fn may_displace(joining: &SessionEntry, holder: &SessionEntry, is_up_to_date: bool) -> bool {
    // A node that was cut off could not bind sessions, so a peer's login took the JID after this session had lost it.
    // Comparing timestamps would let clock skew close the client's current stream in favor of an abandoned one.
    let is_peer_login = holder.node != joining.node && holder.bound_at != joining.bound_at;
    if is_peer_login && !is_up_to_date {
        return false;
    }

    // Only clocks order the logins of standalone nodes. Ties go to the higher node ID, so that both nodes agree.
    (joining.bound_at, joining.node) > (holder.bound_at, holder.node)
}
