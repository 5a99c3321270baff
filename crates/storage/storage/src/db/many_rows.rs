//! Multi-row statements, which process a chunk of rows in one round trip.

use super::{Row, Sql, Transaction, Value};
use crate::StorageError;

/// Number of rows or keys per statement. Must match the repeat count in `repeat_rows!`.
pub(crate) const ROWS_PER_STATEMENT: usize = 25;

/// The single-row and multi-row forms of an `INSERT`, built by `insert_rows!`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InsertRows {
    /// Inserts one row.
    pub(crate) one: &'static str,
    /// Inserts [`ROWS_PER_STATEMENT`] rows.
    pub(crate) many: &'static str,
}

impl Transaction {
    /// Inserts rows in full chunks, then the remainder one at a time.
    pub(crate) async fn insert_rows<const COLUMNS: usize>(
        &mut self,
        statements: InsertRows,
        rows: &[[Value<'_>; COLUMNS]],
    ) -> Result<(), StorageError> {
        let (chunks, rest) = rows.as_chunks::<ROWS_PER_STATEMENT>();
        for rows in chunks {
            self.execute(statements.many, rows.as_flattened()).await?;
        }
        for row in rest {
            self.execute(statements.one, row).await?;
        }
        Ok(())
    }

    /// Runs a `repeat_rows!` statement once per chunk of `rows`. A short chunk is padded by repeating its last row,
    /// so the statement must tolerate duplicates.
    pub(crate) async fn execute_for_rows<const COLUMNS: usize>(
        &mut self,
        statement: Sql,
        rows: &[[Value<'_>; COLUMNS]],
    ) -> Result<(), StorageError> {
        for chunk in rows.chunks(ROWS_PER_STATEMENT) {
            self.execute(statement, &padded_params(chunk)).await?;
        }
        Ok(())
    }

    /// Runs a query once per chunk of `names` and concatenates the results. The statement must end with a parenthesized
    /// `repeat_rows!("?")` list, and `leading` supplies the parameters before that list.
    pub(crate) async fn rows_by_names(
        &mut self,
        statement: &'static str,
        leading: &[Value<'_>],
        names: &[&str],
    ) -> Result<Vec<Row>, StorageError> {
        let mut rows = Vec::new();
        for chunk in names.chunks(ROWS_PER_STATEMENT) {
            let mut values = leading.to_vec();
            // Pad a short chunk by repeating its last name, so that one prepared statement suffices.
            values.extend((0..ROWS_PER_STATEMENT).map(|index| Value::from(chunk[index.min(chunk.len() - 1)])));
            rows.extend(self.rows(statement, &values).await?);
        }
        Ok(rows)
    }
}

/// Flattens `rows` into the parameters for a `repeat_rows!` statement, repeating the last row to fill the chunk.
pub(crate) fn padded_params<'a, const COLUMNS: usize>(rows: &[[Value<'a>; COLUMNS]]) -> Vec<Value<'a>> {
    (0..ROWS_PER_STATEMENT)
        .flat_map(|index| rows[index.min(rows.len() - 1)])
        .collect()
}

/// Repeats an SQL fragment 25 times, separated by commas or the given separator.
macro_rules! repeat_rows {
    (@five $part:expr, $between:literal) => {
        concat!($part, $between, $part, $between, $part, $between, $part, $between, $part)
    };
    ($part:expr, $between:literal) => {
        $crate::db::repeat_rows!(@five $crate::db::repeat_rows!(@five $part, $between), $between)
    };
    ($part:expr) => {
        $crate::db::repeat_rows!($part, ", ")
    };
}

/// Builds [`InsertRows`] from an `INSERT … VALUES` prefix and one row's parenthesized placeholders.
macro_rules! insert_rows {
    ($into:expr, $row:expr) => {
        $crate::db::InsertRows {
            one: concat!($into, $row),
            many: concat!($into, $crate::db::repeat_rows!($row)),
        }
    };
}

/// Builds an `INSERT` for [`Transaction::execute_for_rows`] that skips rows whose `id` already exists.
macro_rules! insert_missing {
    ($into:expr, $row:expr) => {
        $crate::db::Sql::with_mysql(
            concat!($into, $crate::db::repeat_rows!($row), " ON CONFLICT (id) DO NOTHING"),
            concat!(
                $into,
                $crate::db::repeat_rows!($row),
                " ON DUPLICATE KEY UPDATE id = id"
            ),
        )
    };
}

pub(crate) use {insert_missing, insert_rows, repeat_rows};

#[cfg(test)]
mod tests {
    use super::ROWS_PER_STATEMENT;

    #[test]
    fn multi_row_insert_has_placeholders_for_every_row() {
        let statements = insert_rows!("INSERT INTO t (a, b) VALUES ", "(?, ?)");
        assert_eq!(statements.one, "INSERT INTO t (a, b) VALUES (?, ?)");
        let rows = ["(?, ?)"; ROWS_PER_STATEMENT].join(", ");
        assert_eq!(statements.many, format!("INSERT INTO t (a, b) VALUES {rows}"));
    }
}
