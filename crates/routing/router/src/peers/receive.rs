//! Dispatches incoming frames from peers.
//!
//! Each peer's frames are handled sequentially, in order. Work that may block on the database or on other nodes is
//! spawned as a separate task.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{Jid, Kind, PresenceType, Stanza};
use storage::{Invalidation, LogId, Storage};

use super::{
    SessionEntry,
    deliver::{DeliveryTargets, LogPosition, delivery},
    frame::{self, Frame, MessageOutcome},
    notice_queue::{LastNotice, NoticeQueue},
};
use crate::{
    Account, Accounts, Admission, ClusterState, Context, Core, Delivery, DeviceHooks, Features, Forwarder, Gap,
    InboxEntry, Replayer, Router, RoutingState, Services, SessionDirectory, SessionTransfers, Tracer,
    correspondents::{self, CorrespondentLog},
    presence,
    resync::{
        gaps::is_current,
        presence::{gaps_for_presence, presence_gaps},
    },
    session_directory::Sessions,
};

impl Router {
    /// Handles a session being published or updated in the cluster. Must be called within the router's Tokio runtime.
    pub fn on_remote_session(&self, entry: SessionEntry) {
        let node = entry.node;
        let old_entry = if node == self.cluster_state().me() {
            self.cluster_state().remote_sessions.remove_predecessor(&entry)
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
        self.transfers.on_entry_removed(full_jid);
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
            Frame::Carbons {
                to,
                position,
                preceding_row,
                stanza,
            } => self
                .inbound
                .deliver_carbons(self, node, &to, position, preceding_row, stanza),
            Frame::Position { account, id } => self.forwarder.advance_positions(account, id),
            Frame::Hello => self.sequencer.on_hello(self, node),
            Frame::Welcome { clock } => {
                self.storage.log().observe(clock);
                self.sequencer.on_welcome(self, node);
            }
            Frame::Sequencer {
                account,
                clock,
                message,
            } => {
                self.storage.log().observe(clock);
                self.sequencer.on_message(self, node, clock, &account, message);
            }
            Frame::Transferred {
                to,
                log_id,
                stanza_id,
                is_held,
                stanza,
            } => {
                if let Some(waiting) = parse_transferred(node, log_id.map(LogId::from_raw), stanza_id, stanza) {
                    self.transfers.on_transferred(self, node, &to, waiting, is_held).await;
                }
            }
            Frame::TransferComplete { to, is_intact, gap } => {
                self.transfers.on_complete(self, node, &to, is_intact, gap);
            }
            Frame::OpenQueries { to, queries } => self.transfers.on_open_queries(&to, queries),
            Frame::ResultLost { to, results } => self.inbound.on_result_lost(&to, results),
            Frame::Rejoined => self.transfers.fail_all_queries(),
            Frame::SessionMoved { generation, entry } => self.transfers.on_session_moved(self, node, generation, entry),
            Frame::Flushed { jid, generation } => {
                self.resync.moves.on_flushed(node, jid);
                self.transfers.on_flushed(self, node, jid, generation);
            }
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
            Frame::ProfileChanged { account } => self.inbound.on_profile_changed(self, account, &[]),
            Frame::Blocked { account, jids } => self.inbound.on_profile_changed(self, account, &jids),
            Frame::Gap { session, account, gap } => on_gap(&self.context(), session, account, gap),
            Frame::GapsHandedOver { may_publish } => self.resync.on_handed_over(node, may_publish),
            Frame::JoinedWithSessions => self.resync.resend_last_items(&self.context()),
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
    notices: NoticeQueue,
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
            notices: NoticeQueue::new(),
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
        let predecessor = self.directory.find(&entry.jid).map(|session| (session, entry.clone()));
        let old_entry = self.cluster_state.remote_sessions.put(entry);
        if let Some((session, entry)) = predecessor
            && self.transfers.outgoing.on_published(&session, &entry)
        {
            self.transfers.on_entry_removed(&entry.jid);
        }
        if let (None, Some(account)) = (&old_entry, account)
            && account.has_left_rows()
        {
            let account = account.jid.as_str();
            self.cluster_state
                .send_after_commit(node, &Frame::MessagesWaiting { account });
        }
        old_entry
    }

    fn on_profile_changed(&self, router: &Arc<Router>, account: &str, blocked: &[String]) {
        let Some(account) = self.accounts.get_cached(account) else {
            return;
        };
        if !blocked.is_empty() {
            account.apply_block(blocked.iter().filter_map(|jid| jid.parse().ok()));
            // The block may have been lifted while the frame was in transit.
            router.resync.request(Invalidation::Profile(account.id));
        }
        account.invalidate_profile();
        self.device_hooks.profile_invalidated(router, account);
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
        let cx = router.context();
        if is_available
            && let Some(from) = &stanza.from
            && !from.is_bare()
            && cx.hosts().contains(from.domain())
        {
            cx.resync().presence.on_arrival(&cx, node, from);
        }
        for to in to.iter().filter_map(|to| self.recipient_jid(to)) {
            // Unlike a contact's presence, room presence and join errors cannot be fetched again.
            if !to.is_bare()
                && (presence::is_from_room(&stanza) || stanza.kind.is_error())
                && let Some(session) = self.transfers.outgoing.moved_session(&to, node)
            {
                // The sender's own node has already reported any error.
                let _ = Box::pin(presence::deliver_to_moved(router, &session, stanza.clone().to(to))).await;
                continue;
            }

            for (moved, account_id) in cx.resync().moves.missed_by(node, to.bare_str()) {
                let mut gaps = gaps_for_presence(&cx, &stanza);
                if self.forward_from_non_contact(router, node, &moved, &to, &stanza).await {
                    // This gap would also hide any later directed presence.
                    gaps.retain(|gap| !matches!(gap, Gap::Departure(_)));
                }
                cx.resync().gaps.add(&moved, account_id, gaps);
            }
            let viewers = self.directory.sessions(to.bare_str());
            let session = viewers.first().cloned();
            let route = route_presence(cx.clone(), node, viewers, stanza.clone().to(to));
            match session {
                // Room presence must stay in order with the room's messages.
                Some(session) if !presence::is_from_room(&stanza) => {
                    self.notices
                        .run(&cx, &session.account.last_notice, Box::pin(route))
                        .await;
                }
                _ => Box::pin(route).await,
            }
        }
    }

    /// Parses a JID from a frame. The JID of a local session or its account is reused, which avoids normalizing and
    /// allocating it once per recipient of a broadcast.
    fn recipient_jid(&self, text: &str) -> Option<Jid> {
        let bare = text.split_once('/').map_or(text, |(bare, _)| bare);
        let sessions = self.directory.sessions(bare);
        let mut known = sessions.iter().flat_map(|session| [&session.account.jid, &session.jid]);
        known
            .find(|jid| jid.as_str() == text)
            .cloned()
            .or_else(|| text.parse().ok())
    }

    /// Forwards a non-contact's presence to a session that has `moved` away, because a resync only probes contacts.
    /// Returns whether it did.
    async fn forward_from_non_contact(
        &self,
        router: &Arc<Router>,
        node: u64,
        moved: &Jid,
        to: &Jid,
        stanza: &Stanza,
    ) -> bool {
        let (Some(session), Some(from)) = (self.transfers.outgoing.moved_session(moved, node), &stanza.from) else {
            return false;
        };
        let account = &session.account;
        let is_contact = presence::is_watching(account, from);
        // The link must not wait for a reload, and a stale blocklist could let a blocked sender through.
        let has_profile = account.loaded_profile().is_some() && account.is_fresh();
        // The session that stays behind is marked unavailable, so ask the directory.
        let entry = self.cluster_state.remote_sessions.find(moved);
        let is_recipient = to == moved || (to.is_bare() && entry.is_some_and(|entry| entry.priority.is_some()));
        if is_contact || !has_profile || !is_recipient || presence::is_from_room(stanza) {
            return false;
        }

        let delivery = presence::deliver_to_moved(router, &session, stanza.clone().to(to.clone()));
        matches!(Box::pin(delivery).await, Ok(true))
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
        feature.peer_message_arrived(node, &stanza);

        let cx = router.context();
        let name = feature.name();
        for account in accounts {
            for (moved, account_id) in cx.resync().moves.missed_by(node, account) {
                cx.resync().gaps.add(&moved, account_id, feature.gaps_for(&stanza));
            }
            let sessions = self.directory.sessions(account);
            if sessions.is_empty() && !feature.wants_late_messages() {
                continue;
            }
            let Some(session) = sessions.first().cloned() else {
                self.notices
                    .run(
                        &cx,
                        &LastNotice::default(),
                        Box::pin(handle_late_notice(cx.clone(), name, stanza.clone())),
                    )
                    .await;
                continue;
            };
            if stanza.kind == Kind::Presence(PresenceType::Probe)
                && let Some(from) = &stanza.from
                && cx.session_node(from).is_some_and(|owner| owner != node)
                && let Some(prober) = cx.resources(from).first()
            {
                // This node's directory may be behind, in which case the response goes astray.
                let gap = Gap::Presence((*account).to_owned());
                self.cluster_state.send(
                    node,
                    &Frame::Gap {
                        session: from.as_str(),
                        account: storage::AccountId::new(prober.account),
                        gap,
                    },
                );
            }
            let notice = handle_notice(cx.clone(), name, sessions.clone(), stanza.clone());
            let last_notice = &session.account.last_notice;
            if self.notices.run(&cx, last_notice, Box::pin(notice)).await {
                continue;
            }

            // A transfer can now complete ahead of the notice, and the new node cannot tell which items have changed.
            for gap in feature.gaps_for(&stanza) {
                if matches!(gap, Gap::RosterItem(_) | Gap::BlocklistItem(_)) {
                    for target in &sessions {
                        cx.resync().gaps.add(&target.jid, target.account.id, [gap.clone()]);
                    }
                }
            }
        }
    }
}

fn on_gap(cx: &Context, session: &str, account: storage::AccountId, gap: Gap) {
    if let Ok(session) = session.parse::<Jid>() {
        cx.resync().gaps.add(&session, account, [gap]);
    }
}

/// Delivers presence from `node`. `viewers` are the recipient's sessions at the time the frame arrived.
async fn route_presence(cx: Context, node: u64, viewers: Sessions, stanza: Stanza) {
    let mut flow = RoutingState::new(stanza, None);
    flow.local_only = true;
    // The sender's own node has already reported any error.
    let _ = presence::route_inbound(&cx.router, &mut flow).await;

    let stanza = &flow.stanza;
    let (Some(from), Some(first)) = (&stanza.from, viewers.first()) else {
        return;
    };
    if from.is_bare() || !cx.hosts().contains(from.domain()) {
        return;
    }
    let account = &first.account;
    let is_contact = presence::is_watching(account, from);
    match stanza.kind {
        Kind::Presence(PresenceType::Available) if is_contact => {
            cx.resync().presence.on_available(&cx, node, from, first);
        }
        Kind::Presence(PresenceType::Unavailable) => cx.resync().presence.on_unavailable_from(node, from, account.id),
        _ => return,
    }

    // Presence from a session's former node may arrive after newer presence, or after the node's loss was announced.
    let is_late = match cx.session_node(from) {
        Some(owner) => owner != node,
        None => !cx.nodes().contains(&node),
    };
    for viewer in &viewers {
        if is_contact && (is_late || !is_current(&cx, viewer)) {
            cx.resync()
                .gaps
                .add(&viewer.jid, viewer.account.id, presence_gaps(from));
        }
    }
}

/// Passes a feature message to its feature. `sessions` are the account's sessions at the time the frame arrived.
async fn handle_notice(cx: Context, feature: &'static str, sessions: Sessions, notice: Stanza) {
    let (Some(feature), Some(first)) = (cx.features().find_by_name(feature), sessions.first()) else {
        return;
    };
    let is_loaded = first.account.profile(cx.storage()).await.is_ok();
    if is_loaded {
        feature.on_peer_message(&cx, &first.account, notice.clone()).await;
    }
    for session in &sessions {
        if !is_loaded || !is_current(&cx, session) {
            cx.resync()
                .gaps
                .add(&session.jid, session.account.id, feature.gaps_for(&notice));
        }
    }
}

async fn handle_late_notice(cx: Context, feature: &'static str, notice: Stanza) {
    if let Some(feature) = cx.features().find_by_name(feature) {
        feature.late_node_message(&cx, notice).await;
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
                if outcome == MessageOutcome::Disconnected && origins.is_empty() {
                    let sessions = self.cluster_state.remote_sessions.sessions(account.jid.as_str());
                    account.parked_rows.add(row, &sessions);
                }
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
fn parse_transferred(node: u64, row: Option<LogId>, stanza_id: Option<LogId>, stanza: &[u8]) -> Option<InboxEntry> {
    match (row, stanza.is_empty()) {
        (Some(row), true) => Some(InboxEntry::Spilled(row)),
        (None, _) if stanza_id.is_some() => {
            let carbon = frame::decode_stanza(node, stanza)?;
            Some(InboxEntry::Stanza(Delivery::carbon(carbon, stanza_id)))
        }
        (log_id, _) => Some(InboxEntry::Stanza(delivery(
            frame::decode_stanza(node, stanza)?,
            log_id,
        ))),
    }
}
