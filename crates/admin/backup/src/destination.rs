//! Backup destinations: a directory or an S3-compatible bucket.

use std::{
    fs::{self, DirBuilder},
    io::{self, SeekFrom},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use i18n::{Text, text};
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use storage::BackupRecord;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use uploads::{Bucket, BucketWriter, StoreError};

use crate::{
    BackupManager, BackupStream,
    file::{PARTIAL_SUFFIX, write_atomically, write_error},
};

/// Chunk size for reading backup files, chosen to fit in one cluster message.
pub const CHUNK_BYTES: u32 = 256 * 1024;

const S3_PREFIX: &str = "s3://";
/// File name format. The timestamp is in UTC, so names sort chronologically.
const NAME_FORMAT: &str = "hearth-%Y%m%d-%H%M%S.tar.gz";

impl BackupManager {
    /// Returns the destination for new backups: a directory path or `s3://BUCKET`.
    #[must_use]
    pub fn destination(&self) -> String {
        match self.settings().bucket.name.as_str() {
            "" => self.directory().display().to_string(),
            bucket => format!("{S3_PREFIX}{bucket}"),
        }
    }

    /// Returns the configured backup directory as an absolute path.
    pub(crate) fn directory(&self) -> PathBuf {
        let directory = self.settings().directory.clone();
        let directory = directory.unwrap_or_else(|| self.deps.data_dir.join("backups"));
        std::path::absolute(&directory).unwrap_or(directory)
    }

    /// Opens the bucket that holds a backup. Fails if that is no longer the configured destination.
    fn bucket(&self, record: &BackupRecord) -> Result<Bucket, Text> {
        if record.location != self.destination() {
            return Err(text!(
                "the bucket {place} is no longer configured",
                place = record.location
            ));
        }
        let bucket = self.deps.files.bucket(&self.settings().bucket.to_s3());
        bucket.map_err(Text::untranslated)
    }

    /// Creates the backup's directory, and deletes any partial files left there by a node that was killed during a
    /// backup.
    pub(crate) fn prepare(record: &BackupRecord) -> Result<(), Text> {
        if file_path(record).is_none() {
            return Ok(());
        }
        let directory = Path::new(&record.location);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.map_err(|error| {
            with_sandbox_hint(
                text!("failed to create {directory}: {error}", directory = record.location),
                &error,
            )
        })?;
        for (name, _) in list_files(directory).unwrap_or_default() {
            if name.strip_suffix(PARTIAL_SUFFIX).and_then(parse_file_name).is_some() {
                // Best effort: a leftover file only wastes space.
                let _ = fs::remove_file(directory.join(name));
            }
        }
        Ok(())
    }

    /// Writes a backup to its destination and returns its size in bytes.
    pub(crate) async fn store(&self, record: &BackupRecord, chunks: BackupStream) -> Result<u64, Text> {
        if let Some(path) = file_path(record) {
            return write_atomically(chunks, &path)
                .await
                .map_err(|error| with_sandbox_hint(write_error(&path, &error), &error));
        }
        let writer = self.deps.files.write_to_bucket(self.bucket(record)?, &record.name);
        let mut writer = writer.map_err(Text::untranslated)?;
        match upload(chunks, &mut writer).await {
            Ok(bytes) => writer.finish().await.map(|()| bytes).map_err(s3_error),
            Err(reason) => {
                writer.abort().await;
                Err(reason)
            }
        }
    }

    /// Streams a backup, or returns `None` if it was written to a directory and this node does not have the file.
    ///
    /// # Errors
    /// Fails if the directory or bucket cannot be read.
    #[crate::boxed]
    pub async fn read(&self, record: &BackupRecord) -> Result<Option<BackupStream>, Text> {
        if file_path(record).is_none() {
            let content = self
                .bucket(record)?
                .read(&record.name, 0..record.bytes.unwrap_or(0))
                .await;
            return Ok(Some(
                content.map_err(s3_error)?.map_ok(Vec::from).map_err(s3_error).boxed(),
            ));
        }
        if read_chunk(record, 0, 0).await?.is_none() {
            return Ok(None);
        }
        let chunks = stream::try_unfold((record.clone(), 0), |(record, offset)| async move {
            let chunk = read_chunk(&record, offset, CHUNK_BYTES)
                .await?
                .ok_or_else(missing_file_error)?;
            let next = offset + chunk.len() as u64;
            Ok((next > offset).then_some((chunk, (record, next))))
        });
        Ok(Some(chunks.boxed()))
    }

    /// Deletes a backup file. Returns `false` if it was written to a directory and this node does not have it.
    pub(crate) async fn delete(&self, record: &BackupRecord) -> Result<bool, Text> {
        let Some(path) = file_path(record) else {
            if record.location == self.destination() {
                self.bucket(record)?.delete(&record.name).await.map_err(s3_error)?;
            } else if record.bytes.is_some() {
                tracing::warn!(
                    backup = record.name,
                    place = record.location,
                    "leaving expired backup in a bucket that is no longer configured"
                );
            }
            return Ok(true);
        };
        match tokio::fs::remove_file(&path).await {
            Ok(()) => Ok(true),
            Err(error) if is_absent(&error) => Ok(false),
            Err(error) => Err(text!("failed to delete {file}: {error}", file = path.display())),
        }
    }
}

/// Reads at most [`CHUNK_BYTES`] from a local backup file. Returns an empty chunk at end of file, and `None` if this
/// node does not have the file.
///
/// # Errors
/// Fails if the file cannot be read.
#[crate::boxed]
pub async fn read_chunk(record: &BackupRecord, offset: u64, bytes: u32) -> Result<Option<Vec<u8>>, Text> {
    let Some(path) = file_path(record) else { return Ok(None) };
    let read = async {
        let mut file = tokio::fs::File::open(&path).await?;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        file.seek(SeekFrom::Start(offset)).await?;
        file.take(bytes.min(CHUNK_BYTES).into()).read_to_end(&mut chunk).await?;
        io::Result::Ok(chunk)
    };
    match read.await {
        Ok(chunk) => Ok(Some(chunk)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(text!("failed to read {file}: {error}", file = path.display())),
    }
}

async fn upload(mut chunks: BackupStream, writer: &mut BucketWriter) -> Result<u64, Text> {
    let mut bytes = 0;
    while let Some(chunk) = chunks.try_next().await? {
        writer.put(&chunk).await.map_err(s3_error)?;
        bytes += chunk.len() as u64;
    }
    Ok(bytes)
}

/// Returns the backup's file path, or `None` if it is stored in a bucket.
pub(crate) fn file_path(record: &BackupRecord) -> Option<PathBuf> {
    (!record.location.starts_with(S3_PREFIX)).then(|| Path::new(&record.location).join(&record.name))
}

pub(crate) fn file_name(time: Timestamp) -> String {
    time.strftime(NAME_FORMAT).to_string()
}

/// Parses the timestamp in a backup file name. Returns `None` for unrelated files.
pub(crate) fn parse_file_name(name: &str) -> Option<Timestamp> {
    let time = Offset::UTC
        .to_timestamp(DateTime::strptime(NAME_FORMAT, name).ok()?)
        .ok()?;
    (file_name(time) == name).then_some(time)
}

/// Lists the name and size of each file in a directory.
pub(crate) fn list_files(directory: &Path) -> io::Result<Vec<(String, u64)>> {
    let describe = |entry: fs::DirEntry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()));
    Ok(fs::read_dir(directory)?.flatten().filter_map(describe).collect())
}

/// Returns the error for a backup whose file was deleted or moved. Do not reword it: it is saved in backup records, and
/// later recognized by comparing the text.
pub(crate) fn missing_file_error() -> Text {
    text!("the file is missing")
}

/// Adds a hint to read-only file system errors, because the packaged systemd unit makes most paths read-only.
fn with_sandbox_hint(reason: Text, error: &io::Error) -> Text {
    if error.kind() != io::ErrorKind::ReadOnlyFilesystem {
        return reason;
    }
    text!("{reason}; under systemd, create the directory and add it to ReadWritePaths in hearth.service")
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn s3_error(error: StoreError) -> Text {
    text!("S3 request failed: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sandbox_hint_is_added_only_for_read_only_file_system() {
        let message = |kind: io::ErrorKind| with_sandbox_hint(text!("failed"), &kind.into()).to_string();
        assert!(message(io::ErrorKind::ReadOnlyFilesystem).contains("ReadWritePaths"));
        assert_eq!(message(io::ErrorKind::StorageFull), "failed");
    }
}
