//! Tells certificates that the server has got by ACME from others. Their files look the same; the database knows it.

use std::time::Duration;

use storage::{CertificateOrigin, Storage, StorageError};
use transport::CertificateInfo;

use ops::timestamp;

/// First name and lifetime of each ordered certificate. Its predecessor has the same ones, so that is still known while
/// the servers replace it.
#[derive(Debug, Clone, Default)]
pub struct OrderedCertificates(Vec<(String, Duration)>);

impl OrderedCertificates {
    /// Reads them from the database.
    ///
    /// # Errors
    /// The database cannot be read. A certificate that cannot be parsed is left out.
    pub async fn read(storage: &Storage) -> Result<Self, StorageError> {
        let stored = storage.stored_certificates().list().await?.into_iter();
        let ordered = stored
            .filter(|it| it.source == CertificateOrigin::Acme)
            .filter_map(|it| {
                let leaf = transport::read_chain(&it.chain).ok()?.into_iter().next()?;
                let lifetime = leaf.not_after.duration_since(leaf.not_before).ok()?;
                Some((leaf.names.into_iter().next()?, lifetime))
            });
        Ok(Self(ordered.collect()))
    }

    /// Describes a certificate for administrators.
    pub fn describe(&self, info: &CertificateInfo) -> ops::server::Certificate {
        let lifetime = info.not_after.duration_since(info.not_before).ok();
        let is_this = |(name, time): &(String, Duration)| Some(*time) == lifetime && info.subject_names.contains(name);
        ops::server::Certificate {
            names: info.subject_names.clone(),
            not_before: timestamp(info.not_before),
            not_after: timestamp(info.not_after),
            is_self_signed: info.self_signed,
            is_ordered: self.0.iter().any(is_this),
        }
    }
}
