//! Incoming stream negotiation: headers, TLS and SASL EXTERNAL (RFC 6120 §4–§6, XEP-0178 §3).

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use protocol::{
    Element, Jid, StreamCondition, StreamError, ns,
    sasl::{Failure, FailureCondition, external, payload},
    stream::Frame,
};
use stream::{Connection, ConnectionError, features, header, starttls};
use tokio::time::timeout;
use transport::TlsInfo;

use super::{NegotiatedStream, shutdown_error};
use crate::Server;

/// Maximum number of failed SASL attempts per stream.
const MAX_FAILURES: usize = 3;
/// Idle limit advertised to the remote server (XEP-0478).
const MAX_IDLE_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// An incoming stream that has not yet authenticated.
pub(super) struct Negotiation {
    server: Arc<Server>,
    /// `None` only during the TLS handshake.
    connection: Option<Box<dyn Connection>>,
    address: SocketAddr,
    tls: Option<TlsInfo>,
    /// The stream ID from our most recent header, or empty if none has been sent.
    id: String,
    /// The local domain requested in the stream header.
    local: Option<Jid>,
    /// The unverified domain claimed in the stream header.
    remote: Option<String>,
    /// The domain authenticated by certificate.
    authenticated_domain: Option<String>,
    sasl_failures: usize,
}

/// Outcome of handling one frame.
enum Step {
    Continue,
    /// A new stream header must follow.
    Restart,
    /// Negotiation is complete, and this element is passed on to the open stream.
    Done(Element),
}

impl Negotiation {
    pub(super) fn new(server: Arc<Server>, connection: Box<dyn Connection>, address: SocketAddr) -> Self {
        Self {
            server,
            connection: Some(connection),
            address,
            tls: None,
            id: String::new(),
            local: None,
            remote: None,
            authenticated_domain: None,
            sasl_failures: 0,
        }
    }

    /// Runs the negotiation. If it fails or times out, closes the connection and returns `None`.
    pub(super) async fn run(mut self, is_direct_tls: bool) -> Option<NegotiatedStream> {
        let limit = Duration::from_secs(self.server.settings.load().timeout_secs);
        let stopping = self.server.stopping.clone();
        let outcome = tokio::select! {
            outcome = timeout(limit, self.negotiate(is_direct_tls)) => outcome,
            () = stopping.cancelled() => Ok(Err(shutdown_error().into())),
        };
        let timed_out = || StreamError::with_text(StreamCondition::ConnectionTimeout, "authentication timed out");
        match outcome.unwrap_or_else(|_| Err(timed_out().into())) {
            Ok(pending_element) => Some(NegotiatedStream {
                connection: self.connection?,
                id: self.id,
                address: self.address,
                is_encrypted: self.tls.is_some(),
                domain: self.authenticated_domain,
                pending_element,
            }),
            Err(ConnectionError::Stream(error)) => {
                self.close(&error).await;
                None
            }
            Err(ConnectionError::Lost(error)) => {
                let address = self.address;
                tracing::debug!(target: "s2s", %address, %error, "connection lost before authentication");
                None
            }
        }
    }

    async fn close(mut self, error: &StreamError) {
        let condition = error.condition.as_str();
        base::metrics::S2S_NEGOTIATIONS_FAILED.with(condition).increment();
        tracing::info!(
            target: "s2s", address = %self.address, remote = self.remote.as_deref(), condition,
            text = error.text.as_deref(), "incoming connection rejected"
        );
        if self.id.is_empty() && self.connection.is_some() {
            self.write_header();
        }
        if let Some(mut connection) = self.connection {
            connection.write_error(error);
            connection.close().await;
        }
    }

