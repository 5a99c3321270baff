//! The SQLite and MySQL statements that write a batch of messages and acks to the message log.
//!
//! Unlike PostgreSQL, these databases have no array parameters, so a prepared statement handles a fixed number of rows.
//! We generate each statement for several row counts and split a batch to fit: 23 rows are written as 16 + 7.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

use sqlx::AssertSqlSafe;

use super::executor::Inserts;
use super::fence::Incarnation;
use super::{LogOwner, StoredMessage};
use crate::db::{Connection, Db, Value, args};
use crate::{LogId, StorageError};

/// Row counts for which statements are generated. Each is prepared once, and a few of them can cover any batch. Small
/// commits are the most common, so every count up to 16 gets its own statement.
const ROW_COUNTS: [usize; 20] = [256, 128, 64, 32, 16, 15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1];

/// Insert and ack statements for every row count in `ROW_COUNTS`.
pub(super) struct MultiRowStatements {
    inserts: SqlByRowCount,
    /// Inserts that are conditional on a writer. SQLite only.
    fenced_inserts: SqlByRowCount,
    /// Statements that delete acknowledged, unarchived rows.
    deletes: SqlByRowCount,
    /// Statements that mark acknowledged, archived rows as delivered.
    mark_delivered: SqlByRowCount,
}

/// Pairs of row count and SQL, largest first.
type SqlByRowCount = Vec<(usize, Arc<str>)>;

/// Returns the parameters of an `INSERT`.
fn row_params<'a>(inserts: &'a Inserts<'_>, range: Range<usize>) -> Vec<Value<'a>> {
    let params = range.flat_map(move |index| {
        let row = &inserts.rows[index];
        let (owner_kind, owner_id) = row.owner.columns();
        *args![
            row.id,
            owner_kind,
            owner_id,
            row.peer.as_str(),
            row.peer_resource.as_str(),
            row.direction.column(),
            row.stanza.as_ref(),
            row.is_archived,
            row.is_delivered,
            row.expires_at,
            inserts.provenance_column(index),
        ]
    });
    params.chain(inserts.writer.iter().flat_map(Incarnation::key)).collect()
}

/// Returns the parameters of a statement that selects rows by key.
fn key_params(keys: &[(LogOwner, LogId)]) -> Vec<Value<'static>> {
    let params = keys.iter().flat_map(|(owner, id)| {
        let (owner_kind, owner_id) = owner.columns();
        *args![*id, owner_kind, owner_id]
    });
    params.collect()
}

impl MultiRowStatements {
    pub(super) fn new() -> Self {
        const INSERT: &str = "INSERT INTO message_log (id, owner_kind, owner_id, peer, peer_resource, direction, stanza, \
                              archived, delivered, expires_at, provenance)";
        const ROW: &str = "(?,?,?,?,?,?,?,?,?,?,?)";
        const UNLESS_FENCED: &str =
            ") WHERE EXISTS (SELECT 1 FROM log_writers WHERE node_id = ? AND group_id = ? AND fenced_at IS NULL)";
        const KEY: &str = "(id=? AND owner_kind=? AND owner_id=?)";
        // Each `OR` branch is a primary key lookup, whereas a list of tuples would cause a full table scan.
        let by_keys = |prefix| build_statements(prefix, KEY, " OR ", ")");
        Self {
            inserts: build_statements(&format!("{INSERT} VALUES "), ROW, ",", ""),
            fenced_inserts: build_statements(&format!("{INSERT} SELECT * FROM (VALUES "), ROW, ",", UNLESS_FENCED),
            deletes: by_keys("DELETE FROM message_log WHERE archived = 0 AND ("),
            mark_delivered: by_keys("UPDATE message_log SET delivered = 1 WHERE archived = 1 AND delivered = 0 AND ("),
        }
    }

    /// Inserts rows and applies acks. This needs a transaction to be atomic, unless it takes only one statement.
    pub(super) async fn write(
        &self,
        db: &Db,
        connection: &mut Connection,
        inserts: &Inserts<'_>,
        acks: &[(LogOwner, LogId)],
    ) -> Result<(), StorageError> {
        let statements = if inserts.writer.is_some() {
            &self.fenced_inserts
        } else {
            &self.inserts
        };
        let rows: &[StoredMessage] = &inserts.rows;
        let mut start = 0;
        for (sql, chunk) in split_by_size(statements, rows) {
            let params = row_params(inserts, start..start + chunk.len());
            let count = db.with_timeout(connection.execute(sql, &params)).await?;
            inserts.check_inserted(count)?;
            start += chunk.len();
        }
        let chunks = split_by_size(&self.deletes, acks).zip(split_by_size(&self.mark_delivered, acks));
        for ((delete, chunk), (update, _)) in chunks {
            let keys = key_params(chunk);
            let deleted = db.with_timeout(connection.execute(delete, &keys)).await?;
            if deleted < chunk.len() as u64 {
                db.with_timeout(connection.execute(update, &keys)).await?;
            }
        }
        Ok(())
    }

    /// Returns whether [`MultiRowStatements::write`] inserts `rows` in a single statement, and therefore atomically.
    pub(super) fn fits_one_statement(rows: &[StoredMessage]) -> bool {
        ROW_COUNTS.contains(&rows.len())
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
