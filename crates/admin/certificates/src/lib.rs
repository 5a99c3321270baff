//! Server certificates and trusted CAs. A certificate can be configured, imported by an administrator, obtained through
//! ACME, or self-signed.
//!
//! The crate root locates certificate and CA files.
//!
//! - `manager`: imports, requests and activates certificates.
//! - `rejection`: error messages for rejected certificates.
//! - `operations`: administrative operations, except those for ACME.
//! - `shared`: cluster-wide certificates.
//! - `acme`: ACME orders, renewal and operations.
//! - `acme_issued`: identifies the certificates obtained through ACME.

mod acme;
mod acme_issued;
mod manager;
mod operations;
mod rejection;
mod shared;

use std::path::PathBuf;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;
use transport::{CertificateDirectory, CertificateError, CertificateFiles, RevocationLists, TrustAnchors};

pub use acme::*;
pub use acme_issued::AcmeCertificates;
pub use manager::CertificateManager;
pub use operations::*;
pub use shared::SharedCertificates;

/// Locations that this node loads certificates from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSources {
    /// The `[tls]` configuration section.
    pub tls: Tls,
    /// File and line, environment variable or flag that sets `tls.certificate`.
    pub configured_by: String,
    /// Directory for imported and self-signed certificates.
    pub directory: PathBuf,
}

/// Configured certificate, CA and revocation files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tls {
    /// The certificate chain.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// Additional trusted CAs.
    pub trust: Vec<PathBuf>,
    /// Certificate revocation lists, or directories that contain them.
    pub crl: Vec<PathBuf>,
}

impl CertificateSources {
    /// Returns a handle to the directory for imported and self-signed certificates.
    pub fn directory(&self) -> CertificateDirectory {
        CertificateDirectory::new(&self.directory)
    }

    /// Returns the configured certificate and key, if both are set.
    pub fn configured(&self) -> Option<CertificateFiles> {
        match (&self.tls.certificate, &self.tls.key) {
            (Some(chain), Some(key)) => Some(CertificateFiles::new(chain, key)),
            _ => None,
        }
    }

    /// Selects the certificate files for `domains`.
    ///
    /// The configured certificate serves every domain it covers, and imported certificates serve the rest. If none is
    /// configured, self-signed certificates are generated and saved for domains that lack one.
    ///
    /// # Errors
    /// Fails if the configured certificate cannot be read or a self-signed one cannot be written.
    pub fn files(&self, domains: &[String]) -> Result<Vec<CertificateFiles>, CertificateError> {
        let directory = self.directory();
        let Some(configured) = self.configured() else {
            return domains.iter().map(|domain| directory.ensure(domain)).collect();
        };
        let pair = configured.read()?;
        let imported = domains.iter().filter(|domain| !pair.is_for(domain));
        let imported = imported.filter_map(|domain| directory.installed(domain).filter(|files| files.read().is_ok()));
        Ok(std::iter::once(configured.clone()).chain(imported).collect())
    }
}

/// Trusted CAs and their revocation lists for c2s and s2s connections.
pub struct TrustedCas {
    /// Verifies client certificates.
    pub for_clients: TrustAnchors,
    /// Verifies remote servers' certificates.
    pub for_servers: TrustAnchors,
}

impl TrustedCas {
    /// Loads the configured CAs and CRLs.
    ///
    /// # Errors
    /// Fails if a CA or CRL file cannot be read. The error includes the file name.
    pub fn read(tls: &Tls) -> Result<Self, CertificateError> {
        let revocations = RevocationLists::read(&tls.crl)?;
        Ok(Self {
            for_clients: read_client_anchors(tls)?.with_revocations(&revocations),
            for_servers: read_server_anchors(tls)?.with_revocations(&revocations),
        })
    }
}

/// Loads the system and configured root certificates.
pub(crate) fn read_trust_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    TrustAnchors::read(&tls.trust, true)
}

/// Loads the roots for client certificates. System roots are excluded, because public CAs do not verify account
/// ownership.
fn read_client_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    TrustAnchors::read(&tls.trust, false)
}

/// Loads the roots for federation, falling back to only the configured ones if the system store is unreadable.
fn read_server_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    read_trust_anchors(tls).or_else(|error| {
        tracing::warn!(%error, "failed to read system root certificates; remote servers may be unreachable");
        read_client_anchors(tls)
    })
}

/// Returns the files to watch for changes.
pub fn watched_files(files: &[CertificateFiles], tls: &Tls) -> impl Iterator<Item = PathBuf> {
    let pairs = files.iter().flat_map(|pair| [pair.chain.clone(), pair.key.clone()]);
    // Treat an unreadable directory as empty. The reload reports the error.
    let lists = RevocationLists::files(&tls.crl).unwrap_or_default();
    pairs.chain(tls.trust.iter().cloned()).chain(lists)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_cas_are_not_trusted_for_client_certificates() {
        let cas = TrustedCas::read(&Tls::default()).expect("there is no file to read");
        assert!(cas.for_clients.is_empty());
    }

    #[test]
    fn new_file_in_crl_directory_is_watched() {
        let directory = tempfile::tempdir().expect("failed to create temporary directory");
        let tls = Tls {
            crl: vec![directory.path().to_owned()],
            ..Tls::default()
        };
        assert_eq!(watched_files(&[], &tls).count(), 0);
        let file = directory.path().join("authority.crl");
        std::fs::write(&file, "").expect("failed to write CRL file");
        assert_eq!(watched_files(&[], &tls).collect::<Vec<_>>(), [file]);
    }
}