    /// Negotiates until the remote server authenticates by certificate or starts dialback. In the latter case, returns
    /// the dialback element.
    async fn negotiate(&mut self, is_direct_tls: bool) -> Result<Option<Element>, ConnectionError> {
        if is_direct_tls {
            self.encrypt().await?;
        }
        loop {
            self.open().await?;
            if self.authenticated_domain.is_some() {
                return Ok(None);
            }
            loop {
                let frame = self.connection().next_frame().await?;
                match self.step(frame).await? {
                    Step::Continue => {}
                    Step::Restart => break,
                    Step::Done(element) => return Ok(Some(element)),
                }
            }
            self.connection().restart();
        }
    }

    /// Reads the remote stream header and responds with our header and stream features.
    async fn open(&mut self) -> Result<(), ConnectionError> {
        let Frame::Open(header) = self.connection().next_frame().await? else {
            let text = "expected a stream header";
            return Err(StreamError::with_text(StreamCondition::BadFormat, text).into());
        };
        header::check_version(&header)?;
        let services = self.server.router.services();
        self.local = Some(header::requested_host(&header, |domain| services.is_local(domain))?);
        self.remote = match &header.from {
            None => None,
            Some(from) => Some(self.check_remote(from)?),
        };
        self.write_header();
        let features = self.features();
        self.connection().write_features(&features);
        Ok(())
    }

    /// Validates and normalizes the domain that the remote server claims.
    fn check_remote(&self, from: &str) -> Result<String, StreamError> {
        let domain = from
            .parse::<Jid>()
            .ok()
            .filter(|jid| jid.local().is_none() && jid.is_bare());
        let Some(domain) = domain else {
            let text = "the `from` attribute must be a domain";
            return Err(StreamError::with_text(StreamCondition::ImproperAddressing, text));
        };
        let domain = domain.domain();
        if self.server.router.services().is_local(domain) {
            let text = "the claimed domain is hosted by this server";
            return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
        }
        if !self.server.allows(domain) {
            let text = "federation with your domain is not allowed";
            return Err(StreamError::with_text(StreamCondition::PolicyViolation, text));
        }
        Ok(domain.to_owned())
    }

    fn write_header(&mut self) {
        let from = match &self.local {
            Some(local) => local.domain().to_owned(),
            None => self.server.router.hosts().list().into_iter().next().unwrap_or_default(),
        };
        let to = self.remote.as_deref().and_then(|remote| remote.parse::<Jid>().ok());
        let header = header::response(from, to.as_ref());
        self.id = header.id.clone().unwrap_or_default();
        self.connection().write_header(&header);
    }

    fn features(&self) -> Element {
        let settings = self.server.settings.load();
        let is_encrypted = self.tls.is_some();
        let is_tls_missing = settings.is_tls_required && !is_encrypted;
        let mut offered = Vec::new();
        if !is_encrypted {
            offered.push(features::starttls(is_tls_missing));
        }
        if self.authenticated_domain.is_some() {
            offered.push(Element::new("sm", ns::STREAM_MANAGEMENT));
        } else if !is_tls_missing {
            if self
                .remote
                .as_deref()
                .is_some_and(|remote| self.has_certificate(remote))
            {
                let external = Element::new("mechanism", ns::SASL).text("EXTERNAL");
                offered.push(Element::new("mechanisms", ns::SASL).child(external));
            }
            let errors = Element::new("errors", ns::DIALBACK_FEATURE);
            offered.push(Element::new("dialback", ns::DIALBACK_FEATURE).child(errors));
        }
        offered.push(features::limits(settings.stanza_bytes, MAX_IDLE_TIME));
        features::all(offered)
    }

    /// Returns whether the remote server presented a valid certificate for `domain`.
    fn has_certificate(&self, domain: &str) -> bool {
        let certificate = self.tls.as_ref().and_then(|tls| tls.client.as_deref());
        certificate.is_some_and(|certificate| certificate.is_for_server(domain))
    }

