//! Makes a backup while servers run.

use std::time::Duration;

use cluster::secrets::{SealError, Sealing};
use futures_util::StreamExt;
use i18n::{Text, text};
use jiff::Timestamp;
use serde::Serialize;
use storage::{FileFilter, Storage, StoredFile};
use tokio::{sync::mpsc::Sender, time::timeout};
use uploads::Files;

use crate::{BackupInfo, CopyError, FILES, INFO, SERVER, ServerFiles, TABLES, archive::ArchiveWriter, key::BackupKey};

/// The sources of a backup.
pub struct Contents<'a> {
    /// The database.
    pub storage: &'a Storage,
    /// Fetches the database's encryption key if this server lacks it.
    pub sealing: &'a Sealing,
    /// The key for secrets, and the certificates.
    pub server_files: &'a dyn ServerFiles,
    /// The uploaded files, if they are part of it.
    pub uploads: Option<&'a Files>,
}

/// Bytes after which a part of an uploaded file ends.
const PART_BYTES: usize = 1024 * 1024;
/// Uploaded files read from the database at a time.
const FILES_AT_ONCE: u32 = 200;

/// Time that a part waits for the reader.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

/// A backup that is being written.
struct Output<'a> {
    archive: ArchiveWriter,
    to: &'a Sender<Vec<u8>>,
}

impl Contents<'_> {
    /// Sends the parts of a backup with the data of this moment.
    ///
    /// # Errors
    /// If this server lacks the encryption key, the database fails, or nobody takes the parts. Then the backup is not
    /// complete.
    #[crate::boxed]
    pub async fn write(&self, to: &Sender<Vec<u8>>) -> Result<(), CopyError> {
        self.sealing.find().await.map_err(|error| match error {
            SealError::Key(why) => CopyError::Other(text!("this server cannot decrypt secret data: {why}")),
            SealError::Storage(error) => CopyError::Storage(error),
        })?;

        let with_files = self.uploads.is_some();
        let mut snapshot = self.storage.backups().snapshot(with_files).await?;
        let server = self.server_files.read().map_err(CopyError::Other)?;
        let mut key = BackupKey::default();
        key.read_server_files(&server);
        let info = BackupInfo {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            created_at: self.storage.now(),
            has_files: with_files,
            tables: snapshot.info().clone(),
        };
        let mut output = Output {
            archive: ArchiveWriter::new(info.created_at),
            to,
        };
        output.add(INFO.to_owned(), json(&info)).await?;
        output.add(SERVER.to_owned(), json(&server)).await?;
        let mut number = 0;
        while let Some(part) = snapshot.next_part().await? {
            number += 1;
            key.read_rows(part.table, &part.lines);
            let name = format!("{TABLES}{}/{number:06}.jsonl", part.table);
            output.add(name, part.lines).await?;
        }
        // Another node may have created or replaced the key just before the snapshot.
        key.verify().map_err(CopyError::Other)?;
        if let Some(uploads) = self.uploads {
            self.write_files(uploads, &mut output).await?;
        }
        output.finish().await
    }

    /// Adds the contents of uploaded files that are not in the database.
    async fn write_files(&self, uploads: &Files, output: &mut Output<'_>) -> Result<(), CopyError> {
        for host in self.storage.hosts().list().await? {
            let mut filter = FileFilter::default();
            loop {
                let files = self.storage.files().list(host.id, &filter, FILES_AT_ONCE).await?;
                let Some(last) = files.last() else { break };
                filter.after = Some((last.bytes, last.id.clone()));
                for file in &files {
                    Self::write_file(uploads, file, output).await?;
                }
            }
        }
        Ok(())
    }

    /// Adds the content of a file. One that cannot be read must not prevent all backups.
    async fn write_file(uploads: &Files, file: &StoredFile, output: &mut Output<'_>) -> Result<(), CopyError> {
        let warn = |error: uploads::StoreError| {
            tracing::warn!(file = file.id, %error, "could not read an uploaded file; it is missing in the backup");
        };
        let mut content = match uploads.read_for_backup(file).await {
            Ok(Some(content)) => content,
            Ok(None) => return Ok(()),
            Err(error) => {
                warn(error);
                return Ok(());
            }
        };
        let (mut piece, mut number) = (Vec::new(), 0);
        while let Some(bytes) = content.next().await {
            match bytes {
                Ok(bytes) => piece.extend_from_slice(&bytes),
                Err(error) => {
                    warn(error);
                    break;
                }
            }
            if piece.len() >= PART_BYTES {
                number += 1;
                let name = format!("{FILES}{}/{number:06}", file.id);
                output.add(name, std::mem::take(&mut piece)).await?;
            }
        }
        if piece.is_empty() {
            return Ok(());
        }
        output.add(format!("{FILES}{}/{:06}", file.id, number + 1), piece).await
    }
}

impl Output<'_> {
    /// Compresses an entry on another thread, and sends it.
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
        self.send(archive.end()).await
    }

    async fn send(&self, bytes: Vec<u8>) -> Result<(), CopyError> {
        match timeout(READER_TIMEOUT, self.to.send(bytes)).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(interrupted()),
        }
    }
}

fn interrupted() -> CopyError {
    CopyError::Other(text!("the backup was interrupted"))
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts and numbers with text keys are always JSON")
}
