//! Partial partition: two of three nodes cannot reach each other, while the third still reaches both.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::wire::Wire;
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    faults::Fault,
    fleet::Fleet,
    from_env,
    net::Peer::Server,
    network_fleet::{LATE, NAMES, NetworkFleet},
    user::{TestUser, all_exchange_messages, all_see_available},
};

/// Default time to observe the cluster during the fault.
const WATCH_SECS: u64 = 5;
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_disconnected_followers_is_expelled() -> Result<()> {
    let watch = Duration::from_secs(from_env("HEARTH_CLUSTER_WATCH_SECS", WATCH_SECS)?);
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster_on_network(3, &names).await?;
    // With this grace period, a node disconnects its clients only because it learns that it was expelled.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut users, all_jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let leader = fleet.leader()?;
    let followers: Vec<_> = fleet.active().filter(|it| *it != leader).collect();
    let [one, other] = followers[..] else {
        unreachable!("a three-node cluster has two followers")
    };

    let start_time = Instant::now();
    fleet.net()?.cut(Server(one), Server(other))?;
    let expelled = fleet.wait_for_non_member(&followers, TIMEOUT).await?;
    let fenced = start_time.elapsed();
    fleet.exclude(expelled);
    let mut lost = users.remove(expelled - 1);
    lost.expect_end(TIMEOUT).await?;
    let disconnected = start_time.elapsed();
    let rejection = Wire::tls(fleet.address(expelled)?, DOMAIN)
        .await?
        .open(DOMAIN)
        .await
        .to_xml();
    ensure!(rejection.contains("this node is fenced"), "{rejection}");

    fleet.wait_members(2, TIMEOUT).await?;
    let converged = start_time.elapsed();
    let survivor = fleet
        .active()
        .find(|it| *it != leader)
        .context("no surviving follower")?;
    let (late_user, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    // The expelled node's attempts to rejoin must not disturb the others.
    let mut max_latency = Duration::ZERO;
    let watched = Instant::now();
    while watched.elapsed() < watch {
        max_latency = max_latency.max(all_exchange_messages(&mut users).await?);
        let state = fleet.state(expelled)?;
        ensure!(
            state != "member",
            "n{expelled} is {state} although it cannot reach one of its peers"
        );
        fleet
            .wait_members(2, Duration::ZERO)
            .await
            .context("while one node is expelled")?;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }

    let healed = Instant::now();
    fleet.net()?.heal(Server(one), Server(other))?;
    fleet.include(expelled);
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "partial partition: one node fenced after {fenced:.1?}, its clients disconnected after {disconnected:.1?}, \
         survivors converged after {converged:.1?}, login took {login:.1?}, max message latency {max_latency:.1?}; all \
         nodes rejoined {:.1?} after healing",
        healed.elapsed()
    );
    users.push(fleet.go_online_with_retries(expelled, NAMES[expelled - 1]).await?.0);
    all_see_available(&mut users, &all_jids).await?;
    all_exchange_messages(&mut users).await?;
    late_user.log_out().await?;
    for user in users {
        TestUser::log_out(user).await?;
    }
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_users_of_expelled_follower_go_unavailable() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::Triangle).await?;
    network_fleet.fleet.finish()
}
