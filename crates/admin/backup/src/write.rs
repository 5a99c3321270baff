//! Creates an online backup from a database snapshot.

use std::time::Duration;

use cluster::secrets::{SealError, SecretCipher};
use futures_util::StreamExt;
use i18n::{Text, text};
use jiff::Timestamp;
use serde::Serialize;
use storage::{FileFilter, Storage, StoredFile};
use tokio::{sync::mpsc::Sender, time::timeout};
use uploads::Files;

use crate::{
    BackupInfo, CopyError, FILES_PREFIX, INFO_ENTRY, SERVER_FILES_ENTRY, ServerFiles, TABLES_PREFIX,
    archive::ArchiveWriter, key::BackupKey,
};

/// The data sources for a backup.
pub struct BackupContents<'a> {
    /// The database to snapshot.
    pub storage: &'a Storage,
    /// Fetches the database's encryption key if this node lacks it.
    pub cipher: &'a SecretCipher,
    /// Provides the encryption key and certificates.
    pub server_files: &'a dyn ServerFiles,
    /// The upload store, or `None` to omit uploaded files.
    pub uploads: Option<&'a Files>,
}

/// Target size of the chunks that uploaded files are split into.
const FILE_CHUNK_BYTES: usize = 1024 * 1024;
/// Number of uploaded files listed per query.
const FILE_BATCH_SIZE: u32 = 200;

/// Maximum wait for the consumer to accept a chunk.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

/// A backup that is being written.
struct Output<'a> {
    archive: ArchiveWriter,
    sender: &'a Sender<Vec<u8>>,
}

impl BackupContents<'_> {
    /// Streams a point-in-time backup to a channel.
    ///
    /// # Errors
    /// Fails if this node lacks the encryption key, if the consumer stops reading, or on a database error. The output
    /// is then incomplete.
    #[crate::boxed]
    pub async fn write(&self, sender: &Sender<Vec<u8>>) -> Result<(), CopyError> {
        self.cipher.find_key().await.map_err(|error| match error {
            SealError::Key(reason) => CopyError::Other(text!("this node cannot decrypt stored secrets: {reason}")),
            SealError::Storage(error) => CopyError::Storage(error),
        })?;

        let with_files = self.uploads.is_some();
        let mut snapshot = self.storage.backups().snapshot(with_files).await?;
        let local_files = self.server_files.read().map_err(CopyError::Other)?;
        let mut key = BackupKey::default();
        key.read_server_files(&local_files);
        let info = BackupInfo {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            created_at: self.storage.now(),
            has_files: with_files,
            tables: snapshot.info().clone(),
        };

        let mut output = Output {
            archive: ArchiveWriter::new(info.created_at),
            sender,
        };
        output.add(INFO_ENTRY.to_owned(), json(&info)).await?;
        output.add(SERVER_FILES_ENTRY.to_owned(), json(&local_files)).await?;
        let mut number = 0;
        while let Some(part) = snapshot.next_part().await? {
            number += 1;
            key.read_rows(part.table, &part.lines);
            let name = format!("{TABLES_PREFIX}{}/{number:06}.jsonl", part.table);
            output.add(name, part.lines).await?;
        }

        // Make sure that the key in the backup matches the snapshot. Another node may have created or replaced the key
        // just before the snapshot was taken.
        key.verify().map_err(CopyError::Other)?;
        if let Some(uploads) = self.uploads {
            self.write_files(uploads, &mut output).await?;
        }
        output.finish().await
    }

    /// Adds uploaded files whose contents are stored outside the database.
    async fn write_files(&self, uploads: &Files, output: &mut Output<'_>) -> Result<(), CopyError> {
        for host in self.storage.hosts().list().await? {
            let mut filter = FileFilter::default();
            loop {
                let files = self.storage.files().list(host.id, &filter, FILE_BATCH_SIZE).await?;
                let Some(last) = files.last() else { break };
                filter.after = Some((last.bytes, last.id.clone()));
                for file in &files {
                    Self::write_file(uploads, file, output).await?;
                }
            }
        }
        Ok(())
    }

    /// Adds one uploaded file. Read errors are only logged, so that one bad file cannot block all backups.
    async fn write_file(uploads: &Files, file: &StoredFile, output: &mut Output<'_>) -> Result<(), CopyError> {
        let warn = |error: uploads::StoreError| {
            tracing::warn!(file = file.handle, %error, "failed to read uploaded file; it will be missing from the backup");
        };
        let mut content = match uploads.read_for_backup(file).await {
            Ok(Some(content)) => content,
            Ok(None) => return Ok(()),
            Err(error) => {
                warn(error);
                return Ok(());
            }
        };

        let mut chunk = Vec::new();
        let mut number = 0;
        while let Some(bytes) = content.next().await {
            match bytes {
                Ok(bytes) => chunk.extend_from_slice(&bytes),
                Err(error) => {
                    warn(error);
                    break;
                }
            }
            if chunk.len() >= FILE_CHUNK_BYTES {
                number += 1;
                let name = format!("{FILES_PREFIX}{}/{number:06}", file.id);
                output.add(name, std::mem::take(&mut chunk)).await?;
            }
        }
        if chunk.is_empty() {
            return Ok(());
        }
        output
            .add(format!("{FILES_PREFIX}{}/{:06}", file.id, number + 1), chunk)
            .await
    }
}

impl Output<'_> {
    /// Compresses an entry on a blocking thread and sends it to the consumer.
    async fn add(&mut self, name: String, content: Vec<u8>) -> Result<(), CopyError> {
        let mut archive = std::mem::replace(&mut self.archive, ArchiveWriter::new(Timestamp::UNIX_EPOCH));
        let compression = tokio::task::spawn_blocking(move || {
            let bytes = archive.entry(&name, &content);
            (archive, bytes)
        });
        let (archive, bytes) = compression.await.map_err(|_| interrupted())?;
        self.archive = archive;
        let bytes = bytes.map_err(|error| CopyError::Other(Text::untranslated(error)))?;
        self.send(bytes).await
    }

    async fn finish(mut self) -> Result<(), CopyError> {
        let archive = std::mem::replace(&mut self.archive, ArchiveWriter::new(Timestamp::UNIX_EPOCH));
        self.send(archive.finish()).await
    }

    async fn send(&self, bytes: Vec<u8>) -> Result<(), CopyError> {
        match timeout(READER_TIMEOUT, self.sender.send(bytes)).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(interrupted()),
        }
    }
}

fn interrupted() -> CopyError {
    CopyError::Other(text!("the backup was interrupted"))
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("backup metadata always serializes")
}
