//! A test client that talks to a server over a real connection. All waits time out.

use std::net::SocketAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    Element, Jid, ns,
    sasl::{
        ChannelBinding,
        scram::{Client as Scram, Hash},
    },
};

use crate::{
    test_cluster::across_nodes::sockets::settle_cluster,
    wire::{Wire, WireEvent},
};

/// A server's socket address and the TLS mode to connect with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connect {
    /// Plain TCP, then STARTTLS.
    StartTls(SocketAddr),
    /// TLS from the first byte.
    DirectTls(SocketAddr),
    /// Unencrypted TCP. The server must be configured to allow this.
    Plain(SocketAddr),
}

/// An authenticated client with a bound resource.
pub struct Client {
    /// The full JID that the server bound.
    pub jid: Jid,
    /// The underlying connection.
    pub wire: Wire,
    /// Received elements that the test has not read yet.
    unread: Vec<Element>,
    next_id: u32,
}

/// An authenticated stream without a bound resource.
pub struct UnboundClient {
    /// The underlying connection.
    pub wire: Wire,
    /// The stream features offered after authentication.
    pub features: Element,
    bare_jid: Jid,
}

impl Connect {
    /// Connects, negotiates TLS if requested, and opens a stream. Returns the connection and the stream features.
    pub async fn open(self, host: &str) -> (Wire, Element) {
        let mut wire = match self {
            Self::StartTls(address) | Self::Plain(address) => Wire::plain(address).await,
            Self::DirectTls(address) => Wire::tls(address, host).await,
        }
        .expect("failed to connect to the server");
        let features = wire.open(host).await;
        if !matches!(self, Self::StartTls(_)) {
            return (wire, features);
        }
        wire.send("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>").await;
        assert!(wire.element().await.is("proceed", ns::TLS), "server rejected STARTTLS");
        wire.encrypt(host).await.expect("TLS handshake failed");
        let features = wire.open(host).await;
        (wire, features)
    }

    /// Logs in with SCRAM-SHA-256, using channel binding if the connection is encrypted.
    ///
    /// # Errors
    /// Returns the server's `<failure/>` if authentication fails.
    pub async fn log_in(self, jid: &Jid, password: &str) -> Result<UnboundClient, Element> {
        let (wire, _) = self.open(jid.domain()).await;
        authenticate(wire, jid, password).await
    }

    /// Logs in with PLAIN, the only mechanism available on hosts backed by a directory service.
    ///
    /// # Errors
    /// Returns the server's `<failure/>` if authentication fails.
    pub async fn log_in_plain(self, jid: &Jid, password: &str) -> Result<UnboundClient, Element> {
        let (mut wire, _) = self.open(jid.domain()).await;
        let local = jid.local().unwrap_or_default();
        let message = STANDARD.encode(format!("\0{local}\0{password}"));
        wire.send(format!("<auth xmlns='{}' mechanism='PLAIN'>{message}</auth>", ns::SASL))
            .await;
        let response = wire.element().await;
        if !response.is("success", ns::SASL) {
            return Err(response);
        }
        Ok(UnboundClient {
            features: wire.open(jid.domain()).await,
            wire,
            bare_jid: jid.to_bare(),
        })
    }
}

/// Authenticates an open stream with SCRAM-SHA-256, using channel binding if the connection is encrypted.
///
/// # Errors
/// Returns the server's `<failure/>` if authentication fails.
///
/// # Panics
/// If the server violates the protocol.
pub async fn authenticate(mut wire: Wire, jid: &Jid, password: &str) -> Result<UnboundClient, Element> {
    let host = jid.domain();
    let local = jid.local().expect("account JID should have a localpart");
    let mut scram = Scram::new(Hash::Sha256, local, "rOprNGfwEbeRWgbNEkqO");
    let mut mechanism = "SCRAM-SHA-256";
    if let Some(exporter) = wire.tls_exporter() {
        scram = scram.with_channel_binding(ChannelBinding::TlsExporter, &exporter);
        mechanism = "SCRAM-SHA-256-PLUS";
    }

    let first = STANDARD.encode(scram.first_message());
    wire.send(format!(
        "<auth xmlns='{}' mechanism='{mechanism}'>{first}</auth>",
        ns::SASL
    ))
    .await;
    let challenge = read_sasl_payload(&mut wire, "challenge").await?;
    let (response, verifier) = scram.respond(&challenge, password).expect("invalid SCRAM challenge");
    let response = STANDARD.encode(response);
    wire.send(format!("<response xmlns='{}'>{response}</response>", ns::SASL))
        .await;

    let proof = read_sasl_payload(&mut wire, "success").await?;
    assert_eq!(proof, verifier, "SCRAM server signature mismatch");
    let features = wire.open(host).await;
    Ok(UnboundClient {
        wire,
        features,
        bare_jid: jid.to_bare(),
    })
}

