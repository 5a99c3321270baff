//! Upload handling. Files are streamed directly to their store rather than buffered in memory.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use storage::{AccountId, BeginUploadOutcome, FileLocation, NewFile, StorageError};
use tokio::time::timeout;

use crate::{Files, StoreError, self_test::is_self_test, slot::normalize_media_type, store::Writer, token::Permission};

/// Timeout for an entire upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long an upload may go without receiving data.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an upload may wait for a concurrency permit.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// Media type used when the client does not specify one.
pub(crate) const DEFAULT_TYPE: &str = "application/octet-stream";

/// An upload request, parsed from the URL and HTTP headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadRequest<'a> {
    /// File ID from the URL.
    pub id: &'a str,
    /// Percent-decoded file name.
    pub name: &'a str,
    /// The signed permission token.
    pub permission: &'a str,
    /// The `Content-Length`, if the client sent one.
    pub bytes: Option<u64>,
    /// Media type; empty if the client did not send one.
    pub media_type: &'a str,
}

/// Reason for a failed or rejected upload.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The upload URL is invalid or has expired.
    #[error("the upload URL is invalid or has expired; request a new slot")]
    InvalidPermission,
    /// The URL cannot be verified because the signing key is unavailable.
    #[error("the encryption key is not available on this node")]
    NoKey,
    /// The request has no `Content-Length` header.
    #[error("missing Content-Length header")]
    NoLength,
    /// The size differs from the slot's, which is given in bytes.
    #[error("the slot is for a file of {0} bytes")]
    SizeMismatch(u64),
    /// The media type differs from the slot's.
    #[error("the file type does not match the slot")]
    TypeMismatch,
    /// The slot has already been used.
    #[error("this file has already been uploaded or is being uploaded")]
    Exists,
    /// The account's or the server's quota is exhausted.
    #[error("this file would exceed the upload quota")]
    QuotaExceeded,
    /// Too many uploads are in progress.
    #[error("the server is busy with other uploads; try again")]
    Busy,
    /// The client aborted the upload or timed out.
    #[error("the upload was interrupted")]
    Interrupted,
    /// The account was deleted.
    #[error("the account no longer exists")]
    NoAccount,
    /// The account is locked.
    #[error("the account is locked")]
    Locked,
    /// The content store failed.
    #[error("failed to store the file: {0}")]
    Store(#[from] StoreError),
    /// A database operation failed.
    #[error("{0}")]
    Storage(StorageError),
}

