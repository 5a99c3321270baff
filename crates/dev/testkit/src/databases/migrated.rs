//! Databases that already have the current schema, so that a test does not pay for a hundred `CREATE TABLE`s.
//!
//! SQLite and PostgreSQL copy a template. MySQL cannot, so it uses a [pool](super::mysql_pool). Tests of the migrations
//! themselves use [`fresh()`].

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use storage::{Options, Storage};

use super::fresh::{create, execute, server_url, url_with_database};
use super::{Kind, Session, TestDatabase, fresh, mysql_pool};

/// Returns a database that contains exactly what the migrations create.
pub async fn migrated(kind: Kind) -> Result<TestDatabase> {
    match kind {
        Kind::Sqlite => {
            let database = fresh(kind).await?;
            copy_sqlite_template(Path::new(database.url().trim_start_matches("sqlite:"))).await?;
            Ok(database)
        }
        Kind::Postgres => {
            let template = Box::pin(postgres_template()).await?;
            create(kind, &format!("TEMPLATE {template}")).await
        }
        Kind::Mysql => {
            if let Some(url) = Box::pin(mysql_pool::lease(&server_url(kind)?, &template_name("mysql")?)).await? {
                return Ok(TestDatabase::leased(kind, url));
            }
            let database = fresh(kind).await?;
            Storage::migrate(&Options::new(database.url())).await?;
            Ok(database)
        }
    }
}

/// Creates a migrated SQLite database at `path`, unless the file exists.
pub async fn copy_sqlite_template(path: &Path) -> Result<()> {
    if !path.exists() {
        fs::create_dir_all(path.parent().context("the path has no directory")?)?;
        fs::copy(sqlite_template().await?, path)?;
    }
    Ok(())
}

/// Returns the path of the SQLite template, which is cached next to the test executable until the next rebuild.
/// Creation races are harmless, because each process atomically publishes an identical file.
async fn sqlite_template() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let built_at = executable.metadata()?.modified()?;
    let template = executable.with_extension("db");
    let created_at = fs::File::open(&template).and_then(|file| file.metadata()?.modified());
    if created_at.is_ok_and(|created_at| created_at > built_at) {
        return Ok(template);
    }

    let directory = tempfile::tempdir_in(template.parent().context("the executable has no directory")?)?;
    let file = directory.path().join("template.db");
    let url = format!("sqlite:{}", file.display());
    Storage::migrate(&Options::new(&url)).await?;
    execute(Kind::Sqlite, &url, "PRAGMA wal_checkpoint(TRUNCATE)".to_owned()).await?;
    fs::rename(file, &template)?;
    Ok(template)
}

async fn postgres_template() -> Result<String> {
    let server = server_url(Kind::Postgres)?;
    let template = template_name("postgres")?;
    let mut session = Session::connect(&server).await?;
    session
        .run(&format!("SELECT pg_advisory_lock(hashtext('{template}'))"))
        .await?;

    // Connections are disallowed last, which marks the template as complete.
    let complete = format!("SELECT 1 FROM pg_database WHERE datname = '{template}' AND NOT datallowconn");
    if session.run(&complete).await? == 0 {
        session.run(&format!("DROP DATABASE IF EXISTS {template}")).await?;
        session.run(&format!("CREATE DATABASE {template}")).await?;
        Storage::migrate(&Options::new(url_with_database(&server, &template)?)).await?;
        session
            .run(&format!("ALTER DATABASE {template} ALLOW_CONNECTIONS false"))
            .await?;
    }
    Ok(template)
}

/// Derives the template name from a hash of the migrations, so that a stale template is never used.
fn template_name(dialect: &str) -> Result<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../migrations")
        .join(dialect);
    let mut scripts = Vec::new();
    for entry in fs::read_dir(directory)? {
        scripts.push(fs::read(entry?.path())?);
    }
    scripts.sort();

    let mut hasher = DefaultHasher::new();
    scripts.hash(&mut hasher);
    Ok(format!("hearth_template_{:016x}", hasher.finish()))
}
