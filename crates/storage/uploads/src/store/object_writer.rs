//! Multipart uploads to an S3-compatible bucket.
//!
//! S3 requires parts of at least 5 MiB, which a slow client may take a long time to send. Each part is therefore
//! spooled to a temporary file, and held in memory only while being sent to S3.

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

/// Part size. This is S3's minimum for every part except the last.
const PART_BYTES: usize = 5 * 1024 * 1024;
/// Size of the per-upload buffer for temporary file I/O.
const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum number of parts in memory at a time.
const MAX_PARTS: usize = 8;
/// Maximum number of parts in memory per account.
const MAX_PARTS_PER_ACCOUNT: usize = 1;
/// How long a part may wait for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) const PARTS: Limit = Limit {
    name: "files_s3_parts",
    subject: "Concurrent S3 part uploads",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_PARTS)),
        ("account", Bound::Fixed(MAX_PARTS_PER_ACCOUNT)),
    ],
    when_exceeded: "The upload is queued, and fails if it waits too long.",
};

/// Permits for holding a part in memory, keyed by account.
#[derive(Clone)]
pub(super) struct PartPermits(Budget<Option<AccountId>>);

impl Default for PartPermits {
    fn default() -> Self {
        Self(Budget::new(&PARTS, MAX_PARTS, MAX_PARTS_PER_ACCOUNT))
    }
}

impl PartPermits {
    async fn acquire(&self, account: Option<AccountId>) -> Result<Permit<Option<AccountId>>, StoreError> {
        let permit = timeout(PERMIT_TIMEOUT, self.0.acquire(account, 1)).await;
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
    /// Creates a writer for the object `id`. `temporary` must be an empty file.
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
            let (head, rest) = bytes.split_at(bytes.len().min(PART_BYTES - self.part.bytes));
            self.part.append(head).await?;
            bytes = rest;
        }
        Ok(())
    }

    /// Completes the upload and makes the object readable. Aborts the upload on failure.
    pub(super) async fn finish(mut self) -> Result<(), StoreError> {
        let completed = self.complete().await;
        if completed.is_err() {
            self.abort().await;
        }
        completed
    }

    /// Deletes any parts already sent, which S3 would otherwise retain invisibly.
    pub(super) async fn abort(self) {
        if let Some(mut upload) = self.upload
            && let Err(error) = upload.abort().await.map_err(StoreError::from)
        {
            tracing::debug!(target: "files", %error, "failed to abort S3 multipart upload");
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

    /// Sends the spooled part, starting a multipart upload if necessary, and returns that upload.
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

/// An object's next part, spooled to a temporary file.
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

    /// Reads the part into memory and resets the file for the next one.
    async fn take(&mut self) -> io::Result<PutPayload> {
        // The last write may still be in flight, and only a flush reports its error.
        self.file.flush().await?;
        self.file.rewind().await?;
        let mut content = vec![0; mem::take(&mut self.bytes)];
        self.file.read_exact(&mut content).await?;
        self.file.rewind().await?;
        Ok(content.into())
    }
}

#[cfg(test)]
mod tests {
    use object_store::{PutResult, UploadPart, memory::InMemory};

    use super::*;

    /// An upload whose requests fail with an error that quotes the object's URL, as the S3 client's errors do.
    #[derive(Debug)]
    struct FailingUpload(String);

    impl FailingUpload {
        fn fail<T>(&self) -> object_store::Result<T> {
            Err(object_store::Error::Generic {
                store: "S3",
                source: format!("https://s3.example/bucket/{}?uploadId=1: 503", self.0).into(),
            })
        }
    }

    #[async_trait::async_trait]
    impl MultipartUpload for FailingUpload {
        fn put_part(&mut self, _: PutPayload) -> UploadPart {
            Box::pin(std::future::ready(self.fail::<()>()))
        }

        async fn complete(&mut self) -> object_store::Result<PutResult> {
            self.fail()
        }

        async fn abort(&mut self) -> object_store::Result<()> {
            self.fail()
        }
    }

    #[tokio::test]
    async fn failed_abort_does_not_log_file_id() -> io::Result<()> {
        let log = tempfile::NamedTempFile::new()?;
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_writer(log.reopen()?)
            .finish();
        let _guard = tracing::subscriber::set_default(subscriber);

        let id = base::random::hex_id();
        let store = Arc::new(InMemory::new());
        let mut writer = ObjectWriter::new(store, &id, PartPermits::default(), None, tempfile::tempfile()?);
        writer.upload = Some(Box::new(FailingUpload(id.clone())));
        writer.abort().await;

        let logged = std::fs::read_to_string(log.path())?;
        assert!(logged.contains("uploadId=1: 503") && !logged.contains(&id), "{logged}");
        Ok(())
    }
}
