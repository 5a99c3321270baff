//! Logical database snapshots, for backups and for migrating between database engines.
//!
//! The format is engine-independent: each row is one line holding a JSON array of column values. Tables with the nodes'
//! runtime state are excluded (see `tables`).
//!
//! - `snapshot` takes a point-in-time snapshot while nodes are running.
//! - `restore` loads a snapshot into a database.
//! - `extract` isolates one account or room from a snapshot, and `partial_restore` copies it into the live database.
//! - `records` keeps the backup and restore history.
//! - `columns` handles column metadata and value encoding.

mod columns;
mod extract;
mod partial_restore;
mod records;
mod restore;
mod snapshot;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use extract::{Extract, ExtractSubject};
pub use records::{BackupRecord, RestoreRecord, RestoreReport};
pub use restore::{Restore, RestoreError};
pub use snapshot::{Backups, Snapshot, TablePart};

/// Snapshot metadata that a restore needs before loading any rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Schema version of the source database.
    pub schema_version: i64,
    /// Last ID allocated in each auto-increment table. May exceed every ID in the snapshot, because IDs of deleted rows
    /// are never reused.
    pub last_ids: BTreeMap<String, i64>,
}
