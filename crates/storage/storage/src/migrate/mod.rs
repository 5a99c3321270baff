//! Schema migrations. They run at startup, one process at a time.
//!
//! Migrations are numbered files that are compiled into the program (`list`). One that has landed is never edited. During
//! a rolling upgrade, two versions of the program use the tables at the same time, so changes are split (expand → move →
//! contract). The database records the oldest program that can use it (`schema`).
//!
//! 0.1.0 must not share a database with this version. If it runs first, its heartbeat stops our start. If it starts
//! second, its own schema check rejects migration 28. If both start at once, that migration's constraint on the server
//! registry lets only one of them proceed.

mod error;
mod list;
mod schema;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::TryStreamExt as _;
use jiff::Timestamp;
use tracing::{info, warn};

pub use self::error::SchemaError;
use self::list::{MIGRATIONS, Migration, newest, until};
use self::schema::Schema;
use crate::db::{Access, Db, LongTransaction, Sql, args, timed};
use crate::{DatabaseKind, Options, StorageError};

/// Timeout for another process to finish its migration, in seconds. The own migration may take any time.
const LOCK_TIMEOUT_SECS: u64 = 120;
/// First and longest pause before a migration tries again to lock a table.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Number of the advisory lock: "hearth" in ASCII, so that no other program uses it in the same database.
const POSTGRES_LOCK: i64 = 0x6865_6172_7468;
/// Time since its last heartbeat after which a server counts as stopped, in milliseconds. Servers send one every two
/// seconds.
const STOPPED_AFTER_MILLIS: i64 = 10_000;

/// Version of a database's tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The version of the tables; 0 if there are none.
    pub found: i64,
    /// The newest version that this program has. The next start migrates to it.
    pub known: i64,
    /// The database's error message if its tables cannot be written.
    pub write_error: Option<String>,
}

/// An applied migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The migration's number.
    pub version: i64,
    /// Short description.
    pub name: &'static str,
    /// Time at which it was applied.
    pub at: Timestamp,
}

/// Applies the missing migrations. Fails with a [`SchemaError`] if the tables do not fit this program.
pub(crate) async fn run(db: &Db, now: Timestamp) -> Result<(), StorageError> {
    apply(db, MIGRATIONS, now).await
}

/// Applies the missing migrations up to this version, for a restore of older tables.
pub(crate) async fn run_until(db: &Db, version: i64, now: Timestamp) -> Result<(), StorageError> {
    apply(db, until(MIGRATIONS, version), now).await
}

/// The newest schema version that this program knows.
pub(crate) fn newest_version() -> i64 {
    newest(MIGRATIONS)
}

/// Whether tables of the version `found` take rows of an older `version`.
pub(crate) fn takes_rows_of(found: i64, version: i64) -> bool {
    let mut applied = until(MIGRATIONS, found).iter();
    found <= newest_version() && applied.all(|migration| migration.needs.oldest_backup <= version)
}

/// The backfill sections of the migrations after `version` up to `found`. Rows that are restored into newer tables have
/// missed them.
pub(crate) fn backfills(kind: DatabaseKind, version: i64, found: i64) -> Vec<&'static str> {
    let missed = until(MIGRATIONS, found)
        .iter()
        .filter(|migration| migration.version > version);
    missed
        .filter_map(|migration| Some(migration.sql(kind).split_once("\n-- Backfill\n")?.1))
        .collect()
}

/// Reads the version and tests for write access. Changes nothing. Fails like [`run`] if the tables do not fit.
pub(crate) async fn inspect(db: &Db) -> Result<Inspection, StorageError> {
    inspect_for(db, MIGRATIONS).await
}

