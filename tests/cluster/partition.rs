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
    person::all_exchange_messages,
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time for all nodes to rejoin after the partition heals. It usually takes far less.
const HEAL_MAX: Duration = Duration::from_secs(10);
/// Time spent checking that the fenced side stays silent.
const WATCH: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_partitioned_servers_stays_in_service() -> Result<()> {
    partition_and_heal(2, &[Side::Junior]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_servers_stay_in_service_without_the_senior() -> Result<()> {
    partition_and_heal(3, &[Side::Senior]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_of_five_servers_stay_in_service_without_the_senior_and_a_junior() -> Result<()> {
    partition_and_heal(5, &[Side::Senior, Side::Junior]).await
}

#[derive(Clone, Copy, PartialEq)]
enum Side {
    Senior,
    Junior,
}

async fn partition_and_heal(count: usize, smaller_side: &[Side]) -> Result<()> {
    let mut names = NAMES[..count].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster_on_network(count, &names).await?;
    let mut clients = Vec::new();
    for (index, who) in NAMES[..count].iter().enumerate() {
        clients.push(AckClient::go_online(fleet.address(index + 1)?, who, &name(index + 1)).await?);
    }
    let (senior, junior) = (fleet.senior()?, fleet.junior()?);
    let smaller: Vec<_> = smaller_side
        .iter()
        .map(|side| if *side == Side::Senior { senior } else { junior })
        .collect();
    let ids: Vec<_> = (1..=count)
        .map(|it| fleet.server(it).map(Server::id))
        .collect::<Result<_>>()?;
    all_send(&mut clients).await;
    for client in &mut clients {
        client.expect_acknowledged(TIMEOUT).await?;
    }

    let began = Instant::now();
    fleet.partition(&smaller)?;
    let fenced_side = fenced_side(&fleet, &smaller, &mut clients).await?;
    for fenced_server in &fenced_side {
        fleet.exclude(*fenced_server);
    }
    let fenced = began.elapsed();
    let survivor = fleet.active().next().context("no surviving node")?;
    let (late, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    while fleet
        .wait_members(count - fenced_side.len(), Duration::ZERO)
        .await
        .is_err()
    {
        ensure!(began.elapsed() < TIMEOUT, "membership did not converge on the surviving side");
        all_send(&mut clients).await;
    }
    let agreed = began.elapsed();

    // No message gets into or out of the fenced side.
    let silent: Vec<_> = fenced_side
        .iter()
        .map(|fenced_server| clients[fenced_server - 1].person.mark())
        .collect();
    let watched = Instant::now();
    let mut rounds = 0;
    while watched.elapsed() < WATCH {
        all_send(&mut clients).await;
        rounds += 1;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    // A user from the fenced side logs in on the surviving side with the same full JID.
    let fenced_server = fenced_side[0];
    let (resource, who) = (name(fenced_server), NAMES[fenced_server - 1]);
    let address = fleet.address(survivor)?;
    let again = Instant::now();
    let mut returned = AckClient::go_online(address, who, &resource).await?;
    let rebound = again.elapsed();
    for (fenced_server, mark) in fenced_side.iter().zip(&silent) {
        let state = fleet.state(*fenced_server)?;
        ensure!(state != "member", "n{fenced_server} is {state}");
        let received: Vec<_> = clients[fenced_server - 1]
            .person
            .since(*mark)
            .filter(|it| !is_stream_error(it))
            .collect();
        ensure!(
            received.is_empty(),
            "n{fenced_server} is fenced, but sent {received:#?}"
        );
    }

    let healed = Instant::now();
    fleet.heal_partition(&smaller)?;
    for fenced_server in &fenced_side {
        fleet.include(*fenced_server);
    }
    fleet.wait_members(count, HEAL_MAX).await?;
    let whole = healed.elapsed();
    println!(
        "{count} nodes split {}/{}: fenced after {fenced:.1?}, survivors converged after {agreed:.1?}, login took \
         {login:.1?}, rebinding a full JID took {rebound:.1?}; fenced side stayed silent for {rounds} message \
         rounds; all nodes rejoined {whole:.1?} after healing",
        count - smaller.len(),
        smaller.len()
    );
    for (index, id) in ids.iter().enumerate() {
        ensure!(fleet.server(index + 1)?.id() == *id, "n{} was restarted", index + 1);
    }
    wait_until_only_session(&fleet, returned.person.jid.as_str(), survivor).await?;

    // Users on the fenced side log in again unless their connection survived.
    let mut deliveries = Deliveries::default();
    let mut people = Vec::new();
    for (index, mut client) in clients.into_iter().enumerate() {
        let is_over = client.person.has_ended() || client.person.expect_connected().await.is_err();
        deliveries.add_acknowledged(&mut client);
        if is_over {
            deliveries.add_received(&mut client.person);
        }
        if is_over && index + 1 != fenced_server {
            people.push(fleet.go_online_with_retries(index + 1, NAMES[index]).await?.0);
        } else if !is_over {
            ensure!(index + 1 != fenced_server, "{} has two streams", client.person.jid);
            people.push(client.person);
        }
    }
    deliveries.add_acknowledged(&mut returned);
    people.push(returned.person);
    all_exchange_messages(&mut people).await?;
    for mut person in people {
        deliveries.add_received(&mut person);
        person.leave().await?;
    }
    late.leave().await?;
    let (acknowledged, duplicates) = deliveries.verify(&fleet, survivor).await?;
    println!("{acknowledged} acknowledged messages delivered, {duplicates} duplicates");
    fleet.finish()
}

/// Keeps the clients sending until one side is fenced, and returns that side's nodes.
async fn fenced_side(fleet: &Fleet, half: &[usize], clients: &mut [AckClient]) -> Result<Vec<usize>> {
    let all: Vec<_> = fleet.active().collect();
    let other: Vec<_> = all.iter().copied().filter(|it| !half.contains(it)).collect();
    let began = Instant::now();
    loop {
        all_send(clients).await;
        for side in [half, &other] {
            let states: Vec<_> = side.iter().map(|it| fleet.state(*it)).collect::<Result<_>>()?;
            if states.iter().all(|state| state != "member") && 2 * side.len() <= all.len() {
                return Ok(side.to_vec());
            }
        }
        ensure!(began.elapsed() < TIMEOUT, "no side is fenced");
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

async fn all_send(clients: &mut [AckClient]) {
    let everybody: Vec<_> = clients.iter().map(|it| it.person.jid.clone()).collect();
    for client in clients {
        for to in &everybody {
            if *to != client.person.jid {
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
    let began = Instant::now();
    loop {
        let mut owners = Vec::new();
        for number in fleet.active() {
            let sessions = fleet.sessions(number)?;
            owners.extend(sessions.into_iter().filter(|it| it == jid).map(|_| number));
        }
        if owners == [at] {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "{jid} is owned by {owners:?}");
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}
