//! Node crashes (SIGKILL): each user on the killed node goes unavailable exactly once, and all others stay online.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{
    TIMEOUT,
    faults::{Fault, Role},
    fleet::Fleet,
    network_fleet::NetworkFleet,
    person::{Person, all_exchange_messages, all_see_available, expect_only_lost, wait_until_all_unavailable},
};

/// Two users per node.
const NAMES: [&str; 6] = ["romeo", "juliet", "mercutio", "nurse", "tybalt", "rosaline"];
/// The user who logs in after the crash.
const LATE: &str = "benvolio";
/// Maximum time until the last surviving node accepts logins again.
const FAILOVER_MAX: Duration = Duration::from_secs(12);
/// Timeout for all nodes to start, migrate and join on a busy machine.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_servers_survive_the_loss_of_either_on_postgresql() -> Result<()> {
    kill_junior_then_senior(Kind::Postgres, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_survive_the_loss_of_any_on_postgresql() -> Result<()> {
    kill_junior_then_senior(Kind::Postgres, 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_survive_the_loss_of_any_on_mariadb() -> Result<()> {
    kill_junior_then_senior(Kind::Mysql, 3).await
}

async fn kill_junior_then_senior(kind: Kind, count: usize) -> Result<()> {
    let mut names = NAMES[..2 * count].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster(kind, count, &names).await?;
    let (mut people, _) = fleet.log_in_contacts(&NAMES[..2 * count]).await?;

    let junior = fleet.junior()?;
    kill_and_recover(&mut fleet, junior, &mut people, "follower").await?;
    let began = Instant::now();
    fleet.restart(junior)?;
    fleet.wait_members(count, TIMEOUT).await?;
    println!(
        "{kind}, {count} nodes: follower rejoined after {:.1?}",
        began.elapsed()
    );
    let senior = fleet.senior()?;
    kill_and_recover(&mut fleet, senior, &mut people, "leader").await?;
    fleet.finish()
}

/// Kills a node and checks that its users go unavailable, can log in to a surviving node and can chat again.
async fn kill_and_recover(fleet: &mut Fleet, victim: usize, people: &mut Vec<Person>, role: &str) -> Result<()> {
    let count = fleet.active().count();
    let resource = crate::fleet::name(victim);
    let everybody: Vec<_> = people.iter().map(|it| it.jid.clone()).collect();
    let (lost, mut living): (Vec<_>, Vec<_>) = people.drain(..).partition(|it| it.jid.resource() == Some(&resource));
    let marks: Vec<_> = living.iter_mut().map(Person::mark).collect();

    let killed = Instant::now();
    fleet.kill(victim);
    // Drop the connections only after the kill, since closing them would itself make the users unavailable.
    let lost: Vec<_> = lost.into_iter().map(|it| it.jid).collect();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (mut late, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    let chat = all_exchange_messages(&mut living).await?;
    let missed = wait_until_all_unavailable(&mut living, &lost, killed).await?;
    fleet.wait_members(count - 1, TIMEOUT).await?;
    let settled = killed.elapsed();
    all_exchange_messages(&mut living).await?;
    expect_only_lost(&mut living, &marks, &lost, &everybody).await?;
    late.expect_connected().await?;
    late.leave().await?;
    println!(
        "{count} nodes, {role} killed: its users went unavailable after {missed:.1?}, membership converged after \
         {settled:.1?}; meanwhile login took {login:.1?}, max message latency {chat:.1?}"
    );

    let again = Instant::now();
    for jid in &lost {
        let name = jid.local().context("JID has no localpart")?;
        let mut person = fleet.go_online_with_retries(survivor, name).await?.0;
        all_see_available(&mut living, std::slice::from_ref(&person.jid)).await?;
        let others: Vec<_> = living.iter().map(|it| it.jid.clone()).collect();
        all_see_available(std::slice::from_mut(&mut person), &others).await?;
        living.push(person);
    }
    println!("displaced users reconnected after {:.1?}", again.elapsed());
    all_exchange_messages(&mut living).await?;
    *people = living;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_form_one_cluster_again_after_all_were_killed() -> Result<()> {
    let names = &NAMES[..3];
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, names).await?;
    for number in 1..=3 {
        fleet.kill(number);
    }
    let began = Instant::now();
    fleet.start_all()?;
    let started = began.elapsed();
    fleet.wait_members(3, RESTART_TIMEOUT).await?;
    println!(
        "all 3 nodes killed: restarted after {started:.1?}, cluster formed after {:.1?}",
        began.elapsed()
    );
    let (mut people, _) = fleet.log_in_contacts(names).await?;
    all_exchange_messages(&mut people).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_servers_survive_the_loss_of_any() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(5).await?;
    network_fleet.run_fault(Fault::Kill(Role::Junior)).await?;
    network_fleet.run_fault(Fault::Kill(Role::Senior)).await?;
    network_fleet.fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_three_servers_stays_in_service() -> Result<()> {
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &names).await?;
    let (mut people, everybody) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let (senior, junior) = (fleet.senior()?, fleet.junior()?);
    let last = fleet.active().find(|it| ![senior, junior].contains(it));
    let last = last.context("no third node")?;

    let mut survivor = people.swap_remove(last - 1);
    let mark = survivor.mark();
    let lost: Vec<_> = people.iter().map(|it| it.jid.clone()).collect();
    let killed = Instant::now();
    fleet.kill(senior);
    fleet.kill(junior);
    let (mut late, login) = fleet.go_online_with_retries(last, LATE).await?;
    ensure!(login < FAILOVER_MAX, "a login took {login:.1?}");
    let people_left = std::slice::from_mut(&mut survivor);
    let missed = wait_until_all_unavailable(people_left, &lost, killed).await?;
    fleet.wait_members(1, TIMEOUT).await?;
    let alone = killed.elapsed();
    survivor.send_message_to(&mut late).await?;
    late.send_message_to(&mut survivor).await?;
    expect_only_lost(std::slice::from_mut(&mut survivor), &[mark], &lost, &everybody).await?;

    let again = Instant::now();
    fleet.start_all()?;
    fleet.wait_members(3, RESTART_TIMEOUT).await?;
    println!(
        "2 of 3 nodes killed: login on the survivor took {login:.1?}, lost users went unavailable after \
         {missed:.1?}, membership converged after {alone:.1?}; both nodes rejoined after {:.1?}",
        again.elapsed()
    );
    survivor.expect_connected().await?;
    fleet.finish()
}
