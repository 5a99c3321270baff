//! A copy of all tables at one moment. Servers go on reading and writing meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::SnapshotInfo;
use super::columns::{self, TableColumns};
use crate::db::{Access, Db, LongTransaction};
use crate::tables::Content;
use crate::{DatabaseKind, Options, SchemaError, StorageError, migrate};

/// Bytes after which a part ends. A part can be longer by one row.
const PART_BYTES: usize = 1024 * 1024;
/// Parts that wait for the reader.
const PARTS_WAITING: usize = 2;
/// Time that a part waits for the reader. Until the copy ends, the database keeps deleted rows for it, so an abandoned
/// copy must end.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

/// Copies of the database.
#[derive(Clone)]
pub struct Backups {
    pub(super) db: Db,
    pub(super) options: Options,
}

/// A copy of all tables, read part by part. Dropping it ends the copy.
#[derive(Debug)]
pub struct Snapshot {
    info: SnapshotInfo,
    /// Ends with `None`. Otherwise the copy is not complete.
    parts: Receiver<Result<Option<TablePart>, StorageError>>,
}

/// Some rows of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePart {
    /// Name of the table.
    pub table: &'static str,
    /// A line of JSON for each row.
    pub lines: Vec<u8>,
}

impl Backups {
    pub(crate) fn new(db: Db, options: Options) -> Self {
        Self { db, options }
    }

    /// Starts to copy all tables as they are now. Uploaded files can be left out.
    #[crate::boxed]
    pub async fn snapshot(&self, with_files: bool) -> Result<Snapshot, StorageError> {
        const VERSION: &str = "SELECT COALESCE(MAX(version), 0) FROM schema_versions";
        let mut tx = LongTransaction::begin(&self.db, &self.options, Access::Read).await?;
        // The first statement fixes the moment of the copy.
        let schema_version = tx.number(VERSION.to_owned()).await?;
        if schema_version > migrate::newest_version() {
            return Err(SchemaError::TooNewForBackup { found: schema_version }.into());
        }
        let mut tables = columns::of_version(schema_version).await?;
        tables.retain(|table| match table.table.content {
            Content::Lasting => true,
            Content::Files => with_files,
            Content::Volatile | Content::Index => false,
        });
        let info = SnapshotInfo {
            schema_version,
            last_ids: last_ids(&mut tx, &tables, self.db.kind()).await?,
        };
        let (sender, parts) = mpsc::channel(PARTS_WAITING);
        tokio::spawn(async move {
            let end = read_all(tx, &tables, &sender).await.map(|()| None);
            // If nobody reads any more, nobody needs the end either.
            let _ = timeout(READER_TIMEOUT, sender.send(end)).await;
        });
        Ok(Snapshot { info, parts })
    }
}

/// Reads the last id of each table that numbers its rows.
async fn last_ids(
    tx: &mut LongTransaction,
    tables: &[TableColumns],
    kind: DatabaseKind,
) -> Result<BTreeMap<String, i64>, StorageError> {
    let mut ids = BTreeMap::new();
    for table in tables {
        let Some(number) = &table.number else { continue };
        let (name, column) = (table.table.name, &number.name);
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
        ids.insert(name.to_owned(), tx.number(sql).await?);
    }
    Ok(ids)
}

/// Sends the rows of all tables, until nobody reads them.
async fn read_all(
    mut tx: LongTransaction,
    tables: &[TableColumns],
    sender: &Sender<Result<Option<TablePart>, StorageError>>,
) -> Result<(), StorageError> {
    for table in tables {
        let sql = format!("SELECT {} FROM {}", table.names, table.table.name);
        let (mut rows, mut lines) = (tx.stream(sql), Vec::new());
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
    StorageError::timed_out("the copy of the database was not read to its end")
}

impl Snapshot {
    /// Facts that a restore needs before the rows.
    #[must_use]
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Returns the next part; `None` at the end of the last table.
    #[crate::boxed]
    pub async fn next_part(&mut self) -> Result<Option<TablePart>, StorageError> {
        self.parts.recv().await.unwrap_or_else(|| Err(abandoned()))
    }
}
