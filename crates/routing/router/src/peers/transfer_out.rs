//! The old node's side of a session transfer (see `transfer`). If the new node does not assume ownership, the old node
//! ends the session.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{Jid, StreamCondition, StreamError};
use tokio::time::Instant;

use super::{
    SessionEntry,
    frame::{self, ConfirmResume, Frame, Target},
    transfer::{DetachResult, DetachedStream, TransferReply, TransferredSession},
};
use crate::{Delivery, InboxEvent, Router, Session, SessionTransfers};

/// Time allowed for the new node to assume ownership. Longer than that node's own timeout, so it only expires if the
/// node has failed.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a peer to accept a hibernating session. If it does not, the session stays in the database, to be
/// restored once this node is gone.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for the requesting node to confirm that its client is still waiting.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for committing the client's acks to the database.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum response size, chosen so that every link accepts it.
const RESPONSE_MAX_BYTES: usize = 1000 * 1024;

/// Sessions that are moving to peers, keyed by generation (the node-local session ID). A full JID can appear twice if
/// its session returns and leaves again while the first transfer is still forwarding stanzas.
#[derive(Default)]
pub(crate) struct OutgoingTransfers {
    pub(super) by_generation: Mutex<HashMap<u64, OutgoingTransfer>>,
    /// The reference count tracks the `TakeSession` requests that are being handled. During that time, a session may
    /// already be detached from its stream but not yet be in `by_generation`.
    pending_responses: Arc<()>,
}

pub(super) struct OutgoingTransfer {
    session: Arc<Session>,
    /// The node that requested the session.
    pub(super) to: u64,
    /// Stanzas that the client has not acknowledged. They precede those in the inbox.
    pub(super) undelivered: VecDeque<Delivery>,
    /// Nodes that have stopped sending stanzas for the session to this node.
    pub(super) flushed: HashSet<u64>,
    /// Whether the cluster's session directory has already reported the session on its new node. If so, the entry in
    /// that node's `SessionMoved` frame may be outdated and is not stored.
    is_successor_published: bool,
    /// Whether this node has started to withdraw its own entry, whose absence then no longer proves a move.
    is_withdrawing: bool,
    /// Set once the new node has assumed ownership.
    pub(super) moved_to: Option<TransferDestination>,
}

#[derive(Clone)]
pub(super) struct TransferDestination {
    /// The session's generation on the new node.
    pub(super) generation: u64,
    /// Nodes whose flush notices are required to complete the transfer.
    pub(super) must_flush: HashSet<u64>,
    /// Whether a thread on this node may still be about to queue a stanza for the old session.
    pub(super) has_local_senders: bool,
}

impl OutgoingTransfers {
    /// Returns a session that is being transferred, or that has moved but may still receive stanzas here.
    pub(super) fn session(&self, full_jid: &Jid, generation: u64) -> Option<Arc<Session>> {
        let outgoing_transfers = self.by_generation.lock();
        let transfer = outgoing_transfers.get(&generation)?;
        (transfer.session.jid == *full_jid).then(|| transfer.session.clone())
    }

    /// Returns the session that has moved away, but to which `node` is still sending stanzas for this full JID.
    pub(super) fn moved_session(&self, full_jid: &Jid, node: u64) -> Option<Arc<Session>> {
        let outgoing_transfers = self.by_generation.lock();
        outgoing_transfers
            .values()
            .filter(|transfer| transfer.session.jid == *full_jid)
            .filter(|transfer| transfer.moved_to.is_some() && !transfer.flushed.contains(&node))
            .min_by_key(|transfer| transfer.session.generation)
            .map(|transfer| transfer.session.clone())
    }

    /// Records that the replicated directory places the full JID of a local session on a peer. Returns `true` if that
    /// shows the session to have moved and ended, which a node that catches up from a snapshot is not told directly.
    pub(super) fn on_published(&self, session: &Session, entry: &SessionEntry) -> bool {
        let mut outgoing_transfers = self.by_generation.lock();
        let Some(transfer) = outgoing_transfers.get_mut(&session.generation) else {
            return false;
        };
        if entry.is_same_login(session) {
            transfer.is_successor_published |= transfer.to == entry.node;
            return false;
        }

        // The snapshot may also have hidden the move itself. This node has applied its own entry, and changes arrive in
        // log order, so the other login is the later one whatever its clock says.
        transfer.is_successor_published |= !transfer.is_withdrawing;
        transfer.is_successor_published
    }