async fn inspect_for(db: &Db, migrations: &[Migration]) -> Result<Inspection, StorageError> {
    // Fails on a standby, and for a user with read access only.
    const WRITE_NOTHING: &str = "UPDATE schema_versions SET applied_at = applied_at WHERE 1 = 0";
    let mut tx = LongTransaction::on_pool(db, Access::Read).await?;
    let schema = Schema::read(&mut tx, db.kind()).await?;
    tx.commit().await?;
    schema.check(migrations).await?;
    let write_error = match schema.version {
        0 => None,
        _ => db.execute(WRITE_NOTHING, args![]).await.err(),
    };
    Ok(Inspection {
        found: schema.version,
        known: newest(migrations),
        write_error: write_error.map(|error| error.to_string()),
    })
}

/// Reads the applied migrations in order.
pub(crate) async fn applied(db: &Db) -> Result<Vec<Applied>, StorageError> {
    const ALL: &str = "SELECT version, applied_at FROM schema_versions ORDER BY version";
    let rows = db.rows(ALL, args![]).await?;
    rows.iter()
        .map(|row| {
            let version = row.int(0)?;
            let known = MIGRATIONS.iter().find(|migration| migration.version == version);
            Ok(Applied {
                version,
                name: known.map_or("unknown, from a newer version", |migration| migration.name),
                at: row.time(1)?,
            })
        })
        .collect()
}

/// Creates an empty database in memory with the tables of this version. All kinds of database have the same tables and
/// columns, so this one describes them all.
pub(crate) async fn empty(version: i64) -> Result<Db, StorageError> {
    in_memory(until(MIGRATIONS, version)).await
}

async fn in_memory(migrations: &[Migration]) -> Result<Db, StorageError> {
    let db = Db::connect(&Options::new("sqlite::memory:")).await?;
    let mut tx = LongTransaction::on_pool(&db, Access::Write).await?;
    for migration in migrations {
        tx.execute_script(migration.sqlite).await?;
    }
    tx.commit().await?;
    Ok(db)
}

/// The name of a server that uses the database, or did so a few seconds ago.
pub(crate) async fn running_server(db: &Db) -> Result<Option<String>, StorageError> {
    const RUNNING: Sql = timed!("SELECT name FROM cluster_node WHERE heartbeat_at > " now " - ? ORDER BY id LIMIT 1");
    // Only one server can use SQLite, and it locks its data directory.
    if db.kind() == DatabaseKind::Sqlite {
        return Ok(None);
    }
    let row = db.row(RUNNING, args![STOPPED_AFTER_MILLIS]).await?;
    row.map(|row| row.text(0)).transpose()
}

