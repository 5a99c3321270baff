//! Determines which certificates were obtained through ACME. The certificate files do not record this, so it is read
//! from the database.

use std::time::Duration;

use storage::{CertificateOrigin, Storage, StorageError};
use transport::CertificateInfo;

use ops::timestamp;

/// The certificates obtained through ACME, each identified by its first DNS name and its lifetime.
///
/// Both values stay the same across renewals. A node that is still serving the previous certificate therefore
/// recognizes it, even though the database already holds the renewed one.
#[derive(Debug, Clone, Default)]
pub struct AcmeCertificates(Vec<(String, Duration)>);

impl AcmeCertificates {
    /// Loads the ACME certificates from the database, skipping any that cannot be parsed.
    ///
    /// # Errors
    /// Fails on a database error.
    pub async fn read(storage: &Storage) -> Result<Self, StorageError> {
        let stored = storage.stored_certificates().list().await?.into_iter();
        let ordered = stored
            .filter(|certificate| certificate.origin == CertificateOrigin::Acme)
            .filter_map(|certificate| {
                let leaf = transport::read_chain(&certificate.chain).ok()?.into_iter().next()?;
                let lifetime = leaf.not_after.duration_since(leaf.not_before).ok()?;
                Some((leaf.names.into_iter().next()?, lifetime))
            });
        Ok(Self(ordered.collect()))
    }

    /// Summarizes a certificate for administrators, including whether it came from ACME.
    pub fn describe(&self, info: &CertificateInfo) -> ops::server::Certificate {
        let lifetime = info.not_after.duration_since(info.not_before).ok();
        let is_match = |(name, acme_lifetime): &(String, Duration)| {
            Some(*acme_lifetime) == lifetime && info.subject_names.contains(name)
        };
        ops::server::Certificate {
            names: info.subject_names.clone(),
            not_before: timestamp(info.not_before),
            not_after: timestamp(info.not_after),
            is_self_signed: info.self_signed,
            is_acme: self.0.iter().any(is_match),
        }
    }
}