    /// Stops waiting for nodes other than `live_nodes`, and returns those whose flush notices are still missing.
    pub(super) fn missing_notices(&self, session: &Session, live_nodes: &[u64]) -> Vec<u64> {
        let mut outgoing_transfers = self.by_generation.lock();
        let Some(OutgoingTransfer {
            flushed,
            moved_to: Some(moved_to),
            ..
        }) = outgoing_transfers.get_mut(&session.generation)
        else {
            return Vec::new();
        };
        moved_to.must_flush.retain(|node| live_nodes.contains(node));

        let mut missing = live_nodes.to_vec();
        missing.retain(|node| moved_to.must_flush.contains(node) && !flushed.contains(node));
        missing
    }

    /// Removes and returns a session's transfer, unless the session has already moved.
    fn cancel(&self, session: &Session) -> Option<OutgoingTransfer> {
        let mut outgoing_transfers = self.by_generation.lock();
        let has_not_moved = |transfer: &OutgoingTransfer| transfer.moved_to.is_none();
        outgoing_transfers
            .get(&session.generation)
            .is_some_and(has_not_moved)
            .then(|| outgoing_transfers.remove(&session.generation))?
    }
}

impl SessionTransfers {
    /// Returns whether the session with this full JID is being transferred to a peer.
    #[must_use]
    pub fn is_transferring(&self, full_jid: &Jid) -> bool {
        let outgoing_transfers = self.outgoing.by_generation.lock();
        outgoing_transfers
            .values()
            .any(|transfer| transfer.session.jid == *full_jid)
    }

    /// Like [`Self::is_transferring`], but ignores other sessions that have had the same full JID.
    pub(crate) fn is_leaving(&self, session: &Session) -> bool {
        self.outgoing.by_generation.lock().contains_key(&session.generation)
    }

    /// Returns whether any outgoing transfer is in progress, including one that is only forwarding stanzas.
    #[must_use]
    pub fn has_pending_transfers(&self) -> bool {
        let outgoing_transfers = &self.outgoing;
        // The order of these checks matters: a session is added to the map before its pending response is dropped.
        Arc::strong_count(&outgoing_transfers.pending_responses) > 1
            || !outgoing_transfers.by_generation.lock().is_empty()
    }

    /// Fails the open archive queries of all local sessions, including those that are moving away.
    pub(super) fn fail_all_queries(&self) {
        for session in self.directory.all() {
            session.inbox.fail_all_queries();
        }
        for transfer in self.outgoing.by_generation.lock().values() {
            transfer.session.inbox.fail_all_queries();
        }
    }

    /// Handles a request from a peer whose client is resuming a stream that may be on this node.
    pub(super) async fn on_take_session(&self, router: &Arc<Router>, node: u64, mut request: Bytes) -> TransferReply {
        if !self.cluster_state.is_active() {
            return TransferReply::Unknown;
        }
        let Some(streams) = self.streams() else {
            return TransferReply::Unknown;
        };
        let _pending = Arc::clone(&self.outgoing.pending_responses);
        // The request may have been delayed for so long that its client has given up and resumed the stream here.
        if streams.is_connected(&request) {
            let received_at = Instant::now();
            let peers = self.cluster_state.peers();
            let responses = peers
                .call(vec![node], &ConfirmResume(request.clone()), CONFIRM_TIMEOUT)
                .await;
            let Some((_, Ok(Some(age_millis)))) = responses.first() else {
                return TransferReply::Unknown;
            };
            // Either the request or its confirmation may have stalled. Both measurements are lower bounds, so the
            // client's newest attempt is never mistaken for an older one.
            let delay = Duration::from_millis(*age_millis).max(received_at.elapsed());
            request = streams.add_delay(request, delay);
        }

        match streams.detach(request).await {
            DetachResult::Unknown => TransferReply::Unknown,
            DetachResult::Rejected(reason) => TransferReply::Rejected(reason),
            DetachResult::Stream(stream) => {
                let session = self.start_transfer(router, node, stream).await;
                session.map_or(TransferReply::Unknown, TransferReply::Session)
            }
        }
    }

    /// Offers a hibernating session to a peer. `state` is the session's record. Returns `false` if the session is still
    /// on this node.
    pub async fn offer_session(&self, router: &Arc<Router>, node: u64, session: &Arc<Session>, state: Vec<u8>) -> bool {
        let stream = DetachedStream {
            session: session.clone(),
            undelivered: VecDeque::new(),
            state,
        };
        let Some(offer) = self.start_transfer(router, node, stream).await else {
            return true;
        };
        let peers = self.cluster_state.peers();
        let responses = peers
            .call(vec![node], &frame::OfferHibernated(offer), OFFER_TIMEOUT)
            .await;
        let is_taken = matches!(responses.first(), Some((_, Ok(true))));
        is_taken || session.has_moved() || self.outgoing.cancel(session).is_none()
    }

