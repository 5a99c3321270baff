//! The SQLite and MySQL statements that write a batch of messages and acks to the message log.
//!
//! Unlike PostgreSQL, these databases have no array parameters, so a prepared statement handles a fixed number of rows.
//! We generate each statement for several row counts and split a batch to fit: 23 rows are written as 16 + 7.

use std::fmt::Write as _;
use std::sync::Arc;

use jiff::Timestamp;
use sqlx::{AssertSqlSafe, Database, MySql, Sqlite, SqliteConnection};

use super::{LogOwner, StoredMessage};
use crate::db::Db;
use crate::{LogId, StorageError};

/// Row counts for which statements are generated. Each is prepared once, and a few of them can cover any batch. Small
/// commits are the most common, so every count up to 16 gets its own statement.
const ROW_COUNTS: [usize; 20] = [256, 128, 64, 32, 16, 15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1];

/// Insert and ack statements for every row count in `ROW_COUNTS`.
pub(super) struct MultiRowStatements {
    inserts: SqlByRowCount,
    /// Statements that delete acknowledged, unarchived rows.
    deletes: SqlByRowCount,
    /// Statements that mark acknowledged, archived rows as delivered.
    mark_delivered: SqlByRowCount,
}

/// Pairs of row count and SQL, largest first.
type SqlByRowCount = Vec<(usize, Arc<str>)>;

/// Binds rows to an `INSERT`. This is a macro because each driver has its own types.
macro_rules! bind_rows {
    ($driver:ty, $sql:expr, $rows:expr) => {
        $rows.iter().fold(sqlx::query::<$driver>($sql), |insert, row| {
            let (owner_kind, owner_id) = row.owner.columns();
            insert
                .bind(row.id.raw())
                .bind(owner_kind)
                .bind(owner_id)
                .bind(row.peer.as_str())
                .bind(row.peer_resource.as_str())
                .bind(row.direction.column())
                .bind(row.stanza.as_ref())
                .bind(i64::from(row.is_archived))
                .bind(i64::from(row.is_delivered))
                .bind(row.expires_at.map(Timestamp::as_microsecond))
        })
    };
}

/// Binds `(owner, id)` keys to a statement.
macro_rules! bind_keys {
    ($driver:ty, $sql:expr, $keys:expr) => {
        $keys.iter().fold(sqlx::query::<$driver>($sql), |query, (owner, id)| {
            let (owner_kind, owner_id) = owner.columns();
            query.bind(id.raw()).bind(owner_kind).bind(owner_id)
        })
    };
}

/// Defines the method `$name`, which writes a batch through the sqlx driver `$driver`.
macro_rules! define_write_batch {
    ($name:ident, $driver:ty) => {
        /// Inserts rows and applies acks within the caller's transaction.
        pub(super) async fn $name(
            &self,
            db: &Db,
            connection: &mut <$driver as Database>::Connection,
            rows: &[StoredMessage],
            acks: &[(LogOwner, LogId)],
        ) -> Result<(), StorageError> {
            for (sql, chunk) in split_by_size(&self.inserts, rows) {
                let insert = bind_rows!($driver, sql, chunk);
                db.with_timeout(insert.execute(&mut *connection)).await?;
            }
            let chunks = split_by_size(&self.deletes, acks).zip(split_by_size(&self.mark_delivered, acks));
            for ((delete, chunk), (update, _)) in chunks {
                let delete = bind_keys!($driver, delete, chunk);
                let deleted = db
                    .with_timeout(delete.execute(&mut *connection))
                    .await?
                    .rows_affected();
                if deleted < chunk.len() as u64 {
                    let update = bind_keys!($driver, update, chunk);
                    db.with_timeout(update.execute(&mut *connection)).await?;
                }
            }
            Ok(())
        }
    };
}

