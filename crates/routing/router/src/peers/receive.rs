//! Dispatches incoming frames from peers.
//!
//! Each peer's frames are handled sequentially, in order. Work that may block on the database or on other nodes is
//! spawned as a separate task.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{Jid, Kind, PresenceType, Stanza};
use storage::{LogId, Storage};

use super::{
    SessionEntry,
    deliver::{DeliveryTargets, LogPosition, delivery},
    frame::{self, Frame, MessageOutcome},
};
use crate::{
    Account, Accounts, Admission, ClusterState, Core, DeviceHooks, Features, Forwarder, InboxEntry, Replayer, Router,
    RoutingState, Services, SessionDirectory, SessionTransfers, Tracer,
    correspondents::{self, CorrespondentLog},
    presence,
};

impl Router {
    /// Handles a session being published or updated in the cluster. Must be called within the router's Tokio runtime.
    pub fn on_remote_session(&self, entry: SessionEntry) {
        let node = entry.node;
        let old_entry = if node == self.cluster_state().me() {
            self.cluster_state().remote_sessions.remove_predecessor(&entry.jid)
        } else {
            self.inbound.add_remote_session(entry)
        };
        if let Some(old_entry) = old_entry
            && old_entry.node != node
        {
            self.forwarder.send_flushed(&old_entry);
        }
    }

    /// Handles the end of a remote session. Its unavailable presence may still be in transit.
    pub fn on_remote_session_ended(&self, full_jid: &Jid, node: u64, generation: u64) {
        self.cluster_state().remote_sessions.remove(full_jid, node, generation);
    }

    /// Handles a frame from a peer. The peer's next frame is not handled until this returns.
    pub async fn on_message(self: &Arc<Self>, node: u64, bytes: Bytes) {
        let Some(frame) = frame::decode(node, &bytes) else {
            return;
        };
        match frame {
            Frame::Deliver {
                to,
                carbons,
                log_id,
                preceding_row,
                hops,
                stanza,
            } => {
                let position = LogPosition {
                    row: log_id.map(LogId::from_raw),
                    preceding_row: preceding_row.map(LogId::from_raw),
                };
                if let Some(stanza) = frame::decode_stanza(node, stanza) {
                    let to = DeliveryTargets { to, carbons };
                    self.inbound.deliver(self, node, &to, position, hops, &stanza).await;
                }
            }
            Frame::Carbons { to, stanza } => self.inbound.deliver_carbons(self, node, &to, stanza),
            Frame::Transferred {
                to,
                log_id,
                is_held,
                stanza,
            } => {
                if let Some(waiting) = parse_transferred(node, log_id.map(LogId::from_raw), stanza) {
                    self.transfers.on_transferred(self, node, &to, waiting, is_held).await;
                }
            }
            Frame::TransferComplete { to, is_intact } => self.transfers.on_complete(self, node, &to, is_intact),
            Frame::SessionMoved { generation, entry } => self.transfers.on_session_moved(self, node, generation, entry),
            Frame::Flushed { jid, generation } => self.transfers.on_flushed(self, node, jid, generation),
            Frame::Presence {
                to,
                is_sender_unavailable,
                stanza,
            } => {
                self.inbound
                    .on_presence(self, node, &to, is_sender_unavailable, stanza)
                    .await;
            }
            Frame::IqResponse { stanza } => {
                if let Some(stanza) = frame::decode_stanza(node, stanza) {
                    self.request_tracker.on_response(&stanza);
                }
            }
            Frame::StrangerRequest { to, hops, stanza } => {
                self.inbound.on_stranger_request(self, node, &to, hops, stanza).await;
            }
            Frame::FeatureMessage {
                feature,
                accounts,
                stanza,
            } => {
                self.inbound
                    .on_feature_message(self, node, feature, &accounts, stanza)
                    .await;
            }
            Frame::RowsReleased {
                account,
                rows,
                generation,
                outcome,
            } => self
                .replayer
                .on_rows_released(self, node, generation, account, &rows, outcome),
            Frame::MessagesWaiting { account } => self.replayer.on_messages_waiting(self, account),
            Frame::ProfileChanged { account } => {
                if let Some(account) = self.accounts().get_cached(account) {
                    account.invalidate_profile();
                    self.device_hooks.profile_invalidated(self, account);
                }
            }
            Frame::EvictAccount { account } => {
                if let Some(account) = self.accounts().get_cached(account) {
                    self.accounts().invalidate_local(&account.jid);
                }
            }
            Frame::StreamNotices(notices) => self.broken_streams.on_notices(node, notices),
            Frame::AccessChanged { account, id, access } => self.access.on_access_changed(account, id, access.as_ref()),
            Frame::CloseSessions {
                account,
                condition,
                text,
                is_account_deleted,
            } => self
                .access
                .on_close_sessions(account, condition, text, is_account_deleted),
            Frame::ServiceMessage { service, message } => {
                self.inbound
                    .on_service_message(self, node, service, bytes.slice_ref(message))
                    .await;
            }
        }
    }
}