    /// Starts a transfer and returns the session's state. If the state is too large, for example because of directed
    /// presence to many long JIDs, ends the session and returns `None`.
    async fn start_transfer(
        &self,
        router: &Arc<Router>,
        node: u64,
        stream: DetachedStream,
    ) -> Option<Box<TransferredSession>> {
        let DetachedStream {
            session,
            undelivered,
            state,
        } = stream;
        // An unfinished initial presence may have made the session available without fetching its contacts' presence.
        // The new node does not fetch it for the retransmission.
        let has_recent_fault = session.slow_stanzas.has_presence()
            || self.resync.moves.has_recent_fault()
            || self.storage.is_unavailable();
        let transferred = TransferredSession {
            entry: session.entry(),
            snapshot: session.snapshot(),
            viewers: session.viewers.export(),
            list_versions: session.account.list_versions(),
            recent_changes: session.account.push_ledger.recent(),
            has_recent_fault,
            is_replay_due: !session.inbox.is_replay_complete(),
            position: router.sequencer.export_position(&session),
            state,
            rooms: session.joined_rooms(),
            room_replay: self.device_hooks.export_room_replay(&session),
        };
        if base::rpc::to_vec(&transferred).len() > RESPONSE_MAX_BYTES {
            router.end(&session, undelivered).await;
            return None;
        }

        // The exported roster version includes these changes, so the new node would not push them.
        let unpushed = session.account.unpushed_contacts();
        if !unpushed.is_empty() {
            self.resync.gaps.add(&session.jid, session.account.id, unpushed);
        }

        let transfer = OutgoingTransfer {
            session: session.clone(),
            to: node,
            undelivered,
            flushed: HashSet::new(),
            is_successor_published: false,
            is_withdrawing: false,
            moved_to: None,
        };
        self.outgoing.by_generation.lock().insert(session.generation, transfer);
        // Spawn the watchdog before the next await, so that the session ends even if this future is canceled.
        let router = router.clone();
        tokio::spawn(async move { router.transfers.watch_transfer(&router, session).await });
        // Commit the client's acks, so that those messages are not redelivered if this node fails next.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.storage.log().flush_messages()).await;
        Some(Box::new(transferred))
    }

