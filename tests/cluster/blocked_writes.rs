//! The database responds but cannot store messages. Health checks must name the cause, and logins must keep working.

use anyhow::{Context as _, Result, ensure};
use testkit::databases::{Durability, Kind, Server};
use tests::support::monitoring::{until, until_readiness};
use tokio::task::block_in_place;

use crate::{TIMEOUT, acked_messages::AckClient, failover::jid, fleet::Fleet};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_full_disk() -> Result<()> {
    const FAIL_WRITES: &str = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS \
                               $$BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END$$; \
                               CREATE TRIGGER fail BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION fail()";
    block_writes(
        FAIL_WRITES,
        "DROP TRIGGER fail ON message_log",
        "No space left on device",
    )
    .await
}

/// `CREATE INDEX` takes this lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_lock_that_blocks_writes() -> Result<()> {
    lock_log("SHARE").await
}

/// `VACUUM FULL` takes this lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_lock_that_blocks_reads() -> Result<()> {
    lock_log("ACCESS EXCLUSIVE").await
}

async fn lock_log(mode: &str) -> Result<()> {
    // A prepared transaction keeps its locks after the client has disconnected.
    let lock = format!("BEGIN; LOCK TABLE message_log IN {mode} MODE; PREPARE TRANSACTION 'holder'");
    block_writes(&lock, "ROLLBACK PREPARED 'holder'", "locked the table message_log").await
}

async fn block_writes(inject: &str, heal: &str, reason: &str) -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    database.query("ALTER SYSTEM SET max_prepared_transactions = 1")?;
    block_in_place(|| database.stop())?;
    block_in_place(|| database.restart())?;
    let mut fleet = Fleet::prepare_on(&database.url(), 1)?;
    fleet.bootstrap(&["romeo", "juliet"]).await?;
    // This account has never logged in, so the login cache cannot serve it.
    fleet.add_accounts(&["nurse"])?;
    let mut romeo = AckClient::go_online(fleet.address(1)?, "romeo", "phone").await?;

    database.query(inject)?;
    romeo.send_tracked(&jid("juliet")?).await;
    let server = fleet.server(1)?;
    let names_reason = || {
        let error = server.home().hearth(&["health"], "").err().context("still healthy")?;
        ensure!(format!("{error:#}").contains(reason), "{error:#}");
        ensure!(format!("{error:#}").contains("degraded: database"), "{error:#}");
        Ok(())
    };
    block_in_place(|| until(names_reason))?;
    block_in_place(|| until_readiness(server, 200, "degraded"))?;
    fleet.go_online_with_retries(1, "nurse").await?;
    ensure!(romeo.acknowledged() == 0, "acknowledged without a commit");

    let check_names_reason = || {
        let error = server.home().hearth(&["check"], "").err().context("the check passed")?;
        let printed = format!("{error:#}");
        ensure!(printed.contains(reason), "{printed}");
        ensure!(!printed.contains("is reachable; accounts"), "{printed}");
        Ok(())
    };
    block_in_place(|| until(check_names_reason))?;

    database.query(heal)?;
    romeo.expect_acknowledged(TIMEOUT).await?;
    block_in_place(|| until_readiness(server, 200, "ready"))?;
    fleet.finish()
}
