//! TLS configuration for the relay, with a certificate generated at startup.

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::PrivateKeyDer;
use std::sync::Arc;

/// Builds a server configuration with a self-signed P-256 certificate, the fastest common key type. Resumption is
/// disabled so that every login performs a full handshake.
pub(super) fn config() -> anyhow::Result<Arc<ServerConfig>> {
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = CertificateParams::new(["localhost".to_owned()])?.self_signed(&pair)?;
    let key = PrivateKeyDer::try_from(pair.serialize_der())
        .map_err(|reason| anyhow::anyhow!("invalid generated private key: {reason}"))?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)?;
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"xmpp-client".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
