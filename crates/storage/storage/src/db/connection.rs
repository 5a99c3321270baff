//! A single connection to any supported database. Nothing in this module applies a client-side timeout.
//!
//! **Invariant:** if a node holds database locks and stays silent for five seconds, the database server ends its
//! session. Otherwise a node that hangs or loses power would block the others. Only backups and full restores get a
//! longer timeout.
//!
//! MySQL has no timeout for idle transactions. Instead, we shorten the session's `wait_timeout` in the same round trip
//! as `BEGIN`, and restore the default when the transaction ends. This needs no privileges. It also protects the lock
//! held during schema migrations, which outlives its transaction because DDL statements commit implicitly.

use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection, PgConnection, SqliteConnection};

use super::sql::number_placeholders;
use super::virtual_database::VirtualConnection;
use super::{Row, Sql, Value, bind_all};

/// Makes the database end the session if the client stops sending statements or reading results.
macro_rules! set_idle_timeouts {
    (postgres, $scope:literal) => {
        concat!(
            "SET ",
            $scope,
            " idle_in_transaction_session_timeout = '5s'; SET ",
            $scope,
            " tcp_user_timeout = '5s'"
        )
    };
    (mysql) => {
        "SET SESSION wait_timeout = 5, net_read_timeout = 5, net_write_timeout = 5"
    };
}

/// Restores MySQL's default timeouts.
macro_rules! reset_idle_timeouts {
    () => {
        "SET SESSION wait_timeout = 28800, net_read_timeout = 30, net_write_timeout = 60"
    };
}

/// Session settings that Hearth's statements rely on, whatever the server's defaults or the URL say.
const MYSQL_SESSION: &str = concat!(
    "SET SESSION autocommit = 1, completion_type = 'NO_CHAIN', foreign_key_checks = 1, unique_checks = 1, \
     sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,PIPES_AS_CONCAT,IGNORE_SPACE', sql_auto_is_null = 0, \
     sql_safe_updates = 0, sql_big_selects = 1, sql_select_limit = 18446744073709551615, \
     default_storage_engine = InnoDB, time_zone = '+00:00', ",
    // Keyset pagination needs keys to be sorted by their full length.
    "max_sort_length = 3072",
    // Hearth enforces its own statement timeouts, except in backups and migrations. MySQL and MariaDB each execute only
    // their own versioned comment.
    " /*!80000 , max_execution_time = 0 */ /*M!100300 , max_statement_time = 0 */",
    // MariaDB's timeouts for idle transactions would take precedence over `wait_timeout`.
    " /*M!100300 , idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0, \
     idle_write_transaction_timeout = 0 */; ",
    "SET NAMES utf8mb4; ",
    // Match PostgreSQL. REPEATABLE READ would take gap locks and return stale data.
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; ",
    reset_idle_timeouts!()
);

/// Session settings for PostgreSQL. The driver sets the client encoding and the time zone.
const POSTGRES_SESSION: &str = concat!(
    "SET default_transaction_isolation = 'read committed'; ",
    // A pipeline's results arrive as text, and the driver only decodes this format.
    "SET bytea_output = 'hex'; ",
    // Acknowledged messages must be durable, so override `synchronous_commit = off` unless the database URL sets it.
    // The value `local` waits for the disk, but not for standbys.
    "SELECT set_config(name, 'local', false) FROM pg_settings \
     WHERE name = 'synchronous_commit' AND setting = 'off' AND source <> 'client'; ",
    "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'; ",
    set_idle_timeouts!(postgres, "SESSION")
);

/// Begins a transaction behind a connection pooler, where settings must be reapplied per transaction. Must not return
/// any rows, because `Epoch::begin_pooled` appends a query and reads the first row.
const POSTGRES_POOLED_BEGIN: &str = concat!(
    "BEGIN ISOLATION LEVEL READ COMMITTED; ",
    "SELECT 1 WHERE CASE WHEN current_setting('synchronous_commit') = 'off' \
     THEN set_config('synchronous_commit', 'local', true) END = ''; ",
    set_idle_timeouts!(postgres, "LOCAL")
);

