//! A network partition with users on both sides: one side stays in service, the other is fenced until the network
//! heals.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use protocol::Element;
use tests::support::process::Server;

use crate::{
    TIMEOUT,
    acked_messages::{AckClient, Deliveries},
    fleet::{Fleet, name},
    network_fleet::{LATE, NAMES},
    user::all_exchange_messages,
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time for all nodes to rejoin after the partition heals. It usually takes far less.
const MAX_HEAL: Duration = Duration::from_secs(10);
/// Time spent checking that the fenced side stays silent.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_partitioned_nodes_stays_in_service() -> Result<()> {
    partition_and_heal(2, &[Role::Follower]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_nodes_stay_in_service_without_leader() -> Result<()> {
    partition_and_heal(3, &[Role::Leader]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_of_five_nodes_stay_in_service_without_leader_and_one_follower() -> Result<()> {
    partition_and_heal(5, &[Role::Leader, Role::Follower]).await
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Leader,
    Follower,
}

async fn partition_and_heal(count: usize, minority_roles: &[Role]) -> Result<()> {
    let mut names = NAMES[..count].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster_on_network(count, &names).await?;
    let mut clients = Vec::new();
    for (index, username) in NAMES[..count].iter().enumerate() {
        clients.push(AckClient::go_online(fleet.address(index + 1)?, username, &name(index + 1)).await?);
    }
    let leader = fleet.leader()?;
    let follower = fleet.follower()?;
    let minority: Vec<_> = minority_roles
        .iter()
        .map(|role| if *role == Role::Leader { leader } else { follower })
        .collect();
    let pids: Vec<_> = (1..=count)
        .map(|it| fleet.server(it).map(Server::id))
        .collect::<Result<_>>()?;
    all_send(&mut clients).await;
    for client in &mut clients {
        client.expect_acknowledged(TIMEOUT).await?;
    }

    let start_time = Instant::now();
    fleet.partition(&minority)?;
    let fenced_side = wait_for_fenced_side(&fleet, &minority, &mut clients).await?;
    for fenced_node in &fenced_side {
        fleet.exclude(*fenced_node);
    }
    let fenced = start_time.elapsed();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (late_user, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    while fleet
        .wait_members(count - fenced_side.len(), Duration::ZERO)
        .await
        .is_err()
    {
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "membership did not converge on the surviving side"
        );
        all_send(&mut clients).await;
    }
    let converged = start_time.elapsed();

    // No message gets into or out of the fenced side.
    let marks: Vec<_> = fenced_side
        .iter()
        .map(|fenced_node| clients[fenced_node - 1].user.mark())
        .collect();
    let watched = Instant::now();
    let mut rounds = 0;
    while watched.elapsed() < OBSERVATION_TIME {
        all_send(&mut clients).await;
        rounds += 1;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    // A user from the fenced side logs in on the surviving side with the same full JID.
    let fenced_node = fenced_side[0];
    let resource = name(fenced_node);
    let username = NAMES[fenced_node - 1];
    let address = fleet.address(survivor)?;
    let rebind_start = Instant::now();
    let mut reconnected = AckClient::go_online(address, username, &resource).await?;
    let rebind_time = rebind_start.elapsed();
    for (fenced_node, mark) in fenced_side.iter().zip(&marks) {
        let state = fleet.state(*fenced_node)?;
        ensure!(state != "member", "n{fenced_node} is {state}");
        let received: Vec<_> = clients[fenced_node - 1]
            .user
            .since(*mark)
            .filter(|it| !is_stream_error(it))
            .collect();
        ensure!(received.is_empty(), "n{fenced_node} is fenced, but sent {received:#?}");
    }

    let healed = Instant::now();
    fleet.heal_partition(&minority)?;
    for fenced_node in &fenced_side {
        fleet.include(*fenced_node);
    }
    fleet.wait_members(count, MAX_HEAL).await?;
    let recovery_time = healed.elapsed();
    println!(
        "{count} nodes split {}/{}: fenced after {fenced:.1?}, survivors converged after {converged:.1?}, login took \
         {login:.1?}, rebinding a full JID took {rebind_time:.1?}; fenced side stayed silent for {rounds} message \
         rounds; all nodes rejoined {recovery_time:.1?} after healing",
        count - minority.len(),
        minority.len()
    );
    for (index, id) in pids.iter().enumerate() {
        ensure!(fleet.server(index + 1)?.id() == *id, "n{} was restarted", index + 1);
    }
    wait_until_only_session(&fleet, reconnected.user.jid.as_str(), survivor).await?;

    // Users on the fenced side log in again unless their connection survived.
    let mut deliveries = Deliveries::default();
    let mut users = Vec::new();
    for (index, mut client) in clients.into_iter().enumerate() {
        let is_disconnected = client.user.has_ended() || client.user.expect_connected().await.is_err();
        deliveries.add_acknowledged(&mut client);
        if is_disconnected {
            deliveries.add_received(&mut client.user);
        }
        if is_disconnected && index + 1 != fenced_node {
            users.push(fleet.go_online_with_retries(index + 1, NAMES[index]).await?.0);
        } else if !is_disconnected {
            ensure!(index + 1 != fenced_node, "{} has two streams", client.user.jid);
            users.push(client.user);
        }
    }
    deliveries.add_acknowledged(&mut reconnected);
    users.push(reconnected.user);
    all_exchange_messages(&mut users).await?;
    for mut user in users {
        deliveries.add_received(&mut user);
        user.log_out().await?;
    }
    late_user.log_out().await?;
    let (acknowledged, duplicates) = deliveries.verify(&fleet, survivor).await?;
    println!("{acknowledged} acknowledged messages delivered, {duplicates} duplicates");
    fleet.finish()
}

/// Keeps the clients sending until one side is fenced, and returns that side's nodes.
async fn wait_for_fenced_side(fleet: &Fleet, half: &[usize], clients: &mut [AckClient]) -> Result<Vec<usize>> {
    let all: Vec<_> = fleet.active().collect();
    let other: Vec<_> = all.iter().copied().filter(|it| !half.contains(it)).collect();
    let start_time = Instant::now();
    loop {
        all_send(clients).await;
        for side in [half, &other] {
            let states: Vec<_> = side.iter().map(|it| fleet.state(*it)).collect::<Result<_>>()?;
            if states.iter().all(|state| state != "member") && 2 * side.len() <= all.len() {
                return Ok(side.to_vec());
            }
        }
        ensure!(start_time.elapsed() < TIMEOUT, "no side is fenced");
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

async fn all_send(clients: &mut [AckClient]) {
    let all_jids: Vec<_> = clients.iter().map(|it| it.user.jid.clone()).collect();
    for client in clients {
        for to in &all_jids {
            if *to != client.user.jid {
                client.send_tracked(to).await;
            }
        }
    }
}

/// Matches a stream error, which even a fenced node may send when it closes a stream.
fn is_stream_error(element: &Element) -> bool {
    element.is("error", protocol::ns::STREAM)
}

async fn wait_until_only_session(fleet: &Fleet, jid: &str, at: usize) -> Result<()> {
    let start_time = Instant::now();
    loop {
        let mut owners = Vec::new();
        for number in fleet.active() {
            let sessions = fleet.sessions(number)?;
            owners.extend(sessions.into_iter().filter(|it| it == jid).map(|_| number));
        }
        if owners == [at] {
            return Ok(());
        }
        ensure!(start_time.elapsed() < TIMEOUT, "{jid} is owned by {owners:?}");
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}
