//! The proxy's XMPP interface: service discovery, network address queries and bytestream activation.

use protocol::{
    Condition, Element, IqType, Jid, Kind, StanzaError, ns,
    xep::{
        bytestreams::{ProxyRequest, destination, proxy_address},
        disco::{Identity, Info, Item, Items},
    },
};
use router::{Context, RoutingState, Service, async_trait};

use crate::proxy65::{Proxy, relay};

/// Display name shown in service discovery.
const NAME: &str = "SOCKS5 Bytestreams";

impl Proxy {
    /// Handles an IQ request and returns the result's payload, if any.
    fn handle_iq(&self, flow: &RoutingState<'_>) -> Result<Option<Element>, StanzaError> {
        let payload = flow.stanza.children.first().ok_or(Condition::BadRequest)?;
        let is_set = flow.stanza.kind == Kind::Iq(IqType::Set);
        match (payload.name(), payload.ns()) {
            ("query", ns::DISCO_INFO) if !is_set => Ok(Some(info())),
            ("query", ns::DISCO_ITEMS) if !is_set => Ok(Some(Items::default().to_element())),
            ("query", ns::BYTESTREAMS) => match ProxyRequest::parse(&payload.to_element(), is_set)? {
                ProxyRequest::Address => self.streamhost(flow).map(Some),
                ProxyRequest::Activate { stream_id, target } => self.activate(flow, &stream_id, &target).map(|()| None),
            },
            _ => Err(Condition::ServiceUnavailable.into()),
        }
    }

    fn streamhost(&self, flow: &RoutingState<'_>) -> Result<Element, StanzaError> {
        let (proxy, host) = authorize(flow)?;
        let settings = self.settings.load();
        let address = match settings.address.as_str() {
            "" => host,
            address => address,
        };
        Ok(proxy_address(proxy, address, self.port))
    }

    /// Activates a bytestream and starts relaying between the requester's and the target's connections.
    fn activate(&self, flow: &RoutingState<'_>, stream: &str, target: &str) -> Result<(), StanzaError> {
        authorize(flow)?;
        let requester = flow.stanza.from.as_ref().ok_or(Condition::BadRequest)?;
        let destination = destination(stream, requester.as_str(), target);
        let clients = self.waiting.take_both(&destination).ok_or_else(|| {
            let text = "both clients must connect to the proxy before activation";
            StanzaError::with_text(Condition::ItemNotFound, text)
        })?;
        base::metrics::PROXY65_TRANSFERS.increment();
        let transfer = relay::run(clients, self.settings.load().rate);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(transfer));
        Ok(())
    }
}

/// Checks that the sender is a registered user of the proxy's host. Returns the proxy's JID and that host.
fn authorize<'a>(flow: &'a RoutingState<'_>) -> Result<(&'a Jid, &'a str), StanzaError> {
    let proxy = flow.stanza.to.as_ref().ok_or(Condition::BadRequest)?;
    let host = proxy.domain().strip_prefix(Proxy::PREFIX).unwrap_or_default();
    let is_user = flow.sender_session.is_some_and(|session| {
        let account = &session.account;
        !account.is_anonymous && account.jid.domain() == host
    });
    if is_user {
        Ok((proxy, host))
    } else {
        let text = "only users of this server may use its proxy";
        Err(StanzaError::with_text(Condition::Forbidden, text))
    }
}

fn info() -> Element {
    let info = Info {
        node: None,
        identities: vec![Identity::new("proxy", "bytestreams", NAME)],
        features: [ns::DISCO_INFO, ns::DISCO_ITEMS, ns::BYTESTREAMS]
            .map(str::to_owned)
            .to_vec(),
        forms: Vec::new(),
    };
    info.to_element()
}

#[async_trait]
impl Service for Proxy {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        match flow.stanza.kind {
            Kind::Iq(IqType::Get | IqType::Set) => {}
            // Drop unsolicited IQ responses (RFC 6120 §8.2.3) and ignore presence.
            Kind::Iq(_) | Kind::Presence(_) => return Ok(()),
            Kind::Message(_) => return Err(Condition::ServiceUnavailable.into()),
        }
        let response = self.handle_iq(flow)?;
        cx.send(flow.stanza.result(response.as_ref())).await;
        Ok(())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        if domain.strip_prefix(Self::PREFIX) != Some(host) {
            return None;
        }
        Some(Item {
            jid: Jid::from_parts(None, domain, None).ok()?,
            node: None,
            name: Some(NAME.to_owned()),
        })
    }
}
