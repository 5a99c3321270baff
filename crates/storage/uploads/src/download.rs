//! File lookup and streaming for downloads.

use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use storage::{StorageError, StoredFile};

use crate::{Files, StoreError, self_test::is_self_test};

/// A file's contents as a stream of chunks.
pub type Content = BoxStream<'static, Result<Bytes, StoreError>>;

impl Files {
    /// Looks up a file by the ID in its URL.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn find(&self, id: &str) -> Result<Option<StoredFile>, StorageError> {
        let files = self.inner.storage.files();
        let result = match is_self_test(id) {
            true => files.get_for_self_test(id).await,
            false => files.get(id).await,
        };
        match result {
            // The ID is untrusted input, so an invalid one must not be reported as a database failure.
            Err(StorageError::Nul) => Ok(None),
            result => result,
        }
    }

    /// Returns the number of seconds until the file expires.
    #[must_use]
    pub fn seconds_left(&self, file: &StoredFile) -> u64 {
        u64::try_from(file.expires_at.duration_since(self.inner.storage.now()).as_secs()).unwrap_or(0)
    }

    /// Streams a byte range of a file. `range` must be non-empty and within bounds.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    #[crate::boxed]
    pub async fn read(&self, file: &StoredFile, range: Range<u64>) -> Result<Content, StoreError> {
        if !is_self_test(&file.id) {
            base::metrics::FILES_DOWNLOADED_BYTES.add(range.end - range.start);
        }
        self.inner.stores.read(file.location, &file.id, range).await
    }
}