/// Keeps other processes from starting a server on the database until the transaction ends; with MySQL, until its
/// connection ends. Each start looks for missing migrations first, and waits for this lock.
pub(crate) async fn exclude_starts(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<(), StorageError> {
    let lock = match kind {
        // A transaction that writes excludes all other writers.
        DatabaseKind::Sqlite => return Ok(()),
        // A lock that ends with the transaction also works through connection poolers.
        DatabaseKind::Postgres => format!("SELECT COUNT(*) FROM pg_advisory_xact_lock({POSTGRES_LOCK})"),
        // MySQL limits lock names to 64 characters.
        DatabaseKind::Mysql => {
            format!(
                "SELECT COALESCE(GET_LOCK(LEFT(CONCAT('hearth.migrate.', DATABASE()), 64), {LOCK_TIMEOUT_SECS}), 0)"
            )
        }
    };
    match tokio::time::timeout(Duration::from_secs(LOCK_TIMEOUT_SECS), tx.number(lock)).await {
        Ok(Ok(1)) => Ok(()),
        Ok(Err(error)) => Err(error),
        _ => Err(StorageError::timed_out(
            "another process has been migrating or restoring the database for two minutes",
        )),
    }
}

/// Tries until it gets the locks of the tables. A backup may read one for an hour, and the queries of running servers
/// queue behind a migration that waits for it. So each attempt waits only briefly.
async fn apply(db: &Db, migrations: &[Migration], now: Timestamp) -> Result<(), StorageError> {
    let mut pause = FIRST_PAUSE;
    loop {
        match try_apply(db, migrations, now).await {
            Err(error) if error.is_lock_timeout() || error.is_collision() => {
                warn!(%error, ?pause, "a migration needs a table that is in use, perhaps by a backup; retrying");
            }
            result => return result,
        }
        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Runs in one transaction. MySQL has none for schema changes: there, all statements can run again after an interrupted
/// migration.
async fn try_apply(db: &Db, migrations: &[Migration], now: Timestamp) -> Result<(), StorageError> {
    let mut tx = LongTransaction::on_pool(db, Access::Write).await?;
    exclude_starts(&mut tx, db.kind()).await?;
    let result = apply_locked(db, &mut tx, migrations, now).await;
    if db.kind() == DatabaseKind::Mysql {
        let unlock = "COMMIT; SET SESSION lock_wait_timeout = DEFAULT; \
                      DO RELEASE_LOCK(LEFT(CONCAT('hearth.migrate.', DATABASE()), 64))";
        let unlocked = tx.execute_script(unlock).await;
        result.clone().and(unlocked)?;
    }
    result?;
    tx.commit().await
}

async fn apply_locked(
    db: &Db,
    tx: &mut LongTransaction,
    migrations: &[Migration],
    now: Timestamp,
) -> Result<(), StorageError> {
    let schema = Schema::read(tx, db.kind()).await?;
    schema.check(migrations).await?;
    if schema.has_table("cluster_node") {
        ensure_0_1_0_has_stopped(tx, db.kind()).await?;
    }
    let missing = &migrations[until(migrations, schema.version).len()..];
    if let Some(release) = release_beyond(missing, schema.version)
        && let Some(server) = running_server(db).await?
    {
        return Err(SchemaError::OldServerRuns { server, release }.into());
    }
    schema.prepare(tx, migrations).await?;
    // Two seconds, because PostgreSQL stops an autovacuum that is in the way after one.
    let timeouts = match db.kind() {
        DatabaseKind::Sqlite => None,
        DatabaseKind::Postgres => Some("SET LOCAL lock_timeout = '2s'"),
        DatabaseKind::Mysql => Some("SET SESSION lock_wait_timeout = 2"),
    };
    if let Some(timeouts) = timeouts.filter(|_| !missing.is_empty()) {
        tx.execute_script(timeouts).await?;
    }
    for migration in missing {
        let Migration { version, name, .. } = *migration;
        info!(version, name, "applying a database migration");
        tx.execute_script(migration.sql(db.kind())).await?;
        schema.record(tx, migration, now).await?;
    }
    Ok(())
}

/// Fails if a 0.1.0 server may still be alive. With or without clustering, it stays registered until a clean shutdown.
///
/// An expired heartbeat proves nothing: a suspended or partitioned 0.1.0 resumes serving even if the database rejects
/// its heartbeats. SQLite relies on the data directory lock instead, so a crash needs no manual cleanup there.
async fn ensure_0_1_0_has_stopped(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<(), StorageError> {
    // ABS: a crashed server's heartbeat lies in the future once the clock has been set back.
    const LATEST: Sql = timed!("SELECT name, ABS(" now " - heartbeat_at) AS silent_millis, id FROM cluster_node \
                                WHERE version LIKE '0.1.0%' ORDER BY silent_millis LIMIT 1");
    let rows: Vec<_> = tx.stream(LATEST.text(kind)).try_collect().await?;
    let Some(row) = rows.first() else { return Ok(()) };

    let server = row.text(0)?;
    if row.int(1)? < STOPPED_AFTER_MILLIS {
        return Err(SchemaError::NeedsOfflineUpgrade { server }.into());
    }
    if kind.is_shared() {
        let id = row.int(2)?;
        return Err(SchemaError::UnconfirmedShutdown { server, id }.into());
    }
    Ok(())
}

/// The release that the missing migrations need, if programs that know only the present tables are too old for them.
fn release_beyond(missing: &[Migration], present: i64) -> Option<&'static str> {
    let needs = missing.iter().map(|migration| migration.needs);
    let needs = needs.max_by_key(|program| program.schema_version)?;
    (present > 0 && needs.schema_version > present).then_some(needs.release)
}
