//! Loads a full snapshot into a database. No node may be running on that database.

use std::collections::BTreeMap;

use jiff::Timestamp;
use sqlx::{AssertSqlSafe, Executor, MySqlConnection};

use super::SnapshotInfo;
use super::columns::{self, ColumnValue, TableColumns};
use crate::db::{AccessMode, Connection, Db, LongTransaction, args};
use crate::grants::RevokedAccounts;
use crate::tables::Content;
use crate::{DatabaseKind, Options, StorageError, migrate};

/// Maximum rows per `INSERT`.
const MAX_ROWS: usize = 100;
/// Maximum bind parameters per statement. SQLite allows 32,766.
const MAX_PARAMETERS: usize = 2_000;
/// Size at which a pending `INSERT` is flushed. MariaDB allows 16 MiB per statement.
const MAX_STATEMENT_BYTES: usize = 1024 * 1024;

/// Time that MySQL waits for other clients' transactions to release a table. The default is a day or even a year.
const TABLE_TIMEOUT_SECS: u32 = 10;

/// A restore in progress. No data changes until [`Restore::finish`].
pub struct Restore {
    db: Db,
    tx: LongTransaction,
    tables: Vec<TableColumns>,
    /// Deferred self-references per table, as `(row ID, referenced ID)`. Applied last, because a row may reference one
    /// that is inserted later.
    references: BTreeMap<&'static str, Vec<(i64, i64)>>,
    /// Counters that existed before the restore. An older snapshot may lack some of them.
    counters: Vec<String>,
    revoked_accounts: RevokedAccounts,
    /// The database's schema version before the restore.
    previous_version: i64,
    info: SnapshotInfo,
    now: Timestamp,
}

