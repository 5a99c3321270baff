//! Self-test uploads, which use the same code path and store as regular files but belong to no account.

use bytes::Bytes;
use futures_util::Stream;
use storage::NewFile;

use crate::{Files, Slot, SlotError, SlotRequest, UploadError, slot::SLOT_TTL, upload::DEFAULT_TYPE};

/// Size of the self-test file.
pub const SELF_TEST_BYTES: usize = 4096;

impl Files {
    /// Creates a slot for the self-test, bypassing the configured type and size limits.
    ///
    /// # Errors
    /// Fails if the file is larger than [`SELF_TEST_BYTES`] or the server's storage quota is exhausted.
    pub async fn slot_for_self_test(&self, request: SlotRequest<'_>) -> Result<Slot, SlotError> {
        if request.bytes > SELF_TEST_BYTES as u64 {
            return Err(SlotError::TooLarge(SELF_TEST_BYTES as u64));
        }
        let id = storage::Files::SELF_TEST_PREFIX.to_owned() + &base::random::hex_id();
        self.sign_slot(&request, &id, DEFAULT_TYPE.to_owned()).await
    }

    /// Deletes the self-test file with this download URL. This is best effort, since the file expires soon anyway.
    #[crate::boxed]
    pub async fn delete_for_self_test(&self, url: &str) {
        let id = url.rsplit('/').nth(1).unwrap_or_default();
        if let Ok(Some(file)) = self.inner.storage.files().get_for_self_test(id).await {
            self.discard(id, file.location).await;
        }
    }

    pub(crate) async fn receive_for_self_test<C, E>(&self, mut file: NewFile, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let storage = &self.inner.storage;
        file.expires_at = storage.now() + SLOT_TTL;
        storage
            .files()
            .add_for_self_test(&file)
            .await
            .map_err(UploadError::Storage)?;
        self.store(&file, content).await
    }
}

/// Returns whether `id` belongs to a self-test file. The prefix can be trusted because the server generates and signs
/// all IDs.
pub(crate) fn is_self_test(id: &str) -> bool {
    id.starts_with(storage::Files::SELF_TEST_PREFIX)
}
