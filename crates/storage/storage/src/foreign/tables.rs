//! Streams whole tables from an external database for an import.

use futures_util::TryStreamExt as _;
use i18n::{Text, text};
use sqlx::{AssertSqlSafe, Column as _, Executor as _, Row as _};

use super::{Connection, ForeignDatabase, query_error};

/// A visitor that selects tables and receives their rows.
pub trait TableReader: Send {
    /// Returns whether `table` should be read.
    fn wants(&self, table: &str) -> bool;

    /// Starts a new table. Called immediately before the table's first row.
    ///
    /// # Errors
    /// Returning an error aborts the read.
    fn table(&mut self, schema: &str, name: &str, columns: &[&str]) -> Result<(), Text>;

    /// Receives the current table's next row. Numbers are passed as text, and NULL as `None`.
    ///
    /// # Errors
    /// Returning an error aborts the read.
    fn row(&mut self, values: &[Option<&[u8]>]) -> Result<(), Text>;
}

impl ForeignDatabase {
    /// Streams tables to `reader` from a consistent, read-only snapshot.
    ///
    /// Returns the number of other connections to the database from the same user or from JDBC clients. Such
    /// connections suggest that the server being imported from is still running.
    ///
    /// # Errors
    /// Fails if the database is unavailable or is SQLite, or if `reader` returns an error.
    #[crate::boxed]
    pub async fn read_tables(&self, reader: &mut dyn TableReader) -> Result<usize, Text> {
        // `$begin` starts the snapshot, `$tables` lists the tables, `$others` lists the other connections, and `$quote`
        // is the dialect's identifier quote. Statements without parameters return all values as text.
        macro_rules! read {
            ($connection:ident, $begin:literal, $tables:literal, $others:literal, $quote:literal) => {{
                $connection.execute($begin).await.map_err(query_error)?;
                let others = $connection.fetch_all($others).await.map_err(query_error)?.len();
                for table in $connection.fetch_all($tables).await.map_err(query_error)? {
                    let [schema, name] = [0, 1].map(|column| table.try_get_unchecked(column).unwrap_or(""));
                    if !reader.wants(name) {
                        continue;
                    }
                    let quoted =
                        [schema, name].map(|part| [$quote, &part.replace($quote, &$quote.repeat(2)), $quote].concat());
                    let mut rows = $connection.fetch(AssertSqlSafe(format!("SELECT * FROM {}", quoted.join("."))));
                    let mut is_first = true;
                    while let Some(row) = rows.try_next().await.map_err(query_error)? {
                        if std::mem::take(&mut is_first) {
                            let columns: Vec<_> = row.columns().iter().map(|column| column.name()).collect();
                            reader.table(schema, name, &columns)?;
                        }
                        let value = |column| {
                            row.try_get_unchecked::<Option<&str>, _>(column)
                                .map(|text| text.map(str::as_bytes))
                        };
                        let values =
                            (0..row.len()).map(|column| value(column).or_else(|_| row.try_get_unchecked(column)));
                        reader.row(&values.collect::<Result<Vec<_>, _>>().map_err(query_error)?)?;
                    }
                }
                Ok(others)
            }};
        }
        match &mut self.connect().await? {
            Connection::Postgres(connection) => read!(
                connection,
                "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",
                "SELECT schemaname, tablename FROM pg_tables \
                 WHERE has_schema_privilege(schemaname, 'USAGE') ORDER BY 1, 2",
                "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() \
                 AND (usename = current_user AND backend_type = 'client backend' OR application_name LIKE '%JDBC%')",
                "\""
            ),
            Connection::Mysql(connection) => read!(
                connection,
                "START TRANSACTION WITH CONSISTENT SNAPSHOT",
                "SELECT table_schema, table_name FROM information_schema.tables \
                 WHERE table_schema = DATABASE() ORDER BY 2",
                "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()",
                "`"
            ),
            Connection::Sqlite(_) => Err(text!("specify a PostgreSQL or MySQL database")),
        }
    }
}