/// An error restoring a snapshot.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RestoreError {
    /// The database contains this many accounts, and `replace` was not set.
    #[error("the database is not empty (accounts: {0})")]
    NotEmpty(i64),
    /// The named node is using the database.
    #[error("a node is running on this database, or was killed a few seconds ago: {0}. Stop all nodes first")]
    NodeRunning(String),
    /// Other database clients are using the tables. Contains their usernames and socket addresses.
    #[error(
        "other clients have, or recently had, open transactions on this database: {0}. Stop these clients and try \
         again"
    )]
    InUse(String),
    /// The snapshot is from a newer version of Hearth.
    #[error(
        "the backup has schema version {found}, but this binary only supports versions up to {known}: upgrade \
         Hearth"
    )]
    TooNew {
        /// The snapshot's schema version.
        found: i64,
        /// The newest schema version that this binary supports.
        known: i64,
    },
    /// The database's schema has changed too much to accept the snapshot's rows.
    #[error(
        "the database has a newer schema (version {0}) than the backup: restore into a new database, which will \
         then be migrated"
    )]
    TooOld(i64),
    /// The named table does not exist, or a row does not match its columns.
    #[error("the backup is corrupt or from a development version before Hearth 0.1.0: invalid row for table {0:?}")]
    BadRow(String),
    /// The database failed or rejected a row.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl Restore {
    /// Prepares the database to receive a snapshot, creating any missing tables. If `replace` is set, the database may
    /// already contain accounts, and all its data is deleted.
    ///
    /// # Errors
    /// [`RestoreError::NodeRunning`] if a node is using the database, or [`RestoreError::NotEmpty`] if it contains
    /// accounts and `replace` is not set.
    #[crate::boxed]
    pub async fn begin(options: &Options, info: &SnapshotInfo, replace: bool) -> Result<Self, RestoreError> {
        let version = info.schema_version;
        let known = migrate::newest_version();
        if version > known {
            return Err(RestoreError::TooNew { found: version, known });
        }

        let mut db = Db::connect(options).await?;
        let now = options.clock.now();
        let previous_version = migrate::inspect(&db).await?.current_version;
        if previous_version > version && !migrate::accepts_rows_from(previous_version, version) {
            return Err(RestoreError::TooOld(previous_version));
        }
        // Skip the migrations if the database already has a newer schema. That schema can hold the backup's rows, as
        // checked above, but the migration runner might reject it as too new for the backup's version.
        if previous_version <= version {
            migrate::run_until(&db, version, now).await?;
        }
        check_unused(&db, replace).await?;

        let revoked_accounts = RevokedAccounts::read(&db, previous_version, now).await?;
        let tables = columns::for_version(version).await?;
        let counters = db.rows("SELECT name FROM counters", args![]).await?;
        let counters = counters.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        if db.kind() == DatabaseKind::Mysql {
            // Reconnect so that we hold exactly one connection. Any other in the process list then belongs to another
            // client.
            db.close().await;
            db = Db::connect(options).await?;
            set_next_ids(&db, last_ids(&tables, info)).await?;
        }

        let mut tx = LongTransaction::begin(&db, options, AccessMode::Write).await?;
        migrate::lock_migrations(&mut tx, db.kind()).await?;
        // The nodes will rebuild the full-text index.
        tx.execute("DELETE FROM message_words".to_owned(), args![]).await?;
        for table in columns::for_version(previous_version.max(version)).await?.iter().rev() {
            if table.table.content != Content::Volatile {
                tx.execute(format!("DELETE FROM {}", table.table.name), args![]).await?;
            }
        }
        Ok(Self {
            db,
            tx,
            tables,
            references: BTreeMap::new(),
            counters,
            revoked_accounts,
            previous_version,
            info: info.clone(),
            now,
        })
    }

    /// Inserts rows into `table`, one per line. Tables must be added in snapshot order.
    #[crate::boxed]
    pub async fn add(&mut self, table: &str, lines: &[u8]) -> Result<(), RestoreError> {
        self.add_filtered(table, lines, |_, _| true).await
    }

    /// Like [`Restore::add`], but inserts only the rows that `is_wanted` accepts.
    pub(super) async fn add_filtered(
        &mut self,
        table: &str,
        lines: &[u8],
        mut is_wanted: impl FnMut(&TableColumns, &[ColumnValue]) -> bool + Send,
    ) -> Result<(), RestoreError> {
        let bad_row = || RestoreError::BadRow(table.to_owned());
        let mut tables = self.tables.iter();
        let table = tables.find(|columns| columns.table.name == table && columns.table.content != Content::Volatile);
        let table = table.ok_or_else(bad_row)?;

        let max_rows = (MAX_PARAMETERS / table.kinds.len()).clamp(1, MAX_ROWS);
        let mut rows = Vec::new();
        let mut bytes = 0;
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let mut row = table.read(line).ok_or_else(bad_row)?;
            if !is_wanted(table, &row) {
                continue;
            }
            if let Some(reference) = table.take_reference(&mut row) {
                self.references.entry(table.table.name).or_default().push(reference);
            }
            bytes += row.iter().map(ColumnValue::bytes).sum::<usize>();
            rows.push(row);
            if rows.len() >= max_rows || bytes >= MAX_STATEMENT_BYTES {
                insert(&mut self.tx, table, &std::mem::take(&mut rows)).await?;
                bytes = 0;
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        Ok(insert(&mut self.tx, table, &rows).await?)
    }

    /// Commits all rows and migrates the schema to the current version.
    ///
    /// An account that was locked or deleted in the database being replaced is restored in a locked state, so that
    /// restoring an old backup does not give back access that has been revoked.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), RestoreError> {
        let Self {
            db,
            mut tx,
            tables,
            references,
            counters,
            revoked_accounts,
            previous_version,
            info,
            now,
        } = self;
        for table in &tables {
            if let Some(references) = references.get(table.table.name) {
                set_references(&mut tx, table, references).await?;
            }
        }

        for (table, column, last) in last_ids(&tables, &info) {
            match db.kind() {
                DatabaseKind::Sqlite => {
                    let clear = "DELETE FROM sqlite_sequence WHERE name = ?";
                    tx.execute(clear.to_owned(), args![table]).await?;
                    let set = "INSERT INTO sqlite_sequence (name, seq) VALUES (?, ?)";
                    tx.execute(set.to_owned(), args![table, last]).await?;
                }
                DatabaseKind::Postgres => {
                    let set = format!("SELECT setval(pg_get_serial_sequence('{table}', '{column}'), ?)");
                    tx.execute(set, args![last]).await?;
                }
                // Already handled by `set_next_ids`, before the transaction.
                DatabaseKind::Mysql => {}
            }
        }

        for name in &counters {
            let add = "INSERT INTO counters (name, value) SELECT ?, 0 FROM (SELECT 1) one \
                       WHERE NOT EXISTS (SELECT 1 FROM counters WHERE name = ?)";
            tx.execute(add.to_owned(), args![name.as_str(), name.as_str()]).await?;
        }
        let reset_index = "UPDATE counters SET value = (SELECT COALESCE(MIN(id) - 1, 0) FROM message_log WHERE id <= 0) \
                           WHERE name = 'message_words'";
        tx.execute(reset_index.to_owned(), args![]).await?;
        for backfill in migrate::backfills(db.kind(), info.schema_version, previous_version) {
            tx.execute_script(backfill).await?;
        }
        tx.commit().await?;

        migrate::run(&db, now).await?;
        revoked_accounts.lock(&db).await?;
        db.end_epoch().await?;
        db.close().await;
        Ok(())
    }
}