/// A driver-specific connection.
pub(crate) enum Connection {
    Sqlite(SqliteConnection),
    Postgres {
        connection: PgConnection,
        /// Whether a pooler such as PgBouncer may route each transaction to a different server connection. If so,
        /// settings and prepared statements last only for one transaction.
        has_pooler: bool,
    },
    Mysql(MySqlConnection),
    Virtual(Box<dyn VirtualConnection>),
}

/// The part of a statement's result that the caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fetch {
    Rows,
    Count,
}

/// A statement's result. Only the part selected by [`Fetch`] is populated.
#[derive(Default)]
pub(super) struct QueryOutput {
    pub(super) rows: Vec<Row>,
    /// Number of affected rows.
    pub(super) count: u64,
}

/// Runs a query on any driver. This is a macro because each driver has its own types.
macro_rules! run_query {
    ($query:expr, $args:ident, $connection:ident, $fetch:ident, $row:path) => {{
        let query = bind_all!($query, $args);
        let mut output = QueryOutput::default();
        match $fetch {
            Fetch::Rows => output.rows = query.fetch_all($connection).await?.into_iter().map($row).collect(),
            Fetch::Count => output.count = query.execute($connection).await?.rows_affected(),
        }
        output
    }};
}

impl Connection {
    /// Runs a statement. Behind a pooler, this must be called inside a transaction.
    pub(super) async fn query(
        &mut self,
        sql: Sql,
        args: &[Value<'_>],
        fetch: Fetch,
    ) -> Result<QueryOutput, sqlx::Error> {
        Ok(match self {
            Self::Sqlite(connection) => run_query!(sqlx::query(sql.sqlite()), args, connection, fetch, Row::Sqlite),
            Self::Postgres { connection, has_pooler } => {
                let query = sqlx::query(sql.postgres()).persistent(!*has_pooler);
                run_query!(query, args, connection, fetch, Row::Postgres)
            }
            Self::Mysql(connection) => run_query!(sqlx::query(sql.mysql()), args, connection, fetch, Row::Mysql),
            Self::Virtual(connection) => connection.query(&sql.sqlite().0, args).await?,
        })
    }

    /// Runs a generated statement with `?` placeholders, and returns the number of affected rows.
    pub(crate) async fn execute(&mut self, sql: impl sqlx::SqlSafeStr, args: &[Value<'_>]) -> Result<u64, sqlx::Error> {
        let sql = sql.into_sql_str();
        Ok(match self {
            Self::Sqlite(connection) => bind_all!(sqlx::query(sql), args)
                .execute(connection)
                .await?
                .rows_affected(),
            Self::Postgres { connection, has_pooler } => {
                let query = sqlx::query(AssertSqlSafe(number_placeholders(sql.as_str()))).persistent(!*has_pooler);
                bind_all!(query, args).execute(connection).await?.rows_affected()
            }
            Self::Mysql(connection) => bind_all!(sqlx::query(sql), args)
                .execute(connection)
                .await?
                .rows_affected(),
            Self::Virtual(connection) => connection.query(sql.as_str(), args).await?.count,
        })
    }

    /// Runs semicolon-separated statements that take no parameters.
    pub(super) async fn script(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.execute(sql).await.map(drop),
            Self::Postgres { connection, .. } => connection.execute(sql).await.map(drop),
            Self::Mysql(connection) => connection.execute(sql).await.map(drop),
            Self::Virtual(connection) => connection.query(sql, &[]).await.map(drop),
        }
    }

    /// Runs a script that only some database servers support, ignoring any error that the server reports.
    pub(super) async fn optional_script(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        match self.script(sql).await {
            Err(error) if error.as_database_error().is_some() => Ok(()),
            result => result,
        }
    }

    /// Reads the first row of a query without parameters. The query is not prepared, so it needs no transaction even
    /// behind a pooler.
    pub(super) async fn first_row(&mut self, sql: impl sqlx::SqlSafeStr) -> Result<Option<Row>, sqlx::Error> {
        let sql = sql.into_sql_str();
        Ok(match self {
            Self::Sqlite(connection) => connection.fetch_all(sql).await?.into_iter().next().map(Row::Sqlite),
            Self::Postgres { connection, .. } => connection.fetch_all(sql).await?.into_iter().next().map(Row::Postgres),
            Self::Mysql(connection) => connection.fetch_all(sql).await?.into_iter().next().map(Row::Mysql),
            Self::Virtual(connection) => connection.query(sql.as_str(), &[]).await?.rows.into_iter().next(),
        })
    }

    /// Applies the session settings to a new connection.
    pub(super) async fn configure(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(_) | Self::Virtual(_) | Self::Postgres { has_pooler: true, .. } => Ok(()),
            Self::Postgres { .. } => {
                // JIT compilation takes longer than any of our statements.
                self.optional_script("SET jit = off").await?;
                // Otherwise a statement blocked on a lock keeps its server connection after we disconnect.
                self.optional_script("SET client_connection_check_interval = '500ms'")
                    .await?;
                self.script(POSTGRES_SESSION).await
            }
            Self::Mysql(_) => {
                self.script(MYSQL_SESSION).await?;
                // Galera: make reads see all earlier commits, including those on other members.
                self.optional_script("SET SESSION wsrep_sync_wait = 3").await
            }
        }
    }

