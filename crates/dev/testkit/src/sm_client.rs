//! A test client with stream management (XEP-0198): stanza counting, explicit acks and resumption.

use std::collections::VecDeque;

use protocol::{Element, Jid, ns};

use crate::{
    client::{Client, Connect},
    server::{PASSWORD, Server},
    test_cluster::across_nodes::sockets::settle_cluster,
    wire::{Wire, WireEvent},
};

/// A bound client whose stanzas are counted in both directions.
pub struct SmClient {
    /// The bound full JID.
    pub jid: Jid,
    /// The underlying connection.
    pub wire: Wire,
    id: Option<String>,
    sent: u32,
    received: u32,
    unread: VecDeque<Element>,
    pings: u32,
}

/// The state that a client needs to resume its stream after losing the connection.
#[derive(Clone)]
pub struct ResumeState {
    /// The resumption ID.
    pub id: String,
    /// Number of stanzas received.
    pub received: u32,
    /// Number of stanzas sent.
    pub sent: u32,
    /// The session's full JID.
    pub jid: Jid,
}

impl SmClient {
    /// Drains any in-flight stanzas, then enables stream management with resumption.
    pub async fn enable(client: Client) -> Self {
        Self::enable_with(client, "<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await
    }

    /// Enables stream management with a custom `<enable/>` element.
    pub async fn enable_with(mut client: Client, enable: &str) -> Self {
        client.receive_all().await;
        client.send(enable).await;
        let enabled = client
            .receive(|element| element.is("enabled", ns::STREAM_MANAGEMENT))
            .await;
        let id = enabled.get("id").map(str::to_owned);
        Self::new(client.jid, client.wire, id)
    }

    /// Wraps a stream on which stream management has just been enabled.
    pub fn new(jid: Jid, wire: Wire, id: Option<String>) -> Self {
        Self {
            jid,
            wire,
            id,
            sent: 0,
            received: 0,
            unread: VecDeque::new(),
            pings: 0,
        }
    }

    /// Creates an account and returns an available client with stream management enabled.
    pub async fn user(server: &Server, name: &str) -> Self {
        Self::enable(server.user(name).await).await
    }

    /// Returns the resumption ID, or `None` if the stream is not resumable.
    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Returns the number of stanzas received.
    pub fn received(&self) -> u32 {
        self.received
    }

    /// Sends one stanza.
    pub async fn send(&mut self, stanza: &str) {
        self.sent += 1;
        self.wire.send(stanza).await;
    }

    /// Sends one chat message per number, with the number as its body.
    pub async fn send_numbered(&mut self, to: &Jid, bodies: impl IntoIterator<Item = u32>) {
        for body in bodies {
            self.send(&chat(to, body)).await;
        }
    }

    /// Receives the next stanza.
    pub async fn stanza(&mut self) -> Element {
        loop {
            if let Some(stanza) = self.unread.pop_front() {
                return stanza;
            }
            self.read().await;
        }
    }

    /// Returns the received stanzas that the test has not read yet.
    pub fn take_unread(&mut self) -> Vec<Element> {
        self.unread.drain(..).collect()
    }

    /// Receives `count` messages and returns their numeric bodies, skipping other stanzas.
    pub async fn bodies(&mut self, count: usize) -> Vec<u32> {
        let mut bodies = Vec::new();
        while bodies.len() < count {
            bodies.extend(body(&self.stanza().await));
        }
        bodies
    }

    /// Reads one element and returns it if it is an ack. Stanzas are counted and queued.
    async fn read(&mut self) -> Option<Element> {
        let element = self.wire.element().await;
        if is_stanza(&element) {
            self.received += 1;
            self.unread.push_back(element);
            return None;
        }
        assert_eq!(element.ns, ns::STREAM_MANAGEMENT, "{}", element.to_xml());
        (element.name == "a").then_some(element)
    }

    /// Requests an ack and returns its `h` value. Stanzas that arrive in the meantime are queued.
    pub async fn request_ack(&mut self) -> u32 {
        self.wire.send("<r xmlns='urn:xmpp:sm:3'/>").await;
        self.next_ack().await
    }

    /// Waits for the next ack and returns its `h` value.
    pub async fn next_ack(&mut self) -> u32 {
        loop {
            if let Some(ack) = self.read().await {
                return handled_count(&ack);
            }
        }
    }

    /// Waits until the server has acknowledged every stanza.
    pub async fn settle(&mut self) {
        let mut acknowledged = self.request_ack().await;
        while acknowledged != self.sent {
            acknowledged = self.next_ack().await;
        }
        settle_cluster().await;
    }

    /// Acknowledges everything received.
    pub async fn acknowledge(&mut self) {
        self.acknowledge_count(self.received).await;
    }

    /// Acknowledges `h` stanzas.
    pub async fn acknowledge_count(&mut self, h: u32) {
        self.wire.send(format!("<a xmlns='urn:xmpp:sm:3' h='{h}'/>")).await;
    }

    /// Returns all unread stanzas, using a ping as a barrier to include those still in flight.
    pub async fn receive_all(&mut self) -> Vec<Element> {
        settle_cluster().await;
        self.pings += 1;
        let id = format!("all{}", self.pings);
        let host = self.jid.domain();
        let ping = format!("<iq type='get' id='{id}' to='{host}'><ping xmlns='urn:xmpp:ping'/></iq>");
        self.send(&ping).await;
        let mut stanzas = Vec::new();
        loop {
            let stanza = self.stanza().await;
            if stanza.name == "iq" && stanza.get("id") == Some(&id) {
                settle_cluster().await;
                return stanzas;
            }
            stanzas.push(stanza);
        }
    }

    /// Reads to the end of the stream. Returns the stream error, if any.
    pub async fn wait_for_close(&mut self) -> Option<Element> {
        let mut error = None;
        loop {
            match self.wire.next().await {
                WireEvent::Element(element) if element.is("error", ns::STREAM) => error = Some(element),
                WireEvent::Element(element) if is_stanza(&element) => {
                    self.received += 1;
                    self.unread.push_back(element);
                }
                WireEvent::Element(_) | WireEvent::ErrorWithoutId | WireEvent::Open(_) => {}
                WireEvent::Close | WireEvent::Disconnected => return error,
            }
        }
    }

    /// Drops the connection without closing the stream.
    pub fn drop_connection(self) -> ResumeState {
        ResumeState {
            id: self.id.expect("stream is not resumable"),
            received: self.received,
            sent: self.sent,
            jid: self.jid,
        }
    }
}

impl ResumeState {
    /// Logs in and resumes the stream.
    pub async fn resume(self, server: &Server) -> SmClient {
        let (reply, wire) = self.request_resume(server, &self.jid).await;
        assert!(reply.is("resumed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
        assert_eq!(reply.get("previd"), Some(self.id.as_str()));
        assert_eq!(
            handled_count(&reply),
            self.sent,
            "server should have received every stanza"
        );
        self.into_client(wire)
    }

    /// Logs in as `account` and requests resumption. Returns the server's reply and the connection.
    pub async fn request_resume(&self, server: &Server, account: &Jid) -> (Element, Wire) {
        let account = account.to_bare();
        let address = server
            .address_for(&account, self.jid.resource().unwrap_or_default())
            .await;
        let login = Connect::DirectTls(address).log_in(&account, PASSWORD);
        let mut wire = login.await.expect("login failed").wire;
        let reply = self.request_resume_on(&mut wire).await;
        (reply, wire)
    }

    /// Requests resumption on an authenticated connection.
    pub async fn request_resume_on(&self, wire: &mut Wire) -> Element {
        let Self { id, received, .. } = self;
        wire.send(format!("<resume xmlns='urn:xmpp:sm:3' previd='{id}' h='{received}'/>"))
            .await;
        wire.element().await
    }

    /// Rebuilds the client on the connection that resumed the stream.
    pub fn into_client(self, wire: Wire) -> SmClient {
        SmClient {
            sent: self.sent,
            received: self.received,
            ..SmClient::new(self.jid, wire, Some(self.id))
        }
    }
}

/// Makes two clients mutual contacts. Both request their roster first, because only interested resources receive roster
/// pushes (RFC 6121 §2.2).
pub async fn make_contacts(server: &Server, one: &mut Client, other: &mut Client) {
    for client in [&mut *one, &mut *other] {
        let roster = client.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;
        assert_eq!(roster.get("type"), Some("result"));
    }
    server.make_contacts(one, other).await;
}

/// Builds a chat message with a numeric body.
pub fn chat(to: &Jid, body: u32) -> String {
    format!("<message to='{to}' type='chat'><body>{body}</body></message>")
}

/// Parses a message body as a number.
pub fn body(stanza: &Element) -> Option<u32> {
    stanza.find("body", ns::CLIENT)?.own_text().parse().ok()
}

/// Collects the numeric message bodies, skipping stanzas without one.
pub fn bodies<'a>(stanzas: impl IntoIterator<Item = &'a Element>) -> Vec<u32> {
    stanzas.into_iter().filter_map(body).collect()
}

/// Returns the condition name in a `<failed/>`, `<error/>` or `<failure/>` element.
pub fn condition(failed: &Element) -> &str {
    failed.elements().next().map_or("", |condition| condition.name.as_str())
}

fn is_stanza(element: &Element) -> bool {
    element.ns == ns::CLIENT && matches!(element.name.as_str(), "message" | "presence" | "iq")
}

fn handled_count(element: &Element) -> u32 {
    let h = element.get("h").and_then(|h| h.parse().ok());
    h.unwrap_or_else(|| panic!("missing or invalid `h` attribute in {}", element.to_xml()))
}