    async fn step(&mut self, frame: Frame) -> Result<Step, ConnectionError> {
        let element = match frame {
            Frame::Element(element) => element,
            Frame::Close => return Err(self.on_closed().await),
            Frame::Open(_) => return Err(ConnectionError::policy_violation("unexpected stream header")),
            Frame::Stanza(_) | Frame::Malformed(_) => return Err(not_authorized().into()),
        };
        let is_tls_missing = self.tls.is_none() && self.server.settings.load().is_tls_required;
        match (element.ns.as_str(), element.name.as_str()) {
            (ns::TLS, "starttls") if self.tls.is_none() => {
                starttls::proceed(self.connection()).await?;
                self.encrypt().await?;
                Ok(Step::Restart)
            }
            _ if is_tls_missing => Err(ConnectionError::policy_violation(
                "TLS is required; negotiate STARTTLS first",
            )),
            (ns::SASL, "auth") => self.authenticate(&element).await,
            (ns::DIALBACK, _) => Ok(Step::Done(element)),
            _ => Err(not_authorized().into()),
        }
    }

    /// Responds to the remote server's closing tag with our own (RFC 6120 §4.4).
    async fn on_closed(&mut self) -> ConnectionError {
        if let Some(connection) = self.connection.take() {
            connection.close().await;
        }
        ConnectionError::Lost(io::ErrorKind::ConnectionAborted.into())
    }

    async fn encrypt(&mut self) -> Result<(), ConnectionError> {
        let connection = self.connection.take().ok_or(io::ErrorKind::NotConnected);
        let connection = connection.map_err(io::Error::from)?;
        let host = self.local.as_ref().map(Jid::domain);
        let encrypted = starttls::encrypt(connection, &self.server.tls.server, host, ns::SERVER).await;
        let (connection, info) = encrypted.map_err(|error| {
            tracing::debug!(target: "s2s", address = %self.address, %error, "TLS handshake failed");
            io::Error::from(io::ErrorKind::ConnectionAborted)
        })?;
        (self.connection, self.tls) = (Some(connection), Some(info));
        Ok(())
    }

    /// Handles SASL EXTERNAL. On failure, the remote server may still fall back to dialback.
    async fn authenticate(&mut self, auth: &Element) -> Result<Step, ConnectionError> {
        match self.verify_identity(auth) {
            Ok(domain) => {
                self.connection().write_element(&Element::new("success", ns::SASL));
                self.connection().flush().await?;
                self.authenticated_domain = Some(domain);
                Ok(Step::Restart)
            }
            Err(failure) => {
                self.connection().write_element(&failure.to_sasl());
                self.sasl_failures += 1;
                match self.sasl_failures < MAX_FAILURES {
                    true => Ok(Step::Continue),
                    false => Err(ConnectionError::policy_violation(
                        "too many failed authentication attempts",
                    )),
                }
            }
        }
    }

    /// Returns the claimed domain if the remote certificate is valid for it.
    fn verify_identity(&self, auth: &Element) -> Result<String, Failure> {
        if auth.get("mechanism") != Some("EXTERNAL") {
            return Err(FailureCondition::InvalidMechanism.into());
        }
        let message = payload::decode(&auth.own_text())?.unwrap_or_default();
        let claimed = match external::parse(&message)? {
            Some(identity) => self.check_remote(identity).ok(),
            None => self.remote.clone(),
        };
        // XEP-0178 §3: the authorization identity must match the stream header.
        let matches_header = self.remote.is_none() || self.remote == claimed;
        let domain = claimed.filter(|domain| matches_header && self.has_certificate(domain));
        domain.ok_or_else(Failure::not_authorized)
    }

    fn connection(&mut self) -> &mut dyn Connection {
        self.connection
            .as_deref_mut()
            .expect("connection is present outside the TLS handshake")
    }
}

/// Returns the error for data sent before authentication (RFC 6120 §4.9.3.12).
pub(super) fn not_authorized() -> StreamError {
    StreamError::with_text(StreamCondition::NotAuthorized, "authenticate your domain first")
}
