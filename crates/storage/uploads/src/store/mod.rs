//! Storage backends for file contents. Contents are keyed by file ID, so user-supplied names never end up in a path.
//!
//! - `directory`, `file_writer`: a directory on disk
//! - `chunks`: the database
//! - `bucket`, `object_writer`, `http`: S3-compatible buckets via `object_store`, also used for backups

mod bucket;
mod chunks;
mod directory;
mod file_writer;
mod http;
mod object_writer;

use std::{io, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use object_store::{BackoffConfig, RetryConfig, aws::AmazonS3Builder};
use parking_lot::Mutex;
use storage::{AccountId, DatabaseKind, FileLocation, Storage, StorageError};

use crate::{Content, S3Settings, Settings, StoreChoice, TlsSource};
pub use bucket::{Bucket, BucketWriter};
use chunks::{ChunkReader, ChunkWriter};
use directory::Directory;
use file_writer::FileWriter;
pub(crate) use object_writer::PARTS;
use object_writer::{ObjectWriter, PartPermits};

/// Download read size: one TLS record. A connection sends no more than this at a time, so a larger read would only tie
/// up memory while a client stalls.
const READ_BYTES: usize = 16 * 1024;
/// How long to keep retrying an S3 request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Error from a content store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The object store failed or is not configured.
    #[error("{}", redact_ids(&.0.to_string()))]
    Objects(#[from] object_store::Error),
    /// A file system operation failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A required property is not set.
    #[error("the property {0} is not set")]
    NotSet(&'static str),
    /// A database operation failed.
    #[error("{0}")]
    Storage(#[from] StorageError),
    /// The file's contents are incomplete.
    #[error("part of the file is missing")]
    Incomplete,
    /// A part timed out while queued for upload to S3.
    #[error("the S3 server cannot keep up with uploads")]
    TooSlow,
}

/// Redacts file IDs from an S3 error message, since anyone who reads an ID in the log could download the file.
fn redact_ids(text: &str) -> String {
    const ID_DIGITS: usize = 32;
    let words = text.split_inclusive(|character: char| !character.is_ascii_alphanumeric());
    let words = words.map(|word| {
        let end = word.trim_start_matches(|character: char| character.is_ascii_hexdigit());
        match word.len() - end.len() {
            ID_DIGITS.. => format!("…{end}"),
            _ => word.to_owned(),
        }
    });
    words.collect()
}

/// Dispatches to the content stores. New files go to the configured store, and existing ones are read from wherever
/// they were written.
pub(crate) struct Stores {
    storage: Storage,
    settings: Arc<ArcSwap<Settings>>,
    directory: Directory,
    chunk_reader: ChunkReader,
    part_permits: PartPermits,
    tls: TlsSource,
    /// The cached S3 client and the settings it was built from.
    s3: Mutex<Option<(S3Settings, Bucket)>>,
}

/// Writes a file's contents to one of the stores.
pub(crate) enum Writer {
    File(FileWriter),
    Object(Box<ObjectWriter>),
    Chunks(ChunkWriter),
}

impl Stores {
    pub(crate) fn new(storage: Storage, settings: Arc<ArcSwap<Settings>>, directory: PathBuf, tls: TlsSource) -> Self {
        Self {
            chunk_reader: ChunkReader::new(storage.files().clone()),
            part_permits: PartPermits::default(),
            storage,
            settings,
            directory: Directory::new(directory),
            tls,
            s3: Mutex::default(),
        }
    }

    /// Resolves the configured store choice to a concrete location.
    pub(crate) fn location(&self, choice: StoreChoice) -> FileLocation {
        match choice {
            StoreChoice::Auto if self.storage.kind() == DatabaseKind::Sqlite => FileLocation::Directory,
            StoreChoice::Auto | StoreChoice::Database => FileLocation::Database,
            StoreChoice::Directory => FileLocation::Directory,
            StoreChoice::S3 => FileLocation::S3,
        }
    }

    /// Deletes everything in the directory store.
    pub(crate) fn clear_directory(&self) -> io::Result<()> {
        self.directory.clear()
    }

    /// Opens a writer for a file. `account` is the uploader, or `None` when restoring from a backup.
    pub(crate) fn write(
        &self,
        location: FileLocation,
        id: &str,
        account: Option<AccountId>,
    ) -> Result<Writer, StoreError> {
        Ok(match location {
            FileLocation::Directory => Writer::File(self.directory.write(id)?),
            FileLocation::Database => Writer::Chunks(ChunkWriter::new(self.storage.files().clone(), id)),
            FileLocation::S3 => Writer::Object(Box::new(self.write_object(self.s3()?, id, account)?)),
        })
    }

    fn write_object(&self, bucket: Bucket, name: &str, account: Option<AccountId>) -> Result<ObjectWriter, StoreError> {
        let permits = self.part_permits.clone();
        let temporary = self.directory.temporary_file()?;
        Ok(ObjectWriter::new(bucket.0, name, permits, account, temporary))
    }

    /// Streams a byte range of a file.
    pub(crate) async fn read(
        &self,
        location: FileLocation,
        id: &str,
        range: Range<u64>,
    ) -> Result<Content, StoreError> {
        Ok(match location {
            FileLocation::Directory => self.directory.read(id, range).await?,
            FileLocation::Database => self.chunk_reader.read(id, range),
            FileLocation::S3 => self.s3()?.read(id, range).await?,
        })
    }

    /// Deletes a file's contents. Succeeds if they do not exist.
    pub(crate) async fn delete(&self, location: FileLocation, id: &str) -> Result<(), StoreError> {
        match location {
            FileLocation::Directory => self.directory.delete(id).await?,
            FileLocation::Database => self.storage.files().remove_chunks(id).await?,
            FileLocation::S3 => self.s3()?.delete(id).await?,
        }
        Ok(())
    }

    fn s3(&self) -> Result<Bucket, StoreError> {
        let settings = self.settings.load().s3.clone();
        if settings.bucket.is_empty() {
            return Err(StoreError::NotSet("files.s3_bucket"));
        }
        let mut cached = self.s3.lock();
        if let Some((cached_settings, client)) = &*cached
            && *cached_settings == settings
        {
            return Ok(client.clone());
        }
        let client = Bucket(Arc::new(s3_client(&settings, &self.tls)?));
        *cached = Some((settings, client.clone()));
        Ok(client)
    }
}

fn s3_client(settings: &S3Settings, tls: &TlsSource) -> object_store::Result<object_store::aws::AmazonS3> {
    let retry = RetryConfig {
        backoff: BackoffConfig::default(),
        max_retries: 3,
        retry_timeout: RETRY_TIMEOUT,
    };
    let mut builder = AmazonS3Builder::new()
        .with_region(&settings.region)
        .with_bucket_name(&settings.bucket)
        .with_access_key_id(&settings.access_key)
        .with_secret_access_key(&settings.secret)
        // Not all S3-compatible servers support bulk deletes, and we do not need them.
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(http::Client(transport::http_client::Client::new(Arc::clone(tls))));
    if !settings.endpoint.is_empty() {
        builder = builder.with_endpoint(&settings.endpoint);
    }
    builder.build()
}

impl Writer {
    pub(crate) async fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::File(writer) => Ok(writer.put(bytes).await?),
            Self::Object(writer) => writer.put(bytes).await,
            Self::Chunks(writer) => writer.put(bytes).await,
        }
    }

    /// Finishes writing and makes the file readable.
    pub(crate) async fn finish(self) -> Result<(), StoreError> {
        match self {
            Self::File(writer) => Ok(writer.finish().await?),
            Self::Object(writer) => writer.finish().await,
            Self::Chunks(writer) => writer.finish().await,
        }
    }

    /// Abandons an incomplete write. Any leftover data is removed when the file is deleted.
    pub(crate) async fn abort(self) {
        if let Self::Object(writer) = self {
            writer.abort().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_error_redacts_file_id() {
        let id = base::random::hex_id();
        let error = StoreError::from(object_store::Error::NotFound {
            source: format!("GET https://s3.example/bucket/{id}?part=1: 404").into(),
            path: id.clone(),
        });
        let text = error.to_string();
        assert!(
            !text.contains(&id) && text.contains("https://s3.example/bucket/…?part=1: 404"),
            "{text}"
        );
    }
}
