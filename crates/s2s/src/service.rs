//! The service for all domains that this server does not have: their stanzas go to other servers.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use protocol::{Condition, Jid, Kind, MessageType, Stanza, StanzaError};
use router::{AnswerPermit, Context, Flow, Service, async_trait, expects_answer};

use crate::{Server, failure::Failure, links::Pair, outgoing};

/// Name of the service among all that talk to other nodes.
pub(crate) const NAME: &str = "s2s";

/// Receives the stanzas for other servers. The router has it as long as it runs.
pub(crate) struct RemoteService(pub(crate) Weak<Server>);

#[async_trait]
impl Service for RemoteService {
    async fn receive(&self, _cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        let sent = match self.0.upgrade() {
            Some(server) => server.send(&flow.stanza, flow.sender.is_some()),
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

    fn name(&self) -> &'static str {
        NAME
    }

    async fn node_request(&self, _cx: &Context, _node: u64, request: Bytes) -> Option<Bytes> {
        self.0.upgrade()?.answer(&request)
    }
}

impl Server {
    /// Sends a stanza to the server of its recipient. If that fails later, the sender gets an error then.
    /// `is_from_client`: a client of this node has just sent it.
    fn send(self: &Arc<Self>, stanza: &Stanza, is_from_client: bool) -> Result<(), StanzaError> {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return Ok(());
        };
        let settings = self.settings.load();
        if !settings.is_enabled {
            return Err(disabled());
        }
        if !settings.allows(to.domain()) {
            return Err(Failure::not_allowed().error());
        }
        if !self.router.services().is_local(from.domain()) {
            // It would not be accepted there. Nobody may send stanzas by way of this server.
            tracing::debug!(target: "s2s", from = from.domain(), "dropped a stanza of a foreign domain");
            return Ok(());
        }
        let pair = Pair::of(from, to);
        metrics::counter!("s2s_stanzas_sent").increment(1);
        let is_counted =
            is_from_client || (self.router.hosts().contains(from.domain()) && is_written_by_client(stanza));
        let account = is_counted.then(|| from.to_bare());
        if let Some(link) = self.links.push(pair, stanza.clone(), account.as_ref(), &settings)? {
            self.tasks.spawn(outgoing::run(self.clone(), link));
        }
        Ok(())
    }
}

/// Whether only a client can have written this stanza of an account, such as a copy for several recipients (XEP-0033).
/// Answers of the server must not count for the account: another server could use up its memory by asking.
fn is_written_by_client(stanza: &Stanza) -> bool {
    let is_message = matches!(stanza.kind, Kind::Message(kind) if kind != MessageType::Error);
    is_message && stanza.from.as_ref().is_some_and(|from| !from.is_bare())
}

fn disabled() -> StanzaError {
    let text = "this server does not talk to other servers";
    StanzaError::with_text(Condition::RemoteServerNotFound, text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn nothing_that_another_server_can_ask_for_counts_for_an_account() {
        for (xml, expected) in [
            ("<message from='a@localhost/b' type='chat'/>", true),
            ("<message from='a@localhost/b' type='error'/>", false),
            ("<message from='a@localhost' type='headline'/>", false),
            ("<iq from='a@localhost/b' type='error' id='1'/>", false),
            ("<iq from='a@localhost' type='result' id='1'/>", false),
            ("<presence from='a@localhost' type='unsubscribed'/>", false),
            ("<presence from='a@localhost/b'/>", false),
        ] {
            let stanza = Stanza::parse(xml.as_bytes()).unwrap();
            assert_eq!(is_written_by_client(&stanza), expected, "{xml}");
        }
    }
}
