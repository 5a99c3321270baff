//! A database session that stays open, for tests that hold or observe locks.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection, PgConnection};

/// A connection to a database server. Dropping it releases its locks.
pub enum Session {
    /// PostgreSQL.
    Postgres(PgConnection),
    /// MariaDB or MySQL.
    Mysql(MySqlConnection),
}

impl Session {
    /// Connects to a `postgres://` or `mysql://` URL.
    pub async fn connect(url: &str) -> Result<Self> {
        if url.starts_with("postgres") {
            return Ok(Self::Postgres(PgConnection::connect(url).await?));
        }
        Ok(Self::Mysql(MySqlConnection::connect(url).await?))
    }

    /// Runs semicolon-separated statements and returns the number of result rows.
    pub async fn run(&mut self, sql: &str) -> Result<usize> {
        let sql = AssertSqlSafe(sql.to_owned());
        Ok(match self {
            Self::Postgres(connection) => connection.fetch_all(sql).await?.len(),
            Self::Mysql(connection) => connection.fetch_all(sql).await?.len(),
        })
    }

    /// Waits until a query returns a row. Fails after a minute.
    pub async fn wait_for_row(&mut self, sql: &str) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.run(sql).await? == 0 {
            ensure!(Instant::now() < deadline, "timed out waiting for a row from {sql}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}
