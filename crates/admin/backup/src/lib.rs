//! Backup and restore of a whole deployment: database, encryption key, certificates and uploaded files.
//!
//! - `archive`: the file format. Entry names are defined in the crate root.
//! - `write`, `file`: create an online backup and save it atomically.
//! - `manager`, `destination`: create and verify stored backups, in a directory or an S3 bucket.
//! - `list`: the state of each backup, when the next one is due, and which ones have expired.
//! - `schedule`, `settings`: the scheduled job and its properties.
//! - `restore`: full offline restore.
//! - `extract`: reads a single account or room from a backup.
//! - `local_files`: this node's encryption key and certificates.
//! - `key`: checks that a backup's key matches its data.
//! - `operations`: administrative operations, including account and room restores.

mod archive;
mod destination;
mod extract;
mod file;
mod key;
mod list;
mod local_files;
mod manager;
pub mod operations;
mod restore;
mod schedule;
mod settings;
mod write;

use std::collections::BTreeMap;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;
use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::{SnapshotInfo, StorageError};

pub use archive::ArchiveError;
pub use destination::{CHUNK_BYTES, read_chunk};
pub use extract::ExtractedData;
pub use file::{copy_download, save_backup};
pub use list::{BackupList, State};
pub use local_files::{LocalFiles, key_conflict};
pub use manager::{BackupManager, BackupManagerDeps, BackupSource, BackupStream, lease_expiry, with_lease_renewal};
pub use restore::{BackupError, BackupFile};
pub use schedule::{BackupFailure, BackupJob, LastBackup};
pub use settings::{BackupSettings, BucketSettings};
pub use write::BackupContents;

/// An error while copying data into or out of a backup.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A database error.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Any other failure, such as a file I/O error or a consumer that has disconnected.
    #[error("{0}")]
    Other(Text),
}

/// Provides the small node-local files that a backup includes.
pub trait ServerFiles: Send + Sync {
    /// Reads the encryption key and certificates, keyed by path relative to the data directory.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    fn read(&self) -> Result<BTreeMap<String, String>, Text>;
}

/// Backup metadata, stored as the first archive entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    /// Hearth version that created the backup.
    pub program: String,
    /// Creation time, serialized as Unix microseconds.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub created_at: Timestamp,
    /// Whether uploaded files are included.
    pub has_files: bool,
    /// Metadata for the database snapshot.
    pub tables: SnapshotInfo,
}

/// Name of the metadata entry.
const INFO_ENTRY: &str = "hearth-backup.json";
/// Name of the entry that holds the [`ServerFiles`].
const SERVER_FILES_ENTRY: &str = "server.json";
/// Name of the encryption key among the [`ServerFiles`].
const KEY_FILE_NAME: &str = "secret.key";
/// Name prefix for table entries, as in `tables/accounts/000001.jsonl`.
const TABLES_PREFIX: &str = "tables/";
/// Name prefix for uploaded file entries, as in `files/ID/000001`.
const FILES_PREFIX: &str = "files/";
