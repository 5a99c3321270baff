//! End of a session: lost connections, and stanzas that the client did not get.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{Condition, Kind, Stanza};

use crate::{
    Delivery, Router, Session, Waiting,
    inbox::{self, Remaining},
    message_rules::should_store,
    peers::frame::MessageOutcome,
    resync::REVOKED,
};

/// Undelivered stanzas that are routed again before other tasks get a turn.
const REDIRECT_BATCH: usize = 32;
/// Time for which the end of a session waits for a node that is rejoining its cluster.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Router {
    /// Handles that the client of a session has lost its connection, and may resume its stream later. Until then other
    /// clients may get its messages, too (`in_flight`).
    pub fn on_disconnected(self: &Arc<Self>, session: &Session) {
        session.stats.set_connected(false);
        session.inbox.set_away(true);
        self.device_hooks.disconnected(self, session);
        let account = &session.account;
        for (row, origins) in account.in_flight().disconnect(session.generation) {
            self.forwarder
                .notify_released(account, &origins, row, MessageOutcome::Disconnected);
        }
        if matches!(session.inbox.remaining(), Remaining::Rows(_)) {
            self.replayer.spawn_replay(self, account.clone());
        }
    }

    /// Ends a session: informs features and other nodes, releases the resource, and gives undelivered messages back to
    /// the log. Called once, by the session's own task.
    pub async fn end(self: &Arc<Self>, session: &Arc<Session>, undelivered: VecDeque<Delivery>) {
        if !self.is_active() && (session.has_flag(REVOKED) || self.cluster_state().is_resyncing()) {
            // The other sessions of this node survive the rejoin, and only an active node can tell them of this end.
            let _ = Box::pin(tokio::time::timeout(REJOIN_TIMEOUT, self.until_active())).await;
        }
        if self.is_active() {
            session.inbox.set_ending();
            // The end must not overtake the client's last stanzas.
            session.stanzas_handled().await;
        }
        let account = &session.account;
        let undelivered = undelivered.into_iter().map(Waiting::Whole);
        let mut waiting: VecDeque<_> = undelivered.chain(session.inbox.close_and_take()).collect();
        if !self.is_active() {
            // A fenced node changes nothing: the other nodes have announced the session's end and have its undelivered
            // messages.
            account.in_flight().end(session.generation);
            self.directory().remove(session);
            session.set_ended();
            return;
        }
        // Other sessions get these messages before newer ones.
        let is_replay_due = session.inbox.remaining() != Remaining::Nothing;
        let held = (is_replay_due || !waiting.is_empty()).then(|| self.replayer.hold_messages_of_others(session));
        for one in &mut waiting {
            if let Waiting::Whole(delivery) = one {
                self.tracer
                    .trace_delivery(session, delivery, crate::Step::NotAcknowledged);
                self.message_log.store_delivery(self, session, delivery).await;
            }
        }
        // A client that logs in now gets them in order, too.
        self.on_disconnected(session);
        let cx = self.context_for(Some(session.account.jid.clone()));
        let goes_on = self.device_hooks.session_ending(self, session);
        self.message_events
            .publish_left_behind(session, waiting.iter().filter(|_| !goes_on));
        for feature in self.features().iter().filter(|_| !goes_on) {
            feature.session_ended(&cx, session).await;
        }
        let (rows, others) = inbox::split_rows(waiting);
        self.directory().remove(session);
        if !self.cluster_state().is_standalone() {
            let peers = self.cluster_state().peers();
            peers.withdraw(session.jid.clone(), session.generation).await;
        }
        for (row, origins) in account.in_flight().end(session.generation) {
            account.mark_waiting(row);
            self.forwarder
                .notify_released(account, &origins, row, MessageOutcome::GivenBack);
        }
        // From now on the client can bind the resource again, and gets the messages from the log.
        session.set_ended();
        if is_replay_due || !rows.is_empty() {
            self.replayer.replay_again(self, account).await;
        }
        drop(held);
        self.redirect_all(session, others).await;
    }

    /// Reroutes or bounces stanzas that a session will never deliver and that are not in the message log.
    pub async fn redirect_all(self: &Arc<Self>, ended: &Session, stanzas: Vec<Stanza>) {
        for (count, stanza) in stanzas.into_iter().enumerate() {
            self.redirect(ended, stanza).await;
            if count % REDIRECT_BATCH == REDIRECT_BATCH - 1 {
                // The tasks of the new recipients can handle some before more arrive.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Routes a stanza again that the ended session's client did not get and that is not in the log, as if the resource
    /// did not exist (XEP-0198 §4). A message comes here if the account's quota is full.
    async fn redirect(self: &Arc<Self>, ended: &Session, mut stanza: Stanza) {
        match stanza.kind {
            Kind::Message(_) if should_store(&stanza) => {
                stanza.to = Some(ended.account.jid.clone());
                self.route_after(stanza, 0).await;
            }
            Kind::Iq(kind) if kind.is_request() && stanza.from.as_ref() != Some(&ended.account.jid) => {
                if let Some(answer) = stanza.bounce(&Condition::ServiceUnavailable.into()) {
                    self.route(answer).await;
                }
            }
            _ => {}
        }
    }
}
