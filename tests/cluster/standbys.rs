//! PostgreSQL standbys: failover risks are reported in advance, and acks wait for synchronous replication.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::PostgresPair;
use tests::support::{
    monitoring::{get, until_metric, until_readiness},
    ports,
};
use tokio::task::block_in_place;

use crate::{TIMEOUT, acked_messages::AckClient, failover::jid, fleet::Fleet, user::make_contacts};

fn expect_check(fleet: &Fleet, words: &str) -> Result<()> {
    let printed = fleet.run(1, &["check"])?;
    ensure!(printed.contains(words), "no {words:?} in {printed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_reports_each_failover_risk() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start([ports::reserve()?, ports::reserve()?]))?;
    let fleet = Fleet::prepare_on(&pair.url(), 1)?;
    expect_check(&fleet, "all database servers accept connections from this node")?;
    pair.stop_replication()?;
    expect_check(&fleet, "replication is asynchronous")?;
    pair.promote()?;
    expect_check(&fleet, "is accepting writes again")?;
    pair.standby().kill()?;
    expect_check(&fleet, "cannot fail over to database server")?;
    expect_check(&fleet, "error communicating with database: Connection refused")?;
    fleet.finish()
}

/// Without its synchronous standby, the primary still serves queries but every commit hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_synchronous_standby_is_reported_and_connections_do_not_pile_up() -> Result<()> {
    const WAITING: &str =
        "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' OR wait_event_type = 'Lock'";
    /// Spans several retries, since the node abandons a cluster statement after 4 s.
    const OUTAGE: Duration = Duration::from_secs(25);
    let mut pair = block_in_place(|| PostgresPair::start([ports::reserve()?, ports::reserve()?]))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    fleet.form_cluster(&["romeo", "juliet"]).await?;
    let mut romeo = AckClient::go_online(fleet.address(1)?, "romeo", "phone").await?;

    block_in_place(|| pair.standby().kill())?;
    romeo.send_tracked(&"juliet@localhost".parse()?).await;
    ensure!(
        romeo.expect_acknowledged(OUTAGE).await.is_err(),
        "acknowledged although no standby has the message"
    );
    let waiting: u32 = pair.primary().query(WAITING)?.trim().parse()?;
    ensure!(waiting <= 8, "{waiting} connections are blocked");
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "degraded"))?;
    let readiness = get(fleet.server(1)?.addresses().admin.context("no console")?, "/readyz")?;
    ensure!(readiness.contains("waiting for a synchronous standby"), "{readiness}");
    fleet.go_online_with_retries(1, "juliet").await?;
    let warnings = r#"hearth_warnings{server="n1",subject="failover",severity="warning"}"#;
    block_in_place(|| until_metric(fleet.server(1)?, warnings, 1))?;
    let check = block_in_place(|| fleet.run(1, &["check"]));
    let check = format!("{:#}", check.err().context("the check passed")?);
    ensure!(check.contains("waiting for a synchronous standby"), "{check}");

    block_in_place(|| pair.standby().restart())?;
    romeo.expect_acknowledged(TIMEOUT).await?;
    fleet.finish()
}

/// Events that make a commit visible on the primary while it is still waiting for the standby.
#[derive(Debug, Clone, Copy)]
enum Interruption {
    PrimaryRestarts,
    BackendIsTerminated,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_retried_after_restart_is_not_acknowledged_before_replication() -> Result<()> {
    interrupt_commit(Interruption::PrimaryRestarts).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_retried_after_disconnect_is_not_acknowledged_before_replication() -> Result<()> {
    interrupt_commit(Interruption::BackendIsTerminated).await
}

async fn interrupt_commit(interruption: Interruption) -> Result<()> {
    const MESSAGE_WAITS: &str = "SELECT COUNT(*) > 0 FROM pg_stat_activity JOIN pg_locks USING (pid) \
                                 WHERE wait_event = 'SyncRep' AND relation = 'message_log'::regclass";
    const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    const STORED: &str = "SELECT COUNT(*) FROM message_log";
    /// Several of the writer's retry intervals.
    const RETRIES: Duration = Duration::from_secs(6);
    let mut pair = block_in_place(|| PostgresPair::start([ports::reserve()?, ports::reserve()?]))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    make_contacts(fleet.address(1)?, &["romeo", "juliet"]).await?;
    let before_login = UNIX_EPOCH.elapsed()?.as_micros();
    let mut romeo = AckClient::go_online(fleet.address(1)?, "romeo", "phone").await?;
    // The login shares the writer with messages, and must not be the commit that gets stuck.
    romeo.send_tracked(&jid("juliet")?).await;
    romeo.expect_acknowledged(TIMEOUT).await?;
    let logged_in = format!("SELECT last_login >= {before_login} FROM accounts WHERE localpart = 'romeo'");
    block_in_place(|| pair.primary().wait_for(&logged_in, "t"))?;

    block_in_place(|| pair.standby().kill())?;
    romeo.send_tracked(&jid("juliet")?).await;
    block_in_place(|| {
        let primary = pair.primary();
        primary.wait_for(MESSAGE_WAITS, "t")?;
        match interruption {
            Interruption::PrimaryRestarts => primary.stop().and_then(|()| primary.restart()),
            Interruption::BackendIsTerminated => primary.query(TERMINATE).map(drop),
        }
    })?;
    let early = romeo.expect_acknowledged(RETRIES).await;
    ensure!(early.is_err(), "acknowledged although no standby has the message");

    block_in_place(|| {
        pair.primary().kill()?;
        pair.standby().restart()?;
        pair.promote()
    })?;
    romeo.expect_acknowledged(TIMEOUT).await?;
    let stored = pair.primary().query(STORED)?;
    ensure!(
        stored == "4",
        "expected two messages in two archives, found {stored} rows"
    );
    fleet.finish()
}
