//! Delivers stanzas forwarded by peers to local sessions.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::sync::Arc;

use protocol::{Condition, Jid, Kind, MessageType, Stanza, StanzaError, ns, xep::carbons::Carbon};
use storage::LogId;

use super::{
    Inbound,
    frame::{self, MessageOutcome, Target},
};
use crate::{Delivery, FilterResult, Router, Session, Trace, inbox::QueryKey};

/// A stanza's row in the message log, and the row that must be delivered before it.
#[derive(Clone, Copy)]
pub(super) struct LogPosition {
    pub(super) row: Option<LogId>,
    /// A row waiting in the log that must be delivered first.
    pub(super) preceding_row: Option<LogId>,
}

/// The sessions that a forwarded stanza targets, all belonging to one account.
pub(super) struct DeliveryTargets<'a> {
    pub(super) to: Vec<Target<'a>>,
    /// The sessions that receive carbons.
    pub(super) carbons: Vec<Target<'a>>,
}

impl<'a> DeliveryTargets<'a> {
    /// Iterates over all targets, each with whether it receives a carbon.
    fn iter(&self) -> impl Iterator<Item = (&Target<'a>, bool)> {
        let to = self.to.iter().map(|target| (target, false));
        to.chain(self.carbons.iter().map(|target| (target, true)))
    }
}

impl Inbound {
    /// Delivers a forwarded stanza to one account's sessions. If none accepts it, its row is given back to the sending
    /// node, or the stanza is rerouted if it has no row.
    pub(super) async fn deliver(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &DeliveryTargets<'_>,
        position: LogPosition,
        hops: u8,
        stanza: &Stanza,
    ) {
        let mut account = None;
        let mut carbon = None;
        let mut accepted_by = None;
        let mut rejection = None;
        for (target, is_carbon) in to.iter() {
            let Ok(jid) = target.jid.parse::<Jid>() else { continue };
            account = account.or_else(|| Some(jid.clone()));
            let Some(session) = self.transfers.find_session(target.generation, &jid) else {
                if position.row.is_some() {
                    self.device_hooks.recipient_gone(router, &jid, stanza);
                }
                continue;
            };
            let decision = position
                .row
                .is_none()
                .then(|| self.admission.admit_or_leave_room(router, &session, stanza));
            if let Some(decision) = decision.filter(|decision| !decision.is_continue()) {
                if let Some(results) = QueryKey::for_result(stanza) {
                    session.inbox.fail_query(results);
                }
                rejection = rejection.or((!is_carbon).then_some(decision));
                continue;
            }
            if let Some(inspection) = self.device_hooks.inspect_forwarded(&session, stanza) {
                inspection.await;
            }

            let outgoing = if is_carbon {
                let carbon = carbon.get_or_insert_with(|| Carbon::Received.wrap(stanza, &session.account.jid));
                carbon.clone().to(jid)
            } else {
                stanza.clone()
            };
            let trace = is_carbon.then(|| self.tracer.trace_for_message(stanza));
            if self.deliver_to(router, node, &session, position, outgoing, trace) {
                // XEP-0280 §6.1: only the session's node knows whether an error refers to a carbon-copied message.
                if !is_carbon && hops == 0 && stanza.kind == Kind::Message(MessageType::Error) {
                    router.carbons.copy_error(router, &session, stanza);
                }
                accepted_by = Some(session);
            } else if position.row.is_some() {
                self.device_hooks.recipient_gone(router, &session.jid, stanza);
            }
        }

        if let (Some(row), Some(account)) = (position.row, &account) {
            self.forwarder.advance_positions(account.bare_str(), row);
        }
        match (accepted_by, position.row, account) {
            // Only disconnected sessions accepted the message. They keep copies, so the row itself is released.
            (Some(session), Some(row), _) if !session.account.in_flight().is_held_for(row, node) => {
                self.forwarder
                    .notify_released(&session.account, &[(node, 0)], row, MessageOutcome::Disconnected);
            }
            (None, Some(row), Some(account)) => self.forwarder.return_row(node, 0, &account, row),
            (None, None, _) if !to.to.is_empty() => match rejection {
                Some(FilterResult::Reject(error)) => self.spawn_bounce(router, stanza, &error),
                Some(_) => {}
                None => {
                    let targets: Vec<&str> = to.to.iter().map(|target| target.jid).collect();
                    router.reroute(stanza.clone(), &targets, hops.saturating_add(1)).await;
                }
            },
            _ => {}
        }
    }

    /// Handles a peer's report that it has dropped an archive result for a session.
    pub(super) fn on_result_lost(&self, to: &Target<'_>, results: QueryKey) {
        let Ok(jid) = to.jid.parse::<Jid>() else { return };
        if let Some(session) = self.transfers.find_session(to.generation, &jid) {
            session.inbox.fail_query(results);
        }
    }