impl Files {
    /// Receives and stores a file, discarding any partial data on failure.
    ///
    /// This future is not cancel-safe, so run it in its own task.
    ///
    /// # Errors
    /// Fails if the permission is invalid, the size does not match the slot, or a quota is exceeded.
    pub async fn receive<C, E>(&self, request: UploadRequest<'_>, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let permission = self.check(&request).await?;
        let queued = timeout(QUEUE_TIMEOUT, self.inner.uploads.acquire(permission.account, 1)).await;
        let _permit = queued.map_err(|_| UploadError::Busy)?;

        let settings = self.settings();
        let files = self.inner.storage.files();
        let location = self.inner.stores.location(settings.store);
        let now = self.inner.storage.now();
        let new = NewFile {
            id: request.id.to_owned(),
            account: AccountId::new(permission.account),
            name: request.name.to_owned(),
            media_type: match permission.media_type.as_str() {
                "" => normalize_media_type(request.media_type).filter(|text| !text.is_empty()),
                media_type => Some(media_type.to_owned()),
            }
            .unwrap_or_else(|| DEFAULT_TYPE.to_owned()),
            bytes: permission.bytes,
            location,
            expires_at: now + UPLOAD_TIMEOUT,
        };
        if is_self_test(&new.id) {
            return self.receive_for_self_test(new, content).await;
        }

        match files.begin(&new, &settings.quota()).await {
            Ok(BeginUploadOutcome::Accepted) => {}
            Ok(BeginUploadOutcome::AlreadyExists) => return Err(UploadError::Exists),
            Ok(BeginUploadOutcome::OverQuota(_)) => return Err(UploadError::QuotaExceeded),
            Err(StorageError::Conflict(_)) => return Err(UploadError::NoAccount),
            Err(error) => return Err(UploadError::Storage(error)),
        }

        let expires_at = storage::later(now, storage::days(settings.retention_days));
        let stored = match self.store(&new, content).await {
            Ok(()) => match files.complete(&new.id, expires_at).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(UploadError::NoAccount),
                Err(error) => Err(UploadError::Storage(error)),
            },
            Err(error) => Err(error),
        };
        if stored.is_err() {
            self.discard(&new.id, location).await;
        } else {
            base::metrics::FILES_UPLOADED.increment();
            base::metrics::FILES_UPLOADED_BYTES.add(new.bytes);
        }
        stored
    }

    /// Verifies the signed permission and checks the request headers against it.
    async fn check(&self, request: &UploadRequest<'_>) -> Result<Permission, UploadError> {
        let key = self.inner.signing_key.get().await.ok_or(UploadError::NoKey)?;
        let permission = Permission::verify(request.permission, &key, request.id, request.name);
        let permission = permission.ok_or(UploadError::InvalidPermission)?;
        let now = self.inner.storage.now();
        if permission.expires_at <= now {
            return Err(UploadError::InvalidPermission);
        }

        // The account may have been locked since the slot was issued.
        if !is_self_test(request.id) {
            let account = self.inner.storage.accounts().get(AccountId::new(permission.account));
            let account = account.await.map_err(UploadError::Storage)?;
            if account.ok_or(UploadError::NoAccount)?.is_locked(now) {
                return Err(UploadError::Locked);
            }
        }

        let bytes = request.bytes.ok_or(UploadError::NoLength)?;
        if bytes != permission.bytes {
            return Err(UploadError::SizeMismatch(permission.bytes));
        }
        // XEP-0363 §7: the type should match the one declared in the slot request.
        let media_type = normalize_media_type(request.media_type).ok_or(UploadError::TypeMismatch)?;
        let declared = permission.media_type.as_str();
        let sent = media_type.as_str();
        if !declared.is_empty() && !sent.is_empty() && declared != sent {
            return Err(UploadError::TypeMismatch);
        }
        Ok(permission)
    }

    /// Writes the content to its store.
    pub(crate) async fn store<C, E>(&self, file: &NewFile, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let mut writer = self.inner.stores.write(file.location, &file.id, Some(file.account))?;
        let copied = timeout(UPLOAD_TIMEOUT, copy(content, file.bytes, &mut writer)).await;
        if let Err(error) = copied.unwrap_or(Err(UploadError::Interrupted)) {
            writer.abort().await;
            return Err(error);
        }
        writer.finish().await?;
        Ok(())
    }

    /// Cleans up after a failed upload. If this fails, the expiry job finishes the cleanup later.
    pub(crate) async fn discard(&self, id: &str, location: FileLocation) {
        if let Err(error) = self.delete_content(id, location).await {
            tracing::warn!(target: "files", %error, "failed to clean up an incomplete upload; will retry later");
        }
    }
}

/// Copies `content` to a writer, expecting exactly `size` bytes.
async fn copy<C, E>(mut content: C, size: u64, to: &mut Writer) -> Result<(), UploadError>
where
    C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
    E: Send,
{
    let mut received = 0_u64;
    while received < size {
        let Ok(Some(Ok(bytes))) = timeout(IDLE_TIMEOUT, content.next()).await else {
            return Err(UploadError::Interrupted);
        };
        received += bytes.len() as u64;
        if received > size {
            return Err(UploadError::SizeMismatch(size));
        }
        to.put(&bytes).await?;
    }
    Ok(())
}
