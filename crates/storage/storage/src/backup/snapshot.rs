//! Point-in-time snapshots of all tables, taken while nodes continue to read and write.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::SnapshotInfo;
use super::columns::{self, TableColumns};
use crate::db::{AccessMode, Db, LongTransaction};
use crate::tables::Content;
use crate::{DatabaseKind, Options, SchemaError, StorageError, migrate};

/// Target size of a part. A part may exceed it by one row.
const PART_BYTES: usize = 1024 * 1024;
/// Number of parts buffered for the reader.
const BUFFERED_PARTS: usize = 2;
/// Time to wait for the reader to take a part. Abandoned snapshots must time out, because the database retains deleted
/// rows for as long as one is open.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

/// Storage handle for snapshots and the backup history.
#[derive(Clone)]
pub struct Backups {
    pub(super) db: Db,
    pub(super) options: Options,
}

/// A consistent view of all tables, streamed in parts. Dropping it cancels the snapshot.
#[derive(Debug)]
pub struct Snapshot {
    info: SnapshotInfo,
    /// A complete snapshot ends with `Ok(None)`. If the channel closes earlier, the snapshot is incomplete.
    parts: Receiver<Result<Option<TablePart>, StorageError>>,
}

/// A chunk of rows from one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePart {
    /// Name of the table.
    pub table: &'static str,
    /// One line of JSON per row.
    pub lines: Vec<u8>,
}

impl Backups {
    pub(crate) fn new(db: Db, options: Options) -> Self {
        Self { db, options }
    }

    /// Starts a snapshot of all tables. Uploaded files are included only if `with_files` is set.
    #[crate::boxed]
    pub async fn snapshot(&self, with_files: bool) -> Result<Snapshot, StorageError> {
        const VERSION: &str = "SELECT COALESCE(MAX(version), 0) FROM schema_versions";
        let mut tx = LongTransaction::begin(&self.db, &self.options, AccessMode::Read).await?;
        // The first query establishes the transaction's snapshot.
        let schema_version = tx.query_int(VERSION.to_owned()).await?;
        if schema_version > migrate::newest_version() {
            return Err(SchemaError::TooNewForBackup { found: schema_version }.into());
        }
        let mut tables = columns::for_version(schema_version).await?;
        tables.retain(|table| match table.table.content {
            Content::Persistent => true,
            Content::Files => with_files,
            Content::Volatile | Content::Index => false,
        });
        let info = SnapshotInfo {
            schema_version,
            last_ids: last_ids(&mut tx, &tables, self.db.kind()).await?,
        };

        let (sender, parts) = mpsc::channel(BUFFERED_PARTS);
        tokio::spawn(async move {
            let end = read_all(tx, &tables, &sender).await.map(|()| None);
            // Failure means that the reader is gone and no longer needs the result.
            let _ = timeout(READER_TIMEOUT, sender.send(end)).await;
        });
        Ok(Snapshot { info, parts })
    }
}

/// Reads the last ID allocated in each auto-increment table.
async fn last_ids(
    tx: &mut LongTransaction,
    tables: &[TableColumns],
    kind: DatabaseKind,
) -> Result<BTreeMap<String, i64>, StorageError> {
    let mut ids = BTreeMap::new();
    for table in tables {
        let Some(id) = &table.auto_increment else { continue };
        let name = table.table.name;
        let column = &id.name;
        let sql = match kind {
            DatabaseKind::Sqlite => {
                format!("SELECT COALESCE((SELECT seq FROM sqlite_sequence WHERE name = '{name}'), 0)")
            }
            DatabaseKind::Postgres => {
                let sequence = format!("pg_get_serial_sequence('{name}', '{column}')::regclass");
                format!("SELECT COALESCE(pg_sequence_last_value({sequence}), 0)")
            }
            DatabaseKind::Mysql => format!(
                "SELECT CAST(COALESCE(auto_increment, 1) AS SIGNED) - 1 FROM information_schema.tables \
                 WHERE table_schema = DATABASE() AND table_name = '{name}'"
            ),
        };
        ids.insert(name.to_owned(), tx.query_int(sql).await?);
    }
    Ok(ids)
}

/// Streams every table's rows to `sender`. Fails if the reader stalls or is dropped.
async fn read_all(
    mut tx: LongTransaction,
    tables: &[TableColumns],
    sender: &Sender<Result<Option<TablePart>, StorageError>>,
) -> Result<(), StorageError> {
    for table in tables {
        let sql = format!("SELECT {} FROM {}", table.names, table.table.name);
        let mut rows = tx.stream(sql);
        let mut lines = Vec::new();
        while let Some(row) = rows.try_next().await? {
            table.write(&row, &mut lines)?;
            if lines.len() >= PART_BYTES {
                send(sender, table, std::mem::take(&mut lines)).await?;
            }
        }
        if !lines.is_empty() {
            send(sender, table, lines).await?;
        }
    }
    tx.commit().await
}

async fn send(
    sender: &Sender<Result<Option<TablePart>, StorageError>>,
    table: &TableColumns,
    lines: Vec<u8>,
) -> Result<(), StorageError> {
    let part = TablePart {
        table: table.table.name,
        lines,
    };
    match timeout(READER_TIMEOUT, sender.send(Ok(Some(part)))).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(abandoned()),
    }
}

fn abandoned() -> StorageError {
    StorageError::timed_out("the database snapshot was not read to completion")
}

impl Snapshot {
    /// Returns the metadata that a restore needs before loading any rows.
    #[must_use]
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Returns the next part, or `None` after the last table.
    #[crate::boxed]
    pub async fn next_part(&mut self) -> Result<Option<TablePart>, StorageError> {
        self.parts.recv().await.unwrap_or_else(|| Err(abandoned()))
    }
}
