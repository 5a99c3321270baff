//! Schema metadata and compatibility checks.
//!
//! `schema_versions` has one row per applied migration, and `schema_checksums` records each migration's checksum and
//! oldest compatible release. The tables are separate so that binaries that predate checksums can still start during a
//! rolling upgrade. Migrations must never alter either table, because every release reads them.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt as _;
use jiff::Timestamp;

use super::list::{Migration, last_version, migrations_up_to};
use super::{SchemaError, in_memory_database};
use crate::db::{AccessMode, LongTransaction, args};
use crate::{DatabaseKind, StorageError};

const VERSIONS: &str = "schema_versions";
const CHECKSUMS: &str = "schema_checksums";

const CREATE: &str = "\
    CREATE TABLE IF NOT EXISTS schema_versions (version bigint NOT NULL PRIMARY KEY, applied_at bigint NOT NULL); \
    CREATE TABLE IF NOT EXISTS schema_checksums (version bigint NOT NULL PRIMARY KEY, checksum varchar(64) NOT NULL, \
    needs_schema_version bigint NOT NULL, needs_release varchar(64) NOT NULL)";

/// Column names by table.
type Columns = BTreeMap<String, BTreeSet<String>>;

/// A snapshot of a database's schema and migration history.
pub(super) struct Schema {
    kind: DatabaseKind,
    /// The latest applied migration, or 0 if there is none.
    pub(super) version: i64,
    checksums: BTreeMap<i64, Checksum>,
    columns: Columns,
}

/// A row of `schema_checksums`.
struct Checksum {
    value: String,
    needs_schema_version: i64,
    needs_release: String,
}

