//! Negotiation of an incoming stream: headers, TLS, and SASL EXTERNAL (RFC 6120 §4–§6, XEP-0178 §3).

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use protocol::{
    Element, Jid, StreamCondition, StreamError, ns,
    sasl::{Failure, FailureCondition, external, payload},
    stream::Frame,
};
use stream::{Connection, ConnectionError, features, header, starttls};
use tokio::time::timeout;
use transport::TlsInfo;

use super::{NegotiatedStream, shutting_down};
use crate::Server;

/// Maximum number of failed attempts to authenticate by certificate.
const FAILURES_MAX: usize = 3;
/// Longest silence that is announced to the peer (XEP-0478). This server ends no stream for that reason.
const SILENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A stream whose peer has not authenticated.
pub(super) struct Negotiation {
    server: Arc<Server>,
    /// `None` only during the TLS handshake.
    connection: Option<Box<dyn Connection>>,
    address: SocketAddr,
    tls: Option<TlsInfo>,
    /// Id in this server's last header; empty before the first one.
    id: String,
    /// The requested domain.
    local: Option<Jid>,
    /// The domain that the peer claims in its header.
    remote: Option<String>,
    /// The domain that a certificate has proved.
    domain: Option<String>,
    failures: usize,
}

/// Result of one frame.
enum Step {
    Continue,
    /// A new stream header must follow.
    Restart,
    /// The peer goes on with this element.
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
            domain: None,
            failures: 0,
        }
    }

    /// Negotiates until the time limit. On `None` the connection is closed.
    pub(super) async fn run(mut self, is_direct_tls: bool) -> Option<NegotiatedStream> {
        let limit = Duration::from_secs(self.server.settings.load().timeout_secs);
        let stopping = self.server.stopping.clone();
        let outcome = tokio::select! {
            outcome = timeout(limit, self.negotiate(is_direct_tls)) => outcome,
            () = stopping.cancelled() => Ok(Err(shutting_down().into())),
        };
        let too_late = || StreamError::with_text(StreamCondition::ConnectionTimeout, "authentication took too long");
        match outcome.unwrap_or_else(|_| Err(too_late().into())) {
            Ok(next) => Some(NegotiatedStream {
                connection: self.connection?,
                id: self.id,
                address: self.address,
                is_encrypted: self.tls.is_some(),
                domain: self.domain,
                next,
            }),
            Err(ConnectionError::Stream(error)) => {
                self.close(&error).await;
                None
            }
            Err(ConnectionError::Lost(error)) => {
                let address = self.address;
                tracing::debug!(target: "s2s", %address, %error, "a connection ended before its peer was known");
                None
            }
        }
    }

    async fn close(mut self, error: &StreamError) {
        let condition = error.condition.as_str();
        base::metrics::S2S_NEGOTIATIONS_FAILED.with(condition).increment();
        tracing::info!(
            target: "s2s", address = %self.address, remote = self.remote.as_deref(), condition,
            text = error.text.as_deref(), "a connection of another server was refused"
        );
        if self.id.is_empty() && self.connection.is_some() {
            self.write_header();
        }
        if let Some(mut connection) = self.connection {
            connection.write_error(error);
            connection.close().await;
        }
    }

    /// Returns the first element that does not belong to the negotiation, if there is one yet.
    async fn negotiate(&mut self, is_direct_tls: bool) -> Result<Option<Element>, ConnectionError> {
        if is_direct_tls {
            self.encrypt().await?;
        }
        loop {
            self.open().await?;
            if self.domain.is_some() {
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

    /// Reads the stream header, and answers with this server's header and features.
    async fn open(&mut self) -> Result<(), ConnectionError> {
        let Frame::Open(header) = self.connection().next_frame().await? else {
            let text = "a stream begins with its header";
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

    /// Checks the domain that the peer claims.
    fn check_remote(&self, from: &str) -> Result<String, StreamError> {
        let domain = from
            .parse::<Jid>()
            .ok()
            .filter(|jid| jid.local().is_none() && jid.is_bare());
        let Some(domain) = domain else {
            let text = "say in `from` which domain you have";
            return Err(StreamError::with_text(StreamCondition::ImproperAddressing, text));
        };
        let domain = domain.domain();
        if self.server.router.services().is_local(domain) {
            let text = "this server has that domain itself";
            return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
        }
        if !self.server.allows(domain) {
            let text = "this server does not talk to your domain";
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
        if self.domain.is_some() {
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
        offered.push(features::limits(settings.stanza_bytes, SILENCE_MAX));
        features::all(offered)
    }

    /// Whether the peer has a valid certificate for this domain.
    fn has_certificate(&self, domain: &str) -> bool {
        let certificate = self.tls.as_ref().and_then(|tls| tls.client.as_deref());
        certificate.is_some_and(|certificate| certificate.is_for_server(domain))
    }

    async fn step(&mut self, frame: Frame) -> Result<Step, ConnectionError> {
        let element = match frame {
            Frame::Element(element) => element,
            Frame::Close => return Err(self.on_closed().await),
            Frame::Open(_) => return Err(ConnectionError::policy_violation("no new stream header is allowed now")),
            Frame::Stanza(_) | Frame::Malformed(_) => return Err(not_authorized().into()),
        };
        let is_tls_missing = self.tls.is_none() && self.server.settings.load().is_tls_required;
        match (element.ns.as_str(), element.name.as_str()) {
            (ns::TLS, "starttls") if self.tls.is_none() => {
                starttls::proceed(self.connection()).await?;
                self.encrypt().await?;
                Ok(Step::Restart)
            }
            _ if is_tls_missing => Err(ConnectionError::policy_violation("encrypt the stream first")),
            (ns::SASL, "auth") => self.authenticate(&element).await,
            (ns::DIALBACK, _) => Ok(Step::Done(element)),
            _ => Err(not_authorized().into()),
        }
    }

    /// The peer has closed the stream. It gets a closing tag, too (RFC 6120 §4.4).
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

    /// SASL EXTERNAL. After a failure, dialback is the second chance.
    async fn authenticate(&mut self, auth: &Element) -> Result<Step, ConnectionError> {
        match self.identity(auth) {
            Ok(domain) => {
                self.connection().write_element(&Element::new("success", ns::SASL));
                self.connection().flush().await?;
                self.domain = Some(domain);
                Ok(Step::Restart)
            }
            Err(failure) => {
                self.connection().write_element(&failure.to_sasl());
                self.failures += 1;
                match self.failures < FAILURES_MAX {
                    true => Ok(Step::Continue),
                    false => Err(ConnectionError::policy_violation("too many failed logins")),
                }
            }
        }
    }

    /// The domain that the peer's certificate proves.
    fn identity(&self, auth: &Element) -> Result<String, Failure> {
        if auth.get("mechanism") != Some("EXTERNAL") {
            return Err(FailureCondition::InvalidMechanism.into());
        }
        let message = payload::decode(&auth.own_text())?.unwrap_or_default();
        let claimed = match external::parse(&message)? {
            Some(identity) => self.check_remote(identity).ok(),
            None => self.remote.clone(),
        };
        // XEP-0178 §3: the identity is that of the stream header.
        let is_same = self.remote.is_none() || self.remote == claimed;
        let domain = claimed.filter(|domain| is_same && self.has_certificate(domain));
        domain.ok_or_else(Failure::not_authorized)
    }

    fn connection(&mut self) -> &mut dyn Connection {
        self.connection
            .as_deref_mut()
            .expect("only the TLS handshake takes the connection, and it puts it back or ends the stream")
    }
}

/// RFC 6120 §4.9.3.12.
pub(super) fn not_authorized() -> StreamError {
    StreamError::with_text(StreamCondition::NotAuthorized, "prove your domain first")
}
