//! Forwards queued and late stanzas to a transferred session's new node, in order, until no more can arrive.
//!
//! This runs on the session's old node. Each peer sends a *flush notice* once it has seen the move and stopped sending
//! stanzas here, and the transfer is complete when all notices have arrived. See `transfer` for the protocol.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::Jid;
use storage::LogId;
use tokio::time::{Instant, sleep};

use super::frame::{self, Frame, MessageOutcome, RequestFlushNotice, Target};
use crate::{Account, InboxEntry, Router, Session, SessionEntry, SessionTransfers, inbox};

/// Time after which either node abandons a transfer. Far longer than the cluster takes to expel a silent node.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between requests for missing flush notices.
const REMINDER_INTERVAL: Duration = Duration::from_secs(1);

impl SessionTransfers {
    /// Records that `node` will send no more stanzas here for a transferred session.
    pub(super) fn on_flushed(&self, router: &Arc<Router>, node: u64, full_jid: &str, generation: u64) {
        let Ok(full_jid) = full_jid.parse::<Jid>() else { return };
        let Some(session) = self.outgoing.session(&full_jid, generation) else {
            return;
        };
        if let Some(transfer) = self.outgoing.by_generation.lock().get_mut(&generation) {
            transfer.flushed.insert(node);
        }
        self.forward_queued(router, &session, false);
    }

    /// Requests missing flush notices until the transfer completes or times out. A peer sends none unprompted if it
    /// never saw the move, for example because it joined later or caught up from a snapshot.
    pub(super) async fn collect_flush_notices(&self, router: &Arc<Router>, session: &Session) {
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let request = RequestFlushNotice(session.entry());
        loop {
            sleep(REMINDER_INTERVAL).await;
            let peers = self.cluster_state.peers();
            let missing = self.outgoing.missing_notices(session, &peers.nodes());
            if self.forward_queued(router, session, Instant::now() >= deadline) {
                return;
            }
            // Until the move to this node is complete, a peer may not even have started sending here.
            if !self.incoming.contains(session) {
                peers.call(missing, &request, REMINDER_INTERVAL).await;
            }
        }
    }

    /// Sends a flush notice unless this node still routes to `old_entry`, and returns whether it did.
    pub(super) fn on_flush_notice_requested(&self, old_entry: &SessionEntry) -> bool {
        let current = self.cluster_state.remote_sessions.find(&old_entry.jid);
        let is_flushed = current.is_none_or(|entry| !entry.is_same(old_entry));
        if is_flushed {
            self.forwarder.send_flushed(old_entry);
        }
        is_flushed
    }

    /// Forwards all queued stanzas to the new node if the session has moved. Returns `true` once the transfer is
    /// complete. Setting `is_complete` forces completion without waiting for peers, which fails the resumption.
    pub(super) fn forward_queued(&self, router: &Arc<Router>, session: &Session, is_complete: bool) -> bool {
        let mut outgoing_transfers = self.outgoing.by_generation.lock();
        let Some(transfer) = outgoing_transfers.get_mut(&session.generation) else {
            return true;
        };
        let Some(moved_to) = transfer.moved_to.clone() else {
            return false;
        };
        if moved_to.has_local_senders && !is_complete {
            return false;
        }
        let is_flushed = moved_to.must_flush.is_subset(&transfer.flushed)
            && !moved_to.has_local_senders
            && !self.incoming.contains(session);
        let is_complete = is_complete || is_flushed;
        // A closed inbox may have rejected stanzas.
        let is_intact = is_flushed && !session.inbox.is_closed();
        // Read this before emptying the inbox, to which a concurrent fill adds the missed messages.
        let gap = router.sequencer.gap_risk(session);
        let to = transfer.to;
        let undelivered = std::mem::take(&mut transfer.undelivered);

        // Messages held for a replay must also be held on the new node.
        let (queued, mut held) = if is_complete {
            session.inbox.close_and_take_parts()
        } else {
            session.inbox.take_queued_and_held()
        };
        let mut queued: VecDeque<_> = undelivered.into_iter().map(InboxEntry::Stanza).chain(queued).collect();
        queued.retain(|entry| !self.send_transferred(session, to, moved_to.generation, entry, false));
        held.retain(|entry| !self.send_transferred(session, to, moved_to.generation, entry, true));
        queued.append(&mut held);
        if is_complete {
            outgoing_transfers.remove(&session.generation);
            let is_intact = is_intact && self.send_gaps(session, to);
            if is_intact {
                self.send_open_queries(session, to, moved_to.generation);
            }
            let frame = Frame::TransferComplete {
                to: target(session, moved_to.generation),
                is_intact: is_intact && queued.is_empty(),
                gap,
            };
            self.cluster_state.send(to, &frame);
            session.set_ended(router);
        }
        drop(outgoing_transfers);

        if is_complete {
            // A replay may have linked a row after its carbon was forwarded.
            self.forwarder
                .unlock_messages(session, &session.rows_linked_to_carbons());
        }
        if !queued.is_empty() {
            let router = router.clone();
            let account = session.account.clone();
            let jid = session.jid.clone();
            let destination = (to, moved_to.generation);
            self.cluster_state.spawn(async move {
                router
                    .transfers
                    .return_untransferred(&router, &account, &jid, destination, queued)
                    .await;
            });
        }
        is_complete
    }

