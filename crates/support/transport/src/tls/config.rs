//! Server and client configuration for rustls.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::{ClientConfig, SupportedProtocolVersion, version};

use super::certificates::Certificates;
use super::exporter_key_log::ExporterKeyLog;
use super::trust::TrustAnchors;
use crate::settings::{TlsSettings, TlsVersion};

/// Builds a server configuration for TLS 1.2 and 1.3 with ticket-based resumption, and without 0-RTT or renegotiation.
///
/// rustls only offers AEAD cipher suites with forward secrecy. Client certificates are requested if `client_verifier`
/// is set.
///
/// # Errors
/// Fails if rustls rejects the configuration.
pub fn tls_server_config(
    certificates: &Arc<Certificates>,
    settings: &TlsSettings,
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_protocol_versions(&versions(settings.min_version))?;
    let builder = match client_verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::clone(certificates) as _);
    config.alpn_protocols.clone_from(&settings.alpn);
    config.ticketer = Arc::clone(&certificates.tickets) as _;
    // One ticket suffices: a client reconnects with a single connection and then receives a new ticket.
    config.send_tls13_tickets = 1;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    // XEP-0388 §5: data that opens a session must not be replayable.
    config.max_early_data_size = 0;
    // RFC 9266 §4.2: without the extended master secret, the TLS 1.2 exporter is not bound to the connection.
    config.require_ems = true;
    config.key_log = Arc::new(ExporterKeyLog);
    Ok(Arc::new(config))
}

/// Builds a client configuration for TLS 1.2 and 1.3 that trusts `anchors`, or returns `None` if there are no anchors.
///
/// # Errors
/// Fails if rustls rejects the configuration.
pub fn tls_client_config(anchors: &TrustAnchors) -> Result<Option<Arc<ClientConfig>>, rustls::Error> {
    let Some(roots) = &anchors.roots else {
        return Ok(None);
    };
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(&versions(TlsVersion::Tls12))?;
    let config = builder.with_root_certificates(Arc::clone(roots)).with_no_client_auth();
    Ok(Some(Arc::new(config)))
}

/// Returns the crypto provider used for all TLS connections.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

pub(super) fn versions(min_version: TlsVersion) -> Vec<&'static SupportedProtocolVersion> {
    match min_version {
        TlsVersion::Tls12 => vec![&version::TLS13, &version::TLS12],
        TlsVersion::Tls13 => vec![&version::TLS13],
    }
}
