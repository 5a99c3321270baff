//! Online users must be able to keep chatting while the database is down or unresponsive.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid};
use testkit::databases::{Durability, Kind, Server};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    user::{self, TestUser, all_exchange_messages, body, chat, expect_only_lost, wait_until_all_unavailable},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
enum DatabaseFault {
    /// The database refuses connections.
    Stopped,
    /// The database accepts connections but never responds to queries.
    Frozen,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_continues_while_database_is_down() -> Result<()> {
    chat_during_outage(DatabaseFault::Stopped).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_continues_while_database_hangs() -> Result<()> {
    chat_during_outage(DatabaseFault::Frozen).await
}

impl DatabaseFault {
    fn inject(self, database: &mut Server) -> Result<()> {
        block_in_place(|| match self {
            Self::Stopped => database.stop(),
            Self::Frozen => database.freeze(),
        })
    }

    fn heal(self, database: &mut Server) -> Result<()> {
        block_in_place(|| match self {
            Self::Stopped => database.restart(),
            Self::Frozen => database.unfreeze(),
        })
    }
}

async fn chat_during_outage(fault: DatabaseFault) -> Result<()> {
    let outage = Duration::from_secs(from_env("HEARTH_CLUSTER_AWAY_SECS", 15)?);
    let names = ["romeo", "juliet", "nurse"];
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (fleet, mut users) = start_with_three_users(&database, &names).await?;
    let mut stranger = fleet.go_online(1, "mercutio").await?;
    stranger.block("nurse").await?;
    let all_jids: Vec<_> = users.iter().map(|it| it.jid.clone()).collect();
    let absent: Jid = format!("tybalt@{DOMAIN}").parse()?;
    users[0].send(chat(&absent, "before the fault")).await;
    users[0].expect_connected().await?;
    let marks: Vec<_> = users.iter_mut().map(TestUser::mark).collect();

    let stopped = Instant::now();
    fault.inject(&mut database)?;
    // This offline message has to wait for the database but must not block other messages.
    users[0].send(chat(&absent, "during the fault")).await;
    let mut rounds = 0;
    let mut max_latency = Duration::ZERO;
    // Send to an account that the sender's node has not seen before.
    let first = users[1]
        .send_message_to(&mut stranger)
        .await
        .context("first message to a stranger during the outage")?;
    users[2]
        .expect_bounce_from(&stranger)
        .await
        .context("during the outage")?;
    while stopped.elapsed() < outage {
        let round = all_exchange_messages(&mut users).await;
        max_latency = max_latency.max(round.with_context(|| format!("{:.1?} into the outage", stopped.elapsed()))?);
        rounds += 1;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }

    fault.heal(&mut database)?;
    let resumed = Instant::now();
    let (mut tybalt, login) = fleet.go_online_with_retries(2, "tybalt").await?;
    fleet.wait_members(3, TIMEOUT).await?;
    let converged = resumed.elapsed();
    all_exchange_messages(&mut users).await?;
    expect_only_lost(&mut users, &marks, &[], &all_jids).await?;
    for text in ["before the fault", "during the fault"] {
        let is_match = |it: &Element| body(it).as_deref() == Some(text);
        tybalt.expect(text, TIMEOUT, is_match).await?;
    }
    let outages = block_in_place(|| fleet.server(1)?.home().hearth(&["cluster", "outages"], ""))?;
    ensure!(!outages.contains("failed"), "unexpected node failure: {outages}");
    println!(
        "database {fault:?} for {outage:?}: {rounds} message rounds, max latency {max_latency:.1?}, first message to a \
         stranger {first:.1?}; after recovery, login took {login:.1?} and membership converged after {converged:.1?}"
    );
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_node_crash_while_database_is_down() -> Result<()> {
    let outage = Duration::from_secs(from_env("HEARTH_CLUSTER_AWAY_SECS", 15)?);
    let names = ["romeo", "juliet", "nurse"];
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (mut fleet, mut users) = start_with_three_users(&database, &names).await?;
    let victim = fleet.follower()?;

    let stopped = Instant::now();
    DatabaseFault::Stopped.inject(&mut database)?;
    let mut max_latency = talk_until(&mut users, stopped + outage / 3).await?;
    users.iter_mut().for_each(TestUser::mark_all_read);
    let lost = users.remove(victim - 1);
    let marks: Vec<_> = users.iter_mut().map(TestUser::mark).collect();
    let killed = Instant::now();
    fleet.kill(victim);
    let jids = [lost.jid.clone()];
    let detection_time = wait_until_all_unavailable(&mut users, &jids, killed).await?;
    max_latency = max_latency.max(talk_until(&mut users, stopped + outage).await?);

    DatabaseFault::Stopped.heal(&mut database)?;
    let resumed = Instant::now();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (late_user, login) = fleet.go_online_with_retries(survivor, "tybalt").await?;
    fleet.wait_members(2, TIMEOUT).await?;
    let converged = resumed.elapsed();
    let mut all_jids: Vec<_> = users.iter().map(|it| it.jid.clone()).collect();
    all_jids.extend(jids.clone());
    expect_only_lost(&mut users, &marks, &jids, &all_jids).await?;

    let restarted = Instant::now();
    fleet.restart(victim)?;
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "3 nodes, follower killed during a database outage: its users went unavailable after {detection_time:.1?}, max \
         message latency {max_latency:.1?}; after recovery, login took {login:.1?}, membership converged after \
         {converged:.1?} and the node rejoined after {:.1?}",
        restarted.elapsed()
    );
    late_user.log_out().await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_stopping_leader_while_database_is_down() -> Result<()> {
    stop_during_outage(DatabaseFault::Stopped, Fleet::leader).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_stopping_follower_while_database_hangs() -> Result<()> {
    stop_during_outage(DatabaseFault::Frozen, Fleet::follower).await
}

/// Only the database can revive an expired lease, so any chat after the stop proves that the lease never lapsed.
async fn stop_during_outage(fault: DatabaseFault, choose: fn(&Fleet) -> Result<usize>) -> Result<()> {
    /// Longer than both the group lease and a grant.
    const LEASE_EXPIRY: Duration = Duration::from_secs(6);
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (mut fleet, mut users) = start_with_three_users(&database, &["romeo", "juliet", "nurse"]).await?;
    let stopped = choose(&fleet)?;

    fault.inject(&mut database)?;
    talk_until(&mut users, Instant::now() + LEASE_EXPIRY).await?;
    fleet.terminate(stopped)?;
    users.remove(stopped - 1);
    talk_until(&mut users, Instant::now() + LEASE_EXPIRY).await?;

    fault.heal(&mut database)?;
    // A thawed database first works through its connection backlog.
    let survivor = fleet.active().next().context("no surviving node")?;
    fleet.go_online_with_retries(survivor, "tybalt").await?;
    fleet.restart(stopped)?;
    fleet.wait_members(3, TIMEOUT).await?;
    all_exchange_messages(&mut users).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_message_reaches_user_who_logs_in_before_it_is_written() -> Result<()> {
    const FAIL_WRITES: &str = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE io_error; END'; \
                               CREATE TRIGGER fail BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION fail()";
    let database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 2)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    fleet.form_cluster(&["romeo", "juliet"]).await?;
    let mut romeo = fleet.go_online(1, "romeo").await?;

    database.query(FAIL_WRITES)?;
    romeo.send(chat(&format!("juliet@{DOMAIN}").parse()?, "delayed")).await;
    romeo.expect_connected().await?;
    let mut juliet = fleet.go_online(2, "juliet").await?;
    romeo.wait_until_available(&juliet.jid).await?;
    // Give Juliet's node time to react to the announcements and find the log empty.
    tokio::time::sleep(Duration::from_secs(2)).await;
    database.query("DROP TRIGGER fail ON message_log")?;

    let is_delayed = |it: &Element| body(it).as_deref() == Some("delayed");
    juliet.expect("the offline message", TIMEOUT, is_delayed).await?;
    fleet.finish()
}

/// Starts a three-node cluster and logs one of `names` in on each node.
async fn start_with_three_users(database: &Server, names: &[&str]) -> Result<(Fleet, Vec<TestUser>)> {
    let mut fleet = Fleet::prepare_on(&database.url(), 3)?;
    fleet.start_all()?;
    fleet.add_accounts(names)?;
    fleet.add_accounts(&["mercutio", "tybalt"])?;
    user::make_contacts(fleet.address(1)?, names).await?;
    fleet.enable(1)?;
    fleet.wait_members(3, TIMEOUT).await?;
    let (mut users, _) = fleet.log_in_contacts(names).await?;
    all_exchange_messages(&mut users).await?;
    Ok((fleet, users))
}

/// Exchanges messages until `end` and returns the highest latency observed.
async fn talk_until(users: &mut [TestUser], end: Instant) -> Result<Duration> {
    let mut max_latency = Duration::ZERO;
    while Instant::now() < end {
        max_latency = max_latency.max(all_exchange_messages(users).await?);
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    Ok(max_latency)
}
