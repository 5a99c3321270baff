//! Handles stanzas from clients and from the server itself: filters them, and returns errors to their senders.

use std::sync::Arc;

use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, StanzaError};

use crate::{
    Flow, Point, Router, Session, Waiting, inbox, panics::catch_panic, peers::frame::HOPS_MAX,
    pending_acks::StanzaNumber, unavailable,
};

impl Router {
    /// Handles a stanza from a local client: see [`Router::accept`].
    pub(crate) async fn handle(self: Arc<Self>, sender: Arc<Session>, stanza: Stanza, number: Option<StanzaNumber>) {
        let mut flow = Flow::new(stanza, Some(&sender));
        flow.number = number;
        self.tracer.begin_trace(&mut flow);
        self.tracer.trace_returned_error(&flow.stanza);
        let outcome = match sender.account.profile(self.storage()).await {
            Ok(_) => catch_panic(self.send_for_client(&mut flow)).await,
            Err(error) => Err(unavailable("loading the sender's account", &error)),
        };
        self.finish(flow, outcome).await;
    }

    /// Passes a local client's stanza through the stages, and sends it.
    pub(crate) async fn send_for_client(self: &Arc<Self>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        if !self.run_stages(Point::FromClient, flow).await? {
            return Ok(());
        }
        let outcome = match flow.stanza.kind {
            Kind::Message(MessageType::Error) if flow.stanza.to.is_none() => Ok(()),
            Kind::Presence(kind) => self.send_presence_of_client(flow, kind).await,
            _ => self.dispatch(flow).await,
        };
        self.run_stages(Point::Routed, flow).await?;
        outcome
    }

    /// Presence of a local client: a feature handles it, or it goes to its recipient.
    async fn send_presence_of_client(
        self: &Arc<Self>,
        flow: &mut Flow<'_>,
        kind: PresenceType,
    ) -> Result<(), StanzaError> {
        // A probe of a client goes to its recipient.
        let handler = self
            .features()
            .ports()
            .handler_of(kind)
            .filter(|_| kind != PresenceType::Probe);
        match (handler, flow.sender) {
            (Some(feature), Some(sender)) => {
                let cx = self.context_for(flow.initiator().cloned());
                self.device_hooks.presence_sending(sender, &flow.stanza);
                let outcome = feature.presence_sent(&cx, sender, flow.stanza.clone()).await;
                match outcome {
                    Ok(()) => self.device_hooks.session_changed(self, sender),
                    Err(_) => self.device_hooks.presence_refused(sender, &flow.stanza),
                }
                outcome
            }
            _ if flow.stanza.to.is_none() => Ok(()),
            _ => self.dispatch(flow).await,
        }
    }

    /// Passes a stanza from a remote server or a component through the stages, and sends it.
    pub(crate) async fn send_for_server(self: &Arc<Self>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        if !self.run_stages(Point::FromServer, flow).await? {
            return Ok(());
        }
        self.dispatch(flow).await
    }

    /// Routes a stanza created by the server or a feature. It has both addresses.
    pub async fn route(self: &Arc<Self>, stanza: Stanza) {
        self.tracer.trace_returned_error(&stanza);
        self.route_for(stanza, None).await;
    }

    /// Like [`Self::route`], for a stanza of another server or of a component. Rules and hooks decide about it first.
    pub(crate) async fn route_incoming(self: &Arc<Self>, stanza: Stanza) {
        self.tracer.trace_returned_error(&stanza);
        let mut flow = Flow::new(stanza, None);
        self.tracer.begin_trace(&mut flow);
        let outcome = catch_panic(self.send_for_server(&mut flow)).await;
        self.finish(flow, outcome).await;
    }

    /// Like [`Self::route`], with the [initiator](Flow::initiator) of the stanza.
    pub(crate) async fn route_for(self: &Arc<Self>, stanza: Stanza, initiator: Option<Jid>) {
        let mut flow = Flow::new(stanza, None);
        flow.initiator = initiator;
        self.tracer.begin_trace(&mut flow);
        self.route_flow(flow).await;
    }

    /// Like [`Self::route`], for a stanza that was sent to `hops` nodes without reaching its recipient.
    pub(crate) async fn route_after(self: &Arc<Self>, stanza: Stanza, hops: u8) {
        let mut flow = Flow::new(stanza, None);
        (flow.hops, flow.is_rerouted) = (hops, true);
        self.route_flow(flow).await;
    }

    pub(crate) async fn route_flow(self: &Arc<Self>, mut flow: Flow<'_>) {
        let outcome = catch_panic(self.dispatch(&mut flow)).await;
        self.finish(flow, outcome).await;
    }

    /// Returns an error to the sender, then sends the stanzas that filters and features added.
    pub(crate) async fn finish(self: &Arc<Self>, mut flow: Flow<'_>, outcome: Result<(), StanzaError>) {
        if let Err(error) = outcome {
            self.tracer.trace_refusal(&flow.stanza, &error);
            self.bounce(&flow.stanza, flow.sender, flow.number, &error).await;
            flow.release_acknowledgement();
        }
        for effect in std::mem::take(&mut flow.effects) {
            Box::pin(self.route_for(effect, flow.initiator().cloned())).await;
        }
    }

    /// Answers a stanza with an error, unless the RFC forbids it.
    async fn bounce(
        self: &Arc<Self>,
        stanza: &Stanza,
        sender: Option<&Arc<Session>>,
        number: Option<StanzaNumber>,
        error: &StanzaError,
    ) {
        base::metrics::STANZAS_REFUSED
            .with(error.condition.as_str())
            .increment();
        let Some(mut answer) = stanza.bounce(error) else { return };
        match sender {
            Some(session) => {
                answer.from = Some(answer.from.unwrap_or_else(|| session.account.jid.clone()));
                if matches!(answer.kind, Kind::Message(_)) {
                    self.carbons.copy_error(self, session, &answer);
                }
                let delivery = session.pending_acks.bounce(number, answer);
                self.forwarder.deliver_to_session(session, delivery);
            }
            // This ends here, because an error is never answered with another error.
            None => Box::pin(self.route_bounce(answer)).await,
        }
    }

    /// Sends an error that this server has made in the name of a recipient, who may be blocked.
    pub(crate) async fn route_bounce(self: &Arc<Self>, answer: Stanza) {
        let mut flow = Flow::new(answer, None);
        flow.is_bounce = true;
        self.route_flow(flow).await;
    }

    /// Finds other sessions for the stanzas and rows of a session that has ended.
    pub(crate) async fn reroute_waiting(
        self: &Arc<Self>,
        session: &Session,
        waiting: impl IntoIterator<Item = Waiting>,
        hops: u8,
    ) {
        let (rows, others) = inbox::split_rows(waiting);
        if !rows.is_empty() {
            self.replayer.give_back(self, session, &rows).await;
        }
        for stanza in others {
            self.reroute(stanza, hops).await;
        }
    }

    /// Routes a stanza again whose session has gone.
    pub(crate) async fn reroute(self: &Arc<Self>, stanza: Stanza, hops: u8) {
        base::metrics::CLUSTER_STANZAS_REROUTED.increment();
        self.route_after(stanza, hops.min(HOPS_MAX)).await;
    }
}
