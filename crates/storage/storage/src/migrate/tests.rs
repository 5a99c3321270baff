//! Tests of different releases sharing one database. The storage contract suite covers all supported databases.

#![allow(clippy::unwrap_used)]

use super::list::Program;
use super::*;

/// Simulates a release with the first `count` migrations: create, expand, move data, contract.
fn program(count: usize) -> Vec<Migration> {
    let migration = |version, (release, schema_version), sqlite| Migration {
        version,
        name: "letters",
        needs: Program {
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

async fn refusal(db: &Db, migrations: &[Migration]) -> SchemaError {
    let inspected = inspect_for(db, migrations).await.unwrap_err();
    match (inspected, apply(db, migrations, crate::time(99)).await.unwrap_err()) {
        (StorageError::Schema(inspected), StorageError::Schema(applied)) if inspected == applied => applied,
        others => panic!("{others:?}"),
    }
}

#[tokio::test]
async fn a_newer_program_applies_the_missing_migrations_once() {
    let db = database().await;
    let state = async |count| {
        let Inspection { found, known, .. } = inspect_for(&db, &program(count)).await.unwrap();
        (found, known)
    };
    assert_eq!(state(1).await, (0, 1));
    apply(&db, &program(1), crate::time(10)).await.unwrap();
    assert_eq!(state(4).await, (1, 4));
    apply(&db, &program(4), crate::time(20)).await.unwrap();
    apply(&db, &program(4), crate::time(30)).await.unwrap();
    let applied = applied(&db).await.unwrap();
    let applied: Vec<_> = applied.iter().map(|it| (it.version, it.at.as_microsecond())).collect();
    assert_eq!(applied, [(1, 10), (2, 20), (3, 20), (4, 20)]);
    let sender = db.row("SELECT sender FROM letters", args![]).await.unwrap().unwrap();
    assert_eq!(sender.text(0).unwrap(), "romeo");
}

#[tokio::test]
async fn the_previous_program_still_starts_and_an_older_one_is_told_which_release_to_run() {
    let db = database().await;
    for (count, release) in [(3, "2.0"), (4, "3.0")] {
        apply(&db, &program(count), crate::time(10)).await.unwrap();
        apply(&db, &program(count - 1), crate::time(20)).await.unwrap();
        let (found, release) = (newest(&program(count)), release.to_owned());
        let refused = refusal(&db, &program(count - 2)).await;
        assert_eq!(refused, SchemaError::TooNew { found, release });
    }
}

#[tokio::test]
async fn an_edited_migration_is_refused_and_no_later_one_is_applied() {
    let db = database().await;
    apply(&db, &program(2), crate::time(10)).await.unwrap();
    let mut edited = program(3);
    edited[1].sqlite = "ALTER TABLE letters ADD COLUMN sender blob";
    assert_eq!(refusal(&db, &edited).await, SchemaError::Edited { version: 2 });
    assert_eq!(applied(&db).await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_migration_that_fails_leaves_no_trace() {
    let db = database().await;
    let mut migrations = program(2);
    migrations[1].sqlite = "CREATE TABLE half (id integer); SELECT nonsense";
    apply(&db, &migrations, crate::time(10)).await.unwrap_err();
    assert_eq!(inspect_for(&db, &migrations).await.unwrap().found, 0);
    apply(&db, &program(2), crate::time(20)).await.unwrap();
}

#[test]
fn only_an_upgrade_that_skips_a_release_needs_stopped_servers() {
    for (present, count, expected) in [
        (0, 4, None),
        (1, 1, None),
        (1, 2, None),
        (2, 3, None),
        (1, 3, Some("2.0")),
        (2, 4, Some("3.0")),
    ] {
        let migrations = program(count);
        let missing = &migrations[until(&migrations, present).len()..];
        assert_eq!(release_beyond(missing, present), expected, "{present} to {count}");
    }
}

/// 0.1.0 uses the same schema check as this release, with only the first 22 migrations.
#[tokio::test]
async fn version_0_1_0_rejects_the_upgraded_schema_and_names_the_offline_upgrade() {
    let db = database().await;
    let released = until(MIGRATIONS, 22);
    apply(&db, released, crate::time(10)).await.unwrap();
    run(&db, crate::time(20)).await.unwrap();

    let message = refusal(&db, released).await.to_string();
    assert!(message.contains("offline upgrade: stop all 0.1.0 servers"), "{message}");
    assert!(takes_rows_of(newest_version(), 22), "0.1.0 backups can still be restored");
}
