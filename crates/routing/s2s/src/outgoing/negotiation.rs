//! Outgoing stream negotiation: headers, features, TLS and authentication (RFC 6120 §4–§6, XEP-0178, XEP-0220).

use std::sync::Arc;

use protocol::{
    Element, StreamError, ns,
    sasl::payload,
    stream::{Frame, Limits, StreamHeader},
    xep::dialback::{Dialback, Domains, Outcome},
};
use stream::{Connection, ConnectionError, SocketConnection};
use transport::{Io, Socket, TlsTarget};

use super::{is_offered, open::OutgoingStream, sent::SAFE_STANZA_BYTES};
use crate::{AuthMethod, Server, failure::Failure, links::DomainPair};

/// Parser limits before authentication, raised to accommodate a remote server's stream features.
const LIMITS: Limits = Limits {
    stanza_bytes: 64 << 10,
    nodes: 512,
    ..Limits::before_authentication()
};

/// ALPN identifier for direct TLS (XEP-0368 §2.2).
const ALPN: &str = "xmpp-server";

/// One attempt to negotiate an outgoing stream.
pub(crate) struct Negotiation<'a> {
    server: &'a Arc<Server>,
    pair: &'a DomainPair,
    may_use_certificate: bool,
    is_certificate_rejected: bool,
}

/// A stream on which headers have been exchanged and features received.
pub(crate) struct InitiatedStream {
    pub(crate) connection: Box<dyn Connection>,
    /// The stream ID assigned by the remote server.
    id: String,
    features: Element,
    is_encrypted: bool,
}

impl<'a> Negotiation<'a> {
    pub(crate) fn new(server: &'a Arc<Server>, pair: &'a DomainPair) -> Self {
        Self {
            server,
            pair,
            may_use_certificate: true,
            is_certificate_rejected: false,
        }
    }

    /// Skips SASL EXTERNAL and authenticates by dialback only.
    pub(super) fn without_certificate(self) -> Self {
        Self {
            may_use_certificate: false,
            ..self
        }
    }

    /// Returns whether the remote server rejected our certificate.
    pub(super) fn is_certificate_rejected(&self) -> bool {
        self.is_certificate_rejected
    }

    /// Negotiates and authenticates a stream so that it is ready to carry stanzas.
    pub(super) async fn open_for_stanzas(
        &mut self,
        socket: Socket,
        is_direct_tls: bool,
    ) -> Result<OutgoingStream, Failure> {
        let mut stream = self.initiate(socket, is_direct_tls).await?;
        let auth_method = match self.authenticate_by_certificate(&mut stream).await? {
            true => AuthMethod::Certificate,
            false => {
                self.authenticate_by_dialback(&mut stream).await?;
                AuthMethod::Dialback
            }
        };
        let has_acks = enable_acks(&mut stream).await?;
        Ok(OutgoingStream::new(
            stream.connection,
            auth_method,
            stream.is_encrypted,
            has_acks,
            advertised_max_bytes(&stream.features),
        ))
    }

    /// Exchanges stream headers and negotiates TLS, stopping short of authentication.
    pub(crate) async fn initiate(&self, socket: Socket, is_direct_tls: bool) -> Result<InitiatedStream, Failure> {
        if is_direct_tls {
            let io = self.encrypt(socket.into(), Some(ALPN)).await?;
            return self.initiate_on(io, true).await;
        }
        let mut stream = self.initiate_on(socket.into(), false).await?;
        if is_offered(&stream.features, "starttls", ns::TLS) {
            let connection = &mut *stream.connection;
            connection.write_element(&Element::new("starttls", ns::TLS));
            match next_frame(connection).await? {
                Frame::Element(element) if element.is("proceed", ns::TLS) => {}
                _ => return Err(Failure::unreachable("the remote server rejected STARTTLS")),
            }
            connection.discard_whitespace();
            if connection.has_unread() {
                // An attacker may have injected this plaintext (CVE-2011-0411).
                return Err(Failure::unreachable(
                    "unexpected data between STARTTLS and the TLS handshake",
                ));
            }
            let io = stream.connection.into_io();
            let io = io.ok_or_else(|| Failure::unreachable("the connection cannot be encrypted"))?;
            return self.initiate_on(self.encrypt(io, None).await?, true).await;
        }
        if self.server.settings.load().is_tls_required {
            return Err(Failure::unreachable("the remote server does not offer TLS"));
        }
        Ok(stream)
    }

    /// Performs the TLS handshake, and checks the certificate if the settings require a valid one.
    async fn encrypt(&self, io: Io, alpn: Option<&str>) -> Result<Io, Failure> {
        let certificate = self.server.certificates.for_host(&self.pair.local);
        let target = TlsTarget {
            domain: &self.pair.remote,
            alpn,
            certificate: certificate.as_deref(),
        };
        let connected = self.server.tls.client.start_tls(io, &[], target).await;
        let connected = connected.map_err(|error| Failure::unreachable(error.to_string()))?;
        let needs_certificate = self.server.settings.load().needs_certificate(&self.pair.remote);
        match connected.certificate_error {
            Some(error) if needs_certificate => Err(Failure::unreachable(format!(
                "the remote certificate is not valid: {error}"
            ))),
            _ => Ok(connected.io),
        }
    }

    async fn initiate_on(&self, io: Io, is_encrypted: bool) -> Result<InitiatedStream, Failure> {
        let mut connection: Box<dyn Connection> = Box::new(SocketConnection::new(io, ns::SERVER, LIMITS));
        let (id, features) = self.exchange_headers(&mut *connection).await?;
        Ok(InitiatedStream {
            connection,
            id,
            features,
            is_encrypted,
        })
    }

