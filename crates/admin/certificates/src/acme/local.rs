//! The parts of ACME that depend on this node: connecting to the CA, and this node's own configuration.

use i18n::Text;
use ops::cluster::NodeReply;

use crate::{AcmeDirectory, CertificateManager, LocalAcme};

/// Implements `LocalAcme` using this node's certificate manager.
#[derive(Clone)]
pub struct NodeAcme {
    /// Provides the TLS client configuration and the configured certificate.
    pub certificates: CertificateManager,
    /// Whether this node listens for challenges (`acme.listen`).
    pub is_listening: bool,
}

impl LocalAcme for NodeAcme {
    fn requirements<'a>(&'a self, directory: &'a str) -> NodeReply<'a, Result<AcmeDirectory, Text>> {
        Box::pin(async move {
            let metadata = super::fetch_directory(directory, self.certificates.client_tls()?)
                .await
                .map_err(|failure| failure.reason)?;
            Ok(AcmeDirectory {
                terms: metadata.terms_of_service.unwrap_or_default(),
                needs_binding: metadata.external_account_required,
            })
        })
    }

    fn is_listening(&self) -> bool {
        self.is_listening
    }

    fn is_configured(&self, host: &str) -> bool {
        self.certificates.is_configured(host)
    }
}
