//! Checks that populated databases from earlier versions still work.
//!
//! Each directory in `databases/` is named after the version that created it, and holds one database of each kind plus
//! a backup. Never modify these files. To add a set for a new release, run this with the release's binary:
//!
//! `HEARTH_SAVE_DATABASES=0.2.0 cargo xtask test todays_contents`
//!
//! See `cluster/rolling.rs` for rolling upgrades of a live cluster.

mod contents;
mod deprecated_names;
mod mixed_versions;
mod search_indexes;
mod wrong_key;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::process::Home;
use tests::support::{child, tools};

/// The encryption key used by the saved databases.
const SECRET_KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const BACKUP: &str = "backup.tar.gz";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_sqlite_databases_keep_their_contents() -> Result<()> {
    open_saved(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_postgres_databases_keep_their_contents() -> Result<()> {
    open_saved(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_mysql_databases_keep_their_contents() -> Result<()> {
    open_saved(Kind::Mysql).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_backups_can_be_restored() -> Result<()> {
    for saved in saved_versions()? {
        let database = databases::fresh(Kind::Postgres).await?;
        let home = home(&database)?;
        home.hearth(&["restore", &saved.join(BACKUP).to_string_lossy()], "")?;
        let result = contents::check(&home.start()?).await;
        result.with_context(|| saved.display().to_string())?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_accounts_and_rooms_can_be_restored_from_old_backups() -> Result<()> {
    for saved in saved_versions()? {
        let database = databases::fresh(Kind::Sqlite).await?;
        let directory = tempfile::tempdir()?;
        fs::copy(
            saved.join(BACKUP),
            directory.path().join("hearth-20260101-020000.tar.gz"),
        )?;
        let home = home(&database)?
            .with(
                "HEARTH_PROPERTIES__BACKUP__DIRECTORY",
                &directory.path().to_string_lossy(),
            )
            .with("HEARTH_PROPERTIES__ARCHIVE__RETENTION_DAYS", "0")
            .with("HEARTH_PROPERTIES__MUC__ARCHIVE_DAYS", "0");
        let result = contents::restore_individually(&home.start()?).await;
        result.with_context(|| saved.display().to_string())?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pre_upgrade_backup_replaces_upgraded_database() -> Result<()> {
    let backup = tools::source("upgrade/databases/0.1.0-dev").join(BACKUP);
    for kind in Kind::ALL {
        let database = databases::fresh(kind).await?;
        let home = home(&database)?.with_database()?;
        home.hearth(&["restore", &backup.to_string_lossy()], "")?;
        contents::check(&home.start()?).await.context(kind)?;
    }
    Ok(())
}

#[tokio::test]
async fn newer_schema_is_fatal_and_names_required_version() -> Result<()> {
    let database = databases::fresh(Kind::Sqlite).await?;
    let home = home(&database)?.with_database()?;
    let upgrade = "INSERT INTO schema_versions VALUES (900, 0); \
                   INSERT INTO schema_checksums VALUES (900, 'a', 900, '77.0.0')";
    database.execute(upgrade).await?;
    let rejection = format!(
        "{:#}",
        home.hearth(&["run"], "")
            .err()
            .context("the server started unexpectedly")?
    );
    // This exit status stops systemd from restarting the service.
    ensure!(rejection.contains("exit status: 2"), "{rejection}");
    ensure!(rejection.contains("Run Hearth 77.0.0 or newer"), "{rejection}");
    Ok(())
}

/// Keeps `contents::populate` working for the next release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn todays_contents_survive_restart() -> Result<()> {
    let version = std::env::var_os("HEARTH_SAVE_DATABASES");
    let kinds = if version.is_some() {
        &Kind::ALL[..]
    } else {
        &[Kind::Sqlite]
    };
    for &kind in kinds {
        let database = databases::fresh(kind).await?;
        let server = home(&database)?.start()?;
        contents::populate(&server).await?;
        let (home, _) = server.stop()?;
        if let Some(version) = &version {
            save(
                kind,
                &database,
                &home,
                &tools::source("upgrade/databases").join(version),
            )?;
        }
        contents::check(&home.start()?).await?;
    }
    Ok(())
}

async fn open_saved(kind: Kind) -> Result<()> {
    for saved in saved_versions()? {
        let database = load(kind, &saved).await?;
        let home = home(&database)?;
        let result = contents::check(&home.start()?).await;
        result.with_context(|| saved.display().to_string())?;
    }
    Ok(())
}

/// Creates a test database from a version's saved files.
async fn load(kind: Kind, saved: &Path) -> Result<TestDatabase> {
    let database = databases::fresh(kind).await?;
    let file = saved.join(file_name(kind));
    if kind == Kind::Sqlite {
        let copy = sqlite_path(&database)?;
        fs::create_dir_all(copy.parent().context("database path has no parent")?)?;
        fs::copy(file, copy)?;
    } else {
        database.execute(&fs::read_to_string(file)?).await?;
    }
    Ok(database)
}

fn saved_versions() -> Result<Vec<PathBuf>> {
    let directories = fs::read_dir(tools::source("upgrade/databases"))?;
    let directories = directories
        .map(|directory| Ok(directory?.path()))
        .collect::<Result<Vec<_>>>()?;
    ensure!(!directories.is_empty(), "no saved databases found");
    Ok(directories)
}

fn home(database: &TestDatabase) -> Result<Home> {
    let home = Home::new()?.with("HEARTH_DATABASE__URL", database.url());
    Ok(home.with("HEARTH_SECRET_KEY", SECRET_KEY))
}

fn file_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Sqlite => "sqlite.db",
        Kind::Postgres => "postgres.sql",
        Kind::Mysql => "mysql.sql",
    }
}

fn sqlite_path(database: &TestDatabase) -> Result<&Path> {
    database
        .url()
        .strip_prefix("sqlite:")
        .map(Path::new)
        .context("not a SQLite URL")
}

/// Saves a stopped server's database using the database's native tools.
fn save(kind: Kind, database: &TestDatabase, home: &Home, directory: &Path) -> Result<()> {
    let file = directory.join(file_name(kind));
    ensure!(
        !file.exists(),
        "{} already exists and must not be overwritten",
        file.display()
    );
    fs::create_dir_all(directory)?;
    let (prefix, dump) = match kind {
        Kind::Sqlite => {
            fs::copy(sqlite_path(database)?, file)?;
            home.hearth(&["backup", &directory.join(BACKUP).to_string_lossy()], "")?;
            return Ok(());
        }
        Kind::Postgres => {
            let arguments = ["--inserts", "--no-owner", "--no-privileges", database.url()];
            (
                "",
                child::run(
                    Command::new(testenv::Prerequisite::Postgres.program("pg_dump")?).args(arguments),
                    "",
                )?,
            )
        }
        Kind::Mysql => {
            let (name, socket) = database
                .url()
                .split_once("?socket=")
                .context("database URL has no socket")?;
            let name = name.rsplit('/').next().context("database URL has no name")?;
            let arguments = ["--compact", "--hex-blob", "--user=root", "--socket", socket, name];
            let dump = child::run(
                Command::new(testenv::Prerequisite::MariaDb.program("mariadb-dump")?).args(arguments),
                "",
            )?;
            ("SET foreign_key_checks = 0;\n", dump)
        }
    };
    // Strip comments and client meta-commands.
    let is_sql = |line: &&str| !line.is_empty() && !["--", "\\", "/*"].iter().any(|prefix| line.starts_with(prefix));
    let statements: String = dump.lines().filter(is_sql).flat_map(|line| [line, "\n"]).collect();
    Ok(fs::write(file, format!("{prefix}{statements}"))?)
}
