//! One connection to any of the three databases. Nothing here has a client-side timeout.
//!
//! **Invariant:** the database server ends a session that holds locks once its client has been silent for five seconds.
//! Otherwise a node that hangs or loses power would block the others. Only backups and full restores get longer.
//!
//! MySQL has no timeout for idle transactions, so beginning one shortens the session's `wait_timeout` and ending it
//! restores the default, without extra round trips. That needs no privileges, and also covers the migration lock, which
//! outlives the implicit commits of DDL.

use sqlx::{Connection as _, Executor as _, MySqlConnection, PgConnection, SqliteConnection};

use super::{Row, Sql, Value, bind_all};

/// Makes the database end the session if the client stops sending statements or reading results.
macro_rules! limit_silence {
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
macro_rules! allow_silence {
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
    // Hearth times statements out itself, except in backups and migrations. Each server runs only its own comment.
    " /*!80000 , max_execution_time = 0 */ /*M!100300 , max_statement_time = 0 */",
    // MariaDB's timeouts for idle transactions would take precedence over `wait_timeout`.
    " /*M!100300 , idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0, \
     idle_write_transaction_timeout = 0 */; ",
    "SET NAMES utf8mb4; ",
    // As in PostgreSQL. REPEATABLE READ would lock gaps and read old data.
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; ",
    allow_silence!()
);

/// The same for PostgreSQL. The driver sets the client encoding and the time zone.
const POSTGRES_SESSION: &str = concat!(
    "SET default_transaction_isolation = 'read committed'; ",
    // Acknowledged means durable, unless the URL itself opts out. `local` leaves replication as it is.
    "SELECT set_config(name, 'local', false) FROM pg_settings \
     WHERE name = 'synchronous_commit' AND setting = 'off' AND source <> 'client'; ",
    "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'; ",
    limit_silence!(postgres, "SESSION")
);

/// Begins a transaction behind a pooler, where settings last no longer than that. It must return no rows.
const POSTGRES_POOLED_BEGIN: &str = concat!(
    "BEGIN ISOLATION LEVEL READ COMMITTED; ",
    "SELECT 1 WHERE CASE WHEN current_setting('synchronous_commit') = 'off' \
     THEN set_config('synchronous_commit', 'local', true) END = ''; ",
    limit_silence!(postgres, "LOCAL")
);

/// A connection of a driver.
pub(crate) enum Connection {
    Sqlite(SqliteConnection),
    Postgres {
        connection: PgConnection,
        /// A pooler, such as PgBouncer, may give each transaction another connection to the database. Then settings
        /// and prepared statements last only for a transaction.
        has_pooler: bool,
    },
    Mysql(MySqlConnection),
}

/// The part of a statement's result that the caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Rows,
    Count,
}

/// Result of a statement. It has only the part that was [`Wanted`].
#[derive(Default)]
pub(super) struct Answer {
    pub(super) rows: Vec<Row>,
    /// Number of affected rows.
    pub(super) count: u64,
}

/// Runs a query of any driver. (It is a macro because each driver has its own types.)
macro_rules! answer {
    ($query:expr, $args:ident, $connection:ident, $wanted:ident, $row:path) => {{
        let (query, mut answer) = (bind_all!($query, $args), Answer::default());
        match $wanted {
            Wanted::Rows => answer.rows = query.fetch_all($connection).await?.into_iter().map($row).collect(),
            Wanted::Count => answer.count = query.execute($connection).await?.rows_affected(),
        }
        answer
    }};
}

impl Connection {
    /// Runs a statement. Behind a pooler, it must be in a transaction.
    pub(super) async fn query(&mut self, sql: Sql, args: &[Value<'_>], wanted: Wanted) -> Result<Answer, sqlx::Error> {
        Ok(match self {
            Self::Sqlite(connection) => answer!(sqlx::query(sql.sqlite()), args, connection, wanted, Row::Sqlite),
            Self::Postgres { connection, has_pooler } => {
                let query = sqlx::query(sql.postgres()).persistent(!*has_pooler);
                answer!(query, args, connection, wanted, Row::Postgres)
            }
            Self::Mysql(connection) => answer!(sqlx::query(sql.mysql()), args, connection, wanted, Row::Mysql),
        })
    }

    /// Runs statements without parameters, separated by semicolons.
    pub(super) async fn script(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.execute(sql).await.map(drop),
            Self::Postgres { connection, .. } => connection.execute(sql).await.map(drop),
            Self::Mysql(connection) => connection.execute(sql).await.map(drop),
        }
    }

