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
    person::{self, Person, all_exchange_messages, body, chat, expect_only_lost, wait_until_all_unavailable},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
enum DatabaseFault {
    /// The database refuses connections.
    Away,
    /// The database accepts connections but never responds to queries.
    Hangs,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_goes_on_while_the_database_is_away() -> Result<()> {
    without_database(DatabaseFault::Away).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_goes_on_while_the_database_hangs() -> Result<()> {
    without_database(DatabaseFault::Hangs).await
}

impl DatabaseFault {
    fn begin(self, database: &mut Server) -> Result<()> {
        block_in_place(|| match self {
            Self::Away => database.pause(),
            Self::Hangs => database.freeze(),
        })
    }

    fn end(self, database: &mut Server) -> Result<()> {
        block_in_place(|| match self {
            Self::Away => database.resume(),
            Self::Hangs => database.unfreeze(),
        })
    }
}

async fn without_database(fault: DatabaseFault) -> Result<()> {
    let away = Duration::from_secs(from_env("HEARTH_CLUSTER_AWAY_SECS", 15)?);
    let names = ["romeo", "juliet", "nurse"];
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (fleet, mut people) = start_with_three_users(&database, &names).await?;
    let mut stranger = fleet.go_online(1, "mercutio").await?;
    stranger.block("nurse").await?;
    let everybody: Vec<_> = people.iter().map(|it| it.jid.clone()).collect();
    let absent: Jid = format!("tybalt@{DOMAIN}").parse()?;
    people[0].send(chat(&absent, "before the fault")).await;
    people[0].expect_connected().await?;
    let marks: Vec<_> = people.iter_mut().map(Person::mark).collect();

    let stopped = Instant::now();
    fault.begin(&mut database)?;
    // This offline message has to wait for the database but must not block other messages.
    people[0].send(chat(&absent, "during the fault")).await;
    let (mut rounds, mut longest) = (0, Duration::ZERO);
    // Send to an account that the sender's node has not seen before.
    let first = people[1]
        .send_message_to(&mut stranger)
        .await
        .context("first message to a stranger during the outage")?;
    people[2]
        .expect_refusal_by(&stranger)
        .await
        .context("during the outage")?;
    while stopped.elapsed() < away {
        let round = all_exchange_messages(&mut people).await;
        longest = longest.max(round.with_context(|| format!("{:.1?} into the outage", stopped.elapsed()))?);
        rounds += 1;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }

    fault.end(&mut database)?;
    let resumed = Instant::now();
    let (mut tybalt, login) = fleet.go_online_with_retries(2, "tybalt").await?;
    fleet.wait_members(3, TIMEOUT).await?;
    let settled = resumed.elapsed();
    all_exchange_messages(&mut people).await?;
    expect_only_lost(&mut people, &marks, &[], &everybody).await?;
    for text in ["before the fault", "during the fault"] {
        let is_it = |it: &Element| body(it).as_deref() == Some(text);
        tybalt.expect(text, TIMEOUT, is_it).await?;
    }
    let outages = block_in_place(|| fleet.server(1)?.home().hearth(&["cluster", "outages"], ""))?;
    ensure!(!outages.contains("failed"), "unexpected node failure: {outages}");
    println!(
        "database {fault:?} for {away:?}: {rounds} message rounds, max latency {longest:.1?}, first message to a \
         stranger {first:.1?}; after recovery, login took {login:.1?} and membership converged after {settled:.1?}"
    );
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_dies_while_the_database_is_away() -> Result<()> {
    let away = Duration::from_secs(from_env("HEARTH_CLUSTER_AWAY_SECS", 15)?);
    let names = ["romeo", "juliet", "nurse"];
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (mut fleet, mut people) = start_with_three_users(&database, &names).await?;
    let victim = fleet.junior()?;

    let stopped = Instant::now();
    DatabaseFault::Away.begin(&mut database)?;
    let mut longest = talk_until(&mut people, stopped + away / 3).await?;
    people.iter_mut().for_each(Person::mark_all_read);
    let lost = people.remove(victim - 1);
    let marks: Vec<_> = people.iter_mut().map(Person::mark).collect();
    let killed = Instant::now();
    fleet.kill(victim);
    let jids = [lost.jid.clone()];
    let missed = wait_until_all_unavailable(&mut people, &jids, killed).await?;
    longest = longest.max(talk_until(&mut people, stopped + away).await?);

    DatabaseFault::Away.end(&mut database)?;
    let resumed = Instant::now();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (late, login) = fleet.go_online_with_retries(survivor, "tybalt").await?;
    fleet.wait_members(2, TIMEOUT).await?;
    let settled = resumed.elapsed();
    let mut everybody: Vec<_> = people.iter().map(|it| it.jid.clone()).collect();
    everybody.extend(jids.clone());
    expect_only_lost(&mut people, &marks, &jids, &everybody).await?;

    let again = Instant::now();
    fleet.restart(victim)?;
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "3 nodes, follower killed during a database outage: its users went unavailable after {missed:.1?}, max \
         message latency {longest:.1?}; after recovery, login took {login:.1?}, membership converged after \
         {settled:.1?} and the node rejoined after {:.1?}",
        again.elapsed()
    );
    late.leave().await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_stopping_the_senior_while_the_database_is_down() -> Result<()> {
    stop_during_outage(DatabaseFault::Away, Fleet::senior).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_stopping_a_junior_while_the_database_hangs() -> Result<()> {
    stop_during_outage(DatabaseFault::Hangs, Fleet::junior).await
}

/// Only the database can revive an expired lease, so any chat after the stop proves that the lease never lapsed.
async fn stop_during_outage(fault: DatabaseFault, choose: fn(&Fleet) -> Result<usize>) -> Result<()> {
    /// Longer than both the group lease and a grant.
    const LEASE_EXPIRY: Duration = Duration::from_secs(6);
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let (mut fleet, mut people) = start_with_three_users(&database, &["romeo", "juliet", "nurse"]).await?;
    let stopped = choose(&fleet)?;

    fault.begin(&mut database)?;
    talk_until(&mut people, Instant::now() + LEASE_EXPIRY).await?;
    fleet.terminate(stopped)?;
    people.remove(stopped - 1);
    talk_until(&mut people, Instant::now() + LEASE_EXPIRY).await?;

    fault.end(&mut database)?;
    // A thawed database first works through its connection backlog.
    let survivor = fleet.active().next().context("no surviving node")?;
    fleet.go_online_with_retries(survivor, "tybalt").await?;
    fleet.restart(stopped)?;
    fleet.wait_members(3, TIMEOUT).await?;
    all_exchange_messages(&mut people).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_message_reaches_a_user_who_logs_in_before_it_is_written() -> Result<()> {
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
async fn start_with_three_users(database: &Server, names: &[&str]) -> Result<(Fleet, Vec<Person>)> {
    let mut fleet = Fleet::prepare_on(&database.url(), 3)?;
    fleet.start_all()?;
    fleet.add_accounts(names)?;
    fleet.add_accounts(&["mercutio", "tybalt"])?;
    person::make_contacts(fleet.address(1)?, names).await?;
    fleet.enable(1)?;
    fleet.wait_members(3, TIMEOUT).await?;
    let (mut people, _) = fleet.log_in_contacts(names).await?;
    all_exchange_messages(&mut people).await?;
    Ok((fleet, people))
}

/// Exchanges messages until `end` and returns the highest latency observed.
async fn talk_until(people: &mut [Person], end: Instant) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        longest = longest.max(all_exchange_messages(people).await?);
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    Ok(longest)
}
