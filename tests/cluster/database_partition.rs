//! Nodes are partitioned from the database while they can still reach each other.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use protocol::{Element, ns};
use tests::support::monitoring::until_readiness;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    fleet::Fleet,
    net::Peer::{Database, Server},
    network_fleet::NAMES,
    user::{Mark, TestUser, all_exchange_messages, all_see_available, body, unique},
};

/// Length of a general outage. It exceeds the 8 s after which an excluded node disconnects its clients.
const OUTAGE: Duration = Duration::from_secs(12);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_partitioned_from_database_leaves_and_rejoins() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &NAMES[..3]).await?;
    // With this grace period, a node disconnects its clients only because it leaves.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut users, all_jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    for number in [fleet.follower()?, fleet.leader()?] {
        fleet.net()?.cut(Server(number), Database)?;
        fleet.exclude(number);
        users.remove(number - 1).expect_end(2 * TIMEOUT).await?;
        fleet.wait_members(2, TIMEOUT).await?;
        all_exchange_messages(&mut users).await?;
        for user in &mut users {
            user.query_archive(&user.jid.to_bare()).await?;
        }
        // The readiness probe must steer load balancers to the other nodes.
        tokio::task::block_in_place(|| until_readiness(fleet.server(number)?, 503, "not ready"))?;

        fleet.net()?.heal(Server(number), Database)?;
        fleet.include(number);
        fleet.wait_members(3, TIMEOUT).await?;
        let (user, _) = fleet.go_online_with_retries(number, NAMES[number - 1]).await?;
        users.insert(number - 1, user);
        all_see_available(&mut users, &all_jids).await?;
        all_exchange_messages(&mut users).await?;
    }
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expelled_node_holds_its_streams_during_general_outage() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &NAMES[..3]).await?;
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut users, _) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let expelled = fleet.follower()?;
    fleet.pause(expelled)?;
    fleet.wait_members(2, TIMEOUT).await?;

    // The node learns that it was declared dead, but cannot allocate a new ID. Its silence fences its peers too.
    for number in 1..=fleet.size() {
        fleet.net()?.cut(Server(number), Database)?;
    }
    fleet.resume(expelled)?;
    if let Ok(reason) = users[expelled - 1].expect_end(OUTAGE).await {
        bail!("n{expelled} disconnected its client although no group was serving: {reason}");
    }

    for number in 1..=fleet.size() {
        fleet.net()?.heal(Server(number), Database)?;
    }
    fleet.wait_members(3, 2 * TIMEOUT).await?;
    for user in &mut users {
        user.expect_connected().await?;
    }
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_device_gets_every_message_across_pause_and_general_outage() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &NAMES[..2]).await?;
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let expelled = fleet.follower()?;
    let mut nodes: Vec<_> = fleet.active().collect();
    // An account's first session determines its sequencer, so only Romeo's is on the node that will be expelled.
    nodes.sort_by_key(|node| *node != expelled);
    let mut romeo = log_in_with_carbons(&fleet, NAMES[0], &nodes).await?;
    nodes.reverse();
    let mut juliet = log_in_with_carbons(&fleet, NAMES[1], &nodes).await?;
    send_from_every_device(&mut romeo, &mut juliet).await;
    expect_all_received(&mut romeo, &mut juliet).await?;

    fleet.pause(expelled)?;
    fleet.wait_members(2, TIMEOUT).await?;
    send_from_every_device(&mut romeo, &mut juliet).await;
    // These messages are committed, but the paused node's devices have missed them.
    for device in romeo[1..].iter_mut().chain(&mut juliet[..2]) {
        device.expect_acknowledged(TIMEOUT).await?;
    }

    for number in 1..=fleet.size() {
        fleet.net()?.cut(Server(number), Database)?;
    }
    fleet.resume(expelled)?;
    tokio::time::sleep(OUTAGE).await;
    send_from_every_device(&mut romeo, &mut juliet).await;

    for number in 1..=fleet.size() {
        fleet.net()?.heal(Server(number), Database)?;
    }
    fleet.wait_members(3, 2 * TIMEOUT).await?;
    send_from_every_device(&mut romeo, &mut juliet).await;
    expect_all_received(&mut romeo, &mut juliet).await?;

    // Filling a gap from the archive could mask a broken live path, so send once more after the gaps are filled.
    send_from_every_device(&mut romeo, &mut juliet).await;
    expect_all_received(&mut romeo, &mut juliet).await?;
    fleet.finish()
}

/// Logs an account in on each of `nodes` in turn, with carbons and stream management.
async fn log_in_with_carbons(fleet: &Fleet, name: &str, nodes: &[usize]) -> Result<Vec<AckClient>> {
    let mut devices = Vec::new();
    for node in nodes {
        let mut user = fleet.go_online(*node, name).await?;
        let id = unique();
        user.send(format!(
            "<iq type='set' id='{id}'><enable xmlns='{}'/></iq>",
            ns::CARBONS
        ))
        .await;
        let is_result = |it: &Element| it.get("id") == Some(&id) && it.get("type") == Some("result");
        user.expect("carbons to be enabled", TIMEOUT, is_result).await?;
        // Catch up as real clients do. The query waits until every node routes carbons to this session (G2).
        user.query_archive(&user.jid.to_bare()).await?;
        devices.push(AckClient::enable(user).await?);
    }
    Ok(devices)
}

/// Sends one message from every device of each account to the other account's bare JID.
async fn send_from_every_device(one: &mut [AckClient], other: &mut [AckClient]) {
    for (one, other) in one.iter_mut().zip(other) {
        one.send_tracked(&other.user.jid.to_bare()).await;
        other.send_tracked(&one.user.jid.to_bare()).await;
    }
}

/// Asserts that every message is acknowledged and reaches all devices except its sender, in the sender's order.
async fn expect_all_received(one: &mut [AckClient], other: &mut [AckClient]) -> Result<()> {
    let mut sent = Vec::new();
    for device in one.iter_mut().chain(other.iter_mut()) {
        device.expect_acknowledged(TIMEOUT).await?;
        let texts: Vec<_> = device.acknowledged_bodies().map(str::to_owned).collect();
        sent.push((device.user.jid.clone(), texts));
    }

    for device in one.iter_mut().chain(other) {
        for (sender, texts) in &sent {
            if *sender != device.user.jid {
                expect_in_order(&mut device.user, texts)
                    .await
                    .with_context(|| format!("sent by {sender}"))?;
            }
        }
    }
    Ok(())
}

/// Waits for the last of `texts`, which must not have been read yet, and asserts that all others preceded it.
async fn expect_in_order(user: &mut TestUser, texts: &[String]) -> Result<()> {
    let last = texts.last().context("no message was sent")?;
    let is_last = |it: &Element| body_or_carbon(it).as_ref() == Some(last);
    user.expect(last, TIMEOUT, is_last).await?;

    // G3 allows redelivery after a fault, so only the first copy counts.
    let mut received = Vec::new();
    for text in user.since(Mark::START).filter_map(body_or_carbon) {
        if texts.contains(&text) && !received.contains(&text) {
            received.push(text);
        }
    }
    ensure!(
        received == texts,
        "{} received {received:?} instead of {texts:?}",
        user.jid
    );
    Ok(())
}

/// Returns the body of a message, or of the message that a carbon forwards.
fn body_or_carbon(stanza: &Element) -> Option<String> {
    let Some(carbon) = stanza
        .find("received", ns::CARBONS)
        .or_else(|| stanza.find("sent", ns::CARBONS))
    else {
        return body(stanza);
    };
    body(carbon.find("forwarded", ns::FORWARD)?.find("message", ns::CLIENT)?)
}