/// Sets each MySQL table's `AUTO_INCREMENT` value. This never lowers a table's last ID.
///
/// Must run outside the restore transaction, which `ALTER TABLE` would implicitly commit.
async fn set_next_ids<'a>(
    db: &Db,
    last_ids: impl Iterator<Item = (&'static str, &'a str, i64)>,
) -> Result<(), RestoreError> {
    let mut pooled = db.pool.acquire().await?;
    pooled.close_on_drop();
    let Connection::Mysql(connection) = pooled.connection() else {
        return Ok(());
    };
    let set_timeout = format!("SET SESSION lock_wait_timeout = {TABLE_TIMEOUT_SECS}");
    let set_next = last_ids.map(|(table, _, last)| {
        let next = last.saturating_add(1);
        format!("ALTER TABLE {table} AUTO_INCREMENT = {next}")
    });
    for sql in [set_timeout].into_iter().chain(set_next) {
        match connection.execute(AssertSqlSafe(sql)).await.map_err(StorageError::from) {
            Ok(_) => {}
            Err(error) if error.is_lock_timeout() => {
                return Err(RestoreError::InUse(other_connections(connection).await?));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Describes the other connections to this MySQL database that our database user is allowed to see.
async fn other_connections(connection: &mut MySqlConnection) -> Result<String, StorageError> {
    const OTHERS: &str = "SELECT CAST(CONCAT(user, ' at ', host, ', connection ', id) AS CHAR) \
                          FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() \
                          ORDER BY id LIMIT 10";
    let others: Vec<String> = sqlx::query_scalar(OTHERS).fetch_all(connection).await?;
    if others.is_empty() {
        return Ok("Hearth's database user is not permitted to list them".to_owned());
    }
    Ok(others.join("; "))
}

/// Checks that no node is using the database and that its data may be deleted.
async fn check_unused(db: &Db, replace: bool) -> Result<(), RestoreError> {
    if let Some(node) = migrate::running_node(db).await? {
        return Err(RestoreError::NodeRunning(node));
    }
    let accounts = db.row("SELECT COUNT(*) FROM accounts", args![]).await?;
    match accounts.map_or(Ok(0), |row| row.int(0))? {
        accounts if accounts > 0 && !replace => Err(RestoreError::NotEmpty(accounts)),
        _ => Ok(()),
    }
}

/// Yields `(table, ID column, last ID)` for each auto-increment table that has allocated an ID.
fn last_ids<'a>(
    tables: &'a [TableColumns],
    info: &'a SnapshotInfo,
) -> impl Iterator<Item = (&'static str, &'a str, i64)> + 'a {
    tables.iter().filter_map(|table| {
        let column = table.auto_increment.as_ref()?;
        let last = info.last_ids.get(table.table.name).copied()?;
        (last > 0).then_some((table.table.name, column.name.as_str(), last))
    })
}

/// Applies a table's deferred self-references, given as `(row ID, referenced ID)`.
async fn set_references(
    tx: &mut LongTransaction,
    table: &TableColumns,
    references: &[(i64, i64)],
) -> Result<(), StorageError> {
    let (Some(id), Some(reference)) = (&table.auto_increment, &table.self_reference) else {
        return Ok(());
    };
    let set = format!(
        "UPDATE {} SET {} = ? WHERE {} = ?",
        table.table.name, reference.name, id.name
    );
    for (row, target) in references {
        tx.execute(set.clone(), args![*target, *row]).await?;
    }
    Ok(())
}

/// Inserts rows with one statement.
pub(super) async fn insert(
    tx: &mut LongTransaction,
    table: &TableColumns,
    rows: &[Vec<ColumnValue>],
) -> Result<(), StorageError> {
    let row = format!("({})", vec!["?"; table.kinds.len()].join(", "));
    let sql = format!(
        "INSERT INTO {} ({}) VALUES {}",
        table.table.name,
        table.names,
        vec![row.as_str(); rows.len()].join(", ")
    );
    let parameters: Vec<_> = rows.iter().flatten().map(ColumnValue::as_parameter).collect();
    tx.execute(sql, &parameters).await.map(|_| ())
}
