//! Writes a content to a server with the protocol of S3.
//!
//! S3 takes no parts below 5 MiB, and a client decides how long it takes to send so much. So a part grows in a temporary
//! file. It is in memory only while it is sent to S3.

use std::{io, mem, sync::Arc, time::Duration};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload, path::Path};
use storage::AccountId;
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt},
    time::timeout,
};

use super::StoreError;

/// Bytes that are sent to S3 at once. It takes no smaller parts, except the last one.
const PART_BYTES: usize = 5 * 1024 * 1024;
/// Bytes that are written to a temporary file, or read from it, at once. Each upload has a buffer of this size.
const BUFFER_BYTES: usize = 64 * 1024;
/// Parts that are in memory at the same time.
const PARTS_MAX: usize = 8;
/// Parts of one account among them.
const PARTS_OF_ACCOUNT_MAX: usize = 1;
/// Time that a part may wait until others are sent.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) const PARTS: Limit = Limit {
    name: "files_s3_parts",
    subject: "Parts of uploads that are being sent to S3",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(PARTS_MAX)),
        ("account", Bound::Fixed(PARTS_OF_ACCOUNT_MAX)),
    ],
    excess: "The upload waits, and fails if that takes long.",
};

/// Permits to have a part in memory, by account.
#[derive(Clone)]
pub(super) struct PartPermits(Budget<Option<AccountId>>);

impl Default for PartPermits {
    fn default() -> Self {
        Self(Budget::new(&PARTS, PARTS_MAX, PARTS_OF_ACCOUNT_MAX))
    }
}

impl PartPermits {
    async fn acquire(&self, account: Option<AccountId>) -> Result<Permit<Option<AccountId>>, StoreError> {
        let permit = timeout(PERMIT_TIMEOUT, self.0.take(account, 1)).await;
        permit.map_err(|_| StoreError::TooSlow)
    }
}

/// Writes an object part by part.
pub(crate) struct ObjectWriter {
    store: Arc<dyn ObjectStore>,
    path: Path,
    permits: PartPermits,
    account: Option<AccountId>,
    part: Part,
    /// The multipart upload. `None` until the content is larger than one part.
    upload: Option<Box<dyn MultipartUpload>>,
}

impl ObjectWriter {
    /// Begins the object with this id. `temporary` is an empty file.
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        id: &str,
        permits: PartPermits,
        account: Option<AccountId>,
        temporary: std::fs::File,
    ) -> Self {
        Self {
            store,
            path: Path::from(id),
            permits,
            account,
            part: Part::new(temporary),
            upload: None,
        }
    }

    pub(super) async fn put(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            if self.part.bytes == PART_BYTES {
                self.send_part().await?;
            }
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - self.part.bytes));
            self.part.append(now).await?;
            bytes = later;
        }
        Ok(())
    }

    /// Makes the object readable. If that fails, its parts are deleted.
    pub(super) async fn finish(mut self) -> Result<(), StoreError> {
        let completed = self.complete().await;
        if completed.is_err() {
            self.abort().await;
        }
        completed
    }

    /// Deletes the parts that were sent. Otherwise S3 keeps them, and nobody can see them.
    pub(super) async fn abort(self) {
        if let Some(mut upload) = self.upload
            && let Err(error) = upload.abort().await
        {
            tracing::debug!(target: "files", %error, "could not abort an upload to the store");
        }
    }

    async fn complete(&mut self) -> Result<(), StoreError> {
        if self.upload.is_some() {
            self.send_part().await?.complete().await?;
        } else {
            let _permit = self.permits.acquire(self.account).await?;
            self.store.put(&self.path, self.part.take().await?).await?;
        }
        Ok(())
    }

    /// Sends the part in the temporary file. Returns the upload that has it.
    async fn send_part(&mut self) -> Result<&mut Box<dyn MultipartUpload>, StoreError> {
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.store.put_multipart(&self.path).await?,
        };
        let upload = self.upload.insert(upload);
        let _permit = self.permits.acquire(self.account).await?;
        upload.put_part(self.part.take().await?).await?;
        Ok(upload)
    }
}

/// The next part of an object, in a temporary file.
struct Part {
    file: File,
    bytes: usize,
}

impl Part {
    fn new(temporary: std::fs::File) -> Self {
        let mut file = File::from_std(temporary);
        file.set_max_buf_size(BUFFER_BYTES);
        Self { file, bytes: 0 }
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).await?;
        self.bytes += bytes.len();
        Ok(())
    }

    /// Reads the part into memory, and begins the next one.
    async fn take(&mut self) -> io::Result<PutPayload> {
        // The last write may still run. Only this call reports its error.
        self.file.flush().await?;
        self.file.rewind().await?;
        let mut content = vec![0; mem::take(&mut self.bytes)];
        self.file.read_exact(&mut content).await?;
        self.file.rewind().await?;
        Ok(content.into())
    }
}