    /// Keeps a connection to a standby from writing once that standby is promoted.
    pub(super) async fn make_read_only(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(_) | Self::Virtual(_) | Self::Postgres { has_pooler: true, .. } => Ok(()),
            Self::Postgres { .. } => self.script("SET default_transaction_read_only = on").await,
            Self::Mysql(_) => self.script("SET SESSION TRANSACTION READ ONLY").await,
        }
    }

    /// Returns the script that begins a transaction.
    pub(super) fn begin_script(&self) -> &'static str {
        match self {
            // IMMEDIATE takes the write lock up front. Otherwise the first write could fail.
            Self::Sqlite(_) | Self::Virtual(_) => "BEGIN IMMEDIATE",
            Self::Postgres { has_pooler: true, .. } => POSTGRES_POOLED_BEGIN,
            Self::Postgres { .. } => "BEGIN",
            Self::Mysql(_) => concat!(set_idle_timeouts!(mysql), "; BEGIN"),
        }
    }

    /// Returns the script that begins a transaction with a consistent snapshot.
    pub(super) fn begin_snapshot_script(&self) -> &'static str {
        match self {
            Self::Sqlite(_) | Self::Virtual(_) => "BEGIN",
            Self::Postgres { .. } => concat!(
                "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; ",
                set_idle_timeouts!(postgres, "LOCAL")
            ),
            Self::Mysql(_) => concat!(
                set_idle_timeouts!(mysql),
                "; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT"
            ),
        }
    }

    /// Returns the script that commits a transaction.
    pub(super) fn commit_script(&self) -> &'static str {
        match self {
            Self::Sqlite(_) | Self::Virtual(_) | Self::Postgres { .. } => "COMMIT",
            Self::Mysql(_) => concat!("COMMIT; ", reset_idle_timeouts!()),
        }
    }

    /// Rolls back the transaction. After an error the connection must be discarded: the error may belong to a canceled
    /// statement, in which case the driver has not sent the rollback.
    pub(super) async fn roll_back(&mut self) -> Result<(), sqlx::Error> {
        match self {
            // SQLite reports an error if it has already ended the transaction.
            Self::Sqlite(_) | Self::Virtual(_) => self.optional_script("ROLLBACK").await,
            Self::Postgres { .. } => self.script("ROLLBACK").await,
            Self::Mysql(_) => self.script(concat!("ROLLBACK; ", reset_idle_timeouts!())).await,
        }
    }

    pub(crate) fn has_pooler(&self) -> bool {
        matches!(self, Self::Postgres { has_pooler: true, .. })
    }

    /// Drains the results of canceled statements and checks that the connection is alive.
    pub(super) async fn ping(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.ping().await,
            Self::Postgres { connection, .. } => connection.ping().await,
            Self::Mysql(connection) => connection.ping().await,
            Self::Virtual(connection) => connection.query("SELECT 1", &[]).await.map(drop),
        }
    }

    /// Closes the connection gracefully.
    pub(super) async fn close(self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.close().await,
            Self::Postgres { connection, .. } => connection.close().await,
            Self::Mysql(connection) => connection.close().await,
            Self::Virtual(_) => Ok(()),
        }
    }
}
