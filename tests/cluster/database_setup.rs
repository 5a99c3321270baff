//! Database servers that are reached without TLS, through a pooler, or with unsuitable session defaults.

use anyhow::{Context as _, Result, ensure};
use storage::{ForeignDatabase, Options, Storage};
use testkit::databases::{Server, start_pgbouncer};
use tests::support::ports;

use crate::fleet::Fleet;

/// A restart empties the cache of `caching_sha2_password`, and so does `FLUSH PRIVILEGES`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_login_without_tls_does_not_depend_on_password_cache() -> Result<()> {
    let port = ports::reserve()?;
    let mut database = Server::start_mysql_on_port(port)?;
    database.query("CREATE DATABASE chat; CREATE USER hearth IDENTIFIED BY 'secret'; GRANT ALL ON chat.* TO hearth")?;
    let url = format!("mysql://hearth:secret@127.0.0.1:{port}/chat?ssl-mode=DISABLED");
    let mut fleet = Fleet::prepare_on(&url, 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["juliet"])?;

    database.kill()?;
    database.restart()?;
    fleet.go_online_with_retries(1, "juliet").await?;
    fleet.kill(1);

    database.query("FLUSH PRIVILEGES")?;
    let backend = ForeignDatabase::new(&url, "").expect("the URL is valid");
    backend.rows("SELECT 1", "", 2).await.expect("the SQL backend logs in");

    // Over a Unix socket the driver cannot fill the cache, so a warm cache must not hide the problem.
    let is_mariadb = database.query("SELECT VERSION()")?.contains("MariaDB");
    let root_url = database.url();
    let (_, socket) = root_url.split_once('?').context("URL has no socket parameter")?;
    for cache in ["warm", "cold"] {
        match Storage::inspect(&Options::new(format!("{url}&{socket}"))).await {
            Ok(_) => ensure!(is_mariadb, "accepted with a {cache} cache"),
            Err(error) => ensure!(
                !is_mariadb && error.to_string().contains("127.0.0.1"),
                "{cache}: {error}"
            ),
        }
        database.query("FLUSH PRIVILEGES")?;
    }
    Storage::inspect(&Options::new(format!("mysql://hearth:secret@localhost/chat?{socket}"))).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_defaults_are_overridden_with_and_without_pooler() -> Result<()> {
    let direct = ports::reserve()?;
    let pooled = ports::reserve()?;
    let database = Server::start_on_port(direct)?;
    database.query(
        "ALTER DATABASE postgres SET default_transaction_isolation = serializable; \
         ALTER DATABASE postgres SET synchronous_commit = off; \
         CREATE USER hearth; ALTER DATABASE postgres OWNER TO hearth",
    )?;
    let _pooler = start_pgbouncer(pooled, direct, "transaction")?;

    for (port, name) in [(direct, "romeo"), (pooled, "juliet")] {
        let mut fleet = Fleet::prepare_on(&format!("postgres://hearth@127.0.0.1:{port}/postgres"), 1)?;
        fleet.set(1, "HEARTH_SECRET_KEY", &"5a".repeat(32))?;
        fleet.start_all()?;
        database.query(
            "ALTER TABLE accounts ADD CHECK (current_setting('transaction_isolation') = 'read committed' \
             AND current_setting('synchronous_commit') <> 'off' \
             AND current_setting('idle_in_transaction_session_timeout') <> '0') NOT VALID",
        )?;
        fleet.add_accounts(&[name])?;
        fleet.go_online(1, name).await?;
        ensure!(crate::failover::has_logged(&fleet, 1, "fsync"), "no durability warning");
        fleet.finish()?;
    }
    Ok(())
}
