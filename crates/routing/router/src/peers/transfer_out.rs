//! Session transfer on the old node (see `transfer`). If the new node does not take the session over, the old node ends
//! it.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{Jid, StreamCondition, StreamError};

use super::{
    SessionEntry, frame,
    transfer::{DetachResult, DetachedStream, TransferReply, TransferredSession},
};
use crate::{Delivery, InboxEvent, Router, Session, Transfers};

/// Timeout for the new node to take the session over. Longer than that node's own timeout, so it expires only if the
/// node has failed.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a node to take a sleeping session. Otherwise the session waits in the database until this node is gone.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for other nodes to report that they send nothing more. Stanzas of a slower node may be overtaken by later
/// ones.
const FLUSH_NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for writing the client's acknowledgements to the database.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum size of an answer, which every link accepts.
const ANSWER_MAX_BYTES: usize = 1000 * 1024;

/// Sessions that move to other nodes, by generation. A full JID can be in here twice: its session may leave again while
/// stanzas of the first transfer are still forwarded.
#[derive(Default)]
pub(crate) struct OutgoingTransfers {
    pub(super) by_generation: Mutex<HashMap<u64, OutgoingTransfer>>,
    /// Has one additional reference for each answer that is being prepared. Such a session belongs to no stream, and is
    /// not in `by_generation` yet.
    pending_answers: Arc<()>,
}

pub(super) struct OutgoingTransfer {
    session: Arc<Session>,
    /// Node that asked for the session.
    pub(super) to: u64,
    /// Stanzas that the client has not acknowledged. They come before those in the inbox.
    pub(super) undelivered: VecDeque<Delivery>,
    /// Nodes that send nothing more to the session here.
    pub(super) flushed: HashSet<u64>,
    /// The replicated directory has reported the new entry, and is more recent than the new node's notice from then on.
    is_successor_published: bool,
    /// Set when the new node has taken the session over.
    pub(super) moved_to: Option<MovedTo>,
}

#[derive(Clone)]
pub(super) struct MovedTo {
    /// Generation of the session on the new node.
    pub(super) generation: u64,
    /// Nodes that must report that they send nothing more.
    pub(super) must_flush: HashSet<u64>,
}

impl OutgoingTransfers {
    /// Session that is being transferred, or has moved while stanzas for it may still arrive.
    pub(super) fn session(&self, full: &Jid, generation: u64) -> Option<Arc<Session>> {
        let outgoing_transfers = self.by_generation.lock();
        let transfer = outgoing_transfers.get(&generation)?;
        (transfer.session.jid == *full).then(|| transfer.session.clone())
    }

    /// Records that the replicated directory places the full JID of a local session on `node`.
    pub(super) fn on_published(&self, session: &Session, node: u64) {
        if let Some(transfer) = self.by_generation.lock().get_mut(&session.generation) {
            transfer.is_successor_published |= transfer.to == node;
        }
    }

    /// Removes and returns the transfer of a session that has not moved.
    fn cancel(&self, session: &Session) -> Option<OutgoingTransfer> {
        let mut outgoing_transfers = self.by_generation.lock();
        let has_not_moved = |transfer: &OutgoingTransfer| transfer.moved_to.is_none();
        outgoing_transfers
            .get(&session.generation)
            .is_some_and(has_not_moved)
            .then(|| outgoing_transfers.remove(&session.generation))?
    }
}

impl Transfers {
    /// Whether the session of a full JID is being transferred to another node.
    #[must_use]
    pub fn is_transferring(&self, full: &Jid) -> bool {
        let outgoing_transfers = self.outgoing.by_generation.lock();
        outgoing_transfers
            .values()
            .any(|transfer| transfer.session.jid == *full)
    }

    /// Whether a session is being transferred, or stanzas are still forwarded to one that has moved.
    #[must_use]
    pub fn has_pending_transfers(&self) -> bool {
        let outgoing_transfers = &self.outgoing;
        // This order matters: a session is added to the map before its pending answer is finished.
        Arc::strong_count(&outgoing_transfers.pending_answers) > 1
            || !outgoing_transfers.by_generation.lock().is_empty()
    }

    /// Answers a node whose client wants to resume a stream that may be here.
    pub(super) async fn answer_take_session(&self, router: &Arc<Router>, node: u64, request: Bytes) -> TransferReply {
        let Some(streams) = self.streams().filter(|_| self.cluster_state.is_active()) else {
            return TransferReply::Unknown;
        };
        let _answer = Arc::clone(&self.outgoing.pending_answers);
        match streams.detach(request).await {
            DetachResult::Unknown => TransferReply::Unknown,
            DetachResult::Refused(words) => TransferReply::Refused(words),
            DetachResult::Stream(stream) => {
                let session = self.start_transfer(router, node, stream).await;
                session.map_or(TransferReply::Unknown, TransferReply::Session)
            }
        }
    }