    /// Queues a stanza for one session. Returns `false` if the session has ended.
    fn deliver_to(
        &self,
        router: &Arc<Router>,
        node: u64,
        session: &Arc<Session>,
        position: LogPosition,
        stanza: Stanza,
        trace: Option<Trace>,
    ) -> bool {
        let in_flight = session.account.in_flight();
        if let Some(row) = position.row {
            self.storage.log().observe(row);
            if session.position.is_filled(row) {
                if in_flight.is_held_by(row, session.generation) {
                    in_flight.receive_forwarded(row, session.generation, node);
                }
                return true;
            }
            session.position.receive(row);
            in_flight.receive_forwarded(row, session.generation, node);
        }
        let delivery = self.tracer.with_trace(session, delivery(stanza, position.row), trace);
        let delivery = self.admission.mark_stranger(session, delivery);
        let push = |delivery| {
            self.replayer
                .push_after_backlog(router, node, session, position.preceding_row, delivery)
        };
        let is_accepted = router.enqueue_with_hooks(session, delivery, push).is_ok();
        if !is_accepted && let Some(row) = position.row {
            let mut origins = in_flight.give_back(row, session.generation);
            // The caller answers `node` once it has tried all targets.
            origins.retain(|origin| *origin != (node, 0));
            self.forwarder
                .notify_released(&session.account, &origins, row, MessageOutcome::GivenBack);
        }
        is_accepted
    }

    /// Delivers carbons of a sent message or an offline message. They have no row, and are dropped if their session is
    /// gone.
    pub(super) fn deliver_carbons(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &[Target<'_>],
        position: Option<LogId>,
        preceding_row: Option<LogId>,
        carbon: &[u8],
    ) {
        let Some(carbon) = frame::decode_stanza(node, carbon) else {
            return;
        };
        let is_received = carbon.has("received", ns::CARBONS);
        for target in to {
            let Ok(jid) = target.jid.parse::<Jid>() else { continue };
            if let Some(session) = self.transfers.find_session(target.generation, &jid)
                && !position.is_some_and(|id| session.position.is_filled(id))
                && self.admission.admits_carbon(&session, &carbon, position.is_some())
            {
                if let Some(id) = position {
                    session.position.receive(id);
                    if is_received && !session.claim_for_carbon(id) {
                        continue;
                    }
                }
                let delivery = Delivery::carbon(carbon.clone().to(jid), position);
                let push = |delivery| {
                    self.replayer
                        .push_after_backlog(router, node, &session, preceding_row, delivery)
                };
                let _ = router.enqueue_with_hooks(&session, delivery, push);
            }
        }
        if let (Some(id), Some(account)) = (position, &carbon.from) {
            self.forwarder.advance_positions(account.as_str(), id);
        }
    }

    /// Handles an IQ request from a sender who is not a contact. The request is only delivered if the sender cannot
    /// have guessed the session's full JID. See `iq`.
    pub(super) async fn on_stranger_request(
        &self,
        router: &Arc<Router>,
        node: u64,
        to: &Target<'_>,
        hops: u8,
        request: &[u8],
    ) {
        let Some(request) = frame::decode_stanza(node, request) else {
            return;
        };
        let full_jid = to.jid.parse::<Jid>().ok();
        let Some(session) = full_jid.and_then(|full_jid| self.transfers.find_session(to.generation, &full_jid)) else {
            return router.reroute(request, &[to.jid], hops.saturating_add(1)).await;
        };
        if !session.is_known_to_sender(&request) {
            return self.spawn_bounce(router, &request, &Condition::ServiceUnavailable.into());
        }
        if let FilterResult::Reject(error) = self.admission.admit(&session, &request) {
            return self.spawn_bounce(router, &request, &error);
        }
        let push = |delivery| session.inbox.push_remote(delivery);
        if let Err(rejected) = router.enqueue_with_hooks(&session, Delivery::new(request), push) {
            router
                .reroute(*rejected.into_delivery().stanza, &[to.jid], hops.saturating_add(1))
                .await;
        }
    }

    /// Bounces a stanza in the background, so that the next frame is not delayed.
    fn spawn_bounce(&self, router: &Arc<Router>, stanza: &Stanza, error: &StanzaError) {
        self.tracer.trace_rejection(stanza, error);
        if let Some(response) = stanza.bounce(error) {
            let router = router.clone();
            self.cluster_state
                .spawn(async move { router.route_bounce(response).await });
        }
    }
}

/// Creates a delivery for a stanza that may have a row.
pub(super) fn delivery(stanza: Stanza, log_id: Option<LogId>) -> Delivery {
    match log_id {
        Some(row) => Delivery::stored(stanza, row),
        None => Delivery::new(stanza),
    }
}
