//! The job that copies cluster-wide certificates from the database to this node's certificate directory. It runs when a
//! certificate changes, when the node starts or rejoins the cluster, and when the encryption key becomes available.

use std::time::Duration;

use base::jobs::{Job, JobSuccess};
use i18n::{StaticText, text};
use ops::OpsError;
use storage::{ChangeSubscription, StoredCertificate};

use crate::{CertificateManager, Vault};

/// Syncs cluster-wide certificates from the database to this node.
#[derive(Clone)]
pub struct SharedCertificates {
    /// Source of the cluster-wide certificates.
    pub vault: Vault,
    /// Installs certificates on this node.
    pub certificates: CertificateManager,
}

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum interval between checks, so that newly added hosts are picked up.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl SharedCertificates {
    /// Builds the job, which is also woken by database changes.
    pub fn job(self, changes: ChangeSubscription) -> Job {
        let job = Job::new(
            StaticText("Install cluster-wide certificates"),
            CHECK_INTERVAL,
            self,
            |this| async move {
                this.install_new().await?;
                Ok(JobSuccess::without_summary())
            },
        );
        job.on_every_node()
            .with_retry_delay(RETRY_DELAY)
            .woken_by(changes.into_stream())
    }

    /// Installs each cluster-wide certificate that has changed since it was last installed. A certificate that was
    /// imported only on this node therefore stays in use until the cluster-wide one next changes.
    async fn install_new(&self) -> Result<(), OpsError> {
        let mut last_error = None;
        for stored in self.vault.certificates().await? {
            if self
                .certificates
                .has_installed_shared(&stored.domain, &version(&stored))
            {
                continue;
            }
            if let Err(error) = self.install(&stored).await {
                last_error = Some(error);
            }
        }
        last_error.map_or(Ok(()), Err)
    }

    async fn install(&self, stored: &StoredCertificate) -> Result<(), OpsError> {
        let key = self.vault.key(stored).await?;
        let manager = self.certificates.clone();
        let stored = stored.clone();
        // Writing the files and calling fsync are blocking operations.
        let installed = base::blocking::spawn(move || {
            manager.install_shared(&stored.domain, &stored.chain, key.reveal(), &version(&stored))
        });
        let installed = installed
            .await
            .unwrap_or_else(|_| Err(text!("unexpected error; see the log")));
        installed.map_err(OpsError::Rejected)
    }
}

/// Returns a version marker used to detect certificates that are already installed.
fn version(stored: &StoredCertificate) -> String {
    stored.stored_at.to_string()
}
