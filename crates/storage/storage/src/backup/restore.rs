//! Fills a database with a copy of all tables. No server may run on it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use sqlx::{AssertSqlSafe, Executor, MySqlConnection};

use super::SnapshotInfo;
use super::columns::{self, ColumnValue, TableColumns};
use crate::db::{Access, Connection, Db, LongTransaction, args};
use crate::grants::Leavers;
use crate::tables::Content;
use crate::{DatabaseKind, Options, StorageError, migrate};

/// Rows in a statement.
const ROWS_MAX: usize = 100;
/// Parameters in a statement: SQLite allows 32,766.
const PARAMETERS_MAX: usize = 2_000;
/// Bytes after which a statement gets no further row. MariaDB allows 16 MiB.
const STATEMENT_BYTES: usize = 1024 * 1024;

/// Time that MySQL waits for transactions of other programs on a table, in seconds. By default, it waits for a day or a
/// year.
const TABLE_TIMEOUT_SECS: u32 = 10;

/// A restore in progress. Nothing changes before [`Restore::finish`].
pub struct Restore {
    db: Db,
    tx: LongTransaction,
    tables: Vec<TableColumns>,
    /// References between rows of the same table: numbers of both rows, by table. They are set at the end, because a row
    /// can refer to a later one.
    references: BTreeMap<&'static str, Vec<(i64, i64)>>,
    /// Names of the counters that the database had. An older copy may lack some.
    counters: Vec<String>,
    leavers: Leavers,
    /// Schema version of the tables before the restore.
    found: i64,
    info: SnapshotInfo,
    now: Timestamp,
}

/// Reason why a copy cannot be restored.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RestoreError {
    /// The database has accounts, and may not be replaced.
    #[error("the database has data already; accounts: {0}")]
    NotEmpty(i64),
    /// A server uses the database.
    #[error("a server runs on this database, or was killed a few seconds ago: {0}. Stop all its servers first")]
    ServerRuns(String),
    /// Other programs use the tables: their users and addresses.
    #[error(
        "other programs have open transactions on this database, or have just had some: {0}. End these programs, and try \
         again"
    )]
    InUse(String),
    /// The copy is from a newer version of the program.
    #[error(
        "the backup has schema version {found}, and this program knows versions up to {known}: use a newer program"
    )]
    TooNew {
        /// Version of the copy.
        found: i64,
        /// The newest version that this program supports.
        known: i64,
    },
    /// The tables of the database have changed too much since the copy.
    #[error(
        "the database has newer tables (version {0}) than the backup: restore it into a new database, whose tables are \
         then upgraded"
    )]
    TooOld(i64),
    /// A row of this table does not fit its columns, or there is no such table.
    #[error(
        "the backup is damaged, or from a development version before Hearth 0.1.0: a row does not fit the table {0:?}"
    )]
    BadRow(String),
    /// The database failed, or refuses a row.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl Restore {
    /// Prepares the database for the rows of a copy. Creates missing tables. With `replace`, the database may have
    /// accounts; all its data is deleted.
    ///
    /// # Errors
    /// [`RestoreError::ServerRuns`] if a server uses the database. [`RestoreError::NotEmpty`] if it has accounts and
    /// `replace` is not set.
    #[crate::boxed]
    pub async fn begin(options: &Options, info: &SnapshotInfo, replace: bool) -> Result<Self, RestoreError> {
        let (version, known) = (info.schema_version, migrate::newest_version());
        if version > known {
            return Err(RestoreError::TooNew { found: version, known });
        }
        let (mut db, now) = (Db::connect(options).await?, options.clock.now());
        let found = migrate::inspect(&db).await?.found;
        if found > version && !migrate::takes_rows_of(found, version) {
            return Err(RestoreError::TooOld(found));
        }
        // Newer tables may take the backup's rows and still reject the program that made it.
        if found <= version {
            migrate::run_until(&db, version, now).await?;
        }
        check_unused(&db, replace).await?;
        let leavers = Leavers::read(&db, found, now).await?;
        let tables = columns::of_version(version).await?;
        let counters = db.rows("SELECT name FROM counters", args![]).await?;
        let counters = counters.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        if db.kind() == DatabaseKind::Mysql {
            // New connections: there is only one, so all others that the database knows belong to other programs.
            db.close().await;
            db = Db::connect(options).await?;
            set_next_ids(&db, last_ids(&tables, info)).await?;
        }
        let mut tx = LongTransaction::begin(&db, options, Access::Write).await?;
        migrate::exclude_starts(&mut tx, db.kind()).await?;
        // The servers make the full-text index again.
        tx.execute("DELETE FROM message_words".to_owned(), args![]).await?;
        for table in columns::of_version(found.max(version)).await?.iter().rev() {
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
            leavers,
            found,
            info: info.clone(),
            now,
        })
    }

    /// Adds rows of a table, one in each line. The tables must come in the order of the copy.
    #[crate::boxed]
    pub async fn add(&mut self, table: &str, lines: &[u8]) -> Result<(), RestoreError> {
        self.add_some(table, lines, |_, _| true).await
    }

    /// Like [`Restore::add`], for the rows that `is_wanted` accepts.
    pub(super) async fn add_some(
        &mut self,
        table: &str,
        lines: &[u8],
        mut is_wanted: impl FnMut(&TableColumns, &[ColumnValue]) -> bool + Send,
    ) -> Result<(), RestoreError> {
        let bad_row = || RestoreError::BadRow(table.to_owned());
        let mut known = self.tables.iter();
        let table = known.find(|known| known.table.name == table && known.table.content != Content::Volatile);
        let table = table.ok_or_else(bad_row)?;
        let rows_max = (PARAMETERS_MAX / table.kinds.len()).clamp(1, ROWS_MAX);
        let (mut rows, mut bytes) = (Vec::new(), 0);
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
            if rows.len() >= rows_max || bytes >= STATEMENT_BYTES {
                insert(&mut self.tx, table, &std::mem::take(&mut rows)).await?;
                bytes = 0;
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        Ok(insert(&mut self.tx, table, &rows).await?)
    }

    /// Commits all rows, and upgrades older tables. Accounts that were locked or deleted before the restore are locked.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), RestoreError> {
        let Self {
            db,
            mut tx,
            tables,
            references,
            counters,
            leavers,
            found,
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
                    let forget = "DELETE FROM sqlite_sequence WHERE name = ?";
                    tx.execute(forget.to_owned(), args![table]).await?;
                    let set = "INSERT INTO sqlite_sequence (name, seq) VALUES (?, ?)";
                    tx.execute(set.to_owned(), args![table, last]).await?;
                }
                DatabaseKind::Postgres => {
                    let set = format!("SELECT setval(pg_get_serial_sequence('{table}', '{column}'), ?)");
                    tx.execute(set, args![last]).await?;
                }
                // Done before the transaction.
                DatabaseKind::Mysql => {}
            }
        }
        for name in &counters {
            let add = "INSERT INTO counters (name, value) SELECT ?, 0 FROM (SELECT 1) one \
                       WHERE NOT EXISTS (SELECT 1 FROM counters WHERE name = ?)";
            tx.execute(add.to_owned(), args![name.as_str(), name.as_str()]).await?;
        }
        let index_again = "UPDATE counters SET value = (SELECT COALESCE(MIN(id) - 1, 0) FROM message_log WHERE id <= 0) \
                           WHERE name = 'message_words'";
        tx.execute(index_again.to_owned(), args![]).await?;
        for backfill in migrate::backfills(db.kind(), info.schema_version, found) {
            tx.execute_script(backfill).await?;
        }
        tx.commit().await?;
        migrate::run(&db, now).await?;
        leavers.lock(&db).await?;
        db.end_epoch().await?;
        db.close().await;
        Ok(())
    }
}

