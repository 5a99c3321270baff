//! TLS configuration for the load generator. Certificates are not verified, since that would spend client CPU time
//! without measuring anything about the server.

#[path = "../../../testkit/src/insecure_tls/verifier.rs"]
mod verifier;

use super::target::Security;
use rustls::Error;
use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::aws_lc_rs;
use std::sync::Arc;
use verifier::AcceptAnyCertificate;

/// Builds a client configuration with session resumption disabled and the ALPN protocol that matches `security`.
pub(super) fn config(security: Security) -> Result<Arc<ClientConfig>, Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AcceptAnyCertificate {
        provider: Arc::clone(&provider),
        checks_signatures: false,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = match security {
        Security::Direct => vec![b"xmpp-client".to_vec()],
        Security::WebSocket => vec![b"http/1.1".to_vec()],
        Security::Plain | Security::Starttls => Vec::new(),
    };
    Ok(Arc::new(config))
}
