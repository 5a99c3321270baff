//! Backup and restore of file contents.
//!
//! Only the directory store needs to be backed up here: contents in the database are backed up with its tables, and
//! contents in S3 stay in the bucket.

use futures_util::TryStreamExt;
use storage::{AccountId, FileLocation, StoredFile};

use crate::{Content, Files, StoreChoice, StoreError, store::Writer};

/// Writer for a file's contents during a restore.
pub struct RestoreWriter {
    files: Files,
    id: String,
    location: FileLocation,
    writer: Writer,
}

impl Files {
    /// Opens a file's contents for a backup. Returns `None` if the backup does not need them.
    ///
    /// # Errors
    /// Fails if the file is missing from the directory or cannot be read.
    #[crate::boxed]
    pub async fn read_for_backup(&self, file: &StoredFile) -> Result<Option<Content>, StoreError> {
        if file.location != FileLocation::Directory || file.bytes == 0 {
            return Ok(None);
        }
        let content = self.inner.stores.read(file.location, &file.id, 0..file.bytes).await?;
        Ok(Some(content))
    }

    /// Empties the directory store after a restore has deleted the corresponding database rows.
    ///
    /// # Errors
    /// Fails if the directory cannot be deleted.
    pub fn clear_directory(&self) -> Result<(), StoreError> {
        Ok(self.inner.stores.clear_directory()?)
    }

    /// Begins restoring a file's contents from a backup. If the database is SQLite, they are written to the directory
    /// store. Otherwise, they are written to the database so that all nodes can read them.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub fn restore(&self, id: &str) -> Result<RestoreWriter, StoreError> {
        let location = self.inner.stores.location(StoreChoice::Auto);
        Ok(RestoreWriter {
            files: self.clone(),
            id: id.to_owned(),
            location,
            writer: self.inner.stores.write(location, id, None)?,
        })
    }
}

impl Files {
    /// Restores a single file to an account under its original URL, using the currently configured store.
    ///
    /// # Errors
    /// Returns [`StoreError::Incomplete`] if `content` is shorter than the recorded size, or another error if the store
    /// fails.
    #[crate::boxed]
    pub async fn restore_for_account(
        &self,
        account: AccountId,
        file: &StoredFile,
        mut content: Content,
    ) -> Result<(), StoreError> {
        let storage = &self.inner.storage;
        let stores = &self.inner.stores;
        let location = stores.location(self.settings().store);
        storage.backups().begin_file(account, file, location).await?;

        let mut writer = stores.write(location, &file.id, None)?;
        let copied = async {
            let mut length = 0;
            while let Some(bytes) = content.try_next().await? {
                length += bytes.len() as u64;
                writer.put(&bytes).await?;
            }
            (length == file.bytes).then_some(()).ok_or(StoreError::Incomplete)
        };
        if let Err(error) = copied.await {
            writer.abort().await;
            self.delete_content(&file.id, location).await?;
            return Err(error);
        }

        writer.finish().await?;
        storage.files().complete(&file.id, file.expires_at).await?;
        Ok(())
    }
}

impl RestoreWriter {
    /// Returns the ID of the file being restored.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Appends the next chunk.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    #[crate::boxed]
    pub async fn put(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.writer.put(&bytes).await
    }

    /// Finishes writing and makes the file readable.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), StoreError> {
        self.writer.finish().await?;
        self.files
            .inner
            .storage
            .files()
            .set_location(&self.id, self.location)
            .await?;
        Ok(())
    }
}
