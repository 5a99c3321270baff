//! Creates and cleans up per-test databases.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, MySqlConnection, PgConnection, Row};
use tempfile::TempDir;

use super::{Durability, Kind, Server};

/// A database for one test. Dropping it deletes the database, unless it belongs to a pool.
pub struct TestDatabase {
    kind: Kind,
    url: String,
    cleanup: Cleanup,
}

/// The resource to delete when the test ends.
enum Cleanup {
    Directory {
        _directory: TempDir,
    },
    Database {
        kind: Kind,
        server: String,
        name: String,
    },
    /// Leased from a pool, which cleans it before its next use.
    Nothing,
}

impl TestDatabase {
    pub(super) fn leased(kind: Kind, url: String) -> Self {
        Self {
            kind,
            url,
            cleanup: Cleanup::Nothing,
        }
    }

    /// Returns the database URL in the format used by the configuration file.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Runs semicolon-separated statements on a dedicated connection.
    ///
    /// # Errors
    /// If any statement fails.
    pub async fn execute(&self, statements: &str) -> Result<()> {
        execute(self.kind, &self.url, statements.to_owned()).await
    }

    /// Takes an exclusive lock on the `accounts` table, which blocks all readers.
    ///
    /// # Errors
    /// If the database is not PostgreSQL.
    pub async fn lock_accounts(&self) -> Result<AccountsLock> {
        let mut connection = PgConnection::connect(&self.url).await?;
        connection.execute("BEGIN").await?;
        connection
            .execute("LOCK TABLE accounts IN ACCESS EXCLUSIVE MODE")
            .await?;
        Ok(AccountsLock {
            _connection: connection,
        })
    }
}

/// An exclusive lock on the `accounts` table, released on drop.
pub struct AccountsLock {
    _connection: PgConnection,
}

/// Creates an empty database.
pub async fn fresh(kind: Kind) -> Result<TestDatabase> {
    crate::descriptors::raise_limit();
    if kind == Kind::Sqlite {
        let directory = tempfile::Builder::new().prefix("hearth-sqlite-").tempdir()?;
        let url = format!("sqlite:{}", directory.path().join("data/hearth.db").display());
        return Ok(TestDatabase {
            kind,
            url,
            cleanup: Cleanup::Directory { _directory: directory },
        });
    }
    create(kind, "").await
}

/// Creates a database on the test database server. `options` is appended to the `CREATE DATABASE` statement.
pub(super) async fn create(kind: Kind, options: &str) -> Result<TestDatabase> {
    let name = unique_name();
    let server = server_url(kind)?;
    execute(kind, &server, format!("CREATE DATABASE {name} {options}")).await?;
    Ok(TestDatabase {
        kind,
        url: url_with_database(&server, &name)?,
        cleanup: Cleanup::Database { kind, server, name },
    })
}

/// Returns the URL of the server shared by the test run, falling back to one owned by this process.
pub(super) fn server_url(kind: Kind) -> Result<String> {
    kind.prerequisite().context("SQLite has no server")?.require()?;
    let shared = kind.env_var().and_then(|variable| std::env::var(variable).ok());
    shared.map_or_else(|| process_server_url(kind), Ok)
}

impl Drop for TestDatabase {
    fn drop(&mut self) {
        let Cleanup::Database { kind, server, name } = &self.cleanup else {
            return;
        };
        let kind = *kind;
        let server = server.clone();
        let name = name.clone();
        // `drop` may be called from within a runtime, so block on a separate one in its own thread.
        let work = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime?.block_on(remove(kind, &server, &name))
        });
        match work.join() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("failed to delete test database: {error:#}"),
            Err(_) => eprintln!("failed to delete test database"),
        }
    }
}

