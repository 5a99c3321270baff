//! A node is paused (SIGSTOP) long enough to be declared dead, and then resumed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{
    TIMEOUT,
    fleet::{Fleet, name},
    from_env,
    person::{Person, all_exchange_messages, all_see_available, body, expect_only_lost, wait_until_all_unavailable},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_senior_is_declared_dead_and_rejoins() -> Result<()> {
    suspend_and_continue(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_junior_is_declared_dead_and_rejoins() -> Result<()> {
    suspend_and_continue(false).await
}

async fn suspend_and_continue(is_senior: bool) -> Result<()> {
    let pause = Duration::from_secs(from_env("HEARTH_CLUSTER_PAUSE_SECS", 20)?);
    let names = ["romeo", "juliet", "nurse", "tybalt", "benvolio"];
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &names).await?;
    let suspended = if is_senior { fleet.senior()? } else { fleet.junior()? };
    let others: Vec<_> = fleet.active().filter(|it| *it != suspended).collect();
    let [one, other] = others[..] else {
        unreachable!("a three-node cluster has two other nodes")
    };
    let id = fleet.view(suspended)?.id(&name(suspended));
    let pid = fleet.server(suspended)?.id();

    let mut nurse = fleet.go_online(suspended, "nurse").await?;
    let mut tybalt = fleet.go_online(suspended, "tybalt").await?;
    let mut living = vec![
        fleet.go_online(one, "romeo").await?,
        fleet.go_online(other, "juliet").await?,
    ];
    let lost = [nurse.jid.clone(), tybalt.jid.clone()];
    let everybody: Vec<_> = living.iter().map(|it| it.jid.clone()).chain(lost.clone()).collect();
    all_see_available(&mut living, &everybody).await?;
    all_see_available(std::slice::from_mut(&mut nurse), &everybody).await?;
    nurse.expect_connected().await?;
    let before = nurse.mark();
    let marks: Vec<_> = living.iter_mut().map(Person::mark).collect();

    let stopped = Instant::now();
    fleet.pause(suspended)?;
    let (mut benvolio, login) = fleet.go_online_with_retries(other, "benvolio").await?;
    let mut chat = all_exchange_messages(&mut living).await?;
    let missed = wait_until_all_unavailable(&mut living, &lost, stopped).await?;
    // The nurse logs in on another node with the same full JID.
    let began = Instant::now();
    let address = fleet.address(one)?;
    let mut returned = loop {
        match Person::go_online(address, "nurse", &name(suspended)).await {
            Ok(person) => break person,
            Err(error) if began.elapsed() > TIMEOUT => return Err(error),
            Err(_) => tokio::time::sleep(ROUND_INTERVAL).await,
        }
    };
    let rebound = began.elapsed();
    all_see_available(&mut living, std::slice::from_ref(&returned.jid)).await?;
    while stopped.elapsed() < pause {
        chat = chat.max(all_exchange_messages(&mut living).await?);
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    expect_only_lost(&mut living, &marks, &lost[1..], &everybody[..2]).await?;
    for (person, mark) in living.iter_mut().zip(&marks) {
        for jid in &lost {
            ensure!(
                person.count_unavailable(*mark, jid) == 1,
                "{} did not receive exactly one unavailable presence from {jid}",
                person.jid
            );
        }
    }
    println!(
        "3 nodes, {} paused: its users went unavailable after {missed:.1?}; meanwhile login took {login:.1?}, max \
         message latency {chat:.1?}, rebinding a full JID took {rebound:.1?}",
        if is_senior { "leader" } else { "follower" }
    );

    let woken = Instant::now();
    fleet.resume(suspended)?;
    let end = nurse.expect_end(TIMEOUT).await?;
    let closed = woken.elapsed();
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "resumed: old stream closed after {closed:.1?} ({end}), node rejoined after {:.1?}",
        woken.elapsed()
    );
    ensure!(fleet.server(suspended)?.id() == pid, "the node was restarted");
    let new_id = fleet.view(suspended)?.id(&name(suspended));
    ensure!(
        new_id.is_some() && new_id != id,
        "node ID is still {id:?}, but a node that was declared dead must rejoin with a new one"
    );

    // When two sessions have the same full JID, the newer one wins and receives the messages.
    returned.expect_connected().await?;
    living[1].send_message_to(&mut returned).await?;
    let received: Vec<_> = nurse.since(before).filter_map(body).collect();
    ensure!(received.is_empty(), "the old stream still received {received:?}");
    let mut owners = Vec::new();
    for number in fleet.active() {
        let sessions = fleet.sessions(number)?;
        owners.extend(sessions.into_iter().filter(|it| it == lost[0].as_str()).map(|_| number));
    }
    ensure!(owners == [one], "{} is owned by {owners:?}", lost[0]);

    for (person, mark) in living.iter_mut().zip(&marks) {
        person.wait_until_available(&lost[0]).await?;
        let times = person.count_unavailable(*mark, &lost[0]);
        ensure!(
            times == 1,
            "closing the old stream sent a spurious unavailable presence to {}",
            person.jid
        );
    }

    // The paused node's clients may or may not have been disconnected. Either way, they must end up available.
    if tybalt.has_ended() || tybalt.expect_connected().await.is_err() {
        tybalt = fleet.go_online_with_retries(suspended, "tybalt").await?.0;
    }
    all_see_available(&mut living, std::slice::from_ref(&tybalt.jid)).await?;
    let mut all = living;
    all.extend([returned, tybalt]);
    all_exchange_messages(&mut all).await.context("after the pause")?;
    benvolio.expect_connected().await?;
    fleet.finish()
}
