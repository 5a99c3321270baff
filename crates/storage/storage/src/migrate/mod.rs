//! Schema migrations, applied at startup by one process at a time.
//!
//! Migrations are numbered files embedded in the binary (see `list`) and are never edited once merged. Two releases
//! share the database during a rolling upgrade, so a breaking schema change is spread over several releases: first add
//! the new structure, then move the data, and finally drop the old structure. The database records the oldest release
//! that can use it (see `schema`).
//!
//! Hearth 0.1.0 is an exception, and must never share a database with this version:
//!
//! - If 0.1.0 starts first, we find it in the node registry and fail to start.
//! - If it starts second, its own schema check rejects migration 28.
//! - If both start concurrently, a constraint that migration 28 adds to the node registry lets only one proceed.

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
use self::list::{MIGRATIONS, Migration, last_version, migrations_up_to};
use self::schema::Schema;
use crate::db::{AccessMode, Db, LongTransaction, Sql, args, timed};
use crate::{DatabaseKind, Options, StorageError};

/// How long to wait for another process to finish migrating. This process's own migrations have no time limit.
const LOCK_TIMEOUT_SECS: u64 = 120;
/// Initial and maximum backoff when a migration fails to lock a table.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Advisory lock key: "hearth" in ASCII, to avoid collisions with other applications in the same database.
const POSTGRES_LOCK: i64 = 0x6865_6172_7468;
/// Heartbeat age at which a node is considered stopped. Nodes send a heartbeat every two seconds.
const STOPPED_AFTER_MILLIS: i64 = 10_000;

/// A database's schema version and writability.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaStatus {
    /// The current schema version, or 0 if no migration has been applied.
    pub current_version: i64,
    /// The latest version this binary supports. The next startup migrates to it.
    pub latest_version: i64,
    /// The database's error message if it is not writable.
    pub write_error: Option<String>,
}

/// An applied migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedMigration {
    /// The schema version that the migration produced.
    pub version: i64,
    /// Short description.
    pub name: &'static str,
    /// When the migration was applied.
    pub at: Timestamp,
}

/// Applies all pending migrations. Fails with a [`SchemaError`] if the schema is incompatible with this binary.
pub(crate) async fn run(db: &Db, now: Timestamp) -> Result<(), StorageError> {
    apply(db, MIGRATIONS, now).await
}

/// Applies pending migrations up to `version`, in preparation for restoring an older backup.
pub(crate) async fn run_until(db: &Db, version: i64, now: Timestamp) -> Result<(), StorageError> {
    apply(db, migrations_up_to(MIGRATIONS, version), now).await
}

/// Returns the latest schema version this binary supports.
pub(crate) fn newest_version() -> i64 {
    last_version(MIGRATIONS)
}

/// Returns whether rows from a backup with the older schema `backup_version` can be restored directly into a database at
/// `database_version`.
pub(crate) fn accepts_rows_from(database_version: i64, backup_version: i64) -> bool {
    let mut applied = migrations_up_to(MIGRATIONS, database_version).iter();
    database_version <= newest_version() && applied.all(|migration| migration.needs.oldest_backup <= backup_version)
}

/// Returns the backfill SQL of the migrations after `backup_version`, up to and including `database_version`.
///
/// A migration's backfill is the part after its `-- Backfill` line, which updates existing rows. It must be rerun for
/// rows that are restored from an older backup.
pub(crate) fn backfills(kind: DatabaseKind, backup_version: i64, database_version: i64) -> Vec<&'static str> {
    let missed = migrations_up_to(MIGRATIONS, database_version)
        .iter()
        .filter(|migration| migration.version > backup_version);
    missed
        .filter_map(|migration| Some(migration.sql(kind).split_once("\n-- Backfill\n")?.1))
        .collect()
}

/// Reads the schema version and checks write access without modifying anything. Like [`run`], fails if the schema is
/// incompatible.
pub(crate) async fn inspect(db: &Db) -> Result<SchemaStatus, StorageError> {
    inspect_with(db, MIGRATIONS).await
}

async fn inspect_with(db: &Db, migrations: &[Migration]) -> Result<SchemaStatus, StorageError> {
    // Fails on a standby or for a read-only user.
    const WRITE_NOTHING: &str = "UPDATE schema_versions SET applied_at = applied_at WHERE 1 = 0";
    let mut tx = LongTransaction::begin_with_idle_timeout(db, AccessMode::Read).await?;
    let schema = Schema::read(&mut tx, db.kind()).await?;
    tx.commit().await?;
    schema.check(migrations).await?;
    let write_error = match schema.version {
        0 => None,
        _ => db.execute(WRITE_NOTHING, args![]).await.err(),
    };
    Ok(SchemaStatus {
        current_version: schema.version,
        latest_version: last_version(migrations),
        write_error: write_error.map(|error| error.to_string()),
    })
}

/// Reads the applied migrations in order.
pub(crate) async fn applied_migrations(db: &Db) -> Result<Vec<AppliedMigration>, StorageError> {
    const ALL: &str = "SELECT version, applied_at FROM schema_versions ORDER BY version";
    let rows = db.rows(ALL, args![]).await?;
    rows.iter()
        .map(|row| {
            let version = row.int(0)?;
            let embedded = MIGRATIONS.iter().find(|migration| migration.version == version);
            Ok(AppliedMigration {
                version,
                name: embedded.map_or("unknown, from a newer version", |migration| migration.name),
                at: row.time(1)?,
            })
        })
        .collect()
}

