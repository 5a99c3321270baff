//! The new node's side of a session transfer (see `transfer`): requests the session, assumes ownership, and keeps its
//! stanzas in order.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{collections::HashMap, future::poll_fn, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use protocol::Jid;

use super::{
    PublishError, SessionEntry,
    frame::{self, Frame, MessageOutcome, TakeSession, Target},
    transfer::{TransferError, TransferReply, TransferredSession},
    transfer_backlog::TRANSFER_TIMEOUT,
    transfer_out::transfer_failed,
};
use crate::{
    Account, ClientInfo, Gap, Inbox, InboxEntry, Router, Session, SessionTransfers,
    inbox::{self, RemainingMessages},
    presence::is_from_room,
    sequencer::{GapRisk, open_gap},
};

/// Time allowed for peers to report whether they have the session, after which the client has to bind a new resource.
/// Must exceed the time that the old node may take to detach the stream and flush its log.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for a session's full JID to become free on this node, if the session moves back here before its
/// transfer away has finished.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(2);
const DEPARTURE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Sessions that have moved here but whose old node is still forwarding stanzas. Keyed by local generation.
#[derive(Default)]
pub(crate) struct IncomingTransfers(Mutex<HashMap<u64, IncomingTransfer>>);

struct IncomingTransfer {
    /// The old node.
    from: u64,
    session: Arc<Session>,
    /// Whether the client's stream moves with the session, in which case no stanza may be missing.
    has_stream: bool,
}

impl IncomingTransfers {
    /// Returns whether the old node may still forward stanzas to this session.
    pub(super) fn contains(&self, session: &Session) -> bool {
        self.0.lock().contains_key(&session.generation)
    }

    /// Marks a transfer as complete and returns its session, or `None` if it was already complete.
    fn take(&self, generation: u64, is_intact: bool) -> Option<Arc<Session>> {
        let mut incoming_transfers = self.0.lock();
        let transfer = incoming_transfers.remove(&generation)?;
        // Close the session under the lock, so that a failed transfer never appears to have succeeded.
        if transfer.has_stream && !is_intact {
            transfer.session.inbox.close(transfer_failed());
        }
        Some(transfer.session)
    }
}

impl SessionTransfers {
    /// Transfers a session from a peer because its client is resuming the stream here. `request` identifies the stream
    /// and is encoded by [`Streams`](super::Streams). Returns the session and its encoded stream state.
    ///
    /// Not cancel-safe: run this in a separate task, which must end the session if the client is gone by then.
    ///
    /// # Errors
    /// Fails if no peer has the session or its node rejects the transfer.
    pub async fn take_over_session(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        client: ClientInfo,
        request: Bytes,
    ) -> Result<(Arc<Session>, Vec<u8>), TransferError> {
        let peers = self.cluster_state.peers();
        let request = TakeSession(request);
        // Query all peers concurrently, so that an unresponsive one causes no delay.
        let nodes = peers.nodes().into_iter();
        let mut calls: FuturesUnordered<_> = nodes
            .map(|node| peers.call(vec![node], &request, REQUEST_TIMEOUT))
            .collect();
        while let Some(responses) = calls.next().await {
            for (_, response) in responses {
                match response {
                    Ok(TransferReply::Session(transferred)) => {
                        return self.install(router, account, client, *transferred, true).await;
                    }
                    Ok(TransferReply::Rejected(reason)) => return Err(TransferError::Rejected(reason)),
                    Ok(TransferReply::Unknown) | Err(_) => {}
                }
            }
        }
        Err(TransferError::Unknown)
    }

    /// Waits until the session's old node, if any, has forwarded everything. Returns `false` if the session is closed
    /// or may have missed stanzas, in which case the caller must end it instead of resuming its stream.
    ///
    /// Cancel-safe. Only the owner of the session's stream may call this, because it polls the inbox.
    pub async fn wait_until_complete(&self, session: &Session) -> bool {
        if self.incoming.contains(session) {
            while self.incoming.contains(session) && !session.inbox.is_closed() {
                poll_fn(|cx| session.inbox.poll_signals(cx)).await;
            }
            // Polling may have consumed a notification that was meant for the stream.
            session.inbox.notify();
        }
        !session.inbox.is_closed()
    }

    /// Installs a hibernating session that a peer has offered without its stream.
    pub async fn install_transferred(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        client: ClientInfo,
        transferred: TransferredSession,
    ) -> Result<(Arc<Session>, Vec<u8>), TransferError> {
        self.install(router, account, client, transferred, false).await
    }

