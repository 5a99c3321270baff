//! Checks that bulk traffic between users on different nodes is delivered exactly once and in order.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use protocol::{Element, Jid};
use testkit::databases::Kind;

use crate::{
    fleet::Fleet,
    from_env,
    user::{Mark, TestUser, all_see_available, body, chat},
};

/// Number of messages per write.
const BATCH: usize = 50;
/// Too short for the node to be declared dead.
const SHORT_PAUSE: Duration = Duration::from_secs(1);
/// Long enough for the node to be declared dead, after which it rejoins with its sessions.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// Timeout for all messages on a busy machine.
const MESSAGES_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_between_nodes_arrive_once_and_in_order() -> Result<()> {
    let count: usize = from_env("HEARTH_CLUSTER_MESSAGES", 5000)?;
    let fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo", "juliet"]).await?;
    // Disable the rate limit and the offline quota, which are not under test.
    fleet.run(1, &["property", "set", "c2s.bytes_per_second", "0"])?;
    fleet.run(1, &["property", "set", "offline.policy", "always"])?;
    let mut users = [fleet.go_online(1, "romeo").await?, fleet.go_online(2, "juliet").await?];
    let jids = users.each_ref().map(|it| it.jid.clone());
    all_see_available(&mut users, &jids).await?;

    let start_time = Instant::now();
    let [romeo, juliet] = users;
    let [romeo_jid, juliet_jid] = jids;
    let romeo_task = tokio::spawn(exchange_numbers(romeo, juliet_jid, count));
    let juliet_task = tokio::spawn(exchange_numbers(juliet, romeo_jid, count));
    let mut romeo = romeo_task.await??;
    let mut juliet = juliet_task.await??;
    let elapsed = start_time.elapsed();
    println!(
        "{count} messages each way in {elapsed:.1?}: {:.0} per second",
        2.0 * count as f64 / elapsed.as_secs_f64()
    );
    // One more message in each direction flushes any duplicates still in flight.
    romeo.send_message_to(&mut juliet).await?;
    juliet.send_message_to(&mut romeo).await?;
    expect_all_numbers(&mut romeo, &mut juliet, count)?;
    expect_all_numbers(&mut juliet, &mut romeo, count)?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_briefly_paused_node_are_queued_at_sender() -> Result<()> {
    send_to_paused_node(SHORT_PAUSE, from_env("HEARTH_CLUSTER_MESSAGES", 10_000)?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_node_declared_dead_arrive_when_it_rejoins() -> Result<()> {
    // A gap of more than 10,000 messages ends the stream, and a fast machine can commit them all before n2 rejoins.
    send_to_paused_node(LONG_PAUSE, 3300).await
}

/// Has three users on n1 each send `count` messages to a user on n2 while n2 is paused for `duration`.
async fn send_to_paused_node(duration: Duration, count: usize) -> Result<()> {
    let names = ["juliet", "romeo", "mercutio", "tybalt"];
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &names).await?;
    // Disable the rate limit and the offline quota, which are not under test. The long grace period keeps clients
    // connected if the senders' node is slow to rejoin on a busy machine.
    fleet.run(1, &["property", "set", "c2s.bytes_per_second", "0"])?;
    fleet.run(1, &["property", "set", "offline.policy", "always"])?;
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "120"])?;
    fleet.run(1, &["property", "set", "cluster.disconnect_clients_early", "false"])?;
    let mut juliet = fleet.go_online(2, "juliet").await?;
    let mut senders = Vec::new();
    for name in &names[1..] {
        senders.push(fleet.go_online(1, name).await?);
    }

    fleet.pause(2)?;
    let start_time = Instant::now();
    let tasks: Vec<_> = senders
        .into_iter()
        .map(|sender| tokio::spawn(send_numbers(sender, juliet.jid.clone(), count)))
        .collect();
    tokio::time::sleep(duration).await;
    fleet.resume(2)?;

    let mut senders = Vec::new();
    for sender in tasks {
        senders.push(sender.await?);
    }
    for sender in &mut senders {
        ensure!(!sender.has_ended(), "{} was disconnected", sender.jid);
        expect_last_number(&mut juliet, &sender.jid, count).await?;
        sender.send_message_to(&mut juliet).await?;
        expect_all_numbers(&mut juliet, sender, count)?;
    }
    println!(
        "{count} messages from each of three senders took {:.1?}",
        start_time.elapsed()
    );
    fleet.finish()
}

/// Asserts that all numbered messages from `sender` arrived exactly once and in order.
fn expect_all_numbers(user: &mut TestUser, sender: &mut TestUser, count: usize) -> Result<()> {
    let error = sender.since(Mark::START).find(|it| it.get("type") == Some("error"));
    let error = error.map(Element::to_xml);
    let from_sender = |it: &&Element| it.get("from") == Some(sender.jid.as_str());
    let received: Vec<_> = user.since(Mark::START).filter(from_sender).filter_map(body).collect();
    let numbers: Vec<_> = received.into_iter().filter(|it| it.starts_with("number")).collect();
    let first_mismatch = (0..count).position(|number| numbers.get(number) != Some(&format!("number {number}")));
    ensure!(
        numbers.len() == count && first_mismatch.is_none(),
        "{} received {} of {count} messages from {}; first mismatch at {first_mismatch:?}: {:?}; first error returned to \
         the sender: {error:?}",
        user.jid,
        numbers.len(),
        sender.jid,
        first_mismatch.map(|at| &numbers[at..numbers.len().min(at + 3)]),
    );
    Ok(())
}

/// Sends `count` numbered messages to `other` and waits for the last one in the opposite direction.
async fn exchange_numbers(user: TestUser, other: Jid, count: usize) -> Result<TestUser> {
    let mut user = send_numbers(user, other.clone(), count).await;
    expect_last_number(&mut user, &other, count).await?;
    Ok(user)
}

/// Waits for the last numbered message from `sender`.
async fn expect_last_number(user: &mut TestUser, sender: &Jid, count: usize) -> Result<()> {
    let last = format!("number {}", count - 1);
    let is_last = |it: &Element| it.get("from") == Some(sender.as_str()) && body(it).as_deref() == Some(&last);
    user.expect("the last number", MESSAGES_TIMEOUT, is_last).await?;
    Ok(())
}

async fn send_numbers(mut user: TestUser, other: Jid, count: usize) -> TestUser {
    for first in (0..count).step_by(BATCH) {
        let numbers = first..count.min(first + BATCH);
        let batch: String = numbers
            .map(|number| chat(&other, &format!("number {number}")))
            .collect();
        user.send(batch).await;
    }
    user
}
