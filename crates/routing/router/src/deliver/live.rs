//! Delivers messages to live sessions, first writing them to the message log if they could be lost in transit.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. From the
//! time a row is queued for a session until the client acknowledges it, the row is marked as *in flight*, which keeps
//! it from also being delivered as an offline message (see `in_flight`).

use std::sync::Arc;

use protocol::{Jid, Stanza, StanzaError, xep::carbons::Carbon};
use storage::{LogDirection, LogId};

use super::{
    MessageDelivery,
    deduplication::is_relayed_by_room,
    recipients::{Recipients, Route},
};
use crate::{
    Account, Delivery, FilterResult, Router, RoutingState, Session, SessionEntry, Step, Turn,
    carbons::CarbonRecipients,
    message_rules::should_store,
    message_store::{self, Commit},
    peers::Entries,
};

/// Result of a delivery attempt.
pub(super) enum DeliveryOutcome {
    /// The message was queued for at least one session, or dropped.
    Done,
    /// No session accepted the message, but it is stored as this row.
    StoredOnly(LogId),
    /// Offline storage has accepted the message.
    Offline,
    /// The message was neither accepted nor stored. The caller can still access it in `RoutingState::stanza`.
    Undelivered,
}

/// A message ID issued by the log, and whether a row is stored under it.
#[derive(Clone, Copy)]
struct MessageId {
    id: LogId,
    is_stored: bool,
    /// Whether the ID is known to follow all of the account's earlier messages without a gap.
    is_in_order: bool,
}

impl MessageId {
    fn row(self) -> Option<LogId> {
        self.is_stored.then_some(self.id)
    }

    fn delivery(self, stanza: Stanza) -> Delivery {
        match self.is_stored {
            true => Delivery::stored(stanza, self.id),
            false => Delivery::storable(stanza, self.id),
        }
    }
}

impl MessageDelivery {
    /// Delivers a message to live sessions, storing it first if it could be lost in transit. The row ID is added as the
    /// stanza ID before any session receives the message.
    pub(super) fn deliver_live(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &Arc<Account>,
        to: &Jid,
        mut recipients: Recipients,
    ) -> Result<DeliveryOutcome, StanzaError> {
        let can_store = !account.is_anonymous && should_store(&flow.stanza);
        if !can_store {
            match recipients.retain_admitted(router, &flow.stanza) {
                FilterResult::Continue => {}
                FilterResult::Drop => return Ok(DeliveryOutcome::Done),
                FilterResult::Reject(error) => return Err(error),
            }
        }

        let bytes = flow.stanza.size();
        let is_congested = |session: &Arc<Session>| self.admission.is_congested_for(session, &flow.stanza, bytes);
        let is_archived = can_store
            && self
                .message_log
                .is_archived(account, &flow.stanza, LogDirection::Received);
        let expects_ack =
            flow.seq.is_some() || flow.held_id.is_some() || flow.turn.as_ref().is_some_and(Turn::is_submitted);
        let id = self.storage.log().next_id();
        let id = MessageId {
            id,
            is_in_order: flow.confirm_turn(router, account),
            is_stored: is_archived
                || can_store
                    && (recipients.needs_storage(expects_ack)
                        || flow.fingerprint.is_some() && is_relayed_by_room(&flow.stanza)
                        || recipients.local.iter().any(is_congested)),
        };
        let needs_event = std::mem::take(&mut flow.needs_sent_event);
        let event = needs_event
            .then(|| self.message_events.sent_event(&flow.stanza, id.id, id.row()))
            .flatten();

        if let Some(row) = id.row() {
            let sessions = recipients.generations();
            let nodes = recipients.nodes();
            account.in_flight().start_and_store(row, &sessions, nodes, bytes, || {
                let commit = Commit::new(flow, event);
                self.message_log
                    .append(router, account, row, &flow.stanza, is_archived, commit)
            })?;
            if !self.cluster_state.is_standalone() && !account.in_flight().contains(row) {
                account
                    .parked_rows
                    .add(row, &self.session_table.remote_entries(&account.jid));
            }
            message_store::add_stanza_id(account, &mut flow.stanza, row);
            self.duplicates.add_first(flow, row, recipients.jids());
            self.tracer
                .trace_flow(flow, if is_archived { Step::Archived } else { Step::Stored });
        } else {
            self.message_events.publish_unstored(flow, event)?;
        }
        self.message_log.throttle_sender(flow);

        let accepted = self.send_to_recipients(router, flow, account, id, &recipients);
        if is_archived && id.is_in_order && recipients.has_bystanders {
            self.forwarder
                .announce_position(&account.jid, id.id, &recipients.nodes());
        }
        if accepted.by_recipient {
            return Ok(DeliveryOutcome::Done);
        }

        // Every recipient has just ended or moved to another node. Look up the route again to find those that moved.
        if !self.cluster_state.is_standalone()
            && let Route::Sessions(mut recipients) = self.find_route(flow, to)
        {
            if accepted.by_carbon {
                recipients.carbons = CarbonRecipients::default();
            }
            if let Some(row) = id.row() {
                let sessions = recipients.generations();
                let nodes = recipients.nodes();
                match accepted.by_carbon {
                    true => account.in_flight().add_holders(row, &sessions, &nodes),
                    false => account.in_flight().start(row, &sessions, nodes, bytes),
                }
            }
            if self
                .send_to_recipients(router, flow, account, id, &recipients)
                .by_recipient
            {
                return Ok(DeliveryOutcome::Done);
            }
        }
        if accepted.by_carbon {
            return Ok(DeliveryOutcome::Done);
        }
        Ok(id
            .row()
            .map_or(DeliveryOutcome::Undelivered, DeliveryOutcome::StoredOnly))
    }

