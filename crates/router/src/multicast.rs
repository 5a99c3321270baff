//! Stanzas to the server that name several recipients (XEP-0033). A feature makes one stanza for each of them.

use std::sync::Arc;

use protocol::{Kind, Stanza, StanzaError};

use crate::{Flow, Router};

impl Router {
    /// Sends a message or presence to the server to all recipients that it names. Returns false if it names none.
    ///
    /// # Errors
    /// If the recipients are not allowed. Then nobody gets a copy.
    pub(crate) async fn multicast(self: &Arc<Self>, flow: &Flow<'_>) -> Result<bool, StanzaError> {
        if !self.is_for_server(&flow.stanza) {
            return Ok(false);
        }
        let cx = self.context();
        let multicast = self.features().ports().multicast.as_deref();
        let Some(stanzas) = multicast.and_then(|multicast| multicast.expand(&cx, flow)) else {
            return Ok(false);
        };
        for copy in stanzas? {
            Box::pin(self.send_one(copy, flow)).await;
        }
        Ok(true)
    }

    fn is_for_server(&self, stanza: &Stanza) -> bool {
        let is_host = stanza.to.as_ref().is_some_and(|to| self.hosts().contains(to.as_str()));
        is_host && !matches!(stanza.kind, Kind::Iq(_))
    }

    /// Sends one copy with the same filters, costs and errors as a stanza that a client has sent itself.
    async fn send_one(self: &Arc<Self>, copy: Stanza, original: &Flow<'_>) {
        let mut flow = Flow::new(copy, original.sender);
        flow.number = original.number;
        flow.initiator.clone_from(&original.initiator);
        flow.is_copy = true;
        self.tracer.begin_trace(&mut flow);
        let outcome = match original.sender {
            Some(sender) => {
                sender.add_cost(flow.stanza.size());
                self.send_for_client(&mut flow).await
            }
            None => self.screen_and_dispatch(&mut flow).await,
        };
        self.finish(flow, outcome).await;
    }
}
