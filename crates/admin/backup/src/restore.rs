//! Full restore from a backup file. All nodes must be stopped.

use std::{collections::BTreeMap, fs::File, path::Path};

use cluster::secrets::{KeyFile, SecretKey};
use i18n::Text;
use storage::{Options, Restore, RestoreError, Storage};
use uploads::{Files, RestoreWriter};

use super::{
    BackupInfo, FILES_PREFIX, INFO_ENTRY, SERVER_FILES_ENTRY, TABLES_PREFIX,
    archive::{ArchiveError, ArchiveReader},
};
use crate::{CopyError, key::BackupKey};

/// A backup file that has been verified as complete and intact.
pub struct BackupFile {
    /// Kept open because the process may later drop privileges, and could then no longer open the file by its path.
    file: File,
    info: BackupInfo,
    server_files: BTreeMap<String, String>,
    key: BackupKey,
}

/// An error while opening or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is damaged or is not a backup.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The database rejected the restore.
    #[error(transparent)]
    Database(#[from] RestoreError),
}

impl BackupFile {
    /// Opens a backup and verifies it by reading the whole file.
    ///
    /// # Errors
    /// Fails if the file is unreadable, truncated, corrupt or not a backup.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(ArchiveError::Io)?;
        let mut reader = ArchiveReader::new(&file)?;
        let first = reader.next_entry().map_err(|error| match error {
            ArchiveError::Corrupt => ArchiveError::NotBackup,
            error => error,
        })?;
        let first = first
            .filter(|entry| entry.name == INFO_ENTRY)
            .ok_or(ArchiveError::NotBackup)?;
        let info = first.parse()?;

        let mut server_files = BTreeMap::new();
        let mut key = BackupKey::default();
        while let Some(entry) = reader.next_entry()? {
            key.read_entry(&entry)?;
            if entry.name == SERVER_FILES_ENTRY {
                server_files = entry.parse()?;
            }
        }
        Ok(Self {
            file,
            info,
            server_files,
            key,
        })
    }

    /// Returns the encryption key for the backup's data: the included key if it matches, or else one of this node's
    /// current or retired keys. Returns `None` if the data needs no key and the backup has none.
    ///
    /// # Errors
    /// Fails if no key matches.
    pub fn key(&self, local: &KeyFile) -> Result<Option<SecretKey>, Text> {
        self.key.resolve(local)
    }

    /// Returns the backup's metadata.
    #[must_use]
    pub fn info(&self) -> &BackupInfo {
        &self.info
    }

    /// Returns the backed-up key and certificates, keyed by path relative to the data directory.
    #[must_use]
    pub fn server_files(&self) -> &BTreeMap<String, String> {
        &self.server_files
    }

    /// Loads the backup's tables into the database atomically. With `replace`, a database that already has accounts is
    /// accepted and all its data is deleted.
    ///
    /// # Errors
    /// Fails if the database has accounts and `replace` is not set, if a node is using it, or on a database error.
    #[crate::boxed]
    pub async fn restore_tables(&self, options: &Options, replace: bool) -> Result<(), BackupError> {
        let mut restore = Restore::begin(options, &self.info.tables, replace).await?;
        let mut reader = ArchiveReader::new(&self.file)?;
        while let Some(entry) = reader.next_entry()? {
            if let Some(table) = entry.segment_after(TABLES_PREFIX) {
                restore.add(table, &entry.content).await?;
            }
        }
        Ok(restore.finish().await?)
    }
}

impl BackupFile {
    /// Restores the contents of uploaded files. Must be called after [`Self::restore_tables`].
    ///
    /// # Errors
    /// Fails on a file store or database error.
    #[crate::boxed]
    pub async fn restore_files(&self, storage: &Storage, files: &Files) -> Result<(), CopyError> {
        // Remove files that the restored database no longer references.
        files.clear_directory().map_err(copy_error)?;

        let mut reader = ArchiveReader::new(&self.file).map_err(copy_error)?;
        let mut current: Option<RestoreWriter> = None;
        while let Some(entry) = reader.next_entry().map_err(copy_error)? {
            let Some(id) = entry.segment_after(FILES_PREFIX) else {
                continue;
            };
            if current.as_ref().is_none_or(|current| current.id() != id) {
                finish(current.take()).await?;
                // Skip files uploaded while the backup was running, which are not in its snapshot.
                if storage.files().get(id).await?.is_some() {
                    current = Some(files.restore(id).map_err(copy_error)?);
                }
            }
            if let Some(current) = &mut current {
                current.put(entry.content).await.map_err(copy_error)?;
            }
        }
        finish(current).await
    }
}

async fn finish(content: Option<RestoreWriter>) -> Result<(), CopyError> {
    match content {
        Some(content) => content.finish().await.map_err(copy_error),
        None => Ok(()),
    }
}

fn copy_error(error: impl std::fmt::Display) -> CopyError {
    CopyError::Other(Text::untranslated(error))
}
