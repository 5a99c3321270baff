//! Message delivery while the link between two nodes flaps.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use protocol::{Element, Jid};

use crate::{
    TIMEOUT,
    faults::Fault,
    fleet::{Fleet, name},
    from_env,
    net::Peer::Server,
    network_fleet::{NAMES, NetworkFleet},
    user::{Mark, TestUser, all_exchange_messages, body, chat, expect_only_lost},
};

const MESSAGE_INTERVAL: Duration = Duration::from_millis(20);
/// Sentinel body that marks a sender's final message.
const LAST_MESSAGE: &str = "that was all";

/// Time the link spends down and up in each cycle.
struct FlapTimes {
    down: Duration,
    up: Duration,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_second_hiccup_disconnects_nobody() -> Result<()> {
    const HICCUP: Duration = Duration::from_millis(500);
    /// Long enough for a lease that was not renewed to expire.
    const AFTERMATH: Duration = Duration::from_secs(6);
    let fleet = Fleet::start_cluster_on_network(3, &NAMES[..3]).await?;
    let (mut users, jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let marks: Vec<_> = users.iter_mut().map(TestUser::mark).collect();
    let ids_before = node_ids(&fleet)?;

    for number in [fleet.follower()?, fleet.leader()?] {
        fleet.partition(&[number])?;
        let heal = async {
            tokio::time::sleep(HICCUP).await;
            fleet.heal_partition(&[number])
        };
        tokio::try_join!(heal, all_exchange_messages(&mut users))?;
        tokio::time::sleep(AFTERMATH).await;
    }

    expect_only_lost(&mut users, &marks, &[], &jids).await?;
    ensure!(node_ids(&fleet)? == ids_before, "a node was expelled");
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_once_and_in_order_over_flapping_link() -> Result<()> {
    let duration = Duration::from_secs(from_env("HEARTH_CLUSTER_FLAP_SECS", 15)?);
    let cycle = FlapTimes {
        down: Duration::from_secs(1),
        up: Duration::from_secs(1),
    };
    chat_over_flapping_link(2, &cycle, duration).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_when_node_rejoins_with_its_sessions() -> Result<()> {
    // Long enough for one node to be declared dead, but not for its clients to be disconnected.
    let cycle = FlapTimes {
        down: Duration::from_secs(7),
        up: Duration::from_secs(5),
    };
    let was_stable = chat_over_flapping_link(2, &cycle, Duration::from_secs(20)).await?;
    ensure!(!was_stable, "no node was declared dead");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_during_partial_partition() -> Result<()> {
    // In each cycle, one of the two disconnected nodes is expelled and then rejoins.
    let cycle = FlapTimes {
        down: Duration::from_secs(5),
        up: Duration::from_secs(5),
    };
    let was_stable = chat_over_flapping_link(3, &cycle, Duration::from_secs(15)).await?;
    ensure!(!was_stable, "no node was expelled");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_accepts_login_while_link_to_leader_flaps() -> Result<()> {
    let duration = Duration::from_secs(from_env("HEARTH_CLUSTER_FLAP_SECS", 15)?);
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::Flap(duration)).await?;
    network_fleet.fleet.finish()
}

/// Has one user per node message all the others while the link between n1 and n2 flaps. Returns whether every node
/// remained a member throughout.
async fn chat_over_flapping_link(node_count: usize, cycle: &FlapTimes, duration: Duration) -> Result<bool> {
    let names = &NAMES[..node_count];
    let fleet = Fleet::start_cluster_on_network(node_count, names).await?;
    let (users, jids) = fleet.log_in_contacts(names).await?;
    // Keep clients connected even if rejoining is slow on a busy machine.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "60"])?;
    fleet.run(1, &["property", "set", "cluster.disconnect_clients_early", "false"])?;
    // The backlog that builds up meanwhile may exceed the per-sender offline quota.
    fleet.run(1, &["property", "set", "offline.quota_messages", "100000"])?;
    let node_ids = node_ids(&fleet)?;

    let end = Instant::now() + duration;
    let tasks = users.into_iter().map(|user| {
        let others = jids.iter().filter(|it| **it != user.jid).cloned().collect();
        tokio::spawn(send_numbers(user, others, end))
    });
    let tasks: Vec<_> = tasks.collect();
    let mut cycles = 0;
    while Instant::now() < end {
        fleet.net()?.cut(Server(1), Server(2))?;
        tokio::time::sleep(cycle.down).await;
        fleet.net()?.heal(Server(1), Server(2))?;
        tokio::time::sleep(cycle.up).await;
        cycles += 1;
    }

    let mut users = Vec::new();
    let mut sent = Vec::new();
    for tasks in tasks {
        let (user, count) = tasks.await?;
        users.push(user);
        sent.push(count);
    }
    let healed = Instant::now();
    fleet.wait_members(node_count, TIMEOUT).await?;
    let recovery_time = healed.elapsed();
    let was_stable = self::node_ids(&fleet)? == node_ids;
    println!(
        "link went down {cycles} times: {}; membership converged {recovery_time:.1?} after the last cycle",
        if was_stable {
            "no node was expelled"
        } else {
            "some nodes were expelled"
        }
    );
    for (sender, sent) in sent.into_iter().enumerate() {
        for receiver in (0..node_count).filter(|it| *it != sender) {
            let last_message = chat(&jids[receiver], LAST_MESSAGE);
            users[sender].send(last_message).await;
            expect_all_numbers(&mut users[receiver], &jids[sender], sent).await?;
        }
    }
    fleet.finish()?;
    Ok(was_stable)
}

/// Returns each node's ID. A node that was declared dead rejoins with a new one.
fn node_ids(fleet: &Fleet) -> Result<Vec<Option<String>>> {
    let view = fleet.view(1)?;
    Ok((1..=fleet.size()).map(|number| view.id(&name(number))).collect())
}

/// Sends sequentially numbered messages to `others` until `end`, and returns the count per recipient.
async fn send_numbers(mut user: TestUser, others: Vec<Jid>, end: Instant) -> (TestUser, usize) {
    let mut sent = 0;
    while Instant::now() < end {
        for other in &others {
            user.send(chat(other, &format!("number {sent}"))).await;
        }
        sent += 1;
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
    (user, sent)
}

/// Asserts that all numbered messages from `sender` arrived exactly once and in order. `LAST_MESSAGE` must already have
/// been sent.
async fn expect_all_numbers(receiver: &mut TestUser, sender: &Jid, sent: usize) -> Result<()> {
    let from = sender.to_string();
    let is_from_sender = |it: &Element| it.get("from") == Some(&from);
    let is_last = |it: &Element| is_from_sender(it) && body(it).as_deref() == Some(LAST_MESSAGE);
    receiver.expect("the last message", TIMEOUT, is_last).await?;
    let texts = receiver
        .since(Mark::START)
        .filter(|it| is_from_sender(it))
        .filter_map(body);
    let numbers: Vec<usize> = texts
        .filter_map(|text| text.strip_prefix("number ")?.parse().ok())
        .collect();
    println!(
        "{} received {} of {sent} messages from {sender}",
        receiver.jid,
        numbers.len()
    );
    let runs = runs(&numbers);
    ensure!(
        runs == [(0, sent)],
        "{} did not receive all {sent} messages from {sender} in order; received ranges: {runs:?}",
        receiver.jid
    );
    Ok(())
}

/// Groups consecutive numbers into half-open ranges.
fn runs(numbers: &[usize]) -> Vec<(usize, usize)> {
    let chunks = numbers.chunk_by(|one, next| *next == one + 1);
    chunks.map(|run| (run[0], run[0] + run.len())).collect()
}