/// Returns the URL of this process's database server, which starts on first use and runs until the process exits.
fn process_server_url(kind: Kind) -> Result<String> {
    static POSTGRES: OnceLock<Result<Server, String>> = OnceLock::new();
    static MYSQL: OnceLock<Result<Server, String>> = OnceLock::new();
    let server = if kind == Kind::Postgres { &POSTGRES } else { &MYSQL };
    let server = server.get_or_init(|| Server::start(kind, Durability::Relaxed).map_err(|error| format!("{error:#}")));
    server.as_ref().map(Server::url).map_err(|error| anyhow!("{error}"))
}

pub(super) async fn execute(kind: Kind, url: &str, statement: String) -> Result<()> {
    match kind {
        Kind::Sqlite => {
            let options: sqlx::sqlite::SqliteConnectOptions = url.parse()?;
            let mut connection = options.disable_statement_logging().connect().await?;
            connection.execute(AssertSqlSafe(statement)).await?;
            connection.close().await?;
        }
        Kind::Postgres => {
            let options: sqlx::postgres::PgConnectOptions = url.parse()?;
            let mut connection: PgConnection = options.disable_statement_logging().connect().await?;
            connection.execute(AssertSqlSafe(statement)).await?;
            connection.close().await?;
        }
        Kind::Mysql => {
            let options: sqlx::mysql::MySqlConnectOptions = url.parse()?;
            let mut connection: MySqlConnection = options.disable_statement_logging().connect().await?;
            connection.execute(AssertSqlSafe(statement)).await?;
            close_mysql(connection).await;
        }
    }
    Ok(())
}

/// Terminates all connections to a database and drops it. A test that finished mid-transaction still holds locks, which
/// would block `DROP DATABASE`.
async fn remove(kind: Kind, server: &str, name: &str) -> Result<()> {
    if kind == Kind::Postgres {
        return execute(kind, server, format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)")).await;
    }
    let options: sqlx::mysql::MySqlConnectOptions = server.parse()?;
    let mut connection = options.disable_statement_logging().connect().await?;
    kill_mysql_connections(&mut connection, name).await?;
    close_mysql(connection).await;
    execute(kind, server, format!("DROP DATABASE IF EXISTS {name}")).await
}

pub(super) async fn kill_mysql_connections(connection: &mut MySqlConnection, database: &str) -> Result<()> {
    let connections = sqlx::query("SELECT id FROM information_schema.processlist WHERE db = ?");
    for row in connections.bind(database).fetch_all(&mut *connection).await? {
        let id: i64 = row.try_get_unchecked(0)?;
        // The connection may already have closed.
        let _ = connection.execute(AssertSqlSafe(format!("KILL {id}"))).await;
    }
    Ok(())
}

/// Closes a connection, ignoring errors because MySQL may hang up before the driver sends its TLS `close_notify`.
async fn close_mysql(connection: MySqlConnection) {
    let _ = connection.close().await;
}

/// Generates a database name that is unique across tests, processes and runs.
fn unique_name() -> String {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let count = COUNTER.fetch_add(1, Ordering::Relaxed);
    format!("hearth_{}_{}_{count}", std::process::id(), now.as_nanos())
}

/// Replaces the database name in a server URL.
pub(super) fn url_with_database(server: &str, name: &str) -> Result<String> {
    let (scheme, rest) = server.split_once("://").context("the server's URL has no scheme")?;
    let (address, parameters) = rest
        .split_once('?')
        .map_or((rest, String::new()), |(a, p)| (a, format!("?{p}")));
    let host = address.split('/').next().unwrap_or_default();
    Ok(format!("{scheme}://{host}/{name}{parameters}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::url_with_database;

    #[test]
    fn replaces_database_in_url() {
        for (server, expected) in [
            (
                "postgres://a:b@localhost/postgres?host=/tmp/x/y",
                "postgres://a:b@localhost/new?host=/tmp/x/y",
            ),
            ("mysql://root@localhost:33", "mysql://root@localhost:33/new"),
        ] {
            assert_eq!(url_with_database(server, "new").unwrap(), expected);
        }
    }
}
