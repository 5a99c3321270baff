//! Outgoing TLS handshakes with remote servers, using direct TLS or STARTTLS.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, ProtocolVersion, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::time::timeout;

use super::certificate_info::CertificateInfo;
use super::certificates::normalize_domain;
use super::certified_key::CertificateAndKey;
use super::client_stream::TlsClientStream;
use super::config::{provider, versions};
use super::server::{TlsError, plain_socket};
use super::server_verifier::ServerVerifier;
use super::tls_info::{ChannelBindings, TlsInfo};
use super::trust::TrustAnchors;
use crate::io::Io;
use crate::settings::TlsVersion;
use crate::socket::Socket;

/// Exporter label for `tls-exporter` (RFC 9266 §2).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Policy for server certificates that are untrusted, outside their validity period or issued for another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InvalidCertificatePolicy {
    /// Abort the handshake.
    #[default]
    Reject,
    /// Complete the handshake and report the problem in [`TlsClientConnection::certificate_error`]. Only for callers that
    /// authenticate the server by other means, such as Server Dialback (XEP-0220).
    Report,
}

/// A connector for TLS 1.2 and 1.3. Resumption is disabled so that every handshake verifies the certificate.
#[derive(Debug, Clone)]
pub struct TlsClient {
    config: ClientConfig,
    verifier: Arc<ServerVerifier>,
    handshake_timeout: Duration,
}

/// Parameters for an outgoing TLS connection.
#[derive(Debug, Clone, Copy)]
pub struct TlsTarget<'a> {
    /// Domain that the certificate must cover, also sent as SNI. For XMPP, this is the JID's domain rather than the SRV
    /// target (RFC 6120 §13.7.2, XEP-0368 §2.2).
    pub domain: &'a str,
    /// ALPN protocol for direct TLS (`xmpp-client` or `xmpp-server`), or `None` for STARTTLS.
    pub alpn: Option<&'a str>,
    /// Client certificate to present if the server requests one.
    pub certificate: Option<&'a CertificateAndKey>,
}

/// An established outgoing TLS connection.
#[derive(Debug)]
pub struct TlsClientConnection {
    /// The encrypted connection.
    pub io: Io,
    /// Negotiated parameters and channel binding data.
    pub info: TlsInfo,
    /// The certificate verification error, if any. Always `None` with [`InvalidCertificatePolicy::Reject`].
    pub certificate_error: Option<String>,
    /// The server's leaf certificate, for which it has proven possession of the private key.
    pub certificate: Option<CertificateDer<'static>>,
}

impl TlsClient {
    /// Creates a client that trusts `anchors`. `handshake_timeout` covers the entire handshake.
    ///
    /// # Errors
    /// Fails if rustls rejects the configuration.
    pub fn new(
        anchors: TrustAnchors,
        invalid_certificate: InvalidCertificatePolicy,
        handshake_timeout: Duration,
    ) -> Result<Self, rustls::Error> {
        let verifier = Arc::new(ServerVerifier::new(provider(), anchors, invalid_certificate));
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions(TlsVersion::Tls12))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        // RFC 9266 §4.2: without the extended master secret, the TLS 1.2 exporter is not bound to the connection.
        config.require_ems = true;
        Ok(Self {
            config,
            verifier,
            handshake_timeout,
        })
    }

    /// Replaces the trust anchors.
    pub fn set_trust_anchors(&self, anchors: TrustAnchors) {
        self.verifier.set_trust_anchors(anchors);
    }

    /// Performs a direct TLS handshake (XEP-0368) on a new socket.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if the handshake fails or times out. A target domain that is not a valid DNS name is
    /// reported as [`TlsError::Protocol`].
    pub async fn connect(
        &self,
        socket: impl Into<Socket>,
        target: TlsTarget<'_>,
    ) -> Result<TlsClientConnection, TlsError> {
        let name = ServerName::try_from(normalize_domain(target.domain))
            .map_err(|_| TlsError::Protocol(rustls::Error::General("invalid server name".to_owned())))?;
        let mut config = self.config.clone();
        if let Some(certificate) = target.certificate {
            config.client_auth_cert_resolver = Arc::new(SingleCertResolver(Arc::clone(&certificate.key)));
        }
        let alpn = target.alpn.map(|alpn| alpn.as_bytes().to_vec());
        config.alpn_protocols = alpn.into_iter().collect();

        let handshake = Box::pin(TlsClientStream::connect(socket.into(), config, name.clone()));
        let stream = timeout(self.handshake_timeout, handshake)
            .await
            .map_err(|_| TlsError::Timeout)??;
        let (info, certificate_error) = self.inspect(stream.session(), &name)?;
        let certificate = stream.session().peer_certificates().and_then(<[_]>::first).cloned();
        Ok(TlsClientConnection {
            io: Io::TlsClient(stream),
            info,
            certificate_error,
            certificate,
        })
    }

    /// Upgrades a connection with STARTTLS after `<proceed/>` has been received.
    ///
    /// `unread` holds any bytes received after `<proceed/>` and must be empty; see
    /// [`TlsServer::start_tls`](super::TlsServer::start_tls).
    ///
    /// # Errors
    /// Returns [`TlsError::Pipelined`] if `unread` is not empty, [`TlsError::AlreadyEncrypted`] if `io` is already encrypted, or
    /// any error from [`Self::connect`].
    pub async fn start_tls(
        &self,
        io: Io,
        unread: &[u8],
        target: TlsTarget<'_>,
    ) -> Result<TlsClientConnection, TlsError> {
        self.connect(plain_socket(io, unread)?, target).await
    }

    /// Returns the negotiated parameters and any certificate error that the policy let through.
    fn inspect(
        &self,
        session: &ClientConnection,
        name: &ServerName<'_>,
    ) -> Result<(TlsInfo, Option<String>), TlsError> {
        let chain = session.peer_certificates().unwrap_or_default();
        let suite = session
            .negotiated_cipher_suite()
            .expect("a completed handshake has a cipher suite");
        let exporter = session
            .export_keying_material([0; 32], EXPORTER_LABEL, Some(b""))
            .map_err(TlsError::Protocol)?;
        let end_point = chain
            .first()
            .and_then(|leaf| CertificateInfo::parse(leaf).ok()?.end_point);
        let info = TlsInfo {
            version: match session.protocol_version() {
                Some(ProtocolVersion::TLSv1_3) => TlsVersion::Tls13,
                _ => TlsVersion::Tls12,
            },
            cipher: suite.suite().as_str().unwrap_or("unknown"),
            sni: Some(name.to_str().into()),
            alpn: session.alpn_protocol().map(Box::from),
            bindings: ChannelBindings {
                exporter: Some(exporter),
                server_end_point: end_point,
            },
            client: None,
        };
        Ok((info, self.verifier.reported_error(chain, name, UnixTime::now())))
    }
}

/// Presents a fixed client certificate, provided the server supports its key type.
#[derive(Debug)]
struct SingleCertResolver(Arc<CertifiedKey>);

impl ResolvesClientCert for SingleCertResolver {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.key.choose_scheme(schemes).map(|_| Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