    /// Handles a message that arrives once per device, such as a private message from a room (see `deduplication`). If
    /// an earlier copy is already stored, delivers this one to the addressed session only, reusing the same row.
    /// Returns `false` if the message is not such a duplicate.
    pub(super) fn deliver_duplicate(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &Account,
        to: &Jid,
    ) -> bool {
        let now = || self.storage.log().next_id().timestamp();
        let duplicate = (flow.fingerprint).and_then(|fingerprint| self.duplicates.add_copy(fingerprint, to, now()));
        let Some(duplicate) = duplicate else { return false };
        let _guard = self.cluster_state.routing_guard(to.bare_str());
        let Route::Sessions(mut recipients) = self.find_route(flow, to) else {
            return true;
        };
        if duplicate.is_delivered || recipients.jids().all(|jid| jid != to) {
            return true;
        }

        recipients.carbons = CarbonRecipients::default();
        let row = duplicate.row;
        let sessions = recipients.generations();
        account.in_flight().add_holders(row, &sessions, &recipients.nodes());
        message_store::add_stanza_id(account, &mut flow.stanza, row);
        let id = MessageId {
            id: row,
            is_stored: true,
            is_in_order: true,
        };
        if !self
            .send_to_recipients(router, flow, account, id, &recipients)
            .by_recipient
        {
            for session in &recipients.local {
                self.forwarder.unlock_messages(session, &[row]);
            }
        }
        true
    }

    /// Sends a message to its recipients. Its row, if any, must already be marked as in flight to them.
    ///
    /// If no recipient accepts the message, the stanza is left in `flow`. If no session accepts a carbon either, the
    /// row also stays marked as in flight to the last local recipient, until the caller retries or releases it.
    fn send_to_recipients(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &Account,
        id: MessageId,
        recipients: &Recipients,
    ) -> Acceptance {
        let mut accepted = self.send_to_remote(account, flow, id.row(), recipients);
        let trace = flow.trace;
        let release_message = |session: &Session| {
            if let Some(row) = id.row() {
                self.forwarder.unlock_messages(session, &[row]);
            }
        };
        let push = |flow: &mut RoutingState<'_>, session: &Arc<Session>, stanza| {
            let delivery = self
                .admission
                .mark_stranger(session, self.tracer.with_trace(session, id.delivery(stanza), trace));
            if id.is_in_order
                && let Some(row) = id.row()
            {
                session.position.receive(row);
            }
            let queued = router.enqueue_with_hooks(session, delivery, |delivery| session.inbox.push_remote(delivery));
            queued.inspect(|()| flow.record_reached(&session.jid))
        };

        if !recipients.carbons.local.is_empty() {
            let copy = Carbon::Received.wrap(&flow.stanza, &account.jid);
            for session in &recipients.carbons.local {
                match push(flow, session, copy.clone().to(session.jid.clone())) {
                    Ok(()) => accepted.by_carbon = true,
                    Err(_) => release_message(session),
                }
            }
        }

        let Some((last, others)) = recipients.local.split_last() else {
            return accepted;
        };
        for session in others {
            let stanza = flow.stanza.clone();
            match push(flow, session, stanza) {
                Ok(()) => accepted.by_recipient = true,
                Err(_) => release_message(session),
            }
        }
        let stanza = flow.take_stanza();
        match push(flow, last, stanza) {
            Ok(()) => accepted.by_recipient = true,
            Err(rejected) => {
                if accepted.is_any() {
                    release_message(last);
                }
                flow.stanza = *rejected.into_delivery().stanza;
            }
        }
        accepted
    }

    /// Sends a message once to each node that has recipients.
    fn send_to_remote(
        &self,
        account: &Account,
        flow: &mut RoutingState<'_>,
        log_id: Option<LogId>,
        recipients: &Recipients,
    ) -> Acceptance {
        let mut accepted = Acceptance::default();
        for node in recipients.nodes() {
            let to = entries_on_node(&recipients.remote, node);
            let carbons = entries_on_node(&recipients.carbons.remote, node);
            let preceding_log_id = account.preceding_row(to).max(account.preceding_row(carbons));
            if self
                .forwarder
                .send_to_node(flow, log_id, preceding_log_id, node, to, carbons)
            {
                accepted.by_recipient |= !to.is_empty();
                accepted.by_carbon |= !carbons.is_empty();
                to.iter()
                    .chain(carbons)
                    .for_each(|entry| flow.record_reached(&entry.jid));
            } else if let Some(id) = log_id {
                // Generation 0 means that the row was forwarded normally, rather than as part of a session transfer.
                account.in_flight().release_remote(id, node, 0);
            }
        }
        accepted
    }
}

/// The kinds of sessions that accepted a message.
#[derive(Clone, Copy, Default)]
struct Acceptance {
    /// At least one session accepted the original.
    by_recipient: bool,
    /// At least one session accepted a carbon.
    by_carbon: bool,
}

impl Acceptance {
    fn is_any(self) -> bool {
        self.by_recipient || self.by_carbon
    }
}

/// Returns the entries that belong to `node`. `entries` must be sorted by node.
fn entries_on_node(entries: &Entries, node: u64) -> &[Arc<SessionEntry>] {
    let first = entries.partition_point(|entry| entry.node < node);
    let end = entries.partition_point(|entry| entry.node <= node);
    &entries[first..end]
}