/// Creates an empty in-memory database at the given schema version. All supported databases have the same tables and
/// columns, so it serves as a reference for any of them.
pub(crate) async fn reference_database(version: i64) -> Result<Db, StorageError> {
    in_memory_database(migrations_up_to(MIGRATIONS, version)).await
}

async fn in_memory_database(migrations: &[Migration]) -> Result<Db, StorageError> {
    let db = Db::connect(&Options::new("sqlite::memory:")).await?;
    let mut tx = LongTransaction::begin_with_idle_timeout(&db, AccessMode::Write).await?;
    for migration in migrations {
        tx.execute_script(migration.sqlite).await?;
    }
    tx.commit().await?;
    Ok(db)
}

/// Returns the name of a node that has used the database within the last few seconds, if any.
pub(crate) async fn running_node(db: &Db) -> Result<Option<String>, StorageError> {
    const RUNNING: Sql = timed!("SELECT name FROM cluster_node WHERE heartbeat_at > " now " - ? ORDER BY id LIMIT 1");
    // SQLite is used by a single node, which locks its data directory.
    if db.kind() == DatabaseKind::Sqlite {
        return Ok(None);
    }
    let row = db.row(RUNNING, args![STOPPED_AFTER_MILLIS]).await?;
    row.map(|row| row.text(0)).transpose()
}

/// Acquires the migration lock, which is held until the transaction ends (on MySQL, until the connection closes).
///
/// This also keeps other nodes from starting, because each takes the lock to check for pending migrations.
pub(crate) async fn lock_migrations(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<(), StorageError> {
    let lock = match kind {
        // A write transaction already excludes all other writers.
        DatabaseKind::Sqlite => return Ok(()),
        // A transaction-scoped lock also works through connection poolers.
        DatabaseKind::Postgres => format!("SELECT COUNT(*) FROM pg_advisory_xact_lock({POSTGRES_LOCK})"),
        // MySQL limits lock names to 64 characters.
        DatabaseKind::Mysql => {
            format!(
                "SELECT COALESCE(GET_LOCK(LEFT(CONCAT('hearth.migrate.', DATABASE()), 64), {LOCK_TIMEOUT_SECS}), 0)"
            )
        }
    };
    match tokio::time::timeout(Duration::from_secs(LOCK_TIMEOUT_SECS), tx.query_int(lock)).await {
        Ok(Ok(1)) => Ok(()),
        Ok(Err(error)) => Err(error),
        _ => Err(StorageError::timed_out(
            "another process has been migrating or restoring the database for two minutes",
        )),
    }
}

/// Applies pending migrations, retrying with backoff until the table locks are available.
///
/// Each attempt waits only briefly, because a backup may hold a table for an hour, and queries from running nodes queue
/// up behind a blocked migration.
async fn apply(db: &Db, migrations: &[Migration], now: Timestamp) -> Result<(), StorageError> {
    let mut pause = INITIAL_BACKOFF;
    loop {
        match try_apply(db, migrations, now).await {
            Err(error) if error.is_lock_timeout() || error.is_transaction_conflict() => {
                warn!(%error, ?pause, "migration is blocked by a table lock, possibly held by a backup; retrying");
            }
            result => return result,
        }
        tokio::time::sleep(pause).await;
        pause = MAX_BACKOFF.min(pause * 2);
    }
}

/// Applies pending migrations in a single transaction. MySQL has no transactional DDL, so its statements are idempotent
/// and can be rerun after an interruption.
async fn try_apply(db: &Db, migrations: &[Migration], now: Timestamp) -> Result<(), StorageError> {
    let mut tx = LongTransaction::begin_with_idle_timeout(db, AccessMode::Write).await?;
    lock_migrations(&mut tx, db.kind()).await?;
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
    let pending = &migrations[migrations_up_to(migrations, schema.version).len()..];
    if let Some(release) = required_release(pending, schema.version)
        && let Some(server) = running_node(db).await?
    {
        return Err(SchemaError::OldNodeRunning { server, release }.into());
    }

    schema.prepare(tx, migrations).await?;
    // Wait up to two seconds for table locks, because PostgreSQL takes one second to cancel an autovacuum that holds
    // one.
    let timeouts = match db.kind() {
        DatabaseKind::Sqlite => None,
        DatabaseKind::Postgres => Some("SET LOCAL lock_timeout = '2s'"),
        DatabaseKind::Mysql => Some("SET SESSION lock_wait_timeout = 2"),
    };
    if !pending.is_empty()
        && let Some(timeouts) = timeouts
    {
        tx.execute_script(timeouts).await?;
    }

    for migration in pending {
        let Migration { version, name, .. } = *migration;
        info!(version, name, "applying a database migration");
        tx.execute_script(migration.sql(db.kind())).await?;
        schema.record(tx, migration, now).await?;
    }
    Ok(())
}

/// Fails if a 0.1.0 node may still be alive. Clustered or not, such a node stays registered until it shuts down
/// cleanly.
///
/// An expired heartbeat proves nothing: a suspended or partitioned 0.1.0 node resumes serving even if the database
/// rejects its heartbeats. SQLite relies on the data directory lock instead, so a crash needs no manual cleanup there.
async fn ensure_0_1_0_has_stopped(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<(), StorageError> {
    // `ABS`, because a crashed node's heartbeat is in the future if the clock has since been set back.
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

/// Checks whether the `pending` migrations would break nodes that only support the schema version `current_version`. If so,
/// returns the oldest release that can keep running.
fn required_release(pending: &[Migration], current_version: i64) -> Option<&'static str> {
    let needs = pending.iter().map(|migration| migration.needs);
    let needs = needs.max_by_key(|release| release.schema_version)?;
    (current_version > 0 && needs.schema_version > current_version).then_some(needs.release)
}