impl MultiRowStatements {
    pub(super) fn new() -> Self {
        const INSERT: &str = "INSERT INTO message_log (id, owner_kind, owner_id, peer, peer_resource, direction, stanza, \
                              archived, delivered, expires_at) VALUES ";
        const KEY: &str = "(id=? AND owner_kind=? AND owner_id=?)";
        // Each `OR` branch is a primary key lookup, whereas a list of tuples would cause a full table scan.
        let by_keys = |prefix| build_statements(prefix, KEY, " OR ", ")");
        Self {
            inserts: build_statements(INSERT, "(?,?,?,?,?,?,?,?,?,?)", ",", ""),
            deletes: by_keys("DELETE FROM message_log WHERE archived = 0 AND ("),
            mark_delivered: by_keys("UPDATE message_log SET delivered = 1 WHERE archived = 1 AND delivered = 0 AND ("),
        }
    }

    define_write_batch!(write_sqlite, Sqlite);
    define_write_batch!(write_mysql, MySql);

    /// Returns whether [`MultiRowStatements::insert`] writes `rows` in a single statement, and therefore atomically.
    pub(super) fn fits_one_statement(rows: &[StoredMessage]) -> bool {
        ROW_COUNTS.contains(&rows.len())
    }

    /// Inserts rows without a transaction.
    pub(super) async fn insert(
        &self,
        connection: &mut SqliteConnection,
        rows: &[StoredMessage],
    ) -> Result<(), sqlx::Error> {
        for (sql, chunk) in split_by_size(&self.inserts, rows) {
            bind_rows!(Sqlite, sql, chunk).execute(&mut *connection).await?;
        }
        Ok(())
    }
}

/// Builds one statement per size by repeating the placeholder `group`.
fn build_statements(prefix: &str, group: &str, separator: &str, suffix: &str) -> SqlByRowCount {
    let statement = |size: usize| {
        let mut sql = String::from(prefix);
        for index in 0..size {
            let _ = write!(sql, "{}{group}", if index == 0 { "" } else { separator });
        }
        sql.push_str(suffix);
        (size, Arc::from(sql))
    };
    ROW_COUNTS.into_iter().map(statement).collect()
}

/// Splits `items` into chunks, pairing each with the statement for its size.
fn split_by_size<'a, 'q, T>(
    statements: &'a SqlByRowCount,
    mut items: &'q [T],
) -> impl Iterator<Item = (AssertSqlSafe<Arc<str>>, &'q [T])> + use<'a, 'q, T> {
    std::iter::from_fn(move || {
        let (size, sql) = statements.iter().find(|(size, _)| *size <= items.len())?;
        let (chunk, rest) = items.split_at(*size);
        items = rest;
        Some((AssertSqlSafe(Arc::clone(sql)), chunk))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Options;

    use crate::migrate;

    #[test]
    fn any_number_of_rows_needs_few_statements() {
        let statements = build_statements("", "?", ",", "");
        for (rows, chunks) in [
            (0, vec![]),
            (1, vec![1]),
            (15, vec![15]),
            (23, vec![16, 7]),
            (700, vec![256, 256, 128, 32, 16, 12]),
        ] {
            let items = vec![(); rows];
            let sizes: Vec<usize> = split_by_size(&statements, &items)
                .map(|(_, chunk)| chunk.len())
                .collect();
            assert_eq!(sizes, chunks, "{rows}");
        }
        assert_eq!(
            build_statements("a (", "(?,?)", ",", ")")[18].1.as_ref(),
            "a ((?,?),(?,?))"
        );
    }

    #[tokio::test]
    async fn acknowledgements_find_rows_by_primary_key() {
        let db = Db::connect(&Options::new("sqlite::memory:")).await.unwrap();
        migrate::run(&db, crate::time(0)).await.unwrap();

        let statements = MultiRowStatements::new();
        for (size, sql) in statements.deletes.iter().chain(&statements.mark_delivered) {
            let steps = db.plan(sql).await.into_iter();
            let searches: Vec<String> = steps
                .filter(|step| !step.contains("INDEX ") || step.contains("USING"))
                .collect();
            // Deletes also probe the tables that reference messages.
            let log_searches = searches.iter().filter(|step| step.contains("message_log"));
            assert_eq!(log_searches.count(), *size);
            assert!(
                searches.iter().all(|step| step.contains("PRIMARY KEY (rowid=?)")),
                "{searches:?}"
            );
        }
    }
}
