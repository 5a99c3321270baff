//! A client that treats every error stanza as a failure, unless the request that caused it expects that condition.

use std::collections::HashMap;

use protocol::{Child, Condition, Element, Kind, Stanza, StanzaError, ns};
use testkit::test_router::Client;

pub(super) struct Connection {
    pub(super) client: Client,
    /// Everything received so far, except IQ responses.
    pub(super) received: Vec<Element>,
    /// The stanza ID of the latest live message, by the JID of its archive.
    pub(super) last_ids: HashMap<String, String>,
    requests: u32,
}

impl Connection {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            received: Vec::new(),
            last_ids: HashMap::new(),
            requests: 0,
        }
    }

    pub(super) fn account(&self) -> String {
        self.client.session.jid.bare_str().to_owned()
    }

    pub(super) async fn send(&mut self, xml: &str) {
        self.send_allowing(xml, &[]).await;
    }

    /// Sends a message or presence that may cause error messages with the `allowed` conditions.
    pub(super) async fn send_allowing(&mut self, xml: &str, allowed: &[Condition]) {
        self.client.sends(xml).await;
        while let Some(stanza) = self.client.next_stanza() {
            let is_allowed = matches!(stanza.kind, Kind::Message(_))
                && StanzaError::from_stanza(&stanza).is_some_and(|error| allowed.contains(&error.condition));
            if !is_allowed {
                self.record_live(&stanza);
            }
        }
    }

    /// Sends an IQ get that must return a payload. An empty `to` is omitted.
    pub(super) async fn get(&mut self, to: &str, payload: &str) -> Element {
        let response = self.request("get", to, payload, &[]).await;
        response.unwrap_or_else(|| panic!("empty response to {payload}"))
    }

    pub(super) async fn set(&mut self, to: &str, payload: &str) -> Option<Element> {
        self.request("set", to, payload, &[]).await
    }

    /// Sends an IQ. Returns `None` if the result is empty or the request fails with one of the `allowed` conditions.
    pub(super) async fn request(
        &mut self,
        kind: &str,
        to: &str,
        payload: &str,
        allowed: &[Condition],
    ) -> Option<Element> {
        self.requests += 1;
        let id = format!("request{}", self.requests);
        let to = if to.is_empty() {
            String::new()
        } else {
            format!(" to='{to}'")
        };
        let request = format!("<iq type='{kind}' id='{id}'{to}>{payload}</iq>");
        self.client.sends(&request).await;

        let response = loop {
            self.client.waits_for_stanza().await;
            let stanza = self.client.next_stanza().expect("a stanza has arrived");
            if matches!(stanza.kind, Kind::Iq(_)) && stanza.id.as_deref() == Some(&id) {
                break stanza;
            }
            self.record_live(&stanza);
        };
        self.read();

        let Some(error) = StanzaError::from_stanza(&response) else {
            return response.children.first().map(Child::to_element);
        };
        assert!(
            allowed.contains(&error.condition),
            "{request}\nfailed with\n{}",
            response.to_xml()
        );
        None
    }

    /// Reads everything that has arrived.
    pub(super) fn read(&mut self) {
        while let Some(stanza) = self.client.next_stanza() {
            self.record_live(&stanza);
        }
    }

    fn record_live(&mut self, stanza: &Stanza) {
        if let Some(id) = self.client.stanza_id() {
            self.last_ids.insert(self.account(), id.to_string());
        }
        if let Some(id) = stanza.find("stanza-id", ns::STANZA_IDS) {
            self.last_ids.extend(id.attr("by").zip(id.attr("id")));
        }
        self.record(stanza);
    }

    pub(super) fn record(&mut self, stanza: &Stanza) {
        let receiver = &self.client.session.jid;
        assert!(!stanza.kind.is_error(), "{receiver} received {}", stanza.to_xml());
        self.received.push(stanza.to_element());
    }

    /// Returns all received elements with this name, at any depth.
    pub(super) fn all(&mut self, name: &str, namespace: &str) -> Vec<&Element> {
        self.read();
        let stanzas = self.received.iter();
        stanzas
            .flat_map(|stanza| descendants(stanza, name, namespace))
            .collect()
    }

    /// Returns the latest item that a PEP node notified the client of under this ID.
    pub(super) fn notified(&mut self, node: &str, id: &str) -> Option<&Element> {
        let events = self.all("items", ns::PUBSUB_EVENT).into_iter();
        let items = events
            .filter(|items| items.get("node") == Some(node))
            .flat_map(Element::elements);
        items.filter(|item| item.get("id") == Some(id)).last()
    }
}

pub(super) fn descendants<'a>(root: &'a Element, name: &str, namespace: &str) -> Vec<&'a Element> {
    if root.is(name, namespace) {
        return vec![root];
    }
    root.elements()
        .flat_map(|child| descendants(child, name, namespace))
        .collect()
}

/// Returns the values of `attribute` in all elements called `name` that share the root's namespace.
pub(super) fn values(root: &Element, name: &str, attribute: &str) -> Vec<String> {
    let elements = descendants(root, name, &root.ns).into_iter();
    elements
        .filter_map(|element| element.get(attribute))
        .map(str::to_owned)
        .collect()
}
