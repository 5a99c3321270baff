//! The router service that forwards stanzas for all non-local domains to their remote servers.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use protocol::{Condition, Jid, Kind, Stanza, StanzaError};
use router::{Context, ROOM_RETRY_TIME, ResponsePermit, RoutingState, Service, async_trait, expects_response};
use serde::{Deserialize, Serialize};

use crate::{
    Server,
    failure::Failure,
    links::{DomainPair, Link, QueuedStanza, Rejection},
    outgoing,
    quotas::Party,
};

/// Identifies this service in messages between nodes.
const NAME: &str = "s2s";

/// A message to the s2s service on a peer.
#[derive(Serialize, Deserialize)]
enum Message<'a> {
    /// This domain's server has just connected to us, so it may be reachable again.
    Retry(&'a str),
}

base::rpc::message!(NAME, Message<'_>);

/// The router's entry point for outgoing stanzas. It stays registered for the router's lifetime.
pub(crate) struct RemoteService(pub(crate) Weak<Server>);

#[async_trait]
impl Service for RemoteService {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let is_from_guest = cx.is_caused_by_guest(flow).await;
        let result = match self.0.upgrade() {
            Some(server) if is_from_guest && !server.settings.load().allows_guests => {
                let text = "guests cannot send messages to other servers; log in with an account";
                Err(StanzaError::with_text(Condition::NotAllowed, text))
            }
            Some(server) => server.send(&flow.stanza, flow.initiator()),
            None => Err(federation_disabled_error()),
        };
        match result {
            Err(error) if expects_response(&flow.stanza) => Err(error),
            _ => Ok(()),
        }
    }

    async fn reserve_response(&self, from: &Jid, to: &Jid) -> Option<ResponsePermit> {
        let server = self.0.upgrade()?;
        let link = server.links.get(&DomainPair::from_jids(from, to))?;
        let limits = server.settings.load().queue;
        Some(Box::new(link.reserve_response(limits).await))
    }

    async fn wait_until_sent(&self, from: &Jid, to: &Jid) -> bool {
        let server = self.0.upgrade();
        match server.and_then(|server| server.links.get(&DomainPair::from_jids(from, to))) {
            Some(link) => link.wait_until_sent().await,
            None => false,
        }
    }

    fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(server) = self.0.upgrade() {
            server.links.withdraw_removal(room, occupant);
        }
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn on_peer_message(&self, _cx: &Context, node: u64, message: Bytes) {
        if let (Some(server), Some(Message::Retry(remote))) = (self.0.upgrade(), base::rpc::decode(node, &message)) {
            server.links.retry(remote);
        }
    }
}

impl Server {
    /// Retries the links to `remote` immediately on all nodes, because its server is back online.
    pub(crate) fn retry_on_all_nodes(&self, remote: &str) {
        self.links.retry(remote);
        for node in self.router.context().nodes() {
            // A node that misses this message still retries after its backoff.
            let _ = self.router.forwarder().send_to_service(node, &Message::Retry(remote));
        }
    }

    /// Queues a stanza for the recipient's server. Later failures are bounced to the sender asynchronously.
    ///
    /// `initiator` is the user or service whose action caused the stanza, if any (see [`RoutingState::initiator`]). The
    /// stanza counts toward the initiator's quotas, or else toward the recipient's.
    fn send(self: &Arc<Self>, stanza: &Stanza, initiator: Option<&Jid>) -> Result<(), StanzaError> {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return Ok(());
        };
        let settings = self.settings.load();
        if !settings.is_enabled {
            return Err(federation_disabled_error());
        }
        if !self.allows(to.domain()) {
            return Err(Failure::not_allowed().to_stanza_error());
        }
        if !self.router.services().is_local(from.domain()) {
            // Never act as a relay. The remote server would reject the stanza anyway.
            tracing::debug!(target: "s2s", from = from.domain(), "dropped stanza from non-local domain");
            return Ok(());
        }

        let pair = DomainPair::from_jids(from, to);
        base::metrics::S2S_STANZAS_SENT.increment();
        self.router
            .tracer()
            .trace_outgoing(stanza, router::Step::QueuedForServer);
        let charged_jid = initiator.unwrap_or(to);
        let retry_time = self.router.retry_time(stanza);
        let is_user_message = matches!(stanza.kind, Kind::Message(_))
            && !stanza.kind.is_error()
            && !self.router.trust_policy().is_relay(from);
        let hold_secs = if is_user_message { settings.hold_secs } else { 0 };
        let push = || {
            let mut queued = QueuedStanza::new(stanza.clone(), retry_time);
            queued.has_initiator = initiator.is_some();
            queued.hold_time = Duration::from_secs(hold_secs);
            self.links.push(
                pair.clone(),
                queued,
                Party::for_jid(&self.router, charged_jid),
                &settings,
            )
        };
        let result = match push() {
            Err(rejection) if initiator.is_none() && !retry_time.is_zero() => {
                self.evict_and_retry(&pair, stanza, rejection, push)
            }
            result => result,
        };
        let link_to_serve = result.map_err(|rejection| {
            // Do not penalize a domain for presence and messages that pile up because its server is slow.
            if let Some(limit) = rejection.limit
                && (initiator.is_some() || matches!(stanza.kind, Kind::Iq(_)))
            {
                self.router.record_limit_hit(charged_jid, limit);
            }
            rejection.error
        })?;
        if let Some(link) = link_to_serve {
            self.tasks.spawn(outgoing::run(self.clone(), link));
        }
        Ok(())
    }

    /// Handles a stanza from a local room that did not fit in the queue. If the remote server is unreachable, evicts
    /// less important stanzas and calls `push` again. Otherwise, returns `rejection`.
    fn evict_and_retry(
        &self,
        pair: &DomainPair,
        stanza: &Stanza,
        rejection: Rejection,
        push: impl Fn() -> Result<Option<Arc<Link>>, Rejection>,
    ) -> Result<Option<Arc<Link>>, Rejection> {
        // Evict user-initiated stanzas first. Otherwise, one user could fill the queue with private messages and
        // thereby get all of the remote domain's occupants removed from their rooms.
        let user_stanzas = self.links.take_user_initiated(pair);
        if !user_stanzas.is_empty() {
            let router = self.router.clone();
            let error = rejection.error.clone();
            self.tasks.spawn(async move {
                for stanza in user_stanzas {
                    router.return_to_sender(&stanza, &error).await;
                }
            });
            if let Ok(link_to_serve) = push() {
                return Ok(link_to_serve);
            }
        }
        // The occupants have fallen too far behind. Bouncing the backlog makes their rooms remove them, and frees space
        // for the removal notices.
        let (mut bounced, error) = self.links.take_overflow(pair).ok_or(rejection)?;
        // Only removal notices have a longer retry time than ordinary room stanzas.
        let result = if self.router.retry_time(stanza) > ROOM_RETRY_TIME {
            push()
        } else {
            bounced.push(stanza.clone());
            Ok(None)
        };
        let router = self.router.clone();
        self.tasks
            .spawn(async move { router.bounce_all(bounced, &error).await });
        result
    }
}

fn federation_disabled_error() -> StanzaError {
    let text = "federation is disabled on this server";
    StanzaError::with_text(Condition::RemoteServerNotFound, text)
}
