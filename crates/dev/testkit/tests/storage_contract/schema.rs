//! Schema checks and migrations on databases created or modified by other Hearth versions or other software.

use std::collections::BTreeMap;
use std::time::Duration;

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use storage::{Options, Restore, SchemaError, SnapshotInfo, Storage, StorageError};
use testkit::databases::{Kind, fresh};

use crate::Fixture;

on_every_database!(
    newer_tables_are_used_until_they_need_a_newer_program,
    an_edited_migration_is_refused,
    a_database_from_before_the_checksums_gets_them,
    a_database_of_a_development_version_is_refused,
    the_tables_of_another_program_are_left_alone,
);

/// Returns the schema error that prevents the database from opening, asserting that `inspect` and `open` agree on it.
async fn refusal(g: &Fixture) -> SchemaError {
    let options = Options::new(g.database.url());
    match (Storage::inspect(&options).await, Storage::open(&options).await.err()) {
        (Err(StorageError::Schema(checked)), Some(StorageError::Schema(started))) if checked == started => started,
        others => panic!("{others:?}"),
    }
}

async fn run(g: &Fixture, statements: &str) {
    g.database.execute(statements).await.unwrap();
}

/// Swaps in a database with only the first migration applied, like every database that predates migration checksums.
async fn with_first_tables(mut g: Fixture) -> Fixture {
    let database = fresh(g.kind).await.unwrap();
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
    g.storage.close().await.unwrap();
    g.database = database;
    g
}

async fn newer_tables_are_used_until_they_need_a_newer_program(g: Fixture) {
    let expand = "ALTER TABLE accounts ADD COLUMN mood bigint; INSERT INTO schema_versions VALUES (900, 0); \
                  INSERT INTO schema_checksums VALUES (900, 'a', 1, '0.1.0')";
    run(&g, expand).await;
    let old = g.open_again(|_| {}).await;
    assert_eq!(old.accounts().count(g.host).await.unwrap(), 0);
    let backup = old.backups().snapshot(true).await.err();
    let incomplete = SchemaError::TooNewForBackup { found: 900 };
    assert!(matches!(backup, Some(StorageError::Schema(why)) if why == incomplete));

    let contract = "INSERT INTO schema_versions VALUES (901, 0); \
                    INSERT INTO schema_checksums VALUES (901, 'b', 900, '77.0.0')";
    run(&g, contract).await;
    let refused = refusal(&g).await.to_string();
    assert!(refused.contains("Run Hearth 77.0.0 or newer"), "{refused}");
}

async fn an_edited_migration_is_refused(g: Fixture) {
    run(&g, "UPDATE schema_checksums SET checksum = 'other' WHERE version = 1").await;
    assert_eq!(refusal(&g).await, SchemaError::Edited { version: 1 });
}

async fn a_database_from_before_the_checksums_gets_them(g: Fixture) {
    let g = with_first_tables(g).await;
    run(&g, "DROP TABLE schema_checksums").await;
    tokio::join!(g.open_again(|_| {}), g.open_again(|_| {}), g.open_again(|_| {}));
    an_edited_migration_is_refused(g).await;
}

async fn a_database_of_a_development_version_is_refused(g: Fixture) {
    let g = with_first_tables(g).await;
    let unreleased = |table: &str| SchemaError::Unreleased { table: table.into() };
    let edited_in_place = "DROP TABLE schema_checksums; ALTER TABLE cluster_node DROP COLUMN slow_cause";
    run(&g, edited_in_place).await;
    assert_eq!(refusal(&g).await, unreleased("cluster_node"));
    // Twelve early migrations were later squashed into the first.
    run(&g, "INSERT INTO schema_versions VALUES (12, 0)").await;
    assert_eq!(refusal(&g).await, unreleased("schema_versions"));
}

async fn the_tables_of_another_program_are_left_alone(g: Fixture) {
    let foreign = "DROP TABLE schema_checksums; DROP TABLE schema_versions; ALTER TABLE accounts ADD COLUMN iban text";
    run(&g, foreign).await;
    let table = "accounts".to_owned();
    assert_eq!(refusal(&g).await, SchemaError::Foreign { table });
}

/// Checks that a migration blocked by a backup does not in turn block queries from running nodes.
///
/// The backup reads a table that the second migration alters. The `waiting` query returns a row while the migration is
/// blocked.
async fn a_migration_gives_way_to_running_servers_while_a_backup_reads<C>(kind: Kind, waiting: &'static str)
where
    C: Connection,
    for<'c> &'c mut C: Executor<'c>,
{
    const READ: &str = "SELECT COUNT(*) FROM room_affiliations";
    let g = with_first_tables(Fixture::new(kind).await).await;
    let url = g.database.url();
    let (mut backup, mut server) = (C::connect(url).await.unwrap(), C::connect(url).await.unwrap());
    backup.execute("BEGIN").await.unwrap();
    backup.execute(READ).await.unwrap();
    let others = async {
        while server.fetch_optional(waiting).await.unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let answer = tokio::time::timeout(Duration::from_secs(120), server.execute(READ)).await;
        answer.expect("query should not have to wait for the backup to finish").unwrap();
        backup.execute("COMMIT").await.unwrap();
    };
    tokio::join!(g.open_again(|_| {}), others);
    run(&g, "SELECT is_granted FROM room_affiliations").await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn a_migration_gives_way_on_postgres() {
    let waiting = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'";
    a_migration_gives_way_to_running_servers_while_a_backup_reads::<PgConnection>(Kind::Postgres, waiting).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn a_migration_gives_way_on_mysql() {
    let waiting = "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'";
    a_migration_gives_way_to_running_servers_while_a_backup_reads::<MySqlConnection>(Kind::Mysql, waiting).await;
}
