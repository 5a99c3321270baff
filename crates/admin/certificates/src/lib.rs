//! Certificates of this server, and trusted authorities. Certificates come from the configuration, from an import by an
//! administrator, from an authority by ACME, or are self-signed.  
//!
//! | to find | look in |
//! |---|---|
//! | files of certificates and of trusted authorities | here |
//! | importing, requesting and activating a certificate | `manager`; messages for refused ones: `refusal` |
//! | operations for administrators | `operations/`, `acme/operations` |
//! | certificates that all servers of a cluster share | `shared` |
//! | ordering and renewing certificates | `acme/`; recognising them: `ordered` |

mod acme;
mod manager;
mod operations;
mod ordered;
mod refusal;
mod shared;

use std::path::PathBuf;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;
use transport::{CertificateError, CertificateFiles, CertificateFolder, RevocationLists, TrustAnchors};

pub use acme::*;
pub use manager::CertificateManager;
pub use operations::*;
pub use ordered::OrderedCertificates;
pub use shared::SharedCertificates;

/// Locations of this server's certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origins {
    /// Section `[tls]` of the configuration.
    pub tls: Tls,
    /// File and line, environment variable or flag that sets `tls.certificate`.
    pub by: String,
    /// Directory of imported and self-signed certificates.
    pub folder: PathBuf,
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

impl Origins {
    /// The directory of imported and self-signed certificates.
    pub fn folder(&self) -> CertificateFolder {
        CertificateFolder::new(&self.folder)
    }

    /// Certificate and key from the configuration, if set.
    pub fn configured(&self) -> Option<CertificateFiles> {
        match (&self.tls.certificate, &self.tls.key) {
            (Some(chain), Some(key)) => Some(CertificateFiles::new(chain, key)),
            _ => None,
        }
    }

    /// Certificate files for these domains. The configured certificate is used for every domain that it names, imported
    /// ones for the rest. Without a configured certificate, missing ones are created self-signed and kept.
    ///
    /// # Errors
    /// The configured certificate cannot be read, or a self-signed one cannot be written.
    pub fn files(&self, domains: &[String]) -> Result<Vec<CertificateFiles>, CertificateError> {
        let folder = self.folder();
        let Some(configured) = self.configured() else {
            return domains.iter().map(|domain| folder.ensure(domain)).collect();
        };
        let pair = configured.read()?;
        let rest = domains.iter().filter(|domain| !pair.is_for(domain));
        let rest = rest.filter_map(|domain| folder.installed(domain).filter(|files| files.read().is_ok()));
        Ok(std::iter::once(configured.clone()).chain(rest).collect())
    }
}

/// Authorities of the certificates of clients and of other servers, with the certificates that they have revoked.
pub struct Authorities {
    /// For client certificates.
    pub for_clients: TrustAnchors,
    /// For the servers of other domains.
    pub for_servers: TrustAnchors,
}

impl Authorities {
    /// Reads the files that the configuration names.
    ///
    /// # Errors
    /// A file with root certificates or a revocation list cannot be read. The error names it.
    pub fn read(tls: &Tls) -> Result<Self, CertificateError> {
        let revocations = RevocationLists::read(&tls.crl)?;
        Ok(Self {
            for_clients: read_client_anchors(tls)?.with_revocations(&revocations),
            for_servers: read_server_anchors(tls)?.with_revocations(&revocations),
        })
    }
}

/// Root certificates of the system and of the configuration.
pub(crate) fn read_trust_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    TrustAnchors::read(&tls.trust, true)
}

/// Root certificates for client certificates: those of the configuration only. A public authority does not check which
/// account belongs to whom.
fn read_client_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    TrustAnchors::read(&tls.trust, false)
}

/// Root certificates for the servers of other domains. If those of the system cannot be read, those of the
/// configuration remain.
fn read_server_anchors(tls: &Tls) -> Result<TrustAnchors, CertificateError> {
    read_trust_anchors(tls).or_else(|error| {
        tracing::warn!(%error, "the system's root certificates cannot be read; other domains may be unreachable");
        read_client_anchors(tls)
    })
}

/// Files to watch for changes.
pub fn watched(files: &[CertificateFiles], tls: &Tls) -> impl Iterator<Item = PathBuf> {
    let pairs = files.iter().flat_map(|pair| [pair.chain.clone(), pair.key.clone()]);
    // A directory that cannot be read seems to be empty; the reload then reports the error.
    let lists = RevocationLists::files(&tls.crl).unwrap_or_default();
    pairs.chain(tls.trust.iter().cloned()).chain(lists)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_certificates_of_public_authorities_are_not_trusted() {
        let authorities = Authorities::read(&Tls::default()).expect("there is no file to read");
        assert!(authorities.for_clients.is_empty());
    }

    #[test]
    fn a_new_file_in_a_directory_of_revocation_lists_is_watched() {
        let directory = tempfile::tempdir().expect("there is a directory for temporary files");
        let tls = Tls {
            crl: vec![directory.path().to_owned()],
            ..Tls::default()
        };
        assert_eq!(watched(&[], &tls).count(), 0);
        let file = directory.path().join("authority.crl");
        std::fs::write(&file, "").expect("the directory is new");
        assert_eq!(watched(&[], &tls).collect::<Vec<_>>(), [file]);
    }
}
