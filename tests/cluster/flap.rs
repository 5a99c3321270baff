//! Message delivery while the link between two nodes flaps.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use protocol::{Element, Jid};

use crate::{
    TIMEOUT,
    fleet::{Fleet, name},
    from_env,
    net::Peer::Server,
    network_fleet::NAMES,
    person::{Mark, Person, body, chat},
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
async fn messages_arrive_once_and_in_order_over_a_flapping_link() -> Result<()> {
    let duration = Duration::from_secs(from_env("HEARTH_CLUSTER_FLAP_SECS", 15)?);
    let turn = FlapTimes {
        down: Duration::from_secs(1),
        up: Duration::from_secs(1),
    };
    chat_over_flapping_link(2, &turn, duration).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_when_a_server_rejoins_with_its_sessions() -> Result<()> {
    // Long enough for one node to be declared dead, but not for its clients to be disconnected.
    let turn = FlapTimes {
        down: Duration::from_secs(7),
        up: Duration::from_secs(5),
    };
    let is_whole = chat_over_flapping_link(2, &turn, Duration::from_secs(20)).await?;
    ensure!(!is_whole, "no node was declared dead");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_when_two_of_three_servers_lose_each_other() -> Result<()> {
    // In each cycle, one of the two disconnected nodes is expelled and then rejoins.
    let turn = FlapTimes {
        down: Duration::from_secs(5),
        up: Duration::from_secs(5),
    };
    let is_whole = chat_over_flapping_link(3, &turn, Duration::from_secs(15)).await?;
    ensure!(!is_whole, "no node was expelled");
    Ok(())
}

/// Has one user per node message all the others while the link between n1 and n2 flaps. Returns whether every node
/// remained a member throughout.
async fn chat_over_flapping_link(servers: usize, turn: &FlapTimes, duration: Duration) -> Result<bool> {
    let names = &NAMES[..servers];
    let fleet = Fleet::start_cluster_on_network(servers, names).await?;
    let (people, jids) = fleet.log_in_contacts(names).await?;
    // Keep clients connected even if rejoining is slow on a busy machine.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "60"])?;
    fleet.run(1, &["property", "set", "cluster.disconnect_clients_early", "false"])?;
    // The backlog that builds up meanwhile may exceed the per-sender offline quota.
    fleet.run(1, &["property", "set", "offline.quota_messages", "100000"])?;
    let node_ids = node_ids(&fleet)?;

    let end = Instant::now() + duration;
    let talking = people.into_iter().map(|person| {
        let others = jids.iter().filter(|it| **it != person.jid).cloned().collect();
        tokio::spawn(send_numbers(person, others, end))
    });
    let talking: Vec<_> = talking.collect();
    let mut turns = 0;
    while Instant::now() < end {
        fleet.net()?.cut(Server(1), Server(2))?;
        tokio::time::sleep(turn.down).await;
        fleet.net()?.heal(Server(1), Server(2))?;
        tokio::time::sleep(turn.up).await;
        turns += 1;
    }

    let (mut people, mut sent) = (Vec::new(), Vec::new());
    for talking in talking {
        let (person, count) = talking.await?;
        people.push(person);
        sent.push(count);
    }
    let healed = Instant::now();
    fleet.wait_members(servers, TIMEOUT).await?;
    let whole = healed.elapsed();
    let is_whole = self::node_ids(&fleet)? == node_ids;
    println!(
        "link went down {turns} times: {}; membership converged {whole:.1?} after the last cycle",
        if is_whole {
            "no node was expelled"
        } else {
            "some nodes were expelled"
        }
    );
    for (sender, sent) in sent.into_iter().enumerate() {
        for receiver in (0..servers).filter(|it| *it != sender) {
            let last_message = chat(&jids[receiver], LAST_MESSAGE);
            people[sender].send(last_message).await;
            expect_all_numbers(&mut people[receiver], &jids[sender], sent).await?;
        }
    }
    fleet.finish()?;
    Ok(is_whole)
}

/// Returns each node's ID. A node that was declared dead rejoins with a new one.
fn node_ids(fleet: &Fleet) -> Result<Vec<Option<String>>> {
    let view = fleet.view(1)?;
    Ok((1..=fleet.size()).map(|number| view.id(&name(number))).collect())
}

/// Sends sequentially numbered messages to `others` until `end`, and returns the count per recipient.
async fn send_numbers(mut person: Person, others: Vec<Jid>, end: Instant) -> (Person, usize) {
    let mut sent = 0;
    while Instant::now() < end {
        for other in &others {
            person.send(chat(other, &format!("number {sent}"))).await;
        }
        sent += 1;
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
    (person, sent)
}

/// Asserts that all numbered messages from `sender` arrived exactly once and in order. `LAST_MESSAGE` must already have
/// been sent.
async fn expect_all_numbers(receiver: &mut Person, sender: &Jid, sent: usize) -> Result<()> {
    let from = sender.to_string();
    let is_theirs = |it: &Element| it.get("from") == Some(&from);
    let is_last = |it: &Element| is_theirs(it) && body(it).as_deref() == Some(LAST_MESSAGE);
    receiver.expect("the last message", TIMEOUT, is_last).await?;
    let texts = receiver.since(Mark::START).filter(|it| is_theirs(it)).filter_map(body);
    let numbers: Vec<usize> = texts
        .filter_map(|text| text.strip_prefix("number ")?.parse().ok())
        .collect();
    println!("{} received {} of {sent} messages from {sender}", receiver.jid, numbers.len());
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
    let breaks = numbers.chunk_by(|one, next| *next == one + 1);
    breaks.map(|run| (run[0], run[0] + run.len())).collect()
}