    /// Forwards the session's resync gaps. They precede `TransferComplete`, so losing them fails the resumption.
    /// Returns whether the link accepted all of them.
    fn send_gaps(&self, session: &Session, to: u64) -> bool {
        let gaps = &self.resync.gaps;
        let unfilled = gaps.take_for_transfer(session);
        gaps.forward(&self.cluster_state, to, &session.jid, session.account.id, unfilled)
    }

    fn send_open_queries(&self, session: &Session, node: u64, generation: u64) {
        let queries = session.inbox.export_queries();
        if !queries.is_empty() {
            let to = target(session, generation);
            self.cluster_state.send(node, &Frame::OpenQueries { to, queries });
        }
    }

    /// Forwards one entry, returning `false` if the new node is dead. For a row reference, the new node reads the
    /// message from the log.
    fn send_transferred(&self, session: &Session, to: u64, generation: u64, entry: &InboxEntry, is_held: bool) -> bool {
        let linked_row = || entry.stanza_id().filter(|id| session.is_linked_to_carbon(*id));
        let row = entry.log_id().or_else(linked_row);
        if let Some(row) = row {
            let in_flight = session.account.in_flight();
            in_flight.transfer(row, session.generation, &session.jid, to, generation);
        }
        let stanza = match entry {
            InboxEntry::Stanza(delivery) => frame::encode_stanza(&delivery.stanza),
            InboxEntry::Spilled(_) => Vec::new(),
        };
        let frame = Frame::Transferred {
            to: target(session, generation),
            log_id: row.map(LogId::raw),
            stanza_id: entry.stanza_id(),
            is_held,
            stanza: &stanza,
        };
        let is_sent = self.cluster_state.peers().send(to, frame::encode(&frame)).is_ok();
        if !is_sent
            && entry.log_id().is_none()
            && let Some(row) = row
        {
            // `return_untransferred` only releases the rows that the entries themselves name.
            session.account.in_flight().release_remote(row, to, generation);
        }
        is_sent
    }

    /// Handles entries that could not be forwarded to the given `(node, generation)`. Rows are released and replayed,
    /// and other stanzas are rerouted.
    async fn return_untransferred(
        &self,
        router: &Arc<Router>,
        account: &Account,
        session: &Jid,
        destination: (u64, u64),
        queued: VecDeque<InboxEntry>,
    ) {
        let (rows, unstored) = inbox::partition_stored(queued);
        for row in rows {
            let origins = account.in_flight().release_remote(row, destination.0, destination.1);
            self.forwarder
                .notify_released(account, &origins.unwrap_or_default(), row, MessageOutcome::GivenBack);
        }
        for stanza in unstored {
            router.reroute(stanza, &[session.as_str()], 0).await;
        }
        self.replayer.trigger_replay(router, account).await;
    }
}

fn target(session: &Session, generation: u64) -> Target<'_> {
    Target {
        jid: session.jid.as_str(),
        generation,
    }
}
