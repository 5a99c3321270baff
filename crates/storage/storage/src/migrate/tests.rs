//! Tests of different releases sharing one database. The storage contract suite covers all supported databases.

#![allow(clippy::unwrap_used)]

use super::list::Release;
use super::*;

/// Simulates a release that has the first `count` of four migrations. Together they create a table and rename one of
/// its columns in phases: add the new column, copy the data, and drop the old column.
fn release_with(count: usize) -> Vec<Migration> {
    let migration = |version, (release, schema_version), sqlite| Migration {
        version,
        name: "letters",
        needs: Release {
            release,
            schema_version,
            oldest_backup: schema_version,
        },
        sqlite,
        postgres: "",
        mysql: "",
    };
    let first = "CREATE TABLE letters (id integer, author text); INSERT INTO letters VALUES (1, 'romeo')";
    let mut migrations = vec![
        migration(1, ("1.0", 1), first),
        migration(2, ("1.0", 1), "ALTER TABLE letters ADD COLUMN sender text"),
        migration(3, ("2.0", 2), "UPDATE letters SET sender = author"),
        migration(4, ("3.0", 3), "ALTER TABLE letters DROP COLUMN author"),
    ];
    migrations.truncate(count);
    migrations
}

async fn database() -> Db {
    Db::connect(&Options::new("sqlite::memory:")).await.unwrap()
}

async fn schema_error(db: &Db, migrations: &[Migration]) -> SchemaError {
    let inspected = inspect_with(db, migrations).await.unwrap_err();
    match (inspected, apply(db, migrations, crate::time(99)).await.unwrap_err()) {
        (StorageError::Schema(inspected), StorageError::Schema(applied)) if inspected == applied => applied,
        others => panic!("{others:?}"),
    }
}

#[tokio::test]
async fn newer_release_applies_pending_migrations_once() {
    let db = database().await;
    let state = async |count| {
        let SchemaStatus {
            current_version,
            latest_version,
            ..
        } = inspect_with(&db, &release_with(count)).await.unwrap();
        (current_version, latest_version)
    };
    assert_eq!(state(1).await, (0, 1));
    apply(&db, &release_with(1), crate::time(10)).await.unwrap();
    assert_eq!(state(4).await, (1, 4));
    apply(&db, &release_with(4), crate::time(20)).await.unwrap();
    apply(&db, &release_with(4), crate::time(30)).await.unwrap();
    let applied = applied_migrations(&db).await.unwrap();
    let applied: Vec<_> = applied
        .iter()
        .map(|migration| (migration.version, migration.at.as_microsecond()))
        .collect();
    assert_eq!(applied, [(1, 10), (2, 20), (3, 20), (4, 20)]);
    let sender = db.row("SELECT sender FROM letters", args![]).await.unwrap().unwrap();
    assert_eq!(sender.text(0).unwrap(), "romeo");
}

#[tokio::test]
async fn previous_release_starts_and_older_one_reports_required_release() {
    let db = database().await;
    for (count, release) in [(3, "2.0"), (4, "3.0")] {
        apply(&db, &release_with(count), crate::time(10)).await.unwrap();
        apply(&db, &release_with(count - 1), crate::time(20)).await.unwrap();
        let found = last_version(&release_with(count));
        let release = release.to_owned();
        let rejected = schema_error(&db, &release_with(count - 2)).await;
        assert_eq!(rejected, SchemaError::TooNew { found, release });
    }
}

#[tokio::test]
async fn edited_migration_is_rejected_and_blocks_later_ones() {
    let db = database().await;
    apply(&db, &release_with(2), crate::time(10)).await.unwrap();
    let mut edited = release_with(3);
    edited[1].sqlite = "ALTER TABLE letters ADD COLUMN sender blob";
    assert_eq!(
        schema_error(&db, &edited).await,
        SchemaError::ChecksumMismatch { version: 2 }
    );
    assert_eq!(applied_migrations(&db).await.unwrap().len(), 2);
}

#[tokio::test]
async fn failed_migration_is_rolled_back() {
    let db = database().await;
    let mut migrations = release_with(2);
    migrations[1].sqlite = "CREATE TABLE half (id integer); SELECT nonsense";
    apply(&db, &migrations, crate::time(10)).await.unwrap_err();
    assert_eq!(inspect_with(&db, &migrations).await.unwrap().current_version, 0);
    apply(&db, &release_with(2), crate::time(20)).await.unwrap();
}

#[test]
fn only_skipping_release_requires_stopping_nodes() {
    for (present, count, expected) in [
        (0, 4, None),
        (1, 1, None),
        (1, 2, None),
        (2, 3, None),
        (1, 3, Some("2.0")),
        (2, 4, Some("3.0")),
    ] {
        let migrations = release_with(count);
        let missing = &migrations[migrations_up_to(&migrations, present).len()..];
        assert_eq!(required_release(missing, present), expected, "{present} to {count}");
    }
}

/// 0.1.0 uses the same schema check as this release, with only the first 22 migrations.
#[tokio::test]
async fn version_0_1_0_rejects_upgraded_schema_with_offline_upgrade_hint() {
    let db = database().await;
    let released = migrations_up_to(MIGRATIONS, 22);
    apply(&db, released, crate::time(10)).await.unwrap();
    run(&db, crate::time(20)).await.unwrap();

    let message = schema_error(&db, released).await.to_string();
    assert!(message.contains("offline upgrade: stop all 0.1.0 servers"), "{message}");
    assert!(
        accepts_rows_from(newest_version(), 22),
        "0.1.0 backups can still be restored"
    );
}
