//! Routes stanzas to components, forwarding them if the component is connected to another node.

use std::sync::Weak;

use bytes::Bytes;
use protocol::{Condition, Jid, Stanza, StanzaError, xep::disco::Item};
use router::{Context, RoutingState, Service, async_trait, expects_response};
use serde::{Deserialize, Serialize};

use crate::Server;

/// Identifies this service in messages between nodes.
const NAME: &str = "component";

/// The router's entry point for component stanzas. One instance is registered per domain, plus one for messages from
/// peers.
pub(crate) struct ComponentService(pub(crate) Weak<Server>);

/// A message to the component service on a peer.
#[derive(Debug, Serialize, Deserialize)]
enum Message<'a> {
    /// A serialized stanza for a component that is connected to the receiving node.
    Stanza(&'a [u8]),
    /// Closes the connection of the unresponsive component with this domain.
    Close(&'a str),
}

base::rpc::message!(NAME, Message<'_>);

/// Returns the error for stanzas addressed to a disconnected component.
pub(crate) fn not_connected() -> StanzaError {
    StanzaError::with_text(Condition::RemoteServerTimeout, "this component is not connected")
}

#[async_trait]
impl Service for ComponentService {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let is_from_guest = cx.is_caused_by_guest(flow).await;
        let domain = flow.stanza.to.as_ref().map_or("", Jid::domain);
        let result = match self.0.upgrade() {
            Some(server) if is_from_guest && !server.settings.load().allows_guests(domain) => {
                let text = "guests cannot use this service; log in with an account";
                Err(StanzaError::with_text(Condition::NotAllowed, text))
            }
            Some(server) => {
                base::metrics::COMPONENT_STANZAS_SENT.increment();
                server.send(&flow.stanza)
            }
            None => Err(not_connected()),
        };
        match result {
            Err(error) if expects_response(&flow.stanza) => Err(error),
            _ => Ok(()),
        }
    }

    async fn wait_until_sent(&self, _from: &Jid, to: &Jid) -> bool {
        // A connected component's queue is flushed before its stream is closed.
        self.0
            .upgrade()
            .is_some_and(|server| server.connected_node(to.domain()).is_some())
    }

    fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        if let Some(server) = self.0.upgrade() {
            server.outages.withdraw_removal(room, occupant);
        }
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        let is_subdomain = domain.strip_suffix(host).is_some_and(|rest| rest.ends_with('.'));
        let is_connected = self.0.upgrade()?.connected_node(domain).is_some();
        if !is_subdomain || !is_connected {
            return None;
        }

        let jid = domain.parse().ok()?;
        Some(Item {
            jid,
            node: None,
            name: None,
        })
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn on_peer_message(&self, _cx: &Context, node: u64, message: Bytes) {
        let Some(server) = self.0.upgrade() else { return };
        match base::rpc::decode(node, &message) {
            Some(Message::Stanza(xml)) => {
                let Ok(stanza) = Stanza::parse(xml) else { return };
                let result = match server.router.retry_time(&stanza).is_zero() {
                    true => server.push_local(&stanza).unwrap_or_else(|| Err(not_connected())),
                    false => server.send(&stanza),
                };
                if let Err(error) = result {
                    let router = server.router.clone();
                    server
                        .tasks
                        .spawn(async move { router.return_to_sender(&stanza, &error).await });
                }
            }
            Some(Message::Close(domain)) => server.disconnect_local(domain),
            None => {}
        }
    }

    async fn messages_undelivered(&self, _cx: &Context, node: u64, messages: Vec<Bytes>) {
        let Some(server) = self.0.upgrade() else { return };
        for message in messages {
            if let Some(Message::Stanza(xml)) = base::rpc::decode(node, &message)
                && let Ok(stanza) = Stanza::parse(xml)
            {
                server.retry_or_bounce(&stanza).await;
            }
        }
    }
}

impl Server {
    /// Sends a stanza to the recipient's component, whether it is connected to this node or to a peer.
    pub(crate) fn dispatch(&self, stanza: &Stanza) -> Result<(), StanzaError> {
        if let Some(result) = self.push_local(stanza) {
            return result;
        }
        let domain = stanza.to.as_ref().map_or("", Jid::domain);
        let node = self
            .connected_node(domain)
            .filter(|node| *node != self.router.context().node());
        let xml = stanza.to_xml();
        match node.is_some_and(|node| {
            self.router
                .forwarder()
                .send_to_service(node, &Message::Stanza(xml.as_bytes()))
        }) {
            true => Ok(()),
            false => Err(not_connected()),
        }
    }

    /// Queues a stanza for its component. Returns `None` if the component is not connected to this node.
    fn push_local(&self, stanza: &Stanza) -> Option<Result<(), StanzaError>> {
        let domain = stanza.to.as_ref().map_or("", Jid::domain);
        let component = self.connections.lock().get(domain).cloned();
        let result = component?.push(&self.router, stanza.clone());
        Some(result.inspect(|()| {
            self.router
                .tracer()
                .trace_outgoing(stanza, router::Step::SentToComponent);
        }))
    }

    /// Disconnects a component from this node.
    pub(crate) fn disconnect_local(&self, domain: &str) {
        if let Some(component) = self.connections.lock().get(domain) {
            component.closing.cancel();
        }
    }

    /// Asks a peer to disconnect a component.
    pub(crate) fn disconnect_on_peer(&self, node: u64, domain: &str) {
        // If the node is gone, so is the connection.
        let _ = self.router.forwarder().send_to_service(node, &Message::Close(domain));
    }
}