    /// Asks another node to take over a sleeping session. `state` is its record. Returns false if the session is still here.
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
        let answers = peers.call(vec![node], &frame::TakeSleeping(offer), OFFER_TIMEOUT).await;
        let is_taken = matches!(answers.first(), Some((_, Ok(true))));
        is_taken || self.outgoing.cancel(session).is_none()
    }

    /// Starts the transfer and returns the state of the session. Returns `None` if that is too large, for
    /// example with directed presence to many very long addresses. The session then ends.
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
        let transferred = TransferredSession {
            entry: session.entry(),
            snapshot: session.snapshot(),
            is_replay_due: !session.inbox.has_all_stored(),
            state,
            rooms: session.entered_rooms(),
        };
        if base::rpc::to_vec(&transferred).len() > ANSWER_MAX_BYTES {
            router.end(&session, undelivered).await;
            return None;
        }
        let transfer = OutgoingTransfer {
            session: session.clone(),
            to: node,
            undelivered,
            flushed: HashSet::new(),
            is_successor_published: false,
            moved_to: None,
        };
        self.outgoing.by_generation.lock().insert(session.generation, transfer);
        // Started before anything waits, so that the session also ends if this answer is cancelled.
        let router = router.clone();
        tokio::spawn(async move { router.transfers.watch_transfer(&router, session).await });
        // If this node fails next, the log must not send again what the client has acknowledged.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.storage.log().flush_messages()).await;
        Some(Box::new(transferred))
    }

    /// Ends the session if the new node does not take it over in time, or if the session was told to close.
    async fn watch_transfer(&self, router: &Arc<Router>, session: Arc<Session>) {
        let closed = async { while let InboxEvent::Stanzas = poll_fn(|cx| session.inbox.poll_signals(cx)).await {} };
        // In both cases the transfer is checked now.
        let _ = tokio::time::timeout(TAKEOVER_TIMEOUT, closed).await;
        if self.outgoing.session(&session.jid, session.generation).is_none() {
            return;
        }
        // If this comes before the new node's compare-and-set, that fails.
        let peers = self.cluster_state.peers();
        peers.withdraw(session.jid.clone(), session.generation).await;
        if let Some(successor) = self.successor(&session) {
            self.on_session_moved(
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

    /// Entry of the session on the node that asked for it, if that has taken it over.
    fn successor(&self, session: &Session) -> Option<Arc<SessionEntry>> {
        let entry = self.cluster_state.remote_sessions.find(&session.jid)?;
        let outgoing_transfers = self.outgoing.by_generation.lock();
        outgoing_transfers
            .get(&session.generation)
            .is_some_and(|transfer| transfer.to == entry.node)
            .then_some(entry)
    }

    /// Handles the takeover of a session by the node that asked for it.
    pub(super) fn on_session_moved(&self, router: &Arc<Router>, node: u64, generation: u64, entry: SessionEntry) {
        let must_flush: HashSet<u64> = self.cluster_state.peers().nodes().into_iter().collect();
        let (session, is_published) = {
            let mut outgoing_transfers = self.outgoing.by_generation.lock();
            let Some(transfer) = outgoing_transfers.get_mut(&generation) else {
                return;
            };
            if transfer.session.jid != entry.jid || transfer.to != node || transfer.moved_to.is_some() {
                return;
            }
            // The new node has sent nothing to the old session since this notice.
            transfer.flushed.insert(node);
            transfer.moved_to = Some(MovedTo {
                generation: entry.generation,
                must_flush,
            });
            (transfer.session.clone(), transfer.is_successor_published)
        };
        // The new entry is added before the session is removed here, so that a lookup always finds one of them.
        let is_known = self
            .cluster_state
            .remote_sessions
            .find(&entry.jid)
            .is_some_and(|known| known.is_same(&entry));
        if !is_known && !is_published {
            // The frame does not carry this flag.
            let is_invisible = session.is_invisible();
            self.cluster_state
                .remote_sessions
                .put(SessionEntry { is_invisible, ..entry });
        }
        // This order matters: a sender that still has the session finds it retired, looks again, and must find only the
        // new entry.
        self.directory.remove(&session);
        session.retire();
        self.device_hooks.moved_away(router, &session);
        if !self.transfer_waiting(router, &session, false) {
            let router = router.clone();
            tokio::spawn(async move {
                tokio::time::sleep(FLUSH_NOTICE_TIMEOUT).await;
                router.transfers.stop_waiting_for_flush(&router, &session);
            });
        }
    }

    /// Handles the loss of nodes to which sessions were moving. `lost` are their published sessions.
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
                    transfer.moved_to.get_or_insert(MovedTo {
                        generation: entry.generation,
                        must_flush: HashSet::new(),
                    });
                }
                match transfer.moved_to {
                    Some(_) => moved.push(session.clone()),
                    // The session has not moved. It still belongs to this node, but its client has no connection.
                    None => session.close(transfer_failed()),
                }
            }
        }
        for session in moved {
            self.directory.remove(&session);
            session.retire();
            self.device_hooks.moved_away(router, &session);
            self.transfer_waiting(router, &session, true);
        }
    }
}

fn transfer_failed() -> StreamError {
    StreamError::with_text(
        StreamCondition::InternalServerError,
        "the node that was to continue the stream has failed",
    )
}
