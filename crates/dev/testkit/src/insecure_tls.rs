//! TLS client configuration that skips certificate validation.

mod verifier;

use std::sync::Arc;

use rustls::{ClientConfig, crypto::aws_lc_rs};

use verifier::AcceptAnyCertificate;

/// Returns a client configuration that does not authenticate the server.
///
/// # Panics
/// If the TLS library supports neither TLS 1.2 nor 1.3.
#[must_use]
pub fn client_config() -> ClientConfig {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AcceptAnyCertificate {
        provider: Arc::clone(&provider),
        checks_signatures: true,
    };
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("provider should support TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}
