//! Reads a backup and restores its contents. No server may run meanwhile.

use std::{collections::BTreeMap, fs::File, path::Path};

use cluster::secrets::{KeyFile, SecretKey};
use i18n::Text;
use storage::{Options, Restore, RestoreError, Storage};
use uploads::{Files, RestoredContent};

use super::{
    BackupInfo, FILES, INFO, SERVER, TABLES,
    archive::{ArchiveError, ArchiveReader},
};
use crate::{CopyError, key::BackupKey};

/// A backup that is complete and undamaged.
pub struct BackupFile {
    /// Stays open, because the process may become a user who cannot open it.
    file: File,
    info: BackupInfo,
    server: BTreeMap<String, String>,
    key: BackupKey,
}

/// Reason why a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup, or damaged.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The database does not take it.
    #[error(transparent)]
    Database(#[from] RestoreError),
}

impl BackupFile {
    /// Reads the whole file, and checks that it is complete and undamaged.
    ///
    /// # Errors
    /// If it is not.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(ArchiveError::Io)?;
        let mut reader = ArchiveReader::new(&file)?;
        let first = reader.next_entry().map_err(|error| match error {
            ArchiveError::Damaged => ArchiveError::Other,
            error => error,
        })?;
        let first = first.filter(|entry| entry.name == INFO).ok_or(ArchiveError::Other)?;
        let info = first.parse()?;
        let mut server = BTreeMap::new();
        let mut key = BackupKey::default();
        while let Some(entry) = reader.next_entry()? {
            key.read_entry(&entry)?;
            if entry.name == SERVER {
                server = entry.parse()?;
            }
        }
        Ok(Self {
            file,
            info,
            server,
            key,
        })
    }

    /// Returns the encryption key for the backup's data: the one in the backup if it matches, or else a matching current
    /// or retired key of this server. `None` if the data needs no key and the backup has none.
    ///
    /// # Errors
    /// If no key matches.
    pub fn key(&self, local: &KeyFile) -> Result<Option<SecretKey>, Text> {
        self.key.resolve(local)
    }

    /// Facts about the backup.
    #[must_use]
    pub fn info(&self) -> &BackupInfo {
        &self.info
    }

    /// The files of the server: names relative to the data directory, and contents.
    #[must_use]
    pub fn server_files(&self) -> &BTreeMap<String, String> {
        &self.server
    }

    /// Fills the database with the tables of the backup. If that fails, the database does not change. With `replace`,
    /// it may have accounts; all its data is deleted.
    ///
    /// # Errors
    /// If the database has accounts and `replace` is not set, a server uses it, or it fails.
    #[crate::boxed]
    pub async fn restore_tables(&self, options: &Options, replace: bool) -> Result<(), BackupError> {
        let mut restore = Restore::begin(options, &self.info.tables, replace).await?;
        let mut reader = ArchiveReader::new(&self.file)?;
        while let Some(entry) = reader.next_entry()? {
            if let Some(table) = entry.part_of(TABLES) {
                restore.add(table, &entry.content).await?;
            }
        }
        Ok(restore.finish().await?)
    }
}

impl BackupFile {
    /// Stores the contents of uploaded files, after [`Self::restore_tables`].
    ///
    /// # Errors
    /// If a store or the database fails.
    #[crate::boxed]
    pub async fn restore_files(&self, storage: &Storage, files: &Files) -> Result<(), CopyError> {
        // Contents of files that the database does not have any more.
        files.clear_directory().map_err(refused)?;
        let mut reader = ArchiveReader::new(&self.file).map_err(refused)?;
        let mut open: Option<RestoredContent> = None;
        while let Some(entry) = reader.next_entry().map_err(refused)? {
            let Some(id) = entry.part_of(FILES) else {
                continue;
            };
            if open.as_ref().is_none_or(|open| open.id() != id) {
                finish(open.take()).await?;
                // A file that was uploaded during the backup is not in its tables.
                if storage.files().get(id).await?.is_some() {
                    open = Some(files.restore(id).map_err(refused)?);
                }
            }
            if let Some(open) = &mut open {
                open.put(entry.content).await.map_err(refused)?;
            }
        }
        finish(open).await
    }
}

async fn finish(content: Option<RestoredContent>) -> Result<(), CopyError> {
    match content {
        Some(content) => content.finish().await.map_err(refused),
        None => Ok(()),
    }
}

fn refused(error: impl std::fmt::Display) -> CopyError {
    CopyError::Other(Text::untranslated(error))
}
