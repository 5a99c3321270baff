//! Message delivery to local accounts: runs the recipient-side pipeline stages (see `stage`), then delivers the message
//! to the account's sessions or to offline storage.
//!
//! - `recipients` selects the sessions (RFC 6121 §8.5).
//! - `live` delivers to them and writes to the message log.
//! - `deduplication` recognizes messages that arrive once per device.

mod deduplication;
mod live;
mod recipients;

use std::sync::Arc;

use protocol::{Condition, Jid, Kind, MessageType, StanzaError};
use storage::Storage;

use crate::{
    Account, Accounts, Admission, ClusterState, Core, Features, FilterResult, Forwarder, MessageEvents, MessageLog,
    PipelinePoint, Replayer, Router, RoutingState, SessionDirectory, SessionTable, Step, Tracer, UndeliveredMessage,
    carbons::Carbons,
    expects_response,
    inbox::QueryKey,
    message_rules::should_store,
    sequencer::{ReceivedOptions, Role},
};
use deduplication::DuplicateTracker;
use live::DeliveryOutcome;
use recipients::Route;

/// Delivers messages to local accounts: to their sessions on any node, or to offline storage.
pub(crate) struct MessageDelivery {
    storage: Storage,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
    features: Arc<Features>,
    message_events: Arc<MessageEvents>,
    admission: Arc<Admission>,
    message_log: Arc<MessageLog>,
    carbons: Arc<Carbons>,
    replayer: Arc<Replayer>,
    duplicates: DuplicateTracker,
}

impl MessageDelivery {
    pub(crate) fn new(
        core: &Core,
        features: &Arc<Features>,
        message_events: &Arc<MessageEvents>,
        admission: &Arc<Admission>,
        message_log: &Arc<MessageLog>,
        carbons: &Arc<Carbons>,
        replayer: &Arc<Replayer>,
    ) -> Self {
        Self {
            storage: core.storage.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
            features: features.clone(),
            message_events: message_events.clone(),
            admission: admission.clone(),
            message_log: message_log.clone(),
            carbons: carbons.clone(),
            replayer: replayer.clone(),
            duplicates: DuplicateTracker::default(),
        }
    }

    /// Delivers a message. One without a `to` attribute goes to the sender's own account (RFC 6120 §10.3.1).
    pub(crate) async fn deliver_message(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
    ) -> Result<(), StanzaError> {
        let to = match (&flow.stanza.to, flow.sender_session) {
            (Some(to), _) => to.clone(),
            (None, Some(sender)) => sender.account.jid.clone(),
            (None, None) => return Ok(()),
        };
        match to.local() {
            Some(_) => {
                let outcome = self.deliver_to_account(router, flow, &to).await;
                if !flow.has_reached_session
                    && let Some(results) = QueryKey::for_result(&flow.stanza)
                {
                    self.forwarder.report_lost_result(&to, results);
                }
                outcome
            }
            None if self.deliver_to_host(router, flow).await || !expects_response(&flow.stanza) => Ok(()),
            None => Err(StanzaError::with_text(
                Condition::ServiceUnavailable,
                "the server does not accept messages",
            )),
        }
    }

    /// Offers a message addressed to a host to each feature, and returns whether one handled it.
    async fn deliver_to_host(&self, router: &Arc<Router>, flow: &RoutingState<'_>) -> bool {
        let cx = router.context();
        for feature in self.features.iter() {
            if feature.host_message(&cx, &flow.stanza).await {
                return true;
            }
        }
        false
    }

    async fn deliver_to_account(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        to: &Jid,
    ) -> Result<(), StanzaError> {
        let account = match self.directory.sessions(to.bare_str()).first() {
            Some(session) => Some(session.account.clone()),
            None => self.accounts.find_recipient(flow, to).await?,
        };
        let is_admitted = match &account {
            Some(account) => router.run_recipient_stages(flow, account).await?,
            None => {
                self.tracer.trace_flow(flow, Step::UnknownAccount);
                router.run_stages(PipelinePoint::ToAccount, flow).await?
            }
        };
        if !is_admitted || !router.run_stages(PipelinePoint::Message, flow).await? {
            return Ok(());
        }

        let options = ReceivedOptions {
            is_relayed: flow.sender_session.is_none() || flow.is_multicast_copy,
            is_quota_charged: flow.is_quota_charged,
            needs_sent_event: self.message_events.needs_sent_event(flow),
            hops: flow.hops,
        };
        let role = Role::Recipient(options);
        let sequencer = &router.sequencer;
        let _turn = match &account {
            Some(account) if sequencer.must_sequence(account, &flow.stanza, should_store(&flow.stanza)) => {
                match sequencer.try_turn(router, flow, account, role) {
                    // A released message is deleted from quarantine next, so it must be durable.
                    None if flow.held_id.is_some() => {
                        return Box::pin(sequencer.submit_and_wait(router, flow, account, role)).await;
                    }
                    None => return sequencer.submit(router, flow, account, role),
                    turn => turn,
                }
            }
            _ => None,
        };
        self.deliver_in_order(router, flow, account.clone(), to, options).await
    }

