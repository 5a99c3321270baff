//! Release of database locks held by hung or canceled operations. A future that is no longer polled simulates a hung
//! node.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::FutureExt as _;
use storage::{Lock, Options, Storage};
use testkit::databases::{Kind, Session, fresh};

use crate::Fixture;

/// Polls `work` one step at a time and leaves it hanging as soon as the `probe` query returns exactly `rows` rows.
async fn hang_when(mut work: Pin<&mut impl Future>, url: &str, probe: &str, rows: usize) {
    let mut observer = Session::connect(url).await.unwrap();
    while observer.run(probe).await.unwrap() != rows {
        assert!(
            work.as_mut().now_or_never().is_none(),
            "operation finished before the probe matched: {probe}"
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn hung_migration_does_not_block_startup_on_postgres() {
    let holds_lock = "SELECT 1 FROM pg_locks l JOIN pg_database d ON d.oid = l.database \
                      WHERE l.locktype = 'advisory' AND d.datname = current_database()";
    hang_migration(Kind::Postgres, holds_lock).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn hung_migration_does_not_block_startup_on_mysql() {
    // DDL commits implicitly, so from here on the session holds the migration lock outside any transaction.
    hang_migration(Kind::Mysql, "SHOW TABLES LIKE 'schema_versions'").await;
}

async fn hang_migration(kind: Kind, probe: &str) {
    let database = fresh(kind).await.unwrap();
    let options = Options::new(database.url());
    let mut hung = pin!(Storage::open(&options));
    hang_when(hung.as_mut(), database.url(), probe, 1).await;

    Storage::open(&options).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn hung_account_restore_loses_its_locks_on_postgres() {
    hang_account_restore(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn hung_account_restore_loses_its_locks_on_mysql() {
    hang_account_restore(Kind::Mysql).await;
}

async fn hang_account_restore(kind: Kind) {
    let backup = Fixture::new(Kind::Sqlite).await;
    let old = backup.account("juliet").await;
    let old = backup.storage.accounts().get(old).await.unwrap().unwrap();
    let fx = Fixture::new(kind).await;
    let juliet = fx.account("juliet").await;
    let backups = fx.storage.backups();
    let mut hung = pin!(backups.restore_preferences(juliet, backup.storage.backups(), &old));
    let unlocked = "SELECT * FROM accounts FOR UPDATE SKIP LOCKED";
    hang_when(hung.as_mut(), fx.database.url(), unlocked, 0).await;

    fx.storage
        .accounts()
        .set_lock(juliet, Some(&Lock::default()))
        .await
        .unwrap();

    let error = hung.await.unwrap_err();
    assert!(error.is_transient(), "{error:?}");
}

/// Covers the case where the driver reports the canceled statement's error instead of sending the `ROLLBACK`.
#[tokio::test]
#[ignore = "needs a database server"]
async fn late_error_from_canceled_statement_leaves_no_open_transaction_on_mysql() {
    const BLOCKED: &str = "SELECT id FROM information_schema.processlist \
                           WHERE db = DATABASE() AND state LIKE '%metadata lock'";
    let fx = Fixture::new(Kind::Mysql).await;
    let juliet = fx.account("juliet").await;
    fx.storage.vcards().set(juliet, b"<vCard/>", 99).await.unwrap();
    let lock = Lock::default();
    let mut blocker = Session::connect(fx.database.url()).await.unwrap();
    blocker.run("LOCK TABLES accounts READ").await.unwrap();
    let mut canceled = Box::pin(fx.storage.accounts().set_lock(juliet, Some(&lock)));
    hang_when(canceled.as_mut(), fx.database.url(), BLOCKED, 1).await;
    drop(canceled);
    fx.database
        .execute(&format!("SET @id = ({BLOCKED}); KILL QUERY @id"))
        .await
        .unwrap();
    drop(blocker);

    // Give the pool time to reclaim the connection.
    fx.open_again(|_| {}).await;

    // This write relies on autocommit.
    fx.storage.vcards().mark_unedited(juliet).await.unwrap();
    let mut observer = Session::connect(fx.database.url()).await.unwrap();
    assert_eq!(observer.run("SELECT 1 FROM vcards WHERE edited = 0").await.unwrap(), 1);
}
