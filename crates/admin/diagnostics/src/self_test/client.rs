//! A minimal XMPP client for the self-test. The remote end is untrusted until its certificate has been verified.

use auth::{Authenticator, SELF_TEST_MECHANISM};
use i18n::{Text, Translatable, text};
use protocol::{
    Element, IqType, Jid, Kind, MessageType, Stanza, StanzaError, StreamCondition, StreamError, ns,
    sasl::payload,
    stream::{Frame, Limits, StreamHeader},
};
use stream::{Connection, ConnectionError, SocketConnection};
use transport::{Io, TlsClientConnection};

use super::{
    SUBJECT, SelfTester, StepResult,
    certificates::{Verifier, peer_unavailable},
    failed,
    network::Service,
    skipped,
};
use crate::Finding;

/// Maximum length of remote text quoted in a message.
const EXCERPT_CHARS: usize = 200;

/// A client stream to one virtual host.
pub(super) struct Client {
    connection: Box<dyn Connection>,
    pub(super) domain: String,
}

#[derive(Debug)]
pub(super) enum ClientError {
    Stream(StreamError),
    Stanza(StanzaError),
    /// The condition of a SASL failure.
    Sasl(String),
    Network(String),
    NoStartTls,
    Closed,
    Unexpected,
    /// This node lacks the encryption key, which it needs to sign the login challenge.
    NoKey,
}

impl Translatable for ClientError {
    fn text(&self) -> Text {
        match self {
            Self::Stream(error) => {
                Text::untranslated(format_condition(error.condition.as_str(), error.text.as_deref()))
            }
            Self::Stanza(error) => {
                Text::untranslated(format_condition(error.condition.as_str(), error.text.as_deref()))
            }
            Self::Sasl(reason) | Self::Network(reason) => Text::untranslated(reason),
            Self::NoStartTls => text!("STARTTLS is not offered"),
            Self::Closed => text!("the stream was closed"),
            Self::Unexpected => text!("unexpected response"),
            Self::NoKey => text!("the node that ran the test lacks the encryption key"),
        }
    }
}

i18n::impl_display!(ClientError);

impl SelfTester {
    /// Connects to `service` and completes the TLS handshake.
    pub(super) async fn open(
        &self,
        domain: &str,
        service: &Service,
        verifier: &Verifier<'_>,
    ) -> StepResult<TlsClientConnection> {
        let (socket, address) = service.connect().await?;
        let connected = async {
            let (io, alpn) = match service.is_direct_tls {
                true => (Io::from(socket), Some("xmpp-client")),
                false => (Client::new(socket.into(), domain).starttls().await?, None),
            };
            verifier.handshake(io, domain, alpn).await.map_err(ClientError::Network)
        };
        match connected.await {
            Ok(connected) if service.is_direct_tls => Ok((connected, text!("{address}, with direct TLS"))),
            Ok(connected) => Ok((connected, text!("{address}, with STARTTLS"))),
            Err(error) => Err(self.excluded_network_note(&error).unwrap_or_else(|| {
                failed(
                    text!(
                        "failed to establish TLS with {domain} on port {port}: {error}",
                        port = address.port()
                    ),
                    text!("check that DNS points to this server and that no middlebox interferes with the connection"),
                )
            })),
        }
    }

    /// Returns a note if the stream was rejected because `c2s.allowed` excludes this node's network.
    pub(super) fn excluded_network_note(&self, error: &ClientError) -> Option<Finding> {
        let is_rejected = matches!(error, ClientError::Stream(stream_error) if stream_error.condition == StreamCondition::PolicyViolation);
        (is_rejected && !self.client_settings.load().allowed_networks.is_empty()).then(|| {
            Finding::note(
                SUBJECT,
                text!("logins are not allowed from this server's own IP address"),
                text!("add that IP address to c2s.allowed"),
            )
        })
    }

    /// Logs in and returns the session's full JID.
    pub(super) async fn log_in(&self, client: &mut Client, all_peers_responded: bool) -> StepResult<Jid> {
        match client.log_in(&self.authenticator).await {
            Ok(own_jid) => Ok((own_jid, text!("logged in without an account"))),
            Err(ClientError::Sasl(_)) if !all_peers_responded => Err(skipped(peer_unavailable())),
            Err(error) => Err(self.excluded_network_note(&error).unwrap_or_else(|| {
                failed(
                    text!("failed to log in to {domain}: {error}", domain = &client.domain),
                    text!("check that DNS points to this server and that all nodes have the same encryption key"),
                )
            })),
        }
    }
}

impl Client {
    pub(super) fn new(io: Io, domain: &str) -> Self {
        Self {
            connection: Box::new(SocketConnection::new(io, ns::CLIENT, Limits::client())),
            domain: domain.to_owned(),
        }
    }

    /// Sends a message to this session's own JID and waits for it to arrive.
    pub(super) async fn echo(&mut self, own_jid: Jid) -> StepResult<()> {
        let body = base::random::hex_id();
        let message = Stanza::message(MessageType::Chat).to(own_jid);
        let message = message.child(&Element::new("body", ns::CLIENT).text(&body));
        let error = match self.exchange(message).await {
            Ok(echo)
                if echo
                    .find("body", ns::CLIENT)
                    .is_some_and(|element| element.text() == body) =>
            {
                return Ok(((), text!("sent and received")));
            }
            Ok(_) => ClientError::Unexpected,
            Err(error) => error,
        };
        Err(failed(
            text!(
                "a test message on {domain} was not delivered: {error}",
                domain = &self.domain
            ),
            check_log_advice(),
        ))
    }

