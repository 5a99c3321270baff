//! Incoming TLS handshakes, either on a new socket (direct TLS) or within a stream (STARTTLS).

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

/// A TLS handshake failure.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The handshake took longer than [`TlsSettings::handshake_timeout`].
    #[error("the TLS handshake timed out")]
    Timeout,
    /// The client closed the connection without sending anything, as health checks do.
    #[error("the remote end closed the connection before the TLS handshake")]
    NoData,
    /// The remote end closed the connection.
    #[error("the remote end closed the connection during the TLS handshake")]
    HungUp,
    /// The remote end sent more data than any legitimate handshake needs.
    #[error("the TLS handshake exceeded the size limit")]
    TooLarge,
    /// The remote end violated the protocol, has no version or cipher suite in common, does not speak TLS, or presented
    /// an invalid certificate.
    #[error("the TLS handshake failed: {0}")]
    Protocol(#[source] rustls::Error),
    /// An I/O error occurred.
    #[error("the connection failed during the TLS handshake: {0}")]
    Socket(#[source] io::Error),
    /// Unexpected plaintext preceded the handshake, possibly injected by an attacker.
    #[error("unexpected plaintext before the TLS handshake")]
    Pipelined,
    /// STARTTLS was attempted on an encrypted connection.
    #[error("the connection is already encrypted")]
    AlreadyEncrypted,
}

/// What a [`TlsError`] says about the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandshakeFailure {
    /// It sent nothing.
    NoData,
    /// It speaks another protocol.
    NotTls,
    /// It has no version or cipher suite in common with the server, or violated the protocol.
    Incompatible,
    /// It sent an alert or disconnected, which is how clients reject a certificate.
    Aborted,
    /// It was too slow.
    Timeout,
}

impl TlsError {
    /// Classifies the failure of an incoming handshake.
    #[must_use]
    pub fn cause(&self) -> HandshakeFailure {
        use rustls::{AlertDescription as Alert, Error, InvalidMessage};
        match self {
            Self::NoData => HandshakeFailure::NoData,
            Self::Timeout => HandshakeFailure::Timeout,
            Self::Protocol(Error::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            ))
            | Self::Pipelined
            | Self::AlreadyEncrypted => HandshakeFailure::NotTls,
            Self::Protocol(Error::AlertReceived(Alert::ProtocolVersion | Alert::InsufficientSecurity)) => {
                HandshakeFailure::Incompatible
            }
            // A TLS 1.3 client that rejects the certificate may send its alert before it has switched keys.
            Self::Protocol(Error::AlertReceived(_) | Error::DecryptError) | Self::HungUp | Self::Socket(_) => {
                HandshakeFailure::Aborted
            }
            Self::Protocol(_) | Self::TooLarge => HandshakeFailure::Incompatible,
        }
    }

    fn label(&self) -> &'static str {
        match self {
            Self::Timeout => "deadline",
            Self::NoData | Self::HungUp => "hung_up",
            Self::TooLarge => "too_large",
            Self::Protocol(_) => "protocol",
            Self::Socket(_) => "socket",
            Self::Pipelined => "pipelined",
            Self::AlreadyEncrypted => "twice",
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

/// A TLS acceptor that can be shared between listeners.
#[derive(Debug, Clone)]
pub struct TlsServer {
    config: Arc<ServerConfig>,
    client_verifier: Arc<ClientVerifier>,
    timeout: Duration,
}

impl TlsServer {
    /// Creates an acceptor. Certificates and trust anchors can be replaced later, but `settings` are fixed.
    ///
    /// # Errors
    /// Fails if rustls rejects the configuration.
    pub fn new(
        certificates: &Arc<Certificates>,
        anchors: TrustAnchors,
        settings: &TlsSettings,
    ) -> Result<Self, rustls::Error> {
        let client_verifier = Arc::new(ClientVerifier::new(provider(), anchors));
        let requested = settings
            .request_client_certificate
            .then(|| Arc::clone(&client_verifier) as _);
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

    /// Returns the underlying rustls configuration.
    pub fn config(&self) -> &Arc<ServerConfig> {
        &self.config
    }

    /// Performs a direct TLS handshake (XEP-0368) on a new socket.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if the handshake fails or times out.
    pub async fn accept(&self, socket: impl Into<Socket>) -> Result<(Io, TlsInfo), TlsError> {
        record_metrics(self.handshake(socket.into(), None).await)
    }

    /// Upgrades a connection with STARTTLS after `<proceed/>` has been sent and flushed.
    ///
    /// `unread` holds any bytes received after `<starttls/>` and must be empty. Otherwise, plaintext injected by an
    /// attacker could be treated as part of the encrypted stream (CVE-2011-0411).
    ///
    /// `host` is the stream's `to` attribute, which selects the certificate if the client sends no SNI.
    ///
    /// # Errors
    /// Returns [`TlsError::Pipelined`] if `unread` is not empty, [`TlsError::AlreadyEncrypted`] if `io` is already encrypted, or
    /// any error from [`Self::accept`].
    pub async fn start_tls(&self, io: Io, unread: &[u8], host: Option<&str>) -> Result<(Io, TlsInfo), TlsError> {
        match plain_socket(io, unread) {
            Ok(socket) => record_metrics(self.handshake(socket, host).await),
            Err(error) => record_metrics(Err(error)),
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

/// Unwraps the socket for a STARTTLS handshake, failing if any plaintext is still buffered in either direction.
pub(super) fn plain_socket(io: Io, unread: &[u8]) -> Result<Socket, TlsError> {
    if !unread.is_empty() {
        return Err(TlsError::Pipelined);
    }
    let Io::Plain(plain) = io else {
        return Err(TlsError::AlreadyEncrypted);
    };
    let unflushed_error = || TlsError::Socket(io::Error::other("plaintext output was not flushed before STARTTLS"));
    plain.into_socket().ok_or_else(unflushed_error)
}

fn record_metrics(outcome: Result<(Io, TlsInfo), TlsError>) -> Result<(Io, TlsInfo), TlsError> {
    match &outcome {
        Ok((_, info)) => base::metrics::TLS_HANDSHAKES.with(info.version.name()).increment(),
        Err(error) => base::metrics::TLS_HANDSHAKES_FAILED.with(error.label()).increment(),
    }
    outcome
}
