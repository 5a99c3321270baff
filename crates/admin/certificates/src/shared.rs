//! Task that installs certificates shared by all servers into this server's files. It runs when such a certificate
//! changes, when this server starts or rejoins, and when the key for secrets becomes available.

use std::time::Duration;

use base::jobs::{Done, Job};
use i18n::{StaticText, text};
use ops::OpsError;
use storage::{Changes, StoredCertificate};

use crate::{CertificateManager, Vault};

/// Task that installs shared certificates.
#[derive(Clone)]
pub struct SharedCertificates {
    /// The shared certificates.
    pub vault: Vault,
    /// Those of this server.
    pub certificates: CertificateManager,
}

/// Delay before the next attempt after an error.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Longest time between two checks: a host may have been added to this server.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl SharedCertificates {
    /// The job, which also runs after each change in the database.
    pub fn job(self, changes: Changes) -> Job {
        let job = Job::new(
            StaticText("Install cluster-wide certificates"),
            CHECK_INTERVAL,
            self,
            |it| async move {
                it.install_new().await?;
                Ok(Done::quietly())
            },
        );
        job.on_every_server()
            .retrying_after(RETRY_DELAY)
            .woken_by(changes.into_stream())
    }

    /// Installs every shared certificate that is newer than the one last installed. A certificate imported on this
    /// server alone stays until there is a newer shared one.
    async fn install_new(&self) -> Result<(), OpsError> {
        let mut failed = None;
        for kept in self.vault.certificates().await? {
            if self.certificates.has_installed_shared(&kept.domain, &version(&kept)) {
                continue;
            }
            if let Err(error) = self.install(&kept).await {
                failed = Some(error);
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn install(&self, kept: &StoredCertificate) -> Result<(), OpsError> {
        let key = self.vault.key(kept).await?;
        let (handler, kept) = (self.certificates.clone(), kept.clone());
        // Blocking: files are written and synced.
        let taken = tokio::task::spawn_blocking(move || {
            handler.install_shared(&kept.domain, &kept.chain, key.reveal(), &version(&kept))
        });
        let taken = taken
            .await
            .unwrap_or_else(|_| Err(text!("unexpected error; see the log")));
        taken.map_err(OpsError::Refused)
    }
}

/// Version of a stored certificate, to recognise one that is installed already.
fn version(kept: &StoredCertificate) -> String {
    kept.stored_at.to_string()
}
