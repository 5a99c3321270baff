//! Trust anchors: the authorities that this server trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;

use super::certified_key::{CertificateError, read_chain};
use super::revocation::RevocationLists;

/// Files in which Linux distributions store trusted roots.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Trusted authorities, and the certificates that they have revoked.
#[derive(Debug, Clone, Default)]
pub struct TrustAnchors {
    pub(super) roots: Option<Arc<RootCertStore>>,
    pub(super) revocations: RevocationLists,
}

impl TrustAnchors {
    /// Reads the roots from `files`, and the system's if `system` is set.
    ///
    /// # Errors
    /// One of `files` cannot be read, or has a certificate that cannot be a root. The error names it.
    pub fn read(files: &[PathBuf], system: bool) -> Result<Self, CertificateError> {
        let mut roots = RootCertStore::empty();
        if system && let Some(bundle) = SYSTEM_BUNDLES.iter().map(Path::new).find(|file| file.exists()) {
            // An unreadable root among the system's hundred must not prevent the start.
            roots.add_parsable_certificates(read_chain(bundle)?);
        }
        for file in files {
            for certificate in read_chain(file)? {
                let unreadable = |error: rustls::Error| CertificateError::Unreadable(file.clone(), error.to_string());
                roots.add(certificate).map_err(unreadable)?;
            }
        }
        Ok(Self {
            roots: (!roots.is_empty()).then(|| Arc::new(roots)),
            revocations: RevocationLists::default(),
        })
    }

    /// Does not trust the certificates in these lists.
    #[must_use]
    pub fn with_revocations(self, revocations: &RevocationLists) -> Self {
        Self {
            revocations: revocations.clone(),
            ..self
        }
    }

    /// Number of trusted authorities.
    pub fn len(&self) -> usize {
        self.roots.as_ref().map_or(0, |roots| roots.len())
    }

    /// Whether no authority is trusted.
    pub fn is_empty(&self) -> bool {
        self.roots.is_none()
    }
}
