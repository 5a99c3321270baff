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
        assert!(work.as_mut().now_or_never().is_none(), "operation finished before the probe matched: {probe}");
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
    let g = Fixture::new(kind).await;
    let juliet = g.account("juliet").await;
    let backups = g.storage.backups();
    let mut hung = pin!(backups.put_back_preferences(juliet, backup.storage.backups(), &old));
    let unlocked = "SELECT * FROM accounts FOR UPDATE SKIP LOCKED";
    hang_when(hung.as_mut(), g.database.url(), unlocked, 0).await;

    g.storage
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
async fn late_error_of_a_cancelled_statement_leaves_no_transaction_open_on_mysql() {
    const BLOCKED: &str = "SELECT id FROM information_schema.processlist \
                           WHERE db = DATABASE() AND state LIKE '%metadata lock'";
    let g = Fixture::new(Kind::Mysql).await;
    let juliet = g.account("juliet").await;
    g.storage.vcards().set(juliet, b"<vCard/>", 99).await.unwrap();
    let lock = Lock::default();
    let mut blocker = Session::connect(g.database.url()).await.unwrap();
    blocker.run("LOCK TABLES accounts READ").await.unwrap();
    let mut cancelled = Box::pin(g.storage.accounts().set_lock(juliet, Some(&lock)));
    hang_when(cancelled.as_mut(), g.database.url(), BLOCKED, 1).await;
    drop(cancelled);
    g.database
        .execute(&format!("SET @id = ({BLOCKED}); KILL QUERY @id"))
        .await
        .unwrap();
    drop(blocker);

    // Give the pool time to reclaim the connection.
    g.open_again(|_| {}).await;

    // This write relies on autocommit.
    g.storage.vcards().mark_unedited(juliet).await.unwrap();
    let mut observer = Session::connect(g.database.url()).await.unwrap();
    assert_eq!(observer.run("SELECT 1 FROM vcards WHERE edited = 0").await.unwrap(), 1);
}
