//! File deletion: on request by an administrator, and as cleanup after expiry, account deletion or an interrupted
//! upload.

use base::jobs::{HOUR, Job, JobSuccess};
use i18n::StaticText;
use storage::FileLocation;

use crate::{Files, StoreError, slot::SLOT_TTL};

impl Files {
    /// Deletes a file, or returns `false` if it does not exist. The file becomes inaccessible immediately, even if its
    /// contents cannot be removed yet.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn delete(&self, id: &str) -> Result<bool, StoreError> {
        let Some(file) = self.inner.storage.files().get(id).await? else {
            return Ok(false);
        };
        // Keep the row until the slot expires, so that replaying the upload cannot recreate the file.
        let slot_end = file.created_at + SLOT_TTL;
        self.inner.storage.files().expire(id, slot_end).await?;
        if let Err(error) = self.inner.stores.delete(file.location, id).await {
            log_failure(&error);
        }
        Ok(true)
    }

    /// Returns the scheduled job that deletes expired files.
    #[must_use]
    pub fn job(&self) -> Job {
        Job::new(
            StaticText("Delete expired files"),
            HOUR,
            self.clone(),
            |files| async move { Ok(JobSuccess::deleted(files.delete_expired().await?)) },
        )
    }

    /// Deletes all files that are no longer accessible and returns the number deleted.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StoreError> {
        let mut deleted = 0;
        let mut after = String::new();
        loop {
            let expired = self.inner.storage.files().list_expired(&after).await?;
            let Some((last, _)) = expired.last() else {
                return Ok(deleted);
            };
            after.clone_from(last);
            for (id, location) in &expired {
                match self.delete_content(id, *location).await {
                    Ok(()) => deleted += 1,
                    Err(error) => log_failure(&error),
                }
            }
        }
    }

    /// Deletes a file's contents and then its row. The row goes last so that a failed deletion is retried.
    pub(crate) async fn delete_content(&self, id: &str, location: FileLocation) -> Result<(), StoreError> {
        self.inner.stores.delete(location, id).await?;
        Ok(self.inner.storage.files().remove(id).await?)
    }
}

fn log_failure(error: &StoreError) {
    tracing::warn!(target: "files", %error, "failed to delete file contents; will retry later");
}