    /// Recreates a transferred session on this node and publishes it.
    async fn install(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        client: ClientInfo,
        transferred: TransferredSession,
        has_stream: bool,
    ) -> Result<(Arc<Session>, Vec<u8>), TransferError> {
        let TransferredSession {
            entry,
            snapshot,
            viewers,
            mut list_versions,
            recent_changes,
            has_recent_fault,
            is_replay_due,
            position,
            state,
            rooms,
            room_replay,
        } = transferred;
        // The old node has already checked this, but never accept a session that belongs to another account.
        if (entry.jid.bare_str(), entry.account) != (account.jid.as_str(), account.id.get()) {
            return Err(TransferError::Unknown);
        }
        self.wait_for_departure(&entry.jid).await;

        let remaining = if is_replay_due {
            RemainingMessages::After(None)
        } else {
            RemainingMessages::Nothing
        };
        let inbox = Inbox::for_transfer(self.inbox_stanzas, remaining);
        // A resuming client requests no resource, so fall back to the session's existing one as the client ID.
        let id = if client.id.is_empty() {
            entry.jid.resource().unwrap_or_default().into()
        } else {
            client.id
        };
        let client = ClientInfo {
            id,
            bound_at: entry.bound_at,
            ..client
        };
        let generation = self.session_table.next_generation();
        let session = Session::new(
            generation,
            entry.jid.clone(),
            account.clone(),
            client,
            inbox,
            self.cluster_state.clone(),
        );
        session.restore(&entry, snapshot);
        session.viewers.import(viewers);
        self.device_hooks.moved_here(&session, rooms, room_replay);

        // The session limit does not apply, because the session already existed.
        if self.directory.insert(&session, usize::MAX).is_err() {
            return Err(TransferError::Unknown);
        }
        router.sequencer.add_transferred(router, &session, position);
        // A sender that has just missed the new session must still find the old entry.
        self.cluster_state
            .remote_sessions
            .wait_for_senders(session.jid.bare_str());
        // Recheck the login. If access was revoked while the session was in transit, both nodes may have missed it.
        self.resync.request(storage::Invalidation::Access(account.id));
        let replaced = match tokio::time::timeout(REQUEST_TIMEOUT, self.cluster_state.welcoming_peers()).await {
            Ok(peers) => peers.replace(&entry, session.entry()).await,
            // Nothing was proposed, so the session stays with its old node.
            Err(_) => Err(PublishError::Ended),
        };
        match replaced {
            Ok(()) => {
                self.announce_takeover(router, &entry, &session, has_stream);
                account.push_ledger.add_recent(recent_changes);
                self.resync.moves.on_arrival(&session.jid, session.account.id);
                if has_recent_fault || self.resync.moves.has_recent_fault() {
                    self.resync.gaps.add(&session.jid, session.account.id, [Gap::Unknown]);
                }
                let cx = router.context();
                for feature in self.features.iter() {
                    feature.session_moved(&cx, &session).await;
                }

                // This node only pushes the changes that it applies from here on, and the old node may never report
                // earlier ones.
                let current = account.list_versions();
                list_versions.retain(|version| !current.contains(version));
                if !list_versions.is_empty() {
                    self.resync.gaps.add(&session.jid, account.id, list_versions);
                }
                Ok((session, state))
            }
            Err(error) => {
                self.abort_takeover(router, &session, error).await;
                Err(TransferError::Unknown)
            }
        }
    }

    /// Waits until a session that is moving away has left the directory.
    ///
    /// RPC requests can overtake frames, so a session can move back here before this node has handled the
    /// [`Frame::SessionMoved`] for its departure. This node must still wait for that frame, because the stanzas that
    /// precede it on the link have to reach the old session first.
    async fn wait_for_departure(&self, full_jid: &Jid) {
        let departed = async {
            while self.is_transferring(full_jid) && self.directory.find(full_jid).is_some() {
                tokio::time::sleep(DEPARTURE_POLL_INTERVAL).await;
            }
        };
        // If this times out, the caller's insertion into the directory fails with a conflict.
        let _ = tokio::time::timeout(DEPARTURE_TIMEOUT, departed).await;
    }

    /// Notifies the old node that the session has moved, so that it forwards the queued stanzas.
    fn announce_takeover(
        &self,
        router: &Arc<Router>,
        old_entry: &SessionEntry,
        session: &Arc<Session>,
        has_stream: bool,
    ) {
        // Remove the old entry now, since the cluster's own notification may arrive later.
        self.cluster_state
            .remote_sessions
            .remove(&old_entry.jid, old_entry.node, old_entry.generation);
        self.cluster_state
            .remote_sessions
            .wait_for_senders(old_entry.jid.bare_str());

        let incoming = IncomingTransfer {
            from: old_entry.node,
            session: session.clone(),
            has_stream,
        };
        self.incoming.0.lock().insert(session.generation, incoming);
        let frame = Frame::SessionMoved {
            generation: old_entry.generation,
            entry: session.entry(),
        };
        let generation = session.generation;
        let peers = self.cluster_state.peers();
        if !peers.nodes().contains(&old_entry.node) || peers.send(old_entry.node, frame::encode(&frame)).is_err() {
            return self.finish_transfer(router, generation, false);
        }

        let router = Arc::downgrade(router);
        tokio::spawn(async move {
            tokio::time::sleep(TRANSFER_TIMEOUT).await;
            if let Some(router) = router.upgrade() {
                router.transfers.finish_transfer(&router, generation, false);
            }
        });
    }