/// Sets the next id of each table in MySQL. In a transaction, such a statement would commit it. A last id never becomes
/// smaller this way.
async fn set_next_ids<'a>(
    db: &Db,
    last_ids: impl Iterator<Item = (&'static str, &'a str, i64)>,
) -> Result<(), RestoreError> {
    let mut pooled = db.pool.acquire().await?;
    pooled.use_once();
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

/// Users and addresses of the other connections to this MySQL database, as far as this user may see them.
async fn other_connections(connection: &mut MySqlConnection) -> Result<String, StorageError> {
    const OTHERS: &str = "SELECT CAST(CONCAT(user, ' at ', host, ', connection ', id) AS CHAR) \
                          FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() \
                          ORDER BY id LIMIT 10";
    let others: Vec<String> = sqlx::query_scalar(OTHERS).fetch_all(connection).await?;
    if others.is_empty() {
        return Ok("the user of this program may not see which".to_owned());
    }
    Ok(others.join("; "))
}

/// Checks that no server uses the database, and that its data may be deleted.
async fn check_unused(db: &Db, replace: bool) -> Result<(), RestoreError> {
    if let Some(server) = migrate::running_server(db).await? {
        return Err(RestoreError::ServerRuns(server));
    }
    let accounts = db.row("SELECT COUNT(*) FROM accounts", args![]).await?;
    match accounts.map_or(Ok(0), |row| row.int(0))? {
        accounts if accounts > 0 && !replace => Err(RestoreError::NotEmpty(accounts)),
        _ => Ok(()),
    }
}

/// Tables that number their rows, each with the column of the numbers and the last one.
fn last_ids<'a>(
    tables: &'a [TableColumns],
    info: &'a SnapshotInfo,
) -> impl Iterator<Item = (&'static str, &'a str, i64)> + 'a {
    tables.iter().filter_map(|table| {
        let number = table.number.as_ref()?;
        let last = info.last_ids.get(table.table.name).copied()?;
        (last > 0).then_some((table.table.name, number.name.as_str(), last))
    })
}

/// Sets references between rows of a table. Each has the numbers of both rows.
async fn set_references(
    tx: &mut LongTransaction,
    table: &TableColumns,
    references: &[(i64, i64)],
) -> Result<(), StorageError> {
    let (Some(number), Some(reference)) = (&table.number, &table.reference) else {
        return Ok(());
    };
    let set = format!(
        "UPDATE {} SET {} = ? WHERE {} = ?",
        table.table.name, reference.name, number.name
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
