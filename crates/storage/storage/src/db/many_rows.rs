//! Statements for many rows. The database answers once for all of them.

use super::{Row, Sql, Transaction, Value};
use crate::StorageError;

/// Number of rows, or names, in one statement. The macro `many!` repeats as many.
pub(crate) const AT_ONCE: usize = 25;

/// Statements that add rows to a table; see `insert_rows!`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InsertRows {
    /// Adds one row.
    pub(crate) one: &'static str,
    /// Adds [`AT_ONCE`] rows.
    pub(crate) many: &'static str,
}

impl Transaction {
    /// Adds rows with as few statements as possible.
    pub(crate) async fn insert_rows<const COLUMNS: usize>(
        &mut self,
        statements: InsertRows,
        rows: &[[Value<'_>; COLUMNS]],
    ) -> Result<(), StorageError> {
        let (whole, rest) = rows.as_chunks::<AT_ONCE>();
        for rows in whole {
            self.execute(statements.many, rows.as_flattened()).await?;
        }
        for row in rest {
            self.execute(statements.one, row).await?;
        }
        Ok(())
    }

    /// Runs a statement with the parameters of `many!` rows, as often as these rows need. A short part repeats its last
    /// row, so the statement must bear duplicates.
    pub(crate) async fn execute_for_rows<const COLUMNS: usize>(
        &mut self,
        statement: Sql,
        rows: &[[Value<'_>; COLUMNS]],
    ) -> Result<(), StorageError> {
        for some in rows.chunks(AT_ONCE) {
            self.execute(statement, &padded(some)).await?;
        }
        Ok(())
    }

    /// Reads the rows for many names. The statement ends with `many!("?")` in parentheses, for the names. `first` has
    /// the values before them.
    pub(crate) async fn rows_of_names(
        &mut self,
        statement: &'static str,
        first: &[Value<'_>],
        names: &[&str],
    ) -> Result<Vec<Row>, StorageError> {
        let mut rows = Vec::new();
        for some in names.chunks(AT_ONCE) {
            let mut values = first.to_vec();
            // A short chunk repeats its last name, so that one prepared statement is enough.
            values.extend((0..AT_ONCE).map(|index| Value::from(some[index.min(some.len() - 1)])));
            rows.extend(self.rows(statement, &values).await?);
        }
        Ok(rows)
    }
}

/// The parameters of `many!` rows. If there are fewer, the last one is repeated.
pub(crate) fn padded<'a, const COLUMNS: usize>(rows: &[[Value<'a>; COLUMNS]]) -> Vec<Value<'a>> {
    (0..AT_ONCE).flat_map(|index| rows[index.min(rows.len() - 1)]).collect()
}

/// Repeats a part of a statement 25 times, with commas or another text between.
macro_rules! many {
    (@five $part:expr, $between:literal) => {
        concat!($part, $between, $part, $between, $part, $between, $part, $between, $part)
    };
    ($part:expr, $between:literal) => {
        $crate::db::many!(@five $crate::db::many!(@five $part, $between), $between)
    };
    ($part:expr) => {
        $crate::db::many!($part, ", ")
    };
}

/// Builds [`InsertRows`] from the beginning of the statement and the parameters of one row in parentheses.
macro_rules! insert_rows {
    ($into:expr, $row:expr) => {
        $crate::db::InsertRows {
            one: concat!($into, $row),
            many: concat!($into, $crate::db::many!($row)),
        }
    };
}

/// Builds a statement for [`Transaction::execute_for_rows`] that adds those rows whose `id` is not in the table yet.
macro_rules! insert_missing {
    ($into:expr, $row:expr) => {
        $crate::db::Sql::differing(
            concat!($into, $crate::db::many!($row), " ON CONFLICT (id) DO NOTHING"),
            concat!($into, $crate::db::many!($row), " ON DUPLICATE KEY UPDATE id = id"),
        )
    };
}

pub(crate) use {insert_missing, insert_rows, many};

#[cfg(test)]
mod tests {
    use super::AT_ONCE;

    #[test]
    fn a_statement_has_parameters_for_all_its_rows() {
        let statements = insert_rows!("INSERT INTO t (a, b) VALUES ", "(?, ?)");
        assert_eq!(statements.one, "INSERT INTO t (a, b) VALUES (?, ?)");
        let rows = ["(?, ?)"; AT_ONCE].join(", ");
        assert_eq!(statements.many, format!("INSERT INTO t (a, b) VALUES {rows}"));
    }
}