/// Passes incoming and undeliverable frames to local sessions, features and services.
pub(crate) struct Inbound {
    pub(super) storage: Storage,
    pub(super) services: Arc<Services>,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) tracer: Arc<Tracer>,
    pub(super) admission: Arc<Admission>,
    correspondents: Arc<CorrespondentLog>,
    pub(super) replayer: Arc<Replayer>,
    features: Arc<Features>,
    pub(super) device_hooks: Arc<dyn DeviceHooks>,
    pub(super) transfers: Arc<SessionTransfers>,
}

impl Inbound {
    pub(crate) fn new(
        core: &Core,
        admission: &Arc<Admission>,
        correspondents: &Arc<CorrespondentLog>,
        replayer: &Arc<Replayer>,
        features: &Arc<Features>,
        device_hooks: &Arc<dyn DeviceHooks>,
        transfers: &Arc<SessionTransfers>,
    ) -> Self {
        Self {
            storage: core.storage.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
            admission: admission.clone(),
            correspondents: correspondents.clone(),
            replayer: replayer.clone(),
            features: features.clone(),
            device_hooks: device_hooks.clone(),
            transfers: transfers.clone(),
        }
    }

    /// Adds or updates a remote session and returns its previous entry. If this node may have left messages in the log
    /// before it knew of the session, the session's node is asked to replay them.
    fn add_remote_session(&self, entry: SessionEntry) -> Option<Arc<SessionEntry>> {
        let node = entry.node;
        let account = entry
            .priority
            .and_then(|_| self.accounts.get_cached(entry.jid.bare_str()));
        let predecessor = self.directory.find(&entry.jid);
        let old_entry = self.cluster_state.remote_sessions.put(entry);
        if let Some(session) = predecessor {
            self.transfers.outgoing.on_published(&session, node);
        }
        if let (None, Some(account)) = (&old_entry, account)
            && account.last_offline_id().is_some()
        {
            let account = account.jid.as_str();
            self.cluster_state
                .send_after_commit(node, &Frame::MessagesWaiting { account });
        }
        old_entry
    }

    /// Delivers presence to the JIDs in `to` that have local sessions.
    async fn on_presence(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &[&str],
        is_sender_unavailable: bool,
        presence: &[u8],
    ) {
        let Some(stanza) = frame::decode_stanza(node, presence) else {
            return;
        };
        if self.is_overtaken(node, &stanza) {
            return;
        }
        let is_available = stanza.kind == Kind::Presence(PresenceType::Available);
        if (is_sender_unavailable || is_available)
            && let Some(from) = &stanza.from
        {
            self.cluster_state
                .remote_sessions
                .set_announced_unavailable(from, node, is_sender_unavailable);
        }
        for to in to.iter().filter_map(|to| to.parse::<Jid>().ok()) {
            let mut flow = RoutingState::new(stanza.clone().to(to), None);
            flow.local_only = true;
            // The sender's own node has already reported any error.
            let _ = presence::route_inbound(router, &mut flow).await;
        }
    }

