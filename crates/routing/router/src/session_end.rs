//! Handles disconnects and session teardown, including the stanzas that the client never received.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. When a
//! session disconnects or ends, its unacknowledged rows are *released* (see `in_flight`). They can then be *replayed*,
//! that is, delivered from the log to the account's other sessions.

use std::{collections::VecDeque, sync::Arc};

use protocol::{Condition, Kind, Stanza};

use crate::{
    Delivery, InboxEntry, Router, Session,
    inbox::{self, RemainingMessages},
    message_rules::should_store,
    peers::frame::MessageOutcome,
    resync::presence,
};

/// Number of undelivered stanzas to reroute before yielding to other tasks.
const REROUTE_BATCH_SIZE: usize = 32;

impl Router {
    /// Handles a lost connection for a session that may still be resumed. Until then, other clients may also receive
    /// its messages (see `in_flight`).
    pub fn on_disconnected(self: &Arc<Self>, session: &Session) {
        session.stats.set_connected(false);
        session.inbox.set_disconnected(true);
        self.device_hooks.disconnected(self, session);
        let account = &session.account;
        for (row, origins) in account.in_flight().disconnect(session.generation) {
            self.forwarder
                .notify_released(account, &origins, row, MessageOutcome::Disconnected);
        }
        if matches!(session.inbox.remaining(), RemainingMessages::After(_)) {
            self.replayer.spawn_replay(self, account.clone());
        }
    }

    /// Ends a session: notifies features and peers, releases the resource, and gives undelivered messages back to the
    /// log. Called once, by the session's own task.
    ///
    /// On a fenced node, this returns immediately and the teardown runs once the node is active again.
    pub async fn end(self: &Arc<Self>, session: &Arc<Session>, undelivered: VecDeque<Delivery>) {
        session.inbox.set_ending();
        if self.is_active() {
            // Teardown must not overtake the client's last stanzas.
            session.stanzas_handled().await;
        }
        if !self.is_active() {
            return end_when_active(self.clone(), session.clone(), undelivered);
        }

        let account = &session.account;
        let undelivered = undelivered.into_iter().map(InboxEntry::Stanza);
        let mut queued: VecDeque<_> = undelivered.chain(session.inbox.close_and_take()).collect();

        // A running replay counts too, because peers skip the rows that it has locked.
        let is_replay_due = !session.inbox.is_replay_complete();
        // Make sure that other sessions receive the undelivered messages before newer ones.
        let hold_guard = (is_replay_due || !queued.is_empty()).then(|| self.replayer.hold_for_other_sessions(session));
        for entry in &mut queued {
            if let InboxEntry::Stanza(delivery) = entry {
                self.tracer
                    .trace_delivery(session, delivery, crate::Step::NotAcknowledged);
                self.message_log.store_delivery(self, session, delivery).await;
            }
        }
        // Release the rows now, so that a client logging in at this point also receives them in order.
        self.on_disconnected(session);

        let cx = self.context_for(Some(session.account.jid.clone()));
        let continues_elsewhere = self.device_hooks.session_ending(self, session);
        if !continues_elsewhere {
            self.message_events.publish_undelivered(session, &queued);
        }
        // The end of a session that has moved is announced by its new node.
        if !continues_elsewhere && !session.has_moved() {
            for feature in self.features().iter() {
                feature.session_ended(&cx, session).await;
            }
        }

        if session.has_been_available() && self.cluster_state().remote_sessions.find(&session.jid).is_some() {
            // A successor was bound while this node was away, and the session's end must not hide it.
            presence::recheck_locally(&cx, &session.jid, &presence::audience(&cx, session));
        }

        let (rows, unstored) = inbox::partition_stored(queued);
        self.directory().remove(session);
        if !self.cluster_state().is_standalone() {
            let peers = self.cluster_state().peers();
            peers.withdraw(session.jid.clone(), session.generation).await;
        }
        for (row, origins) in account.in_flight().end_session(session.generation) {
            account.mark_queued_offline(row);
            self.forwarder
                .notify_released(account, &origins, row, MessageOutcome::GivenBack);
        }

        // From here on, the client can bind the resource again and receive its messages from the log.
        session.set_ended(self);
        if is_replay_due || !rows.is_empty() || !session.rows_linked_to_carbons().is_empty() {
            self.replayer.trigger_replay(self, account).await;
        }
        drop(hold_guard);
        self.reroute_or_bounce_all(session, unstored).await;
    }

    /// Reroutes or bounces stanzas that a session will never deliver and that are not in the message log.
    pub async fn reroute_or_bounce_all(self: &Arc<Self>, ended: &Session, stanzas: Vec<Stanza>) {
        for (count, stanza) in stanzas.into_iter().enumerate() {
            self.reroute_or_bounce(ended, stanza).await;
            if count % REROUTE_BATCH_SIZE == REROUTE_BATCH_SIZE - 1 {
                // Give the new recipients' tasks a chance to drain their inboxes.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Handles an undelivered, unstored stanza as if its resource did not exist (XEP-0198 §4). A storable message only
    /// gets here if the account is over quota.
    async fn reroute_or_bounce(self: &Arc<Self>, ended: &Session, mut stanza: Stanza) {
        match stanza.kind {
            Kind::Message(_) if should_store(&stanza) => {
                stanza.to = Some(ended.account.jid.clone());
                self.route_with_hops(stanza, 0).await;
            }
            Kind::Iq(kind) if kind.is_request() && stanza.from.as_ref() != Some(&ended.account.jid) => {
                if let Some(response) = stanza.bounce(&Condition::ServiceUnavailable.into()) {
                    self.route(response).await;
                }
            }
            _ => {}
        }
    }
}

/// Defers a session's teardown while this node is fenced. The other local sessions stay open and need its unavailable
/// presence, and so do the peers unless they declare this node dead.
fn end_when_active(router: Arc<Router>, session: Arc<Session>, undelivered: VecDeque<Delivery>) {
    let peers = router.cluster_state().peers();
    tokio::spawn(async move {
        let has_recovered = router.membership().wait_for_recovery().await;
        // If the full JID is now bound on a peer, an announcement would be attributed to that session.
        if has_recovered && router.session_table().find_remote(&session.jid).is_none() {
            return Box::pin(router.end(&session, undelivered)).await;
        }

        // Only clean up locally. The peers announce the session's end and are responsible for its undelivered messages.
        drop(session.inbox.close_and_take());
        let released = session.account.in_flight().end_session(session.generation);
        router
            .resync
            .presence
            .on_ended_while_fenced(&router.context(), &session);
        router.directory().remove(&session);
        // A pending bind can complete while this node resyncs after a rejoin. Its entry belongs to the new incarnation,
        // so the peers did not drop it with the previous one.
        if peers.is_active() {
            peers.withdraw(session.jid.clone(), session.generation).await;
        }
        session.set_ended(&router);
        // If this node has rejoined, its peers' replays have stopped at these rows.
        if has_recovered && !released.is_empty() {
            router.replayer.spawn_replay(&router, session.account.clone());
        }
    });
}