    /// Ends the session if it is asked to close, or if the new node does not assume ownership in time.
    async fn watch_transfer(&self, router: &Arc<Router>, session: Arc<Session>) {
        let closed = async { while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll_signals(cx)).await {} };
        // A close request and a timeout are handled alike.
        let _ = tokio::time::timeout(TAKEOVER_TIMEOUT, closed).await;
        match self.outgoing.by_generation.lock().get_mut(&session.generation) {
            Some(transfer) => transfer.is_withdrawing = true,
            None => return,
        }
        if !session.has_moved() {
            // This races with the new node's compare-and-set, which fails if the withdrawal comes first.
            let peers = self.cluster_state.peers();
            peers.withdraw(session.jid.clone(), session.generation).await;
        }
        if !session.has_moved()
            && let Some(successor) = self.successor(&session)
        {
            self.start_forwarding(
                router,
                successor.node,
                session.generation,
                SessionEntry::clone(&successor),
            );
            return;
        }
        if let Some(transfer) = self.outgoing.cancel(&session) {
            router.end(&session, transfer.undelivered).await;
        }
    }

    /// Returns the session's entry on the requesting node, if that node has assumed ownership.
    fn successor(&self, session: &Session) -> Option<Arc<SessionEntry>> {
        let entry = self.cluster_state.remote_sessions.find(&session.jid)?;
        let outgoing_transfers = self.outgoing.by_generation.lock();
        outgoing_transfers
            .get(&session.generation)
            .is_some_and(|transfer| transfer.to == entry.node && entry.is_same_login(session))
            .then_some(entry)
    }

    /// Retires the local copy of a session that has moved and ended before its [`Frame::SessionMoved`] arrived. That
    /// frame is never sent if the new node timed out on a takeover that still committed.
    pub(super) fn on_entry_removed(&self, full_jid: &Jid) {
        let Some(session) = self.directory.find(full_jid) else {
            return;
        };
        let is_published = |transfer: &OutgoingTransfer| transfer.is_successor_published;
        if !self
            .outgoing
            .by_generation
            .lock()
            .get(&session.generation)
            .is_some_and(is_published)
        {
            return;
        }

        // Stop routing to the copy now, or it would divert the next login's messages. The watchdog then ends it.
        self.directory.remove(&session);
        session.retire();
        session.close(transfer_failed());
    }

    /// Handles the requesting node's notice that it now owns the session.
    pub(super) fn on_session_moved(&self, router: &Arc<Router>, node: u64, generation: u64, entry: SessionEntry) {
        if self.outgoing.session(&entry.jid, generation).is_none() {
            // The transfer was canceled. If it was completed instead, the new node ignores this frame.
            let to = Target {
                jid: entry.jid.as_str(),
                generation: entry.generation,
            };
            let frame = Frame::TransferComplete {
                to,
                is_intact: false,
                gap: None,
            };
            self.cluster_state.send(node, &frame);
            return;
        }
        // The notice implies that the new node has stopped sending to the old session.
        self.on_flushed(router, node, entry.jid.as_str(), generation);
        self.start_forwarding(router, node, generation, entry);
    }

    /// Retires a session that `node` now owns, and starts forwarding its stanzas.
    fn start_forwarding(&self, router: &Arc<Router>, node: u64, generation: u64, entry: SessionEntry) {
        let must_flush: HashSet<u64> = self.cluster_state.peers().nodes().into_iter().collect();
        let (session, is_published) = {
            let mut outgoing_transfers = self.outgoing.by_generation.lock();
            let Some(transfer) = outgoing_transfers.get_mut(&generation) else {
                return;
            };
            if transfer.session.jid != entry.jid || transfer.to != node || transfer.moved_to.is_some() {
                return;
            }
            self.resync.moves.on_departure(
                &entry.jid,
                storage::AccountId::new(entry.account),
                &must_flush - &transfer.flushed,
            );
            transfer.moved_to = Some(TransferDestination {
                generation: entry.generation,
                must_flush,
                has_local_senders: true,
            });
            (transfer.session.clone(), transfer.is_successor_published)
        };

        // Add the new entry before removing the local session, so that a lookup always finds one of them.
        // The entry of a later login must stay.
        let is_known = self
            .cluster_state
            .remote_sessions
            .find(&entry.jid)
            .is_some_and(|existing| existing.is_same(&entry) || existing.bound_at > entry.bound_at);
        if !is_known && !is_published {
            // The frame does not carry this flag.
            let is_invisible = session.is_invisible();
            self.cluster_state
                .remote_sessions
                .put_moved(SessionEntry { is_invisible, ..entry }, session.entry());
        }

        // A sender that has already found the old session must not see it unavailable or closed. It would not look
        // again, provided that another device accepts the message.
        session.set_moved();
        self.directory.remove(&session);
        self.cluster_state
            .remote_sessions
            .wait_for_senders(session.jid.bare_str());
        session.retire();
        if let Some(transfer) = self.outgoing.by_generation.lock().get_mut(&generation)
            && let Some(moved_to) = &mut transfer.moved_to
        {
            moved_to.has_local_senders = false;
        }

        self.device_hooks.moved_away(router, &session);
        let late_viewers = session.viewers.finish_export();
        if !late_viewers.is_empty() {
            self.resync.gaps.add(&session.jid, session.account.id, late_viewers);
        }
        if !self.forward_queued(router, &session, false) {
            let router = router.clone();
            tokio::spawn(async move {
                router.transfers.collect_flush_notices(&router, &session).await;
            });
        }
    }

    /// Handles the loss of nodes that sessions were moving to. `lost` holds the sessions that those nodes had
    /// published.
    pub(super) fn on_transfer_targets_gone(
        &self,
        router: &Arc<Router>,
        lost: &[Arc<SessionEntry>],
        is_gone: impl Fn(u64) -> bool,
    ) {
        let mut moved = Vec::new();
        {
            let mut outgoing_transfers = self.outgoing.by_generation.lock();
            for transfer in outgoing_transfers.values_mut().filter(|transfer| is_gone(transfer.to)) {
                let session = &transfer.session;
                if let Some(entry) = lost
                    .iter()
                    .find(|entry| entry.jid == session.jid && entry.node == transfer.to)
                {
                    transfer.moved_to.get_or_insert(TransferDestination {
                        generation: entry.generation,
                        must_flush: HashSet::new(),
                        has_local_senders: false,
                    });
                }
                match transfer.moved_to {
                    Some(_) => moved.push(session.clone()),
                    // The session never moved. This node still owns it, but its stream is already detached.
                    None => session.close(transfer_failed()),
                }
            }
        }
        for session in moved {
            self.directory.remove(&session);
            session.retire();
            self.device_hooks.moved_away(router, &session);
            self.forward_queued(router, &session, true);
        }
    }
}

pub(super) fn transfer_failed() -> StreamError {
    StreamError::with_text(
        StreamCondition::InternalServerError,
        "the session could not be moved between nodes",
    )
}
