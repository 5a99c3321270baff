//! The service for all domains that this server does not have: their stanzas go to other servers.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use protocol::{Condition, Jid, Kind, Stanza, StanzaError};
use router::{AnswerPermit, Context, Flow, Service, async_trait, expects_answer};

use crate::{
    Server,
    failure::Failure,
    links::{Pair, Waiting},
    outgoing,
    shares::Party,
};

/// Name of the service among all that talk to other nodes.
pub(crate) const NAME: &str = "s2s";

/// Receives the stanzas for other servers. The router has it as long as it runs.
pub(crate) struct RemoteService(pub(crate) Weak<Server>);

#[async_trait]
impl Service for RemoteService {
    async fn receive(&self, cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        let is_of_guest = cx.is_caused_by_guest(flow).await;
        let sent = match self.0.upgrade() {
            Some(server) if is_of_guest && !server.settings.load().allows_guests => {
                let text = "guests cannot write to other servers; log in with an account";
                Err(StanzaError::with_text(Condition::NotAllowed, text))
            }
            Some(server) => server.send(&flow.stanza, flow.initiator()),
            None => Err(disabled()),
        };
        match sent {
            Err(error) if expects_answer(&flow.stanza) => Err(error),
            _ => Ok(()),
        }
    }

    async fn reserve_answer(&self, from: &Jid, to: &Jid) -> Option<AnswerPermit> {
        let server = self.0.upgrade()?;
        let link = server.links.get(&Pair::of(from, to))?;
        let limits = server.settings.load().queue;
        Some(Box::new(link.reserve_answer(limits).await))
    }

    async fn wait_until_sent(&self, from: &Jid, to: &Jid) -> bool {
        let server = self.0.upgrade();
        match server.and_then(|server| server.links.get(&Pair::of(from, to))) {
            Some(link) => link.wait_until_sent().await,
            None => false,
        }
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn node_request(&self, _cx: &Context, _node: u64, request: Bytes) -> Option<Bytes> {
        self.0.upgrade()?.answer(&request)
    }

    async fn nodes_changed(&self, _cx: &Context) {
        let Some(server) = self.0.upgrade() else { return };
        // The last node of an earlier version may be gone. After an error, the next dialback tries again.
        server.tasks.clone().spawn(async move { server.stored_secret().await });
    }
}

impl Server {
    /// Sends a stanza to the server of its recipient. If that fails later, the sender gets an error then.
    /// `initiator`: see [`Flow::initiator`].
    fn send(self: &Arc<Self>, stanza: &Stanza, initiator: Option<&Jid>) -> Result<(), StanzaError> {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return Ok(());
        };
        let settings = self.settings.load();
        if !settings.is_enabled {
            return Err(disabled());
        }
        if !self.allows(to.domain()) {
            return Err(Failure::not_allowed().error());
        }
        if !self.router.services().is_local(from.domain()) {
            // It would not be accepted there. Nobody may send stanzas by way of this server.
            tracing::debug!(target: "s2s", from = from.domain(), "dropped a stanza of a foreign domain");
            return Ok(());
        }
        let pair = Pair::of(from, to);
        monitoring::S2S_STANZAS_SENT.increment();
        self.router.trace_outgoing(stanza, router::Step::QueuedForServer);
        let cause = initiator.unwrap_or(to);
        let retry_time = self.router.retry_time(stanza);
        let (waiting, party) = (Waiting::new(stanza.clone(), retry_time), Party::of(&self.router, cause));
        let pushed = self.links.push(pair, waiting, party, &settings);
        if pushed.is_err()
            && !retry_time.is_zero()
            && let Some((mut returned, error)) = self.links.take_overflow(&Pair::of(from, to))
        {
            // The occupants have missed too much. Their rooms remove them, and there is room to tell them so.
            returned.push(stanza.clone());
            let router = self.router.clone();
            self.tasks
                .spawn(async move { router.return_all(returned, &error).await });
            return Ok(());
        }
        let started = pushed.map_err(|refusal| {
            // A domain is not to blame for presence and messages that wait because its server is slow.
            if let Some(limit) = refusal.limit
                && (initiator.is_some() || matches!(stanza.kind, Kind::Iq(_)))
            {
                self.router.note_excess(cause, limit);
            }
            refusal.error
        })?;
        if let Some(link) = started {
            self.tasks.spawn(outgoing::run(self.clone(), link));
        }
        Ok(())
    }
}

fn disabled() -> StanzaError {
    let text = "this server does not talk to other servers";
    StanzaError::with_text(Condition::RemoteServerNotFound, text)
}
