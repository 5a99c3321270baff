//! A configuration file, database, backup and script from 0.1.0 keep working, with deprecation notices.

use std::fs;

use anyhow::{Result, ensure};
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::tools;

use super::{BACKUP, home, load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_deployment_of_0_1_0_works_with_notices() -> Result<()> {
    check_saved_database(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_deployment_of_0_1_0_works_with_notices() -> Result<()> {
    check_saved_database(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_deployment_of_0_1_0_works_with_notices() -> Result<()> {
    check_saved_database(Kind::Mysql).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_backup_of_0_1_0_works_with_notices() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let backup = tools::source("upgrade/databases/0.1.0").join(BACKUP);
    home(&database)?.hearth(&["restore", &backup.to_string_lossy()], "")?;
    check_deployment(&database).await
}

async fn check_saved_database(kind: Kind) -> Result<()> {
    let database = load(kind, &tools::source("upgrade/databases/0.1.0")).await?;
    check_deployment(&database).await
}

async fn check_deployment(database: &TestDatabase) -> Result<()> {
    let files = tools::source("upgrade/0.1.0");
    database
        .execute(&fs::read_to_string(files.join("properties.sql"))?)
        .await?;
    let server = home(database)?
        .with("HEARTH_CONFIG", &files.join("hearth.toml").to_string_lossy())
        .with("HEARTH_NODE_NAME", "chat1")
        .with("HEARTH_PROXY65__LISTEN", "127.0.0.1:0")
        .with("HEARTH_PROPERTIES__TRACE__KEEP_DAYS", "5")
        .start()?;

    let output = server.home().run_script(&files.join("script.sh"))?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{stdout}{stderr}");
    ensure!(!stdout.contains("is deprecated"), "{stdout}");
    ensure!(stdout.contains("strip_domains=corp.example"), "{stdout}");
    for name in [
        "archive.retention_days",
        "auth-backend",
        "sync_interval_secs",
        "pubsub subscribers",
        "certificate acme disable",
        "--sort",
        "--cluster-node-id",
    ] {
        ensure!(stderr.contains(&format!("use `{name}` instead")), "{name}: {stderr}");
    }

    for (command, present, absent) in [
        ("source", "cut_domains", "strip_domains"),
        ("auth-backend", "strip_domains", "cut_domains"),
    ] {
        let list = server.home().hearth(&[command, "list", "--json"], "")?;
        let details = server
            .home()
            .hearth(&[command, "show", "capulet.example", "http", "--json"], "")?;
        for json in [list, details] {
            ensure!(json.contains(present) && !json.contains(absent), "{command}: {json}");
        }
    }

    // The script encrypted this property, which has audit entries under both of its names.
    let audit = server
        .home()
        .hearth(&["audit", "--target", "files.keep_days", "--json"], "")?;
    ensure!(!audit.contains("\"36500\"") && !audit.contains("\"77\""), "{audit}");

    let (stopped, _) = server.stop()?;
    let log = fs::read_to_string(stopped.log_file())?;
    for name in [
        "cluster.node_id",
        "registration.new_account_days",
        "HEARTH_PROPERTIES__TRACE__RETENTION_DAYS",
    ] {
        ensure!(log.contains(&format!("use `{name}` instead")), "{name}: {log}");
    }
    Ok(())
}
