//! Server side of TLS handshakes: on a new socket (direct TLS) or within a stream (STARTTLS).

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::server::ServerConfig;
use tokio::time::timeout;

use super::certificates::Certificates;
use super::client_verifier::ClientVerifier;
use super::config::{provider, tls_server_config};
use super::handshake::Handshake;
use super::stream::Failure;
use super::tls_info::TlsInfo;
use super::trust::TrustAnchors;
use crate::io::Io;
use crate::settings::TlsSettings;
use crate::socket::Socket;

/// Reason for a failed TLS handshake.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The handshake took longer than [`TlsSettings::handshake_timeout`].
    #[error("the TLS handshake took too long")]
    Timeout,
    /// The other side closed the connection.
    #[error("the other side closed the connection during the TLS handshake")]
    HungUp,
    /// The other side's messages were larger than any legitimate ones.
    #[error("the other side sent too much data in the TLS handshake")]
    TooLarge,
    /// The other side violated the protocol, shares no version or cipher with this one, does not speak TLS, or has an
    /// invalid certificate.
    #[error("the TLS handshake failed: {0}")]
    Protocol(#[source] rustls::Error),
    /// The network failed.
    #[error("the connection failed during the TLS handshake: {0}")]
    Socket(#[source] io::Error),
    /// Unencrypted bytes came before the handshake; an attacker may have injected them.
    #[error("unencrypted bytes came before the TLS handshake")]
    Pipelined,
    /// The connection uses TLS already.
    #[error("the connection uses TLS already")]
    Twice,
}

impl TlsError {
    fn label(&self) -> &'static str {
        match self {
            Self::Timeout => "deadline",
            Self::HungUp => "hung_up",
            Self::TooLarge => "too_large",
            Self::Protocol(_) => "protocol",
            Self::Socket(_) => "socket",
            Self::Pipelined => "pipelined",
            Self::Twice => "twice",
        }
    }
}

impl From<Failure> for TlsError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Tls(error) => Self::Protocol(error),
            Failure::Socket(error) if error.kind() == io::ErrorKind::ConnectionReset => Self::HungUp,
            Failure::Socket(error) => Self::Socket(error),
        }
    }
}

/// Accepts TLS connections, for any number of listeners.
#[derive(Debug, Clone)]
pub struct TlsServer {
    config: Arc<ServerConfig>,
    client_verifier: Arc<ClientVerifier>,
    timeout: Duration,
}

impl TlsServer {
    /// Creates a TLS server. Certificates and trust anchors can be replaced later, the settings cannot.
    ///
    /// # Errors
    /// rustls does not accept the settings.
    pub fn new(
        certificates: &Arc<Certificates>,
        anchors: TrustAnchors,
        settings: &TlsSettings,
    ) -> Result<Self, rustls::Error> {
        let client_verifier = Arc::new(ClientVerifier::new(provider(), anchors));
        let requested = settings.ask_for_certificate.then(|| Arc::clone(&client_verifier) as _);
        let config = tls_server_config(certificates, settings, requested)?;
        Ok(Self {
            config,
            client_verifier,
            timeout: settings.handshake_timeout,
        })
    }

    /// Replaces the trust anchors for client certificates.
    pub fn set_trust_anchors(&self, anchors: TrustAnchors) {
        self.client_verifier.set_trust_anchors(anchors);
    }

    /// Configuration for rustls.
    pub fn config(&self) -> &Arc<ServerConfig> {
        &self.config
    }

    /// Direct TLS (XEP-0368): the client speaks TLS from the first byte.
    ///
    /// # Errors
    /// The handshake fails or takes too long: see [`TlsError`].
    pub async fn accept(&self, socket: impl Into<Socket>) -> Result<(Io, TlsInfo), TlsError> {
        counted(self.handshake(socket.into(), None).await)
    }

    /// STARTTLS. Call it after `<proceed/>` was sent and drained.
    ///
    /// `unread` has the bytes that were read after `<starttls/>`. There must be none: they came unencrypted, perhaps
    /// from
    /// an attacker, and would be taken for the client's (CVE-2011-0411). `host` is the stream's `to`, for clients that
    /// send no SNI.
    ///
    /// # Errors
    /// [`TlsError::Pipelined`] if `unread` is not empty, [`TlsError::Twice`] if `io` uses TLS, and those of
    /// [`Self::accept`].
    pub async fn start_tls(&self, io: Io, unread: &[u8], host: Option<&str>) -> Result<(Io, TlsInfo), TlsError> {
        match plain_socket(io, unread) {
            Ok(socket) => counted(self.handshake(socket, host).await),
            Err(error) => counted(Err(error)),
        }
    }

    async fn handshake(&self, socket: Socket, host: Option<&str>) -> Result<(Io, TlsInfo), TlsError> {
        let mut handshake = Handshake::new(socket, Arc::clone(&self.config), host).map_err(TlsError::Protocol)?;
        let done = poll_fn(|cx| handshake.poll(cx));
        timeout(self.timeout, done).await.map_err(|_| TlsError::Timeout)??;
        let (stream, info) = handshake.finish(&self.client_verifier);
        Ok((Io::Tls(stream), info))
    }
}

/// Returns the socket for a handshake after `<starttls/>`, if nothing is left to read or to write.
pub(super) fn plain_socket(io: Io, unread: &[u8]) -> Result<Socket, TlsError> {
    if !unread.is_empty() {
        return Err(TlsError::Pipelined);
    }
    let Io::Plain(plain) = io else {
        return Err(TlsError::Twice);
    };
    let unwritten = || TlsError::Socket(io::Error::other("a response was not written yet"));
    plain.into_socket().ok_or_else(unwritten)
}

fn counted(outcome: Result<(Io, TlsInfo), TlsError>) -> Result<(Io, TlsInfo), TlsError> {
    match &outcome {
        Ok((_, info)) => base::metrics::TLS_HANDSHAKES.with(info.version.name()).increment(),
        Err(error) => base::metrics::TLS_HANDSHAKES_FAILED.with(error.label()).increment(),
    }
    outcome
}