    /// Sends an IQ get to `domain` and returns the result's payload.
    pub(super) async fn get(&mut self, domain: &str, payload: &Element) -> Result<Element, ClientError> {
        let to = domain.parse().map_err(|_| ClientError::Unexpected)?;
        self.request(Stanza::iq(IqType::Get).to(to).child(payload)).await
    }

    pub(super) async fn close(self) {
        self.connection.close().await;
    }

    /// Negotiates STARTTLS and returns the socket, ready for the TLS handshake.
    async fn starttls(mut self) -> Result<Io, ClientError> {
        if self.open().await?.find("starttls", ns::TLS).is_none() {
            return Err(ClientError::NoStartTls);
        }
        self.connection.write_element(&Element::new("starttls", ns::TLS));
        self.expect("proceed").await?;
        self.connection.into_io().ok_or(ClientError::Unexpected)
    }

    async fn log_in(&mut self, authenticator: &Authenticator) -> Result<Jid, ClientError> {
        self.open().await?;
        let auth = Element::new("auth", ns::SASL).attr("mechanism", SELF_TEST_MECHANISM);
        self.connection.write_element(&auth);
        let challenge = payload::decode(&self.expect("challenge").await?.own_text());
        let challenge = challenge.ok().flatten().ok_or(ClientError::Unexpected)?;
        let response = authenticator.self_test_response(&self.domain, &challenge).await;
        let response = payload::encode(&response.ok_or(ClientError::NoKey)?);
        self.connection
            .write_element(&Element::new("response", ns::SASL).text(response));
        self.expect("success").await?;

        self.connection.restart();
        self.open().await?;
        let bind = Stanza::iq(IqType::Set).child(&Element::new("bind", ns::BIND));
        let bound = self.request(bind).await?;
        let jid = bound.find("jid", ns::BIND).and_then(|jid| jid.own_text().parse().ok());
        jid.ok_or(ClientError::Unexpected)
    }

    /// Sends the stream header and returns the stream features.
    async fn open(&mut self) -> Result<Element, ClientError> {
        self.connection.write_header(&StreamHeader {
            to: Some(self.domain.clone()),
            version: Some("1.0".to_owned()),
            ..StreamHeader::default()
        });
        let Frame::Open(_) = self.next_frame().await? else {
            return Err(ClientError::Unexpected);
        };
        self.expect("features").await
    }

    async fn request(&mut self, request: Stanza) -> Result<Element, ClientError> {
        let result = self.exchange(request).await?;
        if result.kind != Kind::Iq(IqType::Result) {
            return Err(ClientError::Unexpected);
        }
        let payload = result.children.first();
        Ok(payload.ok_or(ClientError::Unexpected)?.to_element())
    }

    /// Sends `stanza` with a fresh ID and waits for the next stanza with that ID.
    async fn exchange(&mut self, stanza: Stanza) -> Result<Stanza, ClientError> {
        let id = base::random::hex_id();
        self.connection.write_stanza(&stanza.id(&id));
        loop {
            if let Frame::Stanza(response) = self.next_frame().await?
                && response.id.as_deref() == Some(id.as_str())
            {
                return StanzaError::from_stanza(&response)
                    .map_or(Ok(response), |error| Err(ClientError::Stanza(error)));
            }
        }
    }

    /// Reads the next element, failing unless it has the given name.
    async fn expect(&mut self, name: &str) -> Result<Element, ClientError> {
        match self.next_frame().await? {
            Frame::Element(element) if element.name == name => Ok(element),
            Frame::Element(failure) if failure.is("failure", ns::SASL) => {
                let condition = failure.elements().next().map(|child| excerpt(&child.name));
                Err(ClientError::Sasl(condition.unwrap_or_default()))
            }
            _ => Err(ClientError::Unexpected),
        }
    }

    async fn next_frame(&mut self) -> Result<Frame, ClientError> {
        match self.connection.next_frame().await {
            Ok(Frame::Element(error)) if error.is("error", ns::STREAM) => {
                Err(ClientError::Stream(StreamError::parse(&error)))
            }
            Ok(Frame::Close) => Err(ClientError::Closed),
            Ok(frame) => Ok(frame),
            Err(ConnectionError::Lost(error)) => Err(ClientError::Network(error.to_string())),
            Err(ConnectionError::Stream(_)) => Err(ClientError::Unexpected),
        }
    }
}

/// Returns the advice for an internal server failure.
pub(super) fn check_log_advice() -> Text {
    text!("see the log for details")
}

/// Truncates untrusted text and sanitizes it for display in the console, email and terminals.
pub(super) fn excerpt(text: &str) -> String {
    ops::one_line(&text.chars().take(EXCERPT_CHARS).collect::<String>())
}

fn format_condition(condition: &str, text: Option<&str>) -> String {
    text.map_or_else(
        || condition.to_owned(),
        |text| format!("{condition} ({})", excerpt(text)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_client_errors_are_translated() {
        let message = text!("{error}", error = ClientError::NoKey);
        let translated = message.translate(&|template| template.contains("key").then(|| "kein Schlüssel".into()));
        assert_eq!(translated, "kein Schlüssel");
    }
}
