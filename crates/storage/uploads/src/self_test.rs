//! The file that the self-test uploads. It takes the way of all files, into the same store, but belongs to no account.

use bytes::Bytes;
use futures_util::Stream;
use storage::NewFile;

use crate::{Files, Slot, SlotError, SlotRequest, UploadError, slot::SLOT_TIME, upload::DEFAULT_TYPE};

/// Size of the file of the self-test.
pub const SELF_TEST_BYTES: usize = 4096;

impl Files {
    /// Creates a slot for the self-test. The limits for types and sizes of users' files do not apply.
    ///
    /// # Errors
    /// If the file is larger than [`SELF_TEST_BYTES`], or the server has no room.
    pub async fn slot_for_self_test(&self, request: SlotRequest<'_>) -> Result<Slot, SlotError> {
        if request.bytes > SELF_TEST_BYTES as u64 {
            return Err(SlotError::TooLarge(SELF_TEST_BYTES as u64));
        }
        let id = storage::Files::SELF_TEST_PREFIX.to_owned() + &base::random::hex_id();
        self.sign_slot(&request, &id, DEFAULT_TYPE.to_owned()).await
    }

    /// Deletes the file of the self-test that has this address for its download. If that fails, it expires soon.
    #[crate::boxed]
    pub async fn delete_for_self_test(&self, url: &str) {
        let id = url.rsplit('/').nth(1).unwrap_or_default();
        if let Ok(Some(file)) = self.inner.storage.files().get_for_self_test(id).await {
            self.discard(id, file.place).await;
        }
    }

    pub(crate) async fn receive_for_self_test<C, E>(&self, mut file: NewFile, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let storage = &self.inner.storage;
        file.expires_at = storage.now() + SLOT_TIME;
        storage
            .files()
            .add_for_self_test(&file)
            .await
            .map_err(UploadError::Storage)?;
        self.store(&file, content).await
    }
}

/// Whether this is the id of a file of the self-test. The server chooses all ids, and signs them.
pub(crate) fn is_self_test(id: &str) -> bool {
    id.starts_with(storage::Files::SELF_TEST_PREFIX)
}
