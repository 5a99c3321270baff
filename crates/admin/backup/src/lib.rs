//! Backups of everything that a deployment needs: the database, the key for secrets, certificates, uploaded files.
//!
//! | to find | look in |
//! |---|---|
//! | making a backup while servers run | `write`; saving it under its name: `file` |
//! | backups that the servers keep: making and checking one | `keeper`; in a directory or a bucket: `place` |
//! | their states, the next one, and those that are no longer kept | `list` |
//! | the job that makes and deletes them; its settings | `schedule`; `settings` |
//! | one account or room of a backup | `extract` |
//! | reading a backup; the restore | `restore` |
//! | the key for secrets and the certificates of this server | `local_files` |
//! | whether the key in a backup matches its data | `key` |
//! | operations, including the restore of one account or room | `operations/` |
//! | format of the file | here, and `archive` |

mod archive;
mod extract;
mod file;
mod keeper;
mod key;
mod list;
mod local_files;
pub mod operations;
mod place;
mod restore;
mod schedule;
mod settings;
mod write;

use std::collections::BTreeMap;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;
use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::{SnapshotInfo, StorageError};

pub use archive::ArchiveError;
pub use extract::Extracted;
pub use file::{copy_download, save_backup};
pub use keeper::{Keeper, KeeperParts, Parts, Source, busy_until, while_renewing};
pub use list::{BackupList, State};
pub use local_files::{LocalFiles, key_conflict};
pub use place::{PART_BYTES, read_part};
pub use restore::{BackupError, BackupFile};
pub use schedule::{BackupFailure, BackupJob, LastBackup};
pub use settings::{BackupSettings, BucketSettings};
pub use write::Contents;

/// Reason why data was not copied into a backup, or out of it.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The database has failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A file cannot be read or written, or the reader of the backup is gone.
    #[error("{0}")]
    Other(Text),
}

/// Small files of this server that a backup contains.
pub trait ServerFiles: Send + Sync {
    /// Reads the key for secrets and the certificates: names relative to the data directory, and contents.
    ///
    /// # Errors
    /// If a file cannot be read.
    fn read(&self) -> Result<BTreeMap<String, String>, Text>;
}

/// First entry of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    /// Version of the program that made it.
    pub program: String,
    /// Time of the backup. The file has it in microseconds since 1970.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub created_at: Timestamp,
    /// Whether it has the uploaded files.
    pub has_files: bool,
    /// Facts about the tables.
    pub tables: SnapshotInfo,
}

/// Name of the first entry.
const INFO: &str = "hearth-backup.json";
/// Name of the entry with the [`ServerFiles`].
const SERVER: &str = "server.json";
/// Name of the encryption key among the [`ServerFiles`].
const KEY: &str = "secret.key";
/// Beginning of the names of the entries with tables: `tables/accounts/000001.jsonl`.
const TABLES: &str = "tables/";
/// Beginning of the names of the entries with contents of uploaded files: `files/ID/000001`.
const FILES: &str = "files/";
