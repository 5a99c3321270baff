//! Read-only access to another application's database.
//!
//! The SQL authentication backend uses this to run queries that the operator supplies, and imports use it to read whole
//! tables.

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

/// Maximum number of idle connections kept open.
const MAX_IDLE_CONNECTIONS: usize = 4;
/// Maximum size of a value in bytes.
const MAX_VALUE_BYTES: usize = 4096;
/// Connect timeout per endpoint.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// An external PostgreSQL, MySQL or SQLite database, opened read-only. The caller is responsible for concurrency limits
/// and query timeouts.
pub struct ForeignDatabase {
    url: String,
    target: Target,
    /// Idle connections. A query takes ownership of one, so canceling the query closes its connection.
    idle: Mutex<Vec<Connection>>,
}

/// A row as `(column name, value)` pairs. NULL becomes an empty string, and Booleans become `0` or `1`.
pub type ForeignRow = Vec<(String, String)>;

enum Connection {
    Sqlite(SqliteConnection),
    Postgres(PgConnection),
    Mysql(MySqlConnection),
}

impl ForeignDatabase {
    /// Parses `url`, which has the same syntax as Hearth's own database URL, without connecting. `password` may be
    /// empty.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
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

    /// Returns the file path if `url` is a valid SQLite file URL.
    #[must_use]
    pub fn sqlite_file(url: &str) -> Option<PathBuf> {
        match url.parse::<Target>().ok()? {
            Target::SqliteFile(path) => Some(path),
            Target::SqliteMemory | Target::Servers(_) => None,
        }
    }

    /// Runs a query and returns at most `max` rows. `value` is bound as a parameter to every unquoted `?`.
    ///
    /// # Errors
    /// Fails if the database is unavailable or rejects the query, or if a result value is too large or is neither a
    /// string nor a number.
    #[crate::boxed]
    pub async fn rows(&self, sql: &str, value: &str, max: usize) -> Result<Vec<ForeignRow>, Text> {
        if matches!(self.target, Target::SqliteFile(_)) && may_reach_other_files(sql) {
            return Err(text!(
                "an SQLite query must not contain the keywords ATTACH, VACUUM or PRAGMA"
            ));
        }
        let idle = self.idle.lock().pop();
        // The database may have closed the idle connection, so fall back to a new one on error.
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
        let parts = split_at_placeholders(sql);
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
                // Use a read-only transaction, because a session setting would leak through a pooler to other
                // applications.
                connection.execute("BEGIN READ ONLY").await.map_err(query_error)?;
                let reading = &mut *connection;
                let rows = run!(reading, "$1", count.min(1));
                if rows.len() < max {
                    connection.execute("ROLLBACK").await.map_err(query_error)?;
                }
                rows
            }
            Connection::Mysql(connection) if value.is_ascii() => run!(connection, "?", count),
            // Force a binary comparison, because MySQL's default collation matches `änn` with `ann`.
            Connection::Mysql(connection) => run!(connection, "(CONVERT(? USING utf8mb4) COLLATE utf8mb4_bin)", count),
        };
        let mut idle = self.idle.lock();
        // If the row limit was reached, the connection may have unread rows and cannot be reused.
        if rows.len() < max && idle.len() < MAX_IDLE_CONNECTIONS {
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
                        Ok(Err(error)) => encryption::explain_connect_error(&self.url, endpoint.host(), error).text(),
                        Err(_) => text!("{server} is not responding", server = endpoint.address()),
                    };
                }
            }
        }
        Err(failure)
    }
}

/// Returns whether `sql` might access other files. Even a read-only SQLite connection can read them with `ATTACH` and
/// write them with `VACUUM INTO`.
///
/// A simple word search is sufficient, because SQL keywords cannot be escaped or split. It deliberately also matches
/// inside quotes and comments, so that we need not parse the query exactly as SQLite does.
fn may_reach_other_files(sql: &str) -> bool {
    sql.to_ascii_uppercase()
        .split(|character: char| !character.is_ascii_alphanumeric() && character != '_')
        .any(|word| matches!(word, "ATTACH" | "VACUUM" | "PRAGMA"))
}

/// Opens an SQLite file read-only, unless it is a Hearth database. Those are recognized by their tables rather than
/// their path, which also catches links and copies.
async fn open_sqlite(path: &Path) -> Result<Connection, Text> {
    const HEARTH_TABLES: &str = "SELECT 1 FROM sqlite_master WHERE name IN ('message_log', 'console_pending_logins')";
    let unreadable = |error: sqlx::Error| text!("failed to read {file}: {error}", file = path.display());
    let options = SqliteConnectOptions::new().filename(path).read_only(true);
    let mut connection = options
        .disable_statement_logging()
        .connect()
        .await
        .map_err(unreadable)?;
    let hearth_tables = connection.fetch_all(HEARTH_TABLES).await.map_err(unreadable)?;
    if hearth_tables.len() == 2 {
        return Err(text!("{file} is a Hearth database", file = path.display()));
    }
    Ok(Connection::Sqlite(connection))
}

async fn connect_to(endpoint: &Endpoint) -> Result<Connection, sqlx::Error> {
    match endpoint {
        Endpoint::Postgres { options, .. } => {
            let options = encryption::with_current_certificates(options);
            options.connect().await.map(Connection::Postgres)
        }
        Endpoint::Mysql(options) => {
            // Enable autocommit, or a reused connection would keep its old snapshot and return stale passwords. Use
            // REPEATABLE READ, because an import needs all rows from a single snapshot. Leave `sql_mode` unchanged,
            // because the operator's queries are written for it.
            const SESSION: &str = "SET SESSION autocommit = 1, sql_big_selects = 1, \
                                   sql_select_limit = 18446744073709551615; \
                                   SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY";
            let mut connection = encryption::connect_mysql(options).await?;
            connection.execute(SESSION).await?;
            Ok(Connection::Mysql(connection))
        }
    }
}

/// Splits `sql` at each unquoted `?`.
fn split_at_placeholders(sql: &str) -> Vec<&str> {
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
        && let Some(row) = rows.try_next().await.map_err(query_error)?
    {
        let column = |column: &<R::Database as sqlx::Database>::Column| {
            let name = column.name();
            let value = row
                .text(column.ordinal())
                .filter(|value| value.len() <= MAX_VALUE_BYTES);
            let value = value.ok_or_else(|| text!("column {name} must be a short string or a number"))?;
            Ok((name.to_lowercase(), value))
        };
        all.push(row.columns().iter().map(column).collect::<Result<_, Text>>()?);
    }
    Ok(all)
}

/// A row whose column types are only known at runtime.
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
fn query_error(error: sqlx::Error) -> Text {
    text!("the query failed: {error}", error = error.to_string())
}

#[cfg(test)]
mod tests {
    use super::split_at_placeholders;

    #[test]
    fn quoted_question_mark_is_not_placeholder() {
        let parts = split_at_placeholders(r#"SELECT 'it''s?', "a?" WHERE b = ? OR c = ?"#);
        assert_eq!(parts, [r#"SELECT 'it''s?', "a?" WHERE b = "#, " OR c = ", ""]);
    }
}
