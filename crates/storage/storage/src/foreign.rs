//! The database of another program, read with queries that an operator has written, or table by table.

mod tables;

use std::path::{Path, PathBuf};

use futures_util::{TryStreamExt, stream::BoxStream};
use i18n::{Text, Translatable, text};
use parking_lot::Mutex;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{
    AssertSqlSafe, Column, ColumnIndex, ConnectOptions, Decode, Executor, MySqlConnection, PgConnection,
    SqliteConnection, Type, ValueRef,
};

pub use tables::TableReader;

use crate::db::{Endpoint, encryption};
use crate::options::Target;

/// Connections that stay open between queries.
const IDLE_MAX: usize = 4;
/// Maximum size of a value in bytes.
const VALUE_BYTES_MAX: usize = 4096;
/// Timeout for connecting to one host.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// A PostgreSQL, MySQL or SQLite database that is only read. The caller limits the number and the time of queries.
pub struct ForeignDatabase {
    url: String,
    target: Target,
    /// A query takes its connection out. So one that is cancelled closes it.
    idle: Mutex<Vec<Connection>>,
}

/// Names and values of the columns of a row. NULL is empty, and a Boolean is `0` or `1`.
pub type ForeignRow = Vec<(String, String)>;

enum Connection {
    Sqlite(SqliteConnection),
    Postgres(PgConnection),
    Mysql(MySqlConnection),
}

impl ForeignDatabase {
    /// Checks a URL like that of Hearth's own database. It does not connect yet. `password` may be empty.
    ///
    /// # Errors
    /// If the URL is not valid.
    pub fn new(url: &str, password: &str) -> Result<Self, Text> {
        let mut target = url.parse::<Target>().map_err(|error| error.text())?;
        if let Target::Servers(endpoints) = &mut target
            && !password.is_empty()
        {
            for endpoint in endpoints {
                match endpoint {
                    Endpoint::Postgres { options, .. } => **options = options.clone().password(password),
                    Endpoint::Mysql(options) => **options = options.clone().password(password),
                }
            }
        }
        Ok(Self {
            url: url.to_owned(),
            target,
            idle: Mutex::default(),
        })
    }

    /// The file that a URL names, if it is a valid SQLite URL.
    #[must_use]
    pub fn sqlite_file(url: &str) -> Option<PathBuf> {
        match url.parse::<Target>().ok()? {
            Target::SqliteFile(path) => Some(path),
            Target::SqliteMemory | Target::Servers(_) => None,
        }
    }

    /// Runs a query, and returns at most `max` rows. Each `?` outside of quotes stands for `value`, which is sent as a
    /// parameter.
    ///
    /// # Errors
    /// If the database does not answer or refuses the query, or a value is too large or neither text nor a number.
    #[crate::boxed]
    pub async fn rows(&self, sql: &str, value: &str, max: usize) -> Result<Vec<ForeignRow>, Text> {
        if matches!(self.target, Target::SqliteFile(_)) && may_reach_other_files(sql) {
            return Err(text!(
                "a query for SQLite cannot contain the words ATTACH, VACUUM or PRAGMA"
            ));
        }
        let idle = self.idle.lock().pop();
        // The database may have closed a connection that was not used. Then a new one works.
        if let Some(connection) = idle
            && let Ok(rows) = self.query(connection, sql, value, max).await
        {
            return Ok(rows);
        }
        self.query(self.connect().await?, sql, value, max).await
    }

    async fn query(
        &self,
        mut connection: Connection,
        sql: &str,
        value: &str,
        max: usize,
    ) -> Result<Vec<ForeignRow>, Text> {
        let parts = between_parameters(sql);
        macro_rules! run {
            ($connection:ident, $parameter:expr, $count:expr) => {{
                let query = sqlx::query(AssertSqlSafe(parts.join($parameter))).persistent(false);
                let query = (0..$count).fold(query, |query, _| query.bind(value.to_owned()));
                collect(query.fetch($connection), max).await?
            }};
        }
        let count = parts.len() - 1;
        let rows = match &mut connection {
            Connection::Sqlite(connection) => run!(connection, "?", count),
            Connection::Postgres(connection) => {
                // A pooler passes a transaction to one session. A setting of the session would reach other programs.
                connection.execute("BEGIN READ ONLY").await.map_err(failed)?;
                let reading = &mut *connection;
                let rows = run!(reading, "$1", count.min(1));
                if rows.len() < max {
                    connection.execute("ROLLBACK").await.map_err(failed)?;
                }
                rows
            }
            Connection::Mysql(connection) if value.is_ascii() => run!(connection, "?", count),
            // By default, MySQL finds `ann` for `änn`.
            Connection::Mysql(connection) => run!(connection, "(CONVERT(? USING utf8mb4) COLLATE utf8mb4_bin)", count),
        };
        let mut idle = self.idle.lock();
        // Otherwise it has rows that were not read.
        if rows.len() < max && idle.len() < IDLE_MAX {
            idle.push(connection);
        }
        Ok(rows)
    }

