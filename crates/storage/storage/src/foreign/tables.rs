//! Reads whole tables of another program, for an import.

use futures_util::TryStreamExt as _;
use i18n::{Text, text};
use sqlx::{AssertSqlSafe, Column as _, Executor as _, Row as _};

use super::{Connection, ForeignDatabase, failed};

/// Receives the rows of the tables that it wants.
pub trait TableReader: Send {
    /// Whether the table with this name is wanted.
    fn wants(&self, table: &str) -> bool;

    /// Begins a table of a schema, right before its first row.
    ///
    /// # Errors
    /// Any error ends the reading.
    fn table(&mut self, schema: &str, name: &str, columns: &[&str]) -> Result<(), Text>;

    /// Takes the next row of that table. Numbers are text, and `None` is NULL.
    ///
    /// # Errors
    /// Any error ends the reading.
    fn row(&mut self, values: &[Option<&[u8]>]) -> Result<(), Text>;
}

impl ForeignDatabase {
    /// Reads tables as they are at one moment, in a transaction that cannot write. Returns the number of other connections
    /// that the same user, or a Java program, has to the database.
    ///
    /// # Errors
    /// If the database does not answer or is SQLite, or the reader fails.
    #[crate::boxed]
    pub async fn read_tables(&self, reader: &mut dyn TableReader) -> Result<usize, Text> {
        // Statements without parameters return all values as text.
        macro_rules! read {
            ($connection:ident, $begin:literal, $tables:literal, $others:literal, $quote:literal) => {{
                $connection.execute($begin).await.map_err(failed)?;
                let others = $connection.fetch_all($others).await.map_err(failed)?.len();
                for table in $connection.fetch_all($tables).await.map_err(failed)? {
                    let [schema, name] = [0, 1].map(|column| table.try_get_unchecked(column).unwrap_or(""));
                    if !reader.wants(name) {
                        continue;
                    }
                    let quoted =
                        [schema, name].map(|it| [$quote, &it.replace($quote, &$quote.repeat(2)), $quote].concat());
                    let mut rows = $connection.fetch(AssertSqlSafe(format!("SELECT * FROM {}", quoted.join("."))));
                    let mut is_first = true;
                    while let Some(row) = rows.try_next().await.map_err(failed)? {
                        if std::mem::take(&mut is_first) {
                            let columns: Vec<_> = row.columns().iter().map(|column| column.name()).collect();
                            reader.table(schema, name, &columns)?;
                        }
                        let value = |column| {
                            row.try_get_unchecked::<Option<&str>, _>(column)
                                .map(|it| it.map(str::as_bytes))
                        };
                        let values =
                            (0..row.len()).map(|column| value(column).or_else(|_| row.try_get_unchecked(column)));
                        reader.row(&values.collect::<Result<Vec<_>, _>>().map_err(failed)?)?;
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
