//! Trust anchors: the CAs that this server trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;

use super::certified_key::{CertificateError, read_chain};
use super::revocation::RevocationLists;

/// CA bundle locations used by Linux distributions.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Trusted CAs and their revocation lists.
#[derive(Debug, Clone, Default)]
pub struct TrustAnchors {
    pub(super) roots: Option<Arc<RootCertStore>>,
    pub(super) revocations: RevocationLists,
}

impl TrustAnchors {
    /// Loads root certificates from `files`, and from the system bundle if requested.
    ///
    /// # Errors
    /// Fails if one of `files` is unreadable or contains a certificate that cannot be used as a root.
    pub fn read(files: &[PathBuf], include_system_roots: bool) -> Result<Self, CertificateError> {
        let mut roots = RootCertStore::empty();
        if include_system_roots && let Some(bundle) = SYSTEM_BUNDLES.iter().map(Path::new).find(|file| file.exists()) {
            // One malformed root in the system bundle must not prevent startup.
            roots.add_parsable_certificates(read_chain(bundle)?);
        }
        for file in files {
            for certificate in read_chain(file)? {
                let malformed = |error: rustls::Error| CertificateError::Malformed(file.clone(), error.to_string());
                roots.add(certificate).map_err(malformed)?;
            }
        }
        Ok(Self {
            roots: (!roots.is_empty()).then(|| Arc::new(roots)),
            revocations: RevocationLists::default(),
        })
    }

    /// Sets the revocation lists that certificates are checked against.
    #[must_use]
    pub fn with_revocations(self, revocations: &RevocationLists) -> Self {
        Self {
            revocations: revocations.clone(),
            ..self
        }
    }

    /// Returns the number of trusted CAs.
    pub fn len(&self) -> usize {
        self.roots.as_ref().map_or(0, |roots| roots.len())
    }

    /// Returns `true` if there are no trusted CAs.
    pub fn is_empty(&self) -> bool {
        self.roots.is_none()
    }
}
