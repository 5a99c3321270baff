//! Schema checks and migrations on databases created or modified by other Hearth versions or other software.

use std::collections::BTreeMap;
use std::time::Duration;

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use storage::{Options, Restore, SchemaError, SnapshotInfo, Storage, StorageError};
use testkit::databases::{Kind, fresh};

use crate::Fixture;

on_every_database!(
    newer_schema_is_usable_until_it_requires_newer_binary,
    edited_migration_is_rejected,
    checksums_are_added_to_older_database,
    unreleased_schema_is_rejected,
    foreign_tables_are_left_untouched,
);

/// Returns the schema error that prevents the database from opening, asserting that `inspect` and `open` agree on it.
async fn schema_error(fx: &Fixture) -> SchemaError {
    let options = Options::new(fx.database.url());
    match (Storage::inspect(&options).await, Storage::open(&options).await.err()) {
        (Err(StorageError::Schema(checked)), Some(StorageError::Schema(started))) if checked == started => started,
        others => panic!("{others:?}"),
    }
}

async fn run(fx: &Fixture, statements: &str) {
    fx.database.execute(statements).await.unwrap();
}

/// Swaps in a database with only the first migration applied, like every database that predates migration checksums.
async fn with_initial_schema(mut fx: Fixture) -> Fixture {
    let database = fresh(fx.kind).await.unwrap();
    let first = SnapshotInfo {
        schema_version: 1,
        last_ids: BTreeMap::new(),
    };
    // A restore starts by creating the schema at the backup's version.
    drop(
        Restore::begin(&Options::new(database.url()), &first, false)
            .await
            .unwrap(),
    );
    fx.storage.close().await.unwrap();
    fx.database = database;
    fx
}

async fn newer_schema_is_usable_until_it_requires_newer_binary(fx: Fixture) {
    let expand = "ALTER TABLE accounts ADD COLUMN mood bigint; INSERT INTO schema_versions VALUES (900, 0); \
                  INSERT INTO schema_checksums VALUES (900, 'a', 1, '0.1.0')";
    run(&fx, expand).await;
    let old = fx.open_again(|_| {}).await;
    assert_eq!(old.accounts().count(fx.host).await.unwrap(), 0);
    let backup = old.backups().snapshot(true).await.err();
    let incomplete = SchemaError::TooNewForBackup { found: 900 };
    assert!(matches!(backup, Some(StorageError::Schema(error)) if error == incomplete));

    let contract = "INSERT INTO schema_versions VALUES (901, 0); \
                    INSERT INTO schema_checksums VALUES (901, 'b', 900, '77.0.0')";
    run(&fx, contract).await;
    let message = schema_error(&fx).await.to_string();
    assert!(message.contains("Run Hearth 77.0.0 or newer"), "{message}");
}

async fn edited_migration_is_rejected(fx: Fixture) {
    run(&fx, "UPDATE schema_checksums SET checksum = 'other' WHERE version = 1").await;
    assert_eq!(schema_error(&fx).await, SchemaError::ChecksumMismatch { version: 1 });
}

async fn checksums_are_added_to_older_database(fx: Fixture) {
    let fx = with_initial_schema(fx).await;
    run(&fx, "DROP TABLE schema_checksums").await;
    tokio::join!(fx.open_again(|_| {}), fx.open_again(|_| {}), fx.open_again(|_| {}));
    edited_migration_is_rejected(fx).await;
}

async fn unreleased_schema_is_rejected(fx: Fixture) {
    let fx = with_initial_schema(fx).await;
    let unreleased = |table: &str| SchemaError::UnreleasedSchema { table: table.into() };
    let edited_in_place = "DROP TABLE schema_checksums; ALTER TABLE cluster_node DROP COLUMN slow_cause";
    run(&fx, edited_in_place).await;
    assert_eq!(schema_error(&fx).await, unreleased("cluster_node"));
    // Twelve early migrations were later squashed into the first.
    run(&fx, "INSERT INTO schema_versions VALUES (12, 0)").await;
    assert_eq!(schema_error(&fx).await, unreleased("schema_versions"));
}

async fn foreign_tables_are_left_untouched(fx: Fixture) {
    let foreign = "DROP TABLE schema_checksums; DROP TABLE schema_versions; ALTER TABLE accounts ADD COLUMN iban text";
    run(&fx, foreign).await;
    let table = "accounts".to_owned();
    assert_eq!(schema_error(&fx).await, SchemaError::ConflictingTable { table });
}

/// Checks that a migration blocked by a backup does not in turn block queries from running nodes.
///
/// The backup reads a table that the second migration alters. The `probe` query returns a row while the migration is
/// blocked.
async fn assert_blocked_migration_yields<C>(kind: Kind, probe: &'static str)
where
    C: Connection,
    for<'c> &'c mut C: Executor<'c>,
{
    const READ: &str = "SELECT COUNT(*) FROM room_affiliations";
    let fx = with_initial_schema(Fixture::new(kind).await).await;
    let url = fx.database.url();
    let mut backup = C::connect(url).await.unwrap();
    let mut node = C::connect(url).await.unwrap();
    backup.execute("BEGIN").await.unwrap();
    backup.execute(READ).await.unwrap();
    let others = async {
        while node.fetch_optional(probe).await.unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let result = tokio::time::timeout(Duration::from_secs(120), node.execute(READ)).await;
        result
            .expect("query should not have to wait for the backup to finish")
            .unwrap();
        backup.execute("COMMIT").await.unwrap();
    };
    tokio::join!(fx.open_again(|_| {}), others);
    run(&fx, "SELECT is_granted FROM room_affiliations").await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn blocked_migration_yields_on_postgres() {
    let probe = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'";
    assert_blocked_migration_yields::<PgConnection>(Kind::Postgres, probe).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn blocked_migration_yields_on_mysql() {
    let probe = "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'";
    assert_blocked_migration_yields::<MySqlConnection>(Kind::Mysql, probe).await;
}