    async fn connect(&self) -> Result<Connection, Text> {
        let mut failure = text!("the file name is missing");
        match &self.target {
            Target::SqliteMemory => {}
            Target::SqliteFile(path) => return open_sqlite(path).await,
            Target::Servers(endpoints) => {
                for endpoint in endpoints {
                    failure = match tokio::time::timeout(CONNECT_TIMEOUT, connect_to(endpoint)).await {
                        Ok(Ok(connection)) => return Ok(connection),
                        Ok(Err(error)) => encryption::explain(&self.url, endpoint.host(), error).text(),
                        Err(_) => text!("{server} is not responding", server = endpoint.address()),
                    };
                }
            }
        }
        Err(failure)
    }
}

/// Even a read-only SQLite connection reads other files with `ATTACH`, and writes them with `VACUUM INTO`.
///
/// Keywords cannot be escaped or split. Matching them inside quotes and comments too avoids having to agree with
/// SQLite's parser on where a statement starts.
fn may_reach_other_files(sql: &str) -> bool {
    sql.to_ascii_uppercase()
        .split(|character: char| !character.is_ascii_alphanumeric() && character != '_')
        .any(|word| matches!(word, "ATTACH" | "VACUUM" | "PRAGMA"))
}

/// Opens a file read-only. Hearth's database is recognised by its tables, which also covers links and copies.
async fn open_sqlite(path: &Path) -> Result<Connection, Text> {
    const OWN_TABLES: &str = "SELECT 1 FROM sqlite_master WHERE name IN ('message_log', 'console_pending_logins')";
    let unreadable = |error: sqlx::Error| text!("{file} cannot be read: {error}", file = path.display());
    let options = SqliteConnectOptions::new().filename(path).read_only(true);
    let mut connection = options
        .disable_statement_logging()
        .connect()
        .await
        .map_err(unreadable)?;
    let own_tables = connection.fetch_all(OWN_TABLES).await.map_err(unreadable)?;
    if own_tables.len() == 2 {
        return Err(text!("{file} is a Hearth database", file = path.display()));
    }
    Ok(Connection::Sqlite(connection))
}

async fn connect_to(endpoint: &Endpoint) -> Result<Connection, sqlx::Error> {
    match endpoint {
        Endpoint::Postgres { options, .. } => options.connect().await.map(Connection::Postgres),
        Endpoint::Mysql(options) => {
            // Without autocommit, a reused connection would keep seeing old passwords. An import needs all rows of one
            // snapshot. `sql_mode` stays, because the operator's queries are written for it.
            const SESSION: &str = "SET SESSION autocommit = 1, sql_big_selects = 1, \
                                   sql_select_limit = 18446744073709551615; \
                                   SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY";
            let mut connection = encryption::connect_mysql(options).await?;
            connection.execute(SESSION).await?;
            Ok(Connection::Mysql(connection))
        }
    }
}

/// The parts of a query around its parameters.
fn between_parameters(sql: &str) -> Vec<&str> {
    let mut quote = None;
    let is_parameter = |character: char| {
        match (quote, character) {
            (None, '\'' | '"' | '`') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
        character == '?' && quote.is_none()
    };
    sql.split(is_parameter).collect()
}

async fn collect<R: AnyRow>(
    mut rows: BoxStream<'_, Result<R, sqlx::Error>>,
    max: usize,
) -> Result<Vec<ForeignRow>, Text> {
    let mut all = Vec::new();
    while all.len() < max
        && let Some(row) = rows.try_next().await.map_err(failed)?
    {
        let column = |column: &<R::Database as sqlx::Database>::Column| {
            let name = column.name();
            let value = row
                .text(column.ordinal())
                .filter(|value| value.len() <= VALUE_BYTES_MAX);
            let value = value.ok_or_else(|| text!("the column {name} must be a short text or a number"))?;
            Ok((name.to_lowercase(), value))
        };
        all.push(row.columns().iter().map(column).collect::<Result<_, Text>>()?);
    }
    Ok(all)
}

/// A row whose types are not known before.
trait AnyRow: sqlx::Row {
    fn text(&self, column: usize) -> Option<String>;
}

impl<R: sqlx::Row> AnyRow for R
where
    usize: ColumnIndex<R>,
    for<'r> String: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> Vec<u8>: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> i64: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> i32: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> i16: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> bool: Decode<'r, R::Database> + Type<R::Database>,
{
    fn text(&self, column: usize) -> Option<String> {
        if self.try_get_raw(column).ok()?.is_null() {
            return Some(String::new());
        }
        let number = || {
            self.try_get::<i64, _>(column)
                .or_else(|_| self.try_get::<i32, _>(column).map(i64::from))
                .or_else(|_| self.try_get::<i16, _>(column).map(i64::from))
                .or_else(|_| self.try_get::<bool, _>(column).map(i64::from))
        };
        let text = self
            .try_get::<String, _>(column)
            .or_else(|_| number().map(|number| number.to_string()));
        text.ok().or_else(|| String::from_utf8(self.try_get(column).ok()?).ok())
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: sqlx::Error) -> Text {
    text!("the query failed: {error}", error = error.to_string())
}

#[cfg(test)]
mod tests {
    use super::between_parameters;

    #[test]
    fn a_question_mark_in_quotes_is_no_parameter() {
        let parts = between_parameters(r#"SELECT 'it''s?', "a?" WHERE b = ? OR c = ?"#);
        assert_eq!(parts, [r#"SELECT 'it''s?', "a?" WHERE b = "#, " OR c = ", ""]);
    }
}
