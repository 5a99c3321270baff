//! Deletes files: expired ones, those of deleted accounts, interrupted uploads, and what an administrator deletes.

use base::jobs::{Done, HOUR, Job};
use i18n::StaticText;
use storage::FilePlace;

use crate::{Files, StoreError, slot::SLOT_TIME};

impl Files {
    /// Deletes a file. Nobody can read it from now on, even if its content cannot be deleted yet. Returns `false` if it
    /// does not exist.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn delete(&self, id: &str) -> Result<bool, StoreError> {
        let Some(file) = self.inner.storage.files().get(id).await? else {
            return Ok(false);
        };
        // The row stays until the slot has ended. Otherwise the same upload could bring the file back.
        let slot_end = file.created_at + SLOT_TIME;
        self.inner.storage.files().expire(id, slot_end).await?;
        if let Err(error) = self.inner.stores.delete(file.place, id).await {
            report(&error);
        }
        Ok(true)
    }

    /// The job that deletes expired files.
    #[must_use]
    pub fn job(&self) -> Job {
        Job::new(
            StaticText("Delete expired files"),
            HOUR,
            self.clone(),
            |files| async move { Ok(Done::deleted(files.delete_expired().await?)) },
        )
    }

    /// Deletes the contents of all files that nobody can read any more. Returns their number.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StoreError> {
        let (mut deleted, mut after) = (0, String::new());
        loop {
            let expired = self.inner.storage.files().expired(&after).await?;
            let Some((last, _)) = expired.last() else {
                return Ok(deleted);
            };
            after.clone_from(last);
            for (id, place) in &expired {
                match self.delete_content(id, *place).await {
                    Ok(()) => deleted += 1,
                    Err(error) => report(&error),
                }
            }
        }
    }

    /// Deletes the content, and then the file's row: as long as the row is there, the deletion is tried again.
    pub(crate) async fn delete_content(&self, id: &str, place: FilePlace) -> Result<(), StoreError> {
        self.inner.stores.delete(place, id).await?;
        Ok(self.inner.storage.files().remove(id).await?)
    }
}

fn report(error: &StoreError) {
    tracing::warn!(target: "files", %error, "could not delete the content of a file; trying again later");
}
