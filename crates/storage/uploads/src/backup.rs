//! Contents in backups. Those in the database are part of its tables. Those on a server with the protocol of S3 stay
//! there. So only contents in the directory are read and written here.

use futures_util::TryStreamExt;
use storage::{AccountId, FilePlace, StoredFile};

use crate::{Content, Files, StoreChoice, StoreError, store::Writer};

/// A content from a backup that is being stored.
pub struct RestoredContent {
    files: Files,
    id: String,
    place: FilePlace,
    writer: Writer,
}

impl Files {
    /// Reads a content for a backup; `None` if the backup does not need it.
    ///
    /// # Errors
    /// If the file is not in the directory, or cannot be read.
    #[crate::boxed]
    pub async fn read_for_backup(&self, file: &StoredFile) -> Result<Option<Content>, StoreError> {
        if file.place != FilePlace::Directory || file.bytes == 0 {
            return Ok(None);
        }
        let content = self.inner.stores.read(file.place, &file.id, 0..file.bytes).await?;
        Ok(Some(content))
    }

    /// Deletes all contents in the directory, whose files a restore has deleted from the database.
    ///
    /// # Errors
    /// If the directory cannot be deleted.
    pub fn clear_directory(&self) -> Result<(), StoreError> {
        Ok(self.inner.stores.clear_directory()?)
    }

    /// Begins to store a content from a backup: in the directory with SQLite, and otherwise in the database, so that
    /// all servers have it.
    ///
    /// # Errors
    /// If the store cannot be used.
    pub fn restore(&self, id: &str) -> Result<RestoredContent, StoreError> {
        let place = self.inner.stores.place(StoreChoice::Auto);
        Ok(RestoredContent {
            files: self.clone(),
            id: id.to_owned(),
            place,
            writer: self.inner.stores.write(place, id, None)?,
        })
    }
}

impl Files {
    /// Gives an account one file of a backup again, at its old address, in the store for new files.
    ///
    /// # Errors
    /// [`StoreError::Incomplete`] if the content is shorter than the file. Otherwise if the store fails.
    #[crate::boxed]
    pub async fn put_back(
        &self,
        account: AccountId,
        file: &StoredFile,
        mut content: Content,
    ) -> Result<(), StoreError> {
        let (storage, stores) = (&self.inner.storage, &self.inner.stores);
        let place = stores.place(self.settings().store);
        storage.backups().begin_file(account, file, place).await?;
        let mut writer = stores.write(place, &file.id, None)?;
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
            self.delete_content(&file.id, place).await?;
            return Err(error);
        }
        writer.finish().await?;
        storage.files().complete(&file.id, file.expires_at).await?;
        Ok(())
    }
}

impl RestoredContent {
    /// Id of the file.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// If the store fails.
    #[crate::boxed]
    pub async fn put(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.writer.put(&bytes).await
    }

    /// Makes the content readable.
    ///
    /// # Errors
    /// If the store fails.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), StoreError> {
        self.writer.finish().await?;
        self.files.inner.storage.files().set_place(&self.id, self.place).await?;
        Ok(())
    }
}