    /// Returns whether an unavailable presence is stale because a new session with the same full JID is available on a
    /// different node. Frames from different nodes are unordered, and the old session's end must not hide its
    /// successor.
    fn is_overtaken(&self, node: u64, stanza: &Stanza) -> bool {
        let (Kind::Presence(PresenceType::Unavailable), Some(from)) = (stanza.kind, &stanza.from) else {
            return false;
        };
        let is_available_there = || {
            let successor = self.cluster_state.remote_sessions.find(from);
            successor.is_some_and(|entry| entry.node != node && entry.priority.is_some())
        };
        let is_available_here = || {
            let successor = self.directory.find(from);
            successor.is_some_and(|session| session.priority().is_some())
        };
        is_available_here() || is_available_there()
    }

    async fn on_feature_message(
        &self,
        router: &Arc<Router>,
        node: u64,
        feature: &str,
        accounts: &[&str],
        message: &[u8],
    ) {
        let Some(stanza) = frame::decode_stanza(node, message) else {
            return;
        };
        if feature == correspondents::FEATURE_NAME {
            return self.correspondents.on_correspondent(accounts, &stanza).await;
        }
        let Some(feature) = self.features.find_by_name(feature) else {
            return;
        };
        let cx = router.context();
        for account in accounts {
            let Some(session) = self.directory.sessions(account).into_iter().next() else {
                feature.late_node_message(&cx, stanza.clone()).await;
                continue;
            };
            if session.account.profile(&self.storage).await.is_ok() {
                feature.on_peer_message(&cx, &session.account, stanza.clone()).await;
            }
        }
    }
}

impl Replayer {
    /// Handles `Frame::RowsReleased`: removes `node` as a holder, relays the release to each row's origins, and replays
    /// the rows that were given back.
    fn on_rows_released(
        &self,
        router: &Arc<Router>,
        node: u64,
        generation: u64,
        account: &str,
        rows: &[i64],
        outcome: MessageOutcome,
    ) {
        let Some(account) = self.accounts.get_cached(account) else {
            return;
        };
        let rows = rows.iter().copied().map(LogId::from_raw);
        if outcome == MessageOutcome::Acknowledged {
            // The peer's ack had no effect if the row was not committed yet. Repeat it here, where it is ordered after
            // the write.
            self.storage.log().acknowledge(account.id, rows.clone());
            for row in rows.clone() {
                self.cluster_state.block_if_orphaned(&account, row);
            }
        }
        if outcome == MessageOutcome::Disconnected {
            account.set_has_offline_messages(true);
        }

        let mut is_replay_due = false;
        for row in rows {
            let origins = account.in_flight().release_remote(row, node, generation);
            // This also covers rows that were already released when their session disconnected.
            if outcome == MessageOutcome::GivenBack && !account.in_flight().contains(row) {
                account.mark_queued_offline(row);
            }
            if let Some(origins) = origins {
                self.forwarder.notify_released(&account, &origins, row, outcome);
                is_replay_due |= outcome == MessageOutcome::GivenBack;
                // The session that brought the row back may have ended before this notice arrived.
                if outcome == MessageOutcome::MovedBack && origins.is_empty() {
                    account.set_has_offline_messages(true);
                    is_replay_due = true;
                }
            }
        }
        if is_replay_due {
            self.spawn_replay(router, account);
        }
    }

    /// Replays the account's log in the background and asks peers to do the same.
    pub fn spawn_replay(&self, router: &Arc<Router>, account: Arc<Account>) {
        let router = router.clone();
        self.cluster_state
            .spawn(async move { router.replayer.trigger_replay(&router, &account).await });
    }

    fn on_messages_waiting(&self, router: &Arc<Router>, account: &str) {
        let Some(session) = self.directory.sessions(account).into_iter().next() else {
            return;
        };
        session.account.bump_offline_generation();
        let router = router.clone();
        self.cluster_state.spawn(async move {
            let _lock = session.account.delivery_lock().await;
            router.replayer.replay_to_any(&router, &session.account).await;
        });
    }
}

/// Decodes an entry forwarded by a session's old node, which is either a stanza or a row reference.
fn parse_transferred(node: u64, row: Option<LogId>, stanza: &[u8]) -> Option<InboxEntry> {
    match (row, stanza.is_empty()) {
        (Some(row), true) => Some(InboxEntry::Spilled(row)),
        (log_id, _) => Some(InboxEntry::Stanza(delivery(
            frame::decode_stanza(node, stanza)?,
            log_id,
        ))),
    }
}
