//! Component stream negotiation: the stream header and handshake (XEP-0114 §3).

use std::{net::SocketAddr, sync::Arc, time::Duration};

use protocol::{
    Jid, StreamCondition, StreamError,
    stream::{Frame, StreamHeader},
    xep::component::verify_handshake,
};
use stream::{Connection, ConnectionError, header};
use tokio::time::timeout;

use crate::{Server, connection};

/// Timeout for the handshake.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A component stream that has not yet authenticated.
struct Negotiation<'a> {
    server: &'a Server,
    connection: Box<dyn Connection>,
    has_sent_header: bool,
}

/// Authenticates a new connection, then serves it until it closes.
pub(crate) async fn run(server: Arc<Server>, connection: Box<dyn Connection>, address: SocketAddr) {
    let mut negotiation = Negotiation {
        server: &server,
        connection,
        has_sent_header: false,
    };
    let outcome = tokio::select! {
        outcome = timeout(TIMEOUT, negotiation.authenticate(address)) => outcome,
        () = server.stopping.cancelled() => Ok(Err(shutting_down().into())),
    };
    let timed_out = || StreamError::with_text(StreamCondition::ConnectionTimeout, "handshake timed out");
    match outcome.unwrap_or_else(|_| Err(timed_out().into())) {
        Ok(domain) => connection::serve(&server, negotiation.connection, domain, address).await,
        Err(ConnectionError::Stream(error)) => {
            let condition = error.condition.as_str();
            base::metrics::COMPONENT_NEGOTIATIONS_FAILED.with(condition).increment();
            tracing::warn!(
                target: "component", %address, condition, text = error.text.as_deref(), "component rejected"
            );
            negotiation.reject(&error).await;
        }
        Err(ConnectionError::Lost(error)) => {
            tracing::debug!(target: "component", %address, %error, "connection lost before authentication");
        }
    }
}

/// Returns the stream error sent at shutdown.
pub(crate) fn shutting_down() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "the server is shutting down")
}

impl Negotiation<'_> {
    /// Performs the handshake and returns the authenticated domain.
    async fn authenticate(&mut self, address: SocketAddr) -> Result<String, ConnectionError> {
        let Frame::Open(client_header) = self.connection.next_frame().await? else {
            let text = "expected a stream header";
            return Err(StreamError::with_text(StreamCondition::BadFormat, text).into());
        };
        let settings = self.server.settings.load_full();
        let host = header::requested_host(&client_header, |domain| settings.secret_for(domain).is_some())?;
        let domain = host.domain().to_owned();
        let id = self.write_header(domain.clone());

        let Frame::Element(element) = self.connection.next_frame().await? else {
            return Err(not_authorized("send the handshake first").into());
        };
        let secret = settings.secret_for(&domain).unwrap_or_default();
        let is_valid = element.name == "handshake" && verify_handshake(&element.own_text(), &id, secret);
        let authenticator = &self.server.authenticator;
        if !authenticator.admit_component(&domain, address, is_valid).await {
            let text = "too many failed handshakes from this IP address; try again later";
            return Err(ConnectionError::policy_violation(text));
        }
        if !is_valid {
            return Err(not_authorized("invalid component secret").into());
        }
        Ok(domain)
    }

    /// Writes our stream header and returns the stream ID. The version is omitted because component streams have no
    /// features.
    fn write_header(&mut self, from: String) -> String {
        let header = StreamHeader {
            version: None,
            ..header::response(from, None::<&Jid>)
        };
        self.connection.write_header(&header);
        self.has_sent_header = true;
        header.id.unwrap_or_default()
    }

    async fn reject(mut self, error: &StreamError) {
        if !self.has_sent_header {
            let host = self.server.router.hosts().list().into_iter().next();
            self.write_header(host.unwrap_or_default());
        }
        self.connection.write_error(error);
        self.connection.close().await;
    }
}

fn not_authorized(text: &'static str) -> StreamError {
    StreamError::with_text(StreamCondition::NotAuthorized, text)
}
