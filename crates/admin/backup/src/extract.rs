//! Extracts one account or room from a backup into a temporary SQLite database, in a single streaming pass.

use std::{
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures_util::{StreamExt, TryStreamExt, stream};
use i18n::{Text, Translatable};
use sha2::{Digest, Sha256};
use storage::{Extract, ExtractSubject, FILE_CHUNK_BYTES, FileLocation, Options, Storage, StorageError, StoredFile};
use tempfile::TempDir;
use tokio::{fs, io::AsyncWriteExt};
use tokio_util::io::ReaderStream;
use uploads::{Content, StoreError};

use crate::{
    BackupInfo, BackupManager, BackupStream, FILES_PREFIX, TABLES_PREFIX,
    archive::{Entries, Entry},
};

/// One account's or room's data from a verified backup. The temporary files are deleted on drop.
pub struct ExtractedData {
    /// Temporary database with the current schema. The account or room is absent if the backup did not contain it.
    pub storage: Storage,
    /// Metadata of the source backup.
    pub info: BackupInfo,
    directory: TempDir,
}

impl BackupManager {
    /// Reads an entire backup, keeping only the data for `subject`.
    ///
    /// # Errors
    /// Fails if the backup is corrupt or from a newer version, or the data directory is out of space.
    #[crate::boxed]
    pub async fn extract(&self, chunks: BackupStream, subject: ExtractSubject) -> Result<ExtractedData, Text> {
        let work_dir = self.work_directory();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&work_dir);
        let directory = created
            .and_then(|()| TempDir::new_in(&work_dir))
            .map_err(Text::untranslated)?;
        let options = Options::new(format!("sqlite:{}", directory.path().join("extract.db").display()));
        let (info, mut entries) = Entries::open(chunks).await.map_err(|error| error.text())?;
        let mut extract = Extract::begin(&options, &info.tables, subject)
            .await
            .map_err(Text::untranslated)?;

        // Table entries precede file entries.
        let mut next = entries.next().await.map_err(|error| error.text())?;
        while let Some(entry) = next
            .as_ref()
            .filter(|entry| entry.segment_after(FILES_PREFIX).is_none())
        {
            if let Some(table) = entry.segment_after(TABLES_PREFIX) {
                extract.add(table, &entry.content).await.map_err(Text::untranslated)?;
            }
            next = entries.next().await.map_err(|error| error.text())?;
        }
        extract.finish().await.map_err(Text::untranslated)?;

        let storage = Storage::open(&options).await.map_err(Text::untranslated)?;
        let extracted = ExtractedData {
            storage,
            info,
            directory,
        };
        while let Some(entry) = next {
            extracted.save_chunk(&entry).await.map_err(Text::untranslated)?;
            next = entries.next().await.map_err(|error| error.text())?;
        }
        Ok(extracted)
    }

    fn work_directory(&self) -> PathBuf {
        self.deps.data_dir.join("restore.tmp")
    }

    /// Deletes temporary files left by an interrupted restore.
    pub(crate) async fn delete_work_files(&self) -> Result<(), StorageError> {
        let storage = &self.deps.storage;
        let work_dir = self.work_directory();
        if !work_dir.exists() {
            return Ok(());
        }
        let restores = storage.backups().restores().await?;
        let now = storage.now();
        if restores.iter().all(|restore| restore.lease_expires_at < now)
            && let Err(error) = fs::remove_dir_all(&work_dir).await
        {
            tracing::warn!(%error, directory = %work_dir.display(), "failed to delete temporary restore files");
        }
        Ok(())
    }
}

impl ExtractedData {
    /// Saves a chunk of an uploaded file if the file belongs to the extracted account.
    async fn save_chunk(&self, entry: &Entry) -> Result<(), StoreError> {
        if let Some(id) = entry.segment_after(FILES_PREFIX)
            && self.storage.files().get(id).await?.is_some()
        {
            let path = content_path(self.directory.path(), id);
            let mut file = fs::OpenOptions::new().create(true).append(true).open(path).await?;
            file.write_all(&entry.content).await?;
            file.flush().await?;
        }
        Ok(())
    }

    /// Streams an uploaded file, or returns `None` if its content is not in the backup.
    ///
    /// # Errors
    /// Fails if a temporary file cannot be read.
    #[crate::boxed]
    pub async fn content(&self, file: &StoredFile) -> Result<Option<Content>, StoreError> {
        match file.location {
            _ if file.bytes == 0 => Ok(Some(stream::empty().boxed())),
            FileLocation::S3 => Ok(None),
            FileLocation::Directory => match fs::File::open(content_path(self.directory.path(), &file.id)).await {
                Ok(content) => Ok(Some(
                    ReaderStream::with_capacity(content, FILE_CHUNK_BYTES)
                        .err_into()
                        .boxed(),
                )),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error.into()),
            },
            FileLocation::Database => {
                let start = (self.storage.clone(), file.id.clone(), 0);
                let chunks = stream::try_unfold(start, |(storage, id, number)| async move {
                    let chunk = storage.files().read_chunk(&id, number, 0..FILE_CHUNK_BYTES).await?;
                    Ok(chunk.map(|chunk| (Bytes::from(chunk), (storage, id, number + 1))))
                });
                Ok(Some(chunks.boxed()))
            }
        }
    }
}

/// Returns the temporary path for a file. The ID comes from the backup, so it is hashed to prevent path traversal.
fn content_path(directory: &Path, id: &str) -> PathBuf {
    directory.join(HEXLOWER.encode(&Sha256::digest(id)))
}
