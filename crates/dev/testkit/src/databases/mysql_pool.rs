//! A pool of migrated MariaDB or MySQL databases, shared by all test processes that use one server.
//!
//! **Invariant:** a test never sees rows, schema changes or connections of another test.
//!
//! 1. Each database in the pool is called a *slot*. A process leases a slot by taking a named lock on a connection that
//!    stays open until the process exits. Releasing the lock earlier would let a background task of a finished test
//!    reconnect and write.
//! 2. The next process to lease the slot kills leftover connections and compares the slot's schema with that of the
//!    *template*, a freshly migrated database that no test uses.
//! 3. If the schemas match, the process restores the template's rows. Otherwise it rebuilds the slot.

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection, Row as _};
use storage::{Options, Storage};

use super::fresh::{kill_mysql_connections, url_with_database};

const SLOTS: usize = 64;

/// Leases a clean database until this process exits, and returns its URL, or `None` if the pool is exhausted.
pub(super) async fn lease(server: &str, template: &str) -> Result<Option<String>> {
    let mut connection = MySqlConnection::connect(server).await?;
    ensure_template(&mut connection, server, template).await?;

    for number in 0..SLOTS {
        let slot = format!("{template}_{number}");
        if lock(&mut connection, &slot, 0).await? {
            reset(&mut connection, server, template, &slot).await?;
            std::mem::forget(connection);
            return url_with_database(server, &slot).map(Some);
        }
    }
    Ok(None)
}

async fn ensure_template(connection: &mut MySqlConnection, server: &str, template: &str) -> Result<()> {
    ensure!(
        lock(connection, template, 120).await?,
        "another process is stuck creating {template}"
    );
    // An empty marker database signals that the template is complete. A slot cannot serve as the marker, because it
    // disappears while being rebuilt.
    if query_strings(connection, format!("SHOW DATABASES LIKE '{template}_ready'"))
        .await?
        .is_empty()
    {
        rebuild(connection, server, template).await?;
        run(connection, format!("CREATE DATABASE {template}_ready")).await?;
    }
    run(connection, format!("DO RELEASE_LOCK('{template}')")).await
}

async fn reset(connection: &mut MySqlConnection, server: &str, template: &str, slot: &str) -> Result<()> {
    kill_mysql_connections(connection, slot).await?;
    let expected = schema(connection, template).await?;
    if schema(connection, slot).await? != expected {
        return rebuild(connection, server, slot).await;
    }

    let mut script = "SET foreign_key_checks = 0; BEGIN;".to_owned();
    for table in query_strings(connection, format!("SHOW TABLES FROM {template}")).await? {
        write!(
            script,
            "DELETE FROM {slot}.{table}; INSERT INTO {slot}.{table} SELECT * FROM {template}.{table};"
        )?;
    }
    script += "COMMIT";
    let auto_increment_columns = expected.iter().filter(|line| line.ends_with("auto_increment"));
    for table in auto_increment_columns.filter_map(|line| line.split(' ').next()) {
        write!(script, "; ALTER TABLE {slot}.{table} AUTO_INCREMENT = 1")?;
    }
    run(connection, script).await
}

/// Describes a schema as one line per column, index column and trigger, each prefixed with its table name.
async fn schema(connection: &mut MySqlConnection, database: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', table_name, column_name, column_type, is_nullable, extra) \
         FROM information_schema.columns WHERE table_schema = '{database}'; \
         SELECT CONCAT_WS(' ', table_name, index_name, column_name) \
         FROM information_schema.statistics WHERE table_schema = '{database}'; \
         SELECT CONCAT_WS(' ', event_object_table, trigger_name) \
         FROM information_schema.triggers WHERE event_object_schema = '{database}'"
    );
    let mut lines = query_strings(connection, sql).await?;
    lines.sort();
    Ok(lines)
}

async fn rebuild(connection: &mut MySqlConnection, server: &str, database: &str) -> Result<()> {
    run(
        connection,
        format!("DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database}"),
    )
    .await?;
    Ok(Storage::migrate(&Options::new(url_with_database(server, database)?)).await?)
}

async fn lock(connection: &mut MySqlConnection, name: &str, timeout_secs: u32) -> Result<bool> {
    Ok(query_strings(connection, format!("SELECT GET_LOCK('{name}', {timeout_secs})")).await? == ["1"])
}

/// Runs a query and returns the first column of every row.
async fn query_strings(connection: &mut MySqlConnection, sql: String) -> Result<Vec<String>> {
    let rows = connection.fetch_all(AssertSqlSafe(sql)).await?;
    rows.iter().map(|row| Ok(row.try_get_unchecked(0)?)).collect()
}

async fn run(connection: &mut MySqlConnection, sql: String) -> Result<()> {
    connection.execute(AssertSqlSafe(sql)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::{Durability, Kind, Server};

    #[tokio::test]
    #[ignore = "needs a database server"]
    async fn reset_undoes_previous_holders_changes() -> Result<()> {
        let server = Server::start(Kind::Mysql, Durability::Relaxed)?;
        let url = server.url();
        assert_ne!(lease(&url, "pool").await?, lease(&url, "pool").await?);
        let observe =
            || server.query("USE pool_0; SELECT * FROM counters; SHOW CREATE TABLE hosts; SHOW TRIGGERS; SHOW TABLES");
        let clean = observe()?;

        let mut connection = MySqlConnection::connect(&url).await?;
        for change in [
            "UPDATE counters SET value = 7",
            "INSERT IGNORE INTO hosts () VALUES ()",
            "ALTER TABLE hosts ADD COLUMN mood bigint",
            "CREATE INDEX extra ON hosts (id)",
            "CREATE TRIGGER extra BEFORE INSERT ON hosts FOR EACH ROW SET @x = 1",
            "DROP TABLE schema_checksums",
        ] {
            server.query(&format!("USE pool_0; {change}"))?;
            assert_ne!(observe()?, clean, "{change}");
            reset(&mut connection, &url, "pool", "pool_0").await?;
            assert_eq!(observe()?, clean, "{change}");
        }

        // Leasing a slot while others are being rebuilt must not rebuild the template.
        server.query("DROP DATABASE pool_0; DROP DATABASE pool_1; CREATE TABLE pool.witness (id int)")?;
        lease(&url, "pool").await?;
        server.query("SELECT * FROM pool.witness")?;
        Ok(())
    }
}
