//! Receives files. They go straight to their store, and are never in memory as a whole.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use storage::{AccountId, FileBegun, FilePlace, NewFile, StorageError};
use tokio::time::timeout;

use crate::{Files, StoreError, self_test::is_self_test, slot::normalized, store::Writer, token::Permission};

/// Time for a whole upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time without any byte after which an upload ends.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that an upload may wait until another one ends.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// Media type of a file whose client named none.
pub(crate) const DEFAULT_TYPE: &str = "application/octet-stream";

/// A request to upload a file, from its address and its headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadRequest<'a> {
    /// Id of the file.
    pub id: &'a str,
    /// Name of the file, decoded.
    pub name: &'a str,
    /// Signed permission.
    pub permission: &'a str,
    /// Announced size; `None` if the client did not send one.
    pub bytes: Option<u64>,
    /// Media type; empty if the client did not send one.
    pub media_type: &'a str,
}

/// Reason why an upload is refused.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The address is not one of ours, or it has expired.
    #[error("this address is not valid, or no longer: ask for a new slot")]
    Permission,
    /// The address cannot be checked now.
    #[error("this server does not have the key for secrets")]
    NoKey,
    /// The request has no size.
    #[error("the request needs a Content-Length")]
    NoLength,
    /// The size is not the one of the slot.
    #[error("the slot is for a file of {0} bytes")]
    Size(u64),
    /// The type is not the one of the slot.
    #[error("the slot is for a file of another type")]
    Type,
    /// The file exists already.
    #[error("this file was uploaded already, or is being uploaded")]
    Exists,
    /// The account or the server has no room.
    #[error("there is no room for this file now")]
    NoRoom,
    /// The server receives too many files.
    #[error("the server is busy with other uploads; try again")]
    Busy,
    /// The client ended the upload, or was silent for too long.
    #[error("the upload did not come to its end")]
    Interrupted,
    /// The account was deleted.
    #[error("the account does not exist any more")]
    NoAccount,
    /// The account is locked.
    #[error("the account is locked")]
    Locked,
    /// The store failed.
    #[error("the file cannot be stored now: {0}")]
    Store(#[from] StoreError),
    /// The database failed.
    #[error("{0}")]
    Storage(StorageError),
}

impl Files {
    /// Receives a file. If it fails, nothing of the file stays. The caller must not drop the future before its end: run
    /// it in a task of its own.
    ///
    /// # Errors
    /// If the permission is not valid, the content has another size, or there is no room.
    pub async fn receive<C, E>(&self, request: UploadRequest<'_>, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let permission = self.check(&request).await?;
        let queued = timeout(QUEUE_TIMEOUT, self.inner.uploads.take(permission.account, 1)).await;
        let _permit = queued.map_err(|_| UploadError::Busy)?;
        let (settings, files) = (self.settings(), self.inner.storage.files());
        let place = self.inner.stores.place(settings.store);
        let now = self.inner.storage.now();
        let new = NewFile {
            id: request.id.to_owned(),
            account: AccountId::new(permission.account),
            name: request.name.to_owned(),
            media_type: match permission.media_type.as_str() {
                "" => normalized(request.media_type).filter(|text| !text.is_empty()),
                media_type => Some(media_type.to_owned()),
            }
            .unwrap_or_else(|| DEFAULT_TYPE.to_owned()),
            bytes: permission.bytes,
            place,
            expires_at: now + UPLOAD_TIMEOUT,
        };
        if is_self_test(&new.id) {
            return self.receive_for_self_test(new, content).await;
        }
        match files.begin(&new, &settings.quota()).await {
            Ok(FileBegun::Done) => {}
            Ok(FileBegun::Exists) => return Err(UploadError::Exists),
            Ok(FileBegun::NoRoom(_)) => return Err(UploadError::NoRoom),
            Err(StorageError::Conflict(_)) => return Err(UploadError::NoAccount),
            Err(error) => return Err(UploadError::Storage(error)),
        }
        let expires_at = storage::later(now, storage::days(settings.keep_days));
        let stored = match self.store(&new, content).await {
            Ok(()) => match files.complete(&new.id, expires_at).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(UploadError::NoAccount),
                Err(error) => Err(UploadError::Storage(error)),
            },
            Err(error) => Err(error),
        };
        if stored.is_err() {
            self.discard(&new.id, place).await;
        } else {
            base::metrics::FILES_UPLOADED.increment();
            base::metrics::FILES_UPLOADED_BYTES.add(new.bytes);
        }
        stored
    }

    /// Checks the signed permission, and the headers against it.
    async fn check(&self, request: &UploadRequest<'_>) -> Result<Permission, UploadError> {
        let key = self.inner.signing_key.get().await.ok_or(UploadError::NoKey)?;
        let permission = Permission::read(request.permission, &key, request.id, request.name);
        let permission = permission.ok_or(UploadError::Permission)?;
        let now = self.inner.storage.now();
        if permission.expires_at <= now {
            return Err(UploadError::Permission);
        }
        // The account may have been locked after it got the slot.
        if !is_self_test(request.id) {
            let account = self.inner.storage.accounts().get(AccountId::new(permission.account));
            let account = account.await.map_err(UploadError::Storage)?;
            if account.ok_or(UploadError::NoAccount)?.is_locked(now) {
                return Err(UploadError::Locked);
            }
        }
        let bytes = request.bytes.ok_or(UploadError::NoLength)?;
        if bytes != permission.bytes {
            return Err(UploadError::Size(permission.bytes));
        }
        // XEP-0363 §7: a type that was named for the slot should be the same now.
        let media_type = normalized(request.media_type).ok_or(UploadError::Type)?;
        let (declared, sent) = (permission.media_type.as_str(), media_type.as_str());
        if !declared.is_empty() && !sent.is_empty() && declared != sent {
            return Err(UploadError::Type);
        }
        Ok(permission)
    }

    /// Writes the content to its store.
    pub(crate) async fn store<C, E>(&self, file: &NewFile, content: C) -> Result<(), UploadError>
    where
        C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let mut writer = self.inner.stores.write(file.place, &file.id, Some(file.account))?;
        let copied = timeout(UPLOAD_TIMEOUT, copy(content, file.bytes, &mut writer)).await;
        if let Err(error) = copied.unwrap_or(Err(UploadError::Interrupted)) {
            writer.abort().await;
            return Err(error);
        }
        writer.finish().await?;
        Ok(())
    }

    /// Deletes the rest of a failed upload. If that fails, the search for expired files finds it later.
    pub(crate) async fn discard(&self, id: &str, place: FilePlace) {
        if let Err(error) = self.delete_content(id, place).await {
            tracing::warn!(target: "files", %error, "could not delete the rest of a failed upload; trying again later");
        }
    }
}

/// Writes a content that must have this size.
async fn copy<C, E>(mut content: C, size: u64, to: &mut Writer) -> Result<(), UploadError>
where
    C: Stream<Item = Result<Bytes, E>> + Send + Unpin,
    E: Send,
{
    let mut received = 0_u64;
    while received < size {
        let Ok(Some(Ok(bytes))) = timeout(SILENCE_TIMEOUT, content.next()).await else {
            return Err(UploadError::Interrupted);
        };
        received += bytes.len() as u64;
        if received > size {
            return Err(UploadError::Size(size));
        }
        to.put(&bytes).await?;
    }
    Ok(())
}