    /// The part of delivery that runs on the sequencer of the recipient's account.
    pub(crate) async fn deliver_in_order(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: Option<Arc<Account>>,
        to: &Jid,
        options: ReceivedOptions,
    ) -> Result<(), StanzaError> {
        flow.is_quota_charged = options.is_quota_charged;
        flow.needs_sent_event = options.needs_sent_event;
        flow.hops = options.hops;
        if options.is_relayed {
            flow.fingerprint = self.duplicates.fingerprint(flow, to);
        }
        if let Some(account) = &account
            && self.deliver_duplicate(router, flow, account, to)
        {
            return Ok(());
        }
        if let Some(account) = &account
            && !(flow.is_quota_charged || self.is_within_quota(router, flow, account).await?)
        {
            return Ok(());
        }
        if !router.run_stages(PipelinePoint::Deliver, flow).await? {
            return Ok(());
        }

        let mut outcome = DeliveryOutcome::Undelivered;
        let mut fits_quota = true;
        if !flow.is_quota_charged
            && flow.stanza.kind != Kind::Message(MessageType::Groupchat)
            && let Some(account) = &account
            && let Some(store) = self.features.providers().message_store.as_deref()
        {
            outcome = self.deliver_to_sessions(router, flow, Some(account), to)?;
            if matches!(outcome, DeliveryOutcome::Undelivered) {
                fits_quota = store.reserve_quota(&router.context(), account, &flow.stanza).await?;
            }
        }
        if matches!(outcome, DeliveryOutcome::Undelivered) {
            outcome = self.deliver_or_store(router, flow, account.as_ref(), to, fits_quota)?;
        }

        match (outcome, account) {
            (_, None) | (DeliveryOutcome::Undelivered, _) => Ok(()),
            (DeliveryOutcome::Done, Some(account)) => {
                flow.finish_delivery(router, &account);
                Ok(())
            }
            // No session accepted the message, but it is already in the message log, so it becomes an offline message.
            (DeliveryOutcome::StoredOnly(row), Some(account)) => {
                self.tracer.trace_flow(flow, Step::StoredOffline);
                self.storage
                    .log()
                    .publish(self.message_events.offline_event(&flow.stanza, row));
                account.in_flight().abandon(row);
                account.mark_queued_offline(row);
                flow.finish_delivery(router, &account);
                self.replayer.trigger_replay(router, &account).await;
                Ok(())
            }
            (DeliveryOutcome::Offline, Some(account)) => {
                self.replayer.trigger_replay(router, &account).await;
                router.device_hooks.stored_offline(flow, &account);
                flow.finish_delivery(router, &account);
                Ok(())
            }
        }
    }

    /// Checks a message for an online account against the storage quota, returning `false` if it must be dropped. For
    /// an offline account, the quota is reserved once routing has found no session.
    async fn is_within_quota(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &Arc<Account>,
    ) -> Result<bool, StanzaError> {
        if account.is_anonymous || !should_store(&flow.stanza) {
            return Ok(true);
        }
        let Some(feature) = self.features.providers().message_store.as_deref() else {
            return Ok(true);
        };
        if !self.session_table.has_sessions(&account.jid) {
            return Ok(true);
        }

        match feature
            .check_quota(&router.context(), account, &flow.stanza, flow.sender_session)
            .await
        {
            FilterResult::Continue => {
                flow.is_quota_charged = true;
                Ok(true)
            }
            FilterResult::Drop => Ok(false),
            FilterResult::Reject(error) => Err(error),
        }
    }

    /// Delivers a message to the sessions selected by RFC 6121, if there are any.
    fn deliver_to_sessions(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: Option<&Arc<Account>>,
        to: &Jid,
    ) -> Result<DeliveryOutcome, StanzaError> {
        let _guard = self.cluster_state.routing_guard(to.bare_str());
        match (self.find_route(flow, to), account) {
            (Route::Sessions(recipients), Some(account)) => self.deliver_live(router, flow, account, to, recipients),
            // An account that does not exist is treated like one that is offline (RFC 6121 §8.5.1).
            (Route::Offline | Route::Sessions(_), _) => Ok(DeliveryOutcome::Undelivered),
            (Route::Bounce, _) => {
                self.tracer.trace_flow(flow, Step::NotStored);
                Err(Condition::ServiceUnavailable.into())
            }
            (Route::Drop, _) => {
                self.tracer.trace_flow(flow, Step::NotStored);
                Ok(DeliveryOutcome::Done)
            }
        }
    }

    /// Routes a message for the last time, and passes it to offline storage if no session accepts it. Bounces it if no
    /// feature provides offline storage.
    ///
    /// One routing guard covers both steps, so a session that the route misses finds the row in its next archive query.
    fn deliver_or_store(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: Option<&Arc<Account>>,
        to: &Jid,
        fits_quota: bool,
    ) -> Result<DeliveryOutcome, StanzaError> {
        let _guard = self.cluster_state.routing_guard(to.bare_str());
        if fits_quota {
            let outcome = self.deliver_to_sessions(router, flow, account, to)?;
            if !matches!(outcome, DeliveryOutcome::Undelivered) {
                return Ok(outcome);
            }
        }
        // XEP-0160 §3: this copy was for one occupant's session, and the offline queue would replay it to other
        // devices. A bounce could make the room remove a session that continues on another node.
        if flow.stanza.kind == Kind::Message(MessageType::Groupchat) {
            self.tracer.trace_flow(flow, Step::NotStored);
            return Ok(DeliveryOutcome::Undelivered);
        }

        let Some(feature) = self.features.providers().message_store.as_deref() else {
            return Err(Condition::ServiceUnavailable.into());
        };
        let message = UndeliveredMessage {
            stanza: flow.stanza.clone(),
            ack_guard: flow.ack_guard(),
            fits_quota,
            needs_sent_event: flow.needs_sent_event,
            turn: flow.turn.clone(),
        };
        let stored = feature.store_message(&router.context(), account, message);
        self.message_log.throttle_sender(flow);

        let row = stored?;
        if let Some(row) = row {
            self.duplicates.add_first(flow, row, std::iter::empty());
        }
        if let Some(account) = account {
            self.carbons.copy_undelivered(router, flow, account, row);
        }
        Ok(match row {
            Some(_) => DeliveryOutcome::Offline,
            None => DeliveryOutcome::Undelivered,
        })
    }
}
