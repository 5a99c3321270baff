//! Reads files for downloads.

use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use storage::{StorageError, StoredFile};

use crate::{Files, StoreError, self_test::is_self_test};

/// Content of a file, in pieces.
pub type Content = BoxStream<'static, Result<Bytes, StoreError>>;

impl Files {
    /// Finds a file by the id in its address.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn find(&self, id: &str) -> Result<Option<StoredFile>, StorageError> {
        let files = self.inner.storage.files();
        let found = match is_self_test(id) {
            true => files.get_for_self_test(id).await,
            false => files.get(id).await,
        };
        match found {
            // Anybody can ask for any address. That must not look like a failure of the database.
            Err(StorageError::Nul) => Ok(None),
            found => found,
        }
    }

    /// Time until the file is deleted, in seconds.
    #[must_use]
    pub fn seconds_left(&self, file: &StoredFile) -> u64 {
        u64::try_from(file.expires_at.duration_since(self.inner.storage.now()).as_secs()).unwrap_or(0)
    }

    /// Reads a part of a file. The range is not empty, and within the file.
    ///
    /// # Errors
    /// If the store does not answer.
    #[crate::boxed]
    pub async fn read(&self, file: &StoredFile, range: Range<u64>) -> Result<Content, StoreError> {
        if !is_self_test(&file.id) {
            base::metrics::FILES_DOWNLOADED_BYTES.add(range.end - range.start);
        }
        self.inner.stores.read(file.place, &file.id, range).await
    }
}