    /// Removes a session whose takeover failed, and reroutes its stanzas.
    async fn abort_takeover(&self, router: &Arc<Router>, session: &Arc<Session>, error: PublishError) {
        if error == PublishError::Undecided {
            // The takeover may have succeeded, and contacts may see the session here.
            return router.end(session, [].into()).await;
        }
        self.directory.remove(session);
        session.set_ended(router);
        if session.inbox.remaining() != RemainingMessages::Nothing {
            // The account's other sessions skipped their replays while this one had one pending.
            self.replayer.spawn_replay(router, session.account.clone());
        }
        router.reroute_queued(session, session.inbox.close_and_take(), 0).await;
    }

    /// Queues a stanza forwarded by the old node. If `is_held` is set, it waits until the stored messages are replayed.
    pub(super) async fn on_transferred(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &Target<'_>,
        entry: InboxEntry,
        is_held: bool,
    ) {
        let Ok(full_jid) = to.jid.parse::<Jid>() else { return };
        let Some(session) = self.find_session(to.generation, &full_jid) else {
            return self.return_transferred(router, node, to, &full_jid, entry).await;
        };
        if let Some(id) = entry.stanza_id() {
            self.storage.log().observe(id);
            session.position.receive_transferred(id);
        }
        if let Some(row) = entry.log_id() {
            let in_flight = session.account.in_flight();
            if in_flight.receive_transferred(row, &full_jid, node, to.generation) {
                self.forwarder.notify_released(
                    &session.account,
                    &[(node, to.generation)],
                    row,
                    MessageOutcome::MovedBack,
                );
            }
        }
        if let InboxEntry::Stanza(delivery) = &entry {
            self.device_hooks.stanza_transferred(&session, &delivery.stanza);
            if is_from_room(&delivery.stanza) {
                self.device_hooks
                    .presence_transferred(router, &session, &delivery.stanza);
            }
        }
        if let Err(rejected) = session.inbox.push_transferred(entry, is_held) {
            router.reroute_queued(&session, [rejected], 1).await;
        }
    }

    /// Handles a forwarded stanza whose session has ended. Its row is given back to the old node, or the stanza is
    /// rerouted if it has no row.
    async fn return_transferred(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &Target<'_>,
        full_jid: &Jid,
        entry: InboxEntry,
    ) {
        let (rows, unstored) = inbox::partition_stored([entry]);
        for row in rows {
            self.forwarder.return_row(node, to.generation, full_jid, row);
        }
        for stanza in unstored {
            router.reroute(stanza, &[to.jid], 1).await;
        }
    }

    /// Takes over the archive queries that were still unanswered on the old node.
    pub(super) fn on_open_queries(&self, to: &Target<'_>, queries: Vec<inbox::OpenQuery>) {
        let Ok(full_jid) = to.jid.parse::<Jid>() else { return };
        if let Some(session) = self.find_session(to.generation, &full_jid) {
            session.inbox.import_queries(queries);
        }
    }

    /// Handles the old node's notice that it will forward nothing more.
    pub(super) fn on_complete(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &Target<'_>,
        is_intact: bool,
        gap: Option<GapRisk>,
    ) {
        let comes_from = |transfer: &IncomingTransfer| transfer.from == node && transfer.session.jid.as_str() == to.jid;
        let session = match self.incoming.0.lock().get(&to.generation) {
            Some(transfer) if comes_from(transfer) => transfer.session.clone(),
            _ => return,
        };
        // This node's own link to a failed sequencer says nothing about what the old node has missed. Open the gap
        // first, so that it starts at the transferred position and holds back the deferred messages.
        if let Some(risk) = gap {
            open_gap(router, &session, risk);
        }
        self.finish_transfer(router, to.generation, is_intact);
    }

    /// Releases the stanzas deferred during the transfer, forwarding them if the session has since moved to a third
    /// node. Then replays any rows that the old node did not forward. Resumption fails unless `is_intact` is set.
    fn finish_transfer(&self, router: &Arc<Router>, generation: u64, is_intact: bool) {
        let Some(session) = self.incoming.take(generation, is_intact) else {
            return;
        };
        self.device_hooks.transfer_finished(router, &session);
        session.inbox.release_direct();
        session.inbox.notify();
        self.forward_queued(router, &session, false);
        self.replayer.spawn_replay(router, session.account.clone());
    }

    /// Fails the transfers whose old nodes are gone.
    pub(super) fn on_transfer_sources_gone(&self, router: &Arc<Router>, is_gone: impl Fn(u64) -> bool) {
        let incoming_transfers = self.incoming.0.lock();
        let orphans: Vec<_> = incoming_transfers
            .values()
            .filter(|transfer| is_gone(transfer.from))
            .map(|transfer| transfer.session.generation)
            .collect();
        drop(incoming_transfers);
        for generation in orphans {
            self.finish_transfer(router, generation, false);
        }
    }
}