impl Schema {
    /// Reads the schema metadata without modifying the database.
    pub(super) async fn read(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<Self, StorageError> {
        let mut schema = Self {
            kind,
            version: 0,
            checksums: BTreeMap::new(),
            columns: read_columns(tx, kind).await?,
        };
        if let Some(columns) = schema.columns.get(VERSIONS) {
            if !columns.iter().eq(["applied_at", "version"]) {
                return Err(SchemaError::ConflictingTable { table: VERSIONS.into() }.into());
            }
            let version = "SELECT COALESCE(MAX(version), 0) FROM schema_versions";
            schema.version = tx.query_int(version.to_owned()).await?;
        }
        if schema.columns.contains_key(CHECKSUMS) {
            schema.checksums = read_checksums(tx, schema.version).await?;
        }
        Ok(schema)
    }

    pub(super) fn has_table(&self, name: &str) -> bool {
        self.columns.contains_key(name)
    }

    /// Checks that a binary with these `migrations` can use or upgrade the schema.
    pub(super) async fn check(&self, migrations: &[Migration]) -> Result<(), StorageError> {
        let Some(last) = self.checksums.get(&self.version) else {
            return self.check_columns(migrations).await;
        };
        let is_edited = |migration: &&Migration| {
            let recorded = self.checksums.get(&migration.version);
            recorded.is_some_and(|recorded| recorded.value != migration.checksum(self.kind))
        };
        if let Some(&Migration { version, .. }) = migrations.iter().find(is_edited) {
            return Err(SchemaError::ChecksumMismatch { version }.into());
        }
        let strictest = self.checksums.values().max_by_key(|row| row.needs_schema_version);
        let strictest = strictest.unwrap_or(last);
        if strictest.needs_schema_version > last_version(migrations) {
            let found = self.version;
            let release = strictest.needs_release.clone();
            return Err(SchemaError::TooNew { found, release }.into());
        }
        Ok(())
    }

    /// Checks that a database without checksums matches the first migration.
    ///
    /// An unversioned database may contain a subset of those tables, because MySQL does not roll back an interrupted
    /// migration.
    async fn check_columns(&self, migrations: &[Migration]) -> Result<(), StorageError> {
        if self.version > 1 {
            return Err(SchemaError::UnreleasedSchema { table: VERSIONS.into() }.into());
        }
        if self.version == 0 && self.columns.is_empty() {
            return Ok(());
        }
        let expected = expected_columns(migrations_up_to(migrations, 1)).await?;
        let differing = expected.into_iter().find(|(table, columns)| {
            let found = self.columns.get(table);
            found.map_or(self.version == 1, |found| found != columns)
        });
        match differing {
            None => Ok(()),
            Some((table, _)) if self.version == 0 => Err(SchemaError::ConflictingTable { table }.into()),
            Some((table, _)) => Err(SchemaError::UnreleasedSchema { table }.into()),
        }
    }

    /// Creates the metadata tables, and backfills checksums in databases that predate them.
    pub(super) async fn prepare(&self, tx: &mut LongTransaction, migrations: &[Migration]) -> Result<(), StorageError> {
        if !self.columns.contains_key(CHECKSUMS) {
            tx.execute_script(CREATE).await?;
        }
        for migration in migrations_up_to(migrations, self.version) {
            if !self.checksums.contains_key(&migration.version) {
                self.record_checksum(tx, migration).await?;
            }
        }
        Ok(())
    }

    /// Records an applied migration. MySQL may commit each statement separately, so the version is written last to
    /// ensure that it never appears without its checksum.
    pub(super) async fn record(
        &self,
        tx: &mut LongTransaction,
        migration: &Migration,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        self.record_checksum(tx, migration).await?;
        let insert = "INSERT INTO schema_versions (version, applied_at) VALUES (?, ?)";
        tx.execute(insert.to_owned(), args![migration.version, now]).await?;
        Ok(())
    }

    async fn record_checksum(&self, tx: &mut LongTransaction, migration: &Migration) -> Result<(), StorageError> {
        let Migration { version, needs, .. } = *migration;
        let delete_stale = "DELETE FROM schema_checksums WHERE version = ?";
        tx.execute(delete_stale.to_owned(), args![version]).await?;
        let insert = "INSERT INTO schema_checksums (version, checksum, needs_schema_version, needs_release) \
                      VALUES (?, ?, ?, ?)";
        let checksum = migration.checksum(self.kind);
        let values = args![version, checksum.as_str(), needs.schema_version, needs.release];
        tx.execute(insert.to_owned(), values).await?;
        Ok(())
    }
}

async fn read_checksums(tx: &mut LongTransaction, max_version: i64) -> Result<BTreeMap<i64, Checksum>, StorageError> {
    let mut rows = tx.stream(format!(
        "SELECT version, checksum, needs_schema_version, needs_release FROM schema_checksums WHERE version <= {max_version}"
    ));
    let mut checksums = BTreeMap::new();
    while let Some(row) = rows.try_next().await? {
        let checksum = Checksum {
            value: row.text(1)?,
            needs_schema_version: row.int(2)?,
            needs_release: row.text(3)?,
        };
        checksums.insert(row.int(0)?, checksum);
    }
    Ok(checksums)
}

async fn read_columns(tx: &mut LongTransaction, kind: DatabaseKind) -> Result<Columns, StorageError> {
    let sql = match kind {
        DatabaseKind::Sqlite => {
            "SELECT t.name, c.name FROM sqlite_master t JOIN pragma_table_info(t.name) c WHERE t.type = 'table'"
        }
        DatabaseKind::Postgres => {
            "SELECT CAST(table_name AS text), CAST(column_name AS text) FROM information_schema.columns \
             WHERE table_schema = current_schema()"
        }
        DatabaseKind::Mysql => {
            "SELECT CAST(table_name AS BINARY), CAST(column_name AS BINARY) FROM information_schema.columns \
             WHERE table_schema = DATABASE()"
        }
    };
    let mut rows = tx.stream(sql.to_owned());
    let mut columns = Columns::new();
    while let Some(row) = rows.try_next().await? {
        columns.entry(row.text(0)?).or_default().insert(row.text(1)?);
    }
    Ok(columns)
}

/// Returns the columns that `migrations` create on every supported database.
async fn expected_columns(migrations: &[Migration]) -> Result<Columns, StorageError> {
    let db = in_memory_database(migrations).await?;
    let mut tx = LongTransaction::begin_with_idle_timeout(&db, AccessMode::Read).await?;
    let mut columns = read_columns(&mut tx, DatabaseKind::Sqlite).await?;
    tx.commit().await?;
    db.close().await;
    // The full-text index tables differ between databases.
    columns.retain(|table, _| !table.starts_with("sqlite_") && !table.starts_with("message_words"));
    Ok(columns)
}
