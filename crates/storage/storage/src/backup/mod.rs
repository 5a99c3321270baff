//! Copies of all tables, for backups and for a move to another kind of database.
//!
//! A copy has a line of JSON for each row: an array with the values of the columns. It does not depend on the kind of
//! the database. Tables with the state of running servers are not part of it, see `tables`.
//!
//! | topic | module |
//! |---|---|
//! | copy of the tables at one moment, while servers run | `snapshot` |
//! | filling a database with such a copy | `restore` |
//! | the part of a copy that concerns one account or room | `extract`; its way back into the database: `put_back` |
//! | list of backups, and of restores | `records` |
//! | columns, and the form of their values | `columns` |

mod columns;
mod extract;
mod put_back;
mod records;
mod restore;
mod snapshot;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use extract::{Extract, ExtractOf};
pub use records::{BackupRecord, RestoreRecord, RestoreReport};
pub use restore::{Restore, RestoreError};
pub use snapshot::{Backups, Snapshot, TablePart};

/// Facts about a copy that a restore needs before the rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Version of the tables.
    pub schema_version: i64,
    /// The last id of each table that numbers its rows. Ids of deleted rows are not given again, so it may be greater
    /// than all ids in the copy.
    pub last_ids: BTreeMap<String, i64>,
}