/// Reads the SASL element `name` and decodes its payload. Any other element is returned as the error.
async fn read_sasl_payload(wire: &mut Wire, name: &str) -> Result<String, Element> {
    let element = wire.element().await;
    if !element.is(name, ns::SASL) {
        return Err(element);
    }
    let bytes = STANDARD.decode(element.own_text()).expect("SASL data should be Base64");
    Ok(String::from_utf8(bytes).expect("SCRAM message should be UTF-8"))
}

impl UnboundClient {
    /// Binds a resource.
    ///
    /// # Errors
    /// Returns the server's error response if binding fails.
    pub async fn bind(mut self, resource: &str) -> Result<Client, Element> {
        self.wire
            .send(format!(
                "<iq type='set' id='bind'><bind xmlns='{}'><resource>{resource}</resource></bind></iq>",
                ns::BIND
            ))
            .await;
        let response = self.wire.element().await;
        match response
            .find("bind", ns::BIND)
            .and_then(|bind| bind.find("jid", ns::BIND))
        {
            Some(jid) => Ok(Client {
                jid: jid.own_text().parse().expect("server bound an invalid JID"),
                wire: self.wire,
                unread: Vec::new(),
                next_id: 0,
            }),
            None => Err(response),
        }
    }

    /// Returns the authenticated account's bare JID.
    #[must_use]
    pub fn bare_jid(&self) -> &Jid {
        &self.bare_jid
    }
}

impl Client {
    /// Sends raw XML.
    pub async fn send(&mut self, xml: impl AsRef<[u8]>) {
        self.wire.send(xml).await;
    }

    /// Returns the first matching element, waiting for one if necessary. Other elements are buffered for later calls.
    pub async fn receive(&mut self, predicate: impl Fn(&Element) -> bool) -> Element {
        if let Some(index) = self.unread.iter().position(&predicate) {
            return self.unread.remove(index);
        }
        loop {
            match self.wire.next().await {
                WireEvent::Element(element) if predicate(&element) => return element,
                WireEvent::Element(element) => self.unread.push(element),
                other => panic!(
                    "{} expected a stanza but received {other:?}; unread elements: {:?}",
                    self.jid, self.unread
                ),
            }
        }
    }

    /// Receives the next `<message/>`.
    pub async fn message(&mut self) -> Element {
        self.receive(|element| element.name == "message").await
    }

    /// Receives the next `<presence/>`.
    pub async fn presence(&mut self) -> Element {
        self.receive(|element| element.name == "presence").await
    }

    /// Sends an IQ of type `kind` and waits for the response.
    pub async fn send_iq(&mut self, kind: &str, to: Option<&str>, payload: &str) -> Element {
        self.next_id += 1;
        let id = format!("ask{}", self.next_id);
        let to = to.map_or_default(|to| format!(" to='{to}'"));
        self.send(format!("<iq type='{kind}' id='{id}'{to}>{payload}</iq>"))
            .await;
        self.receive(|element| element.name == "iq" && element.get("id") == Some(&id))
            .await
    }

    /// Sends initial presence and waits until the server reflects it.
    pub async fn send_initial_presence(&mut self) {
        self.send("<presence/>").await;
        let own_jid = self.jid.to_string();
        self.receive(|element| element.name == "presence" && element.get("from") == Some(&own_jid))
            .await;
    }

    /// Returns all unread elements, using a ping as a barrier: the server responds in order, so anything it sent
    /// earlier arrives before the ping's response.
    pub async fn receive_all(&mut self) -> Vec<Element> {
        settle_cluster().await;
        self.send_iq(
            "get",
            Some(self.jid.to_bare().domain().to_owned().as_str()),
            "<ping xmlns='urn:xmpp:ping'/>",
        )
        .await;
        settle_cluster().await;
        std::mem::take(&mut self.unread)
    }

    /// Returns the buffered elements that the test has not read yet.
    #[must_use]
    pub fn unread(&self) -> &[Element] {
        &self.unread
    }

    /// Waits for the end of the stream. Returns the stream error, if any.
    pub async fn wait_for_close(&mut self) -> Option<Element> {
        let mut error = None;
        loop {
            match self.wire.next().await {
                WireEvent::Element(element) if element.is("error", ns::STREAM) => error = Some(element),
                WireEvent::Element(element) => self.unread.push(element),
                WireEvent::ErrorWithoutId | WireEvent::Open(_) => {}
                WireEvent::Close | WireEvent::Disconnected => return error,
            }
        }
    }
}
