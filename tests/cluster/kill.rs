//! Node crashes (SIGKILL): each user on the killed node goes unavailable exactly once, and all others stay online.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{
    TIMEOUT,
    faults::{Fault, Role},
    fleet::Fleet,
    network_fleet::NetworkFleet,
    user::{TestUser, all_exchange_messages, all_see_available, expect_only_lost, wait_until_all_unavailable},
};

/// Two users per node.
const NAMES: [&str; 6] = ["romeo", "juliet", "mercutio", "nurse", "tybalt", "rosaline"];
/// The user who logs in after the crash.
const LATE: &str = "benvolio";
/// Maximum time until the last surviving node accepts logins again.
const MAX_FAILOVER: Duration = Duration::from_secs(12);
/// Timeout for all nodes to start, migrate and join on a busy machine.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_survive_loss_of_either_on_postgresql() -> Result<()> {
    kill_follower_then_leader(Kind::Postgres, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_loss_of_any_on_postgresql() -> Result<()> {
    kill_follower_then_leader(Kind::Postgres, 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_loss_of_any_on_mariadb() -> Result<()> {
    kill_follower_then_leader(Kind::Mysql, 3).await
}

async fn kill_follower_then_leader(kind: Kind, count: usize) -> Result<()> {
    let mut names = NAMES[..2 * count].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster(kind, count, &names).await?;
    let (mut users, _) = fleet.log_in_contacts(&NAMES[..2 * count]).await?;

    let follower = fleet.follower()?;
    kill_and_recover(&mut fleet, follower, &mut users, "follower").await?;
    let start_time = Instant::now();
    fleet.restart(follower)?;
    fleet.wait_members(count, TIMEOUT).await?;
    println!(
        "{kind}, {count} nodes: follower rejoined after {:.1?}",
        start_time.elapsed()
    );
    let leader = fleet.leader()?;
    kill_and_recover(&mut fleet, leader, &mut users, "leader").await?;
    fleet.finish()
}

/// Kills a node and checks that its users go unavailable, can log in to a surviving node and can chat again.
async fn kill_and_recover(fleet: &mut Fleet, victim: usize, users: &mut Vec<TestUser>, role: &str) -> Result<()> {
    let count = fleet.active().count();
    let resource = crate::fleet::name(victim);
    let all_jids: Vec<_> = users.iter().map(|it| it.jid.clone()).collect();
    let (lost, mut survivors): (Vec<_>, Vec<_>) = users.drain(..).partition(|it| it.jid.resource() == Some(&resource));
    let marks: Vec<_> = survivors.iter_mut().map(TestUser::mark).collect();

    let killed = Instant::now();
    fleet.kill(victim);
    // Drop the connections only after the kill, since closing them would itself make the users unavailable.
    let lost: Vec<_> = lost.into_iter().map(|it| it.jid).collect();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (mut late_user, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    let latency = all_exchange_messages(&mut survivors).await?;
    let detection_time = wait_until_all_unavailable(&mut survivors, &lost, killed).await?;
    fleet.wait_members(count - 1, TIMEOUT).await?;
    let converged = killed.elapsed();
    all_exchange_messages(&mut survivors).await?;
    expect_only_lost(&mut survivors, &marks, &lost, &all_jids).await?;
    late_user.expect_connected().await?;
    late_user.log_out().await?;
    println!(
        "{count} nodes, {role} killed: its users went unavailable after {detection_time:.1?}, membership converged after \
         {converged:.1?}; meanwhile login took {login:.1?}, max message latency {latency:.1?}"
    );

    let reconnect_start = Instant::now();
    for jid in &lost {
        let name = jid.local().context("JID has no localpart")?;
        let mut user = fleet.go_online_with_retries(survivor, name).await?.0;
        all_see_available(&mut survivors, std::slice::from_ref(&user.jid)).await?;
        let others: Vec<_> = survivors.iter().map(|it| it.jid.clone()).collect();
        all_see_available(std::slice::from_mut(&mut user), &others).await?;
        survivors.push(user);
    }
    println!("displaced users reconnected after {:.1?}", reconnect_start.elapsed());
    all_exchange_messages(&mut survivors).await?;
    *users = survivors;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_after_all_nodes_are_killed() -> Result<()> {
    let names = &NAMES[..3];
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, names).await?;
    for number in 1..=3 {
        fleet.kill(number);
    }
    let start_time = Instant::now();
    fleet.start_all()?;
    let started = start_time.elapsed();
    fleet.wait_members(3, RESTART_TIMEOUT).await?;
    println!(
        "all 3 nodes killed: restarted after {started:.1?}, cluster formed after {:.1?}",
        start_time.elapsed()
    );
    let (mut users, _) = fleet.log_in_contacts(names).await?;
    all_exchange_messages(&mut users).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_survive_loss_of_any() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(5).await?;
    network_fleet.run_fault(Fault::Kill(Role::Follower)).await?;
    network_fleet.run_fault(Fault::Kill(Role::Leader)).await?;
    network_fleet.fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_of_three_nodes_stays_in_service() -> Result<()> {
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &names).await?;
    let (mut users, all_jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let leader = fleet.leader()?;
    let follower = fleet.follower()?;
    let last = fleet.active().find(|it| ![leader, follower].contains(it));
    let last = last.context("no third node")?;

    let mut survivor = users.swap_remove(last - 1);
    let mark = survivor.mark();
    let lost: Vec<_> = users.iter().map(|it| it.jid.clone()).collect();
    let killed = Instant::now();
    fleet.kill(leader);
    fleet.kill(follower);
    let (mut late_user, login) = fleet.go_online_with_retries(last, LATE).await?;
    ensure!(login < MAX_FAILOVER, "a login took {login:.1?}");
    let remaining = std::slice::from_mut(&mut survivor);
    let detection_time = wait_until_all_unavailable(remaining, &lost, killed).await?;
    fleet.wait_members(1, TIMEOUT).await?;
    let converged = killed.elapsed();
    survivor.send_message_to(&mut late_user).await?;
    late_user.send_message_to(&mut survivor).await?;
    expect_only_lost(std::slice::from_mut(&mut survivor), &[mark], &lost, &all_jids).await?;

    let restarted = Instant::now();
    fleet.start_all()?;
    fleet.wait_members(3, RESTART_TIMEOUT).await?;
    println!(
        "2 of 3 nodes killed: login on the survivor took {login:.1?}, lost users went unavailable after \
         {detection_time:.1?}, membership converged after {converged:.1?}; both nodes rejoined after {:.1?}",
        restarted.elapsed()
    );
    survivor.expect_connected().await?;
    fleet.finish()
}