    /// Runs a script that only some database servers understand.
    pub(super) async fn optional_script(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        match self.script(sql).await {
            Err(error) if error.as_database_error().is_some() => Ok(()),
            result => result,
        }
    }

    /// Reads the first row of a query without parameters. It is not prepared, so it needs no transaction.
    pub(super) async fn first_row(&mut self, sql: impl sqlx::SqlSafeStr) -> Result<Option<Row>, sqlx::Error> {
        let sql = sql.into_sql_str();
        Ok(match self {
            Self::Sqlite(connection) => connection.fetch_all(sql).await?.into_iter().next().map(Row::Sqlite),
            Self::Postgres { connection, .. } => connection.fetch_all(sql).await?.into_iter().next().map(Row::Postgres),
            Self::Mysql(connection) => connection.fetch_all(sql).await?.into_iter().next().map(Row::Mysql),
        })
    }

    /// Makes the settings of a new connection to a database server.
    pub(super) async fn configure(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(_) | Self::Postgres { has_pooler: true, .. } => Ok(()),
            Self::Postgres { .. } => {
                // Compiling takes longer than any of our statements.
                self.optional_script("SET jit = off").await?;
                // Otherwise a statement that waits for a lock keeps its connection after we have closed it.
                self.optional_script("SET client_connection_check_interval = '500ms'")
                    .await?;
                self.script(POSTGRES_SESSION).await
            }
            Self::Mysql(_) => {
                self.script(MYSQL_SESSION).await?;
                // Galera: a read sees all that was committed before it, also on other members.
                self.optional_script("SET SESSION wsrep_sync_wait = 3").await
            }
        }
    }

    /// Keeps a connection to a standby from writing once that standby is promoted.
    pub(super) async fn make_read_only(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(_) | Self::Postgres { has_pooler: true, .. } => Ok(()),
            Self::Postgres { .. } => self.script("SET default_transaction_read_only = on").await,
            Self::Mysql(_) => self.script("SET SESSION TRANSACTION READ ONLY").await,
        }
    }

    /// The script that starts a transaction.
    pub(super) fn begin_script(&self) -> &'static str {
        match self {
            // IMMEDIATE waits for the write lock now; otherwise the first write could fail.
            Self::Sqlite(_) => "BEGIN IMMEDIATE",
            Self::Postgres { has_pooler: true, .. } => POSTGRES_POOLED_BEGIN,
            Self::Postgres { .. } => "BEGIN",
            Self::Mysql(_) => concat!(limit_silence!(mysql), "; BEGIN"),
        }
    }

    /// The script that starts a transaction which reads a consistent snapshot.
    pub(super) fn begin_snapshot_script(&self) -> &'static str {
        match self {
            Self::Sqlite(_) => "BEGIN",
            Self::Postgres { .. } => concat!(
                "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; ",
                limit_silence!(postgres, "LOCAL")
            ),
            Self::Mysql(_) => concat!(
                limit_silence!(mysql),
                "; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT"
            ),
        }
    }

    /// The script that commits a transaction.
    pub(super) fn commit_script(&self) -> &'static str {
        match self {
            Self::Sqlite(_) | Self::Postgres { .. } => "COMMIT",
            Self::Mysql(_) => concat!("COMMIT; ", allow_silence!()),
        }
    }

    /// Rolls back the transaction. After an error the connection must be discarded: the error may belong to a cancelled
    /// statement, in which case the driver has not sent the rollback.
    pub(super) async fn roll_back(&mut self) -> Result<(), sqlx::Error> {
        match self {
            // SQLite reports an error if the transaction has ended by itself.
            Self::Sqlite(_) => self.optional_script("ROLLBACK").await,
            Self::Postgres { .. } => self.script("ROLLBACK").await,
            Self::Mysql(_) => self.script(concat!("ROLLBACK; ", allow_silence!())).await,
        }
    }

    pub(crate) fn has_pooler(&self) -> bool {
        matches!(self, Self::Postgres { has_pooler: true, .. })
    }

    /// Waits for the results of cancelled statements, and tests the connection.
    pub(super) async fn ping(&mut self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.ping().await,
            Self::Postgres { connection, .. } => connection.ping().await,
            Self::Mysql(connection) => connection.ping().await,
        }
    }

    /// Ends the connection in order.
    pub(super) async fn close(self) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => connection.close().await,
            Self::Postgres { connection, .. } => connection.close().await,
            Self::Mysql(connection) => connection.close().await,
        }
    }
}