    /// Sends our stream header and returns the remote server's stream ID and features.
    async fn exchange_headers(&self, connection: &mut dyn Connection) -> Result<(String, Element), Failure> {
        connection.write_header(&StreamHeader {
            from: Some(self.pair.local.clone()),
            to: Some(self.pair.remote.clone()),
            id: None,
            version: Some("1.0".to_owned()),
            lang: Some("en".to_owned()),
        });
        let Frame::Open(header) = next_frame(connection).await? else {
            return Err(Failure::unreachable("the remote server did not send a stream header"));
        };
        if header.version.is_none() {
            return Err(Failure::unreachable("the remote server does not support XMPP 1.0"));
        }
        match next_frame(connection).await? {
            Frame::Element(features) if features.is("features", ns::STREAM) => {
                Ok((header.id.unwrap_or_default(), features))
            }
            _ => Err(Failure::unreachable("the remote server did not send stream features")),
        }
    }

    /// Attempts SASL EXTERNAL (XEP-0178 §3). Returns `false` if the caller should fall back to dialback.
    async fn authenticate_by_certificate(&mut self, stream: &mut InitiatedStream) -> Result<bool, Failure> {
        let mechanisms = stream.features.find("mechanisms", ns::SASL);
        let offers_external = mechanisms.is_some_and(|mechanisms| {
            mechanisms
                .elements()
                .any(|mechanism| mechanism.own_text().trim() == "EXTERNAL")
        });
        if !offers_external || !self.may_use_certificate || !stream.is_encrypted {
            return Ok(false);
        }

        let identity = payload::encode_initial(self.pair.local.as_bytes());
        let auth = Element::new("auth", ns::SASL).attr("mechanism", "EXTERNAL");
        stream.connection.write_element(&auth.text(identity));
        match next_frame(&mut *stream.connection).await? {
            Frame::Element(element) if element.is("success", ns::SASL) => {
                stream.connection.restart();
                let (id, features) = self.exchange_headers(&mut *stream.connection).await?;
                (stream.id, stream.features) = (id, features);
                Ok(true)
            }
            Frame::Element(element) if element.is("failure", ns::SASL) => {
                self.is_certificate_rejected = true;
                Ok(false)
            }
            _ => Err(Failure::unreachable("unexpected response to SASL authentication")),
        }
    }

    /// Sends a dialback key and waits for the result (XEP-0220 §2.1).
    async fn authenticate_by_dialback(&self, stream: &mut InitiatedStream) -> Result<(), Failure> {
        let DomainPair { local, remote } = self.pair;
        let domains = Domains {
            from: local.clone(),
            to: remote.clone(),
        };
        let connection = &mut *stream.connection;
        let expected = domains.clone().reversed();
        let Some(key) = self.server.dialback_key(remote, local, &stream.id).await else {
            let reason = "dialback requires the encryption key; copy secret.key from a node that has it";
            return Err(Failure::unreachable(reason));
        };
        connection.write_xml(&Dialback::Claim { domains, key }.to_xml());
        loop {
            let Frame::Element(element) = next_frame(connection).await? else {
                return Err(Failure::unreachable("unexpected response to the dialback request"));
            };
            let outcome = match Dialback::parse(&element) {
                Some(Dialback::ClaimResponse { domains, outcome }) if domains == expected => outcome,
                _ => continue,
            };
            return match outcome {
                Outcome::Valid => Ok(()),
                Outcome::Invalid => Err(Failure::unreachable(
                    "the remote server rejected the dialback key; check that your domain's DNS records point to \
                     this server",
                )),
                Outcome::Error(error) => Err(Failure::unreachable(format!(
                    "the remote server failed to verify this server's domain: {}",
                    error.condition.as_str()
                ))),
            };
        }
    }
}

/// Returns the remote server's advertised stanza size limit (XEP-0478 §3).
///
/// A value below the protocol minimum is ignored, because it can only apply before authentication.
fn advertised_max_bytes(features: &Element) -> Option<usize> {
    let limits = features.find("limits", ns::STREAM_LIMITS)?;
    let bytes = limits.find("max-bytes", ns::STREAM_LIMITS)?.own_text().trim().parse();
    bytes.ok().filter(|bytes| *bytes >= SAFE_STANZA_BYTES)
}

/// Enables acks if the remote server offers them (XEP-0198 §3), and returns whether that succeeded.
async fn enable_acks(stream: &mut InitiatedStream) -> Result<bool, Failure> {
    if !is_offered(&stream.features, "sm", ns::STREAM_MANAGEMENT) {
        return Ok(false);
    }
    stream
        .connection
        .write_element(&Element::new("enable", ns::STREAM_MANAGEMENT));
    match next_frame(&mut *stream.connection).await? {
        Frame::Element(element) => Ok(element.is("enabled", ns::STREAM_MANAGEMENT)),
        _ => Err(Failure::unreachable(
            "unexpected response to the stream management request",
        )),
    }
}

/// Reads the next frame, treating a stream error or close as a failure.
pub(crate) async fn next_frame(connection: &mut dyn Connection) -> Result<Frame, Failure> {
    match connection.next_frame().await {
        Ok(Frame::Element(element)) if element.is("error", ns::STREAM) => {
            Err(Failure::from_stream_error(&StreamError::parse(&element)))
        }
        Ok(Frame::Close) => Err(Failure::unreachable("the remote server closed the stream")),
        Ok(frame) => Ok(frame),
        Err(ConnectionError::Lost(error)) => Err(Failure::unreachable(format!("connection lost: {error}"))),
        Err(ConnectionError::Stream(error)) => {
            let text = error.text.unwrap_or_default();
            Err(Failure::unreachable(format!(
                "protocol violation by the remote server: {text}"
            )))
        }
    }
}
