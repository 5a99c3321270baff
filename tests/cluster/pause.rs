//! A node is paused (SIGSTOP) long enough to be declared dead, and then resumed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{
    TIMEOUT,
    fleet::{Fleet, name},
    from_env,
    user::{TestUser, all_exchange_messages, all_see_available, body, expect_only_lost, wait_until_all_unavailable},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_is_declared_dead_and_rejoins() -> Result<()> {
    pause_and_resume(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_follower_is_declared_dead_and_rejoins() -> Result<()> {
    pause_and_resume(false).await
}

async fn pause_and_resume(is_leader: bool) -> Result<()> {
    let pause = Duration::from_secs(from_env("HEARTH_CLUSTER_PAUSE_SECS", 20)?);
    let names = ["romeo", "juliet", "nurse", "tybalt", "benvolio"];
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &names).await?;
    let paused = if is_leader { fleet.leader()? } else { fleet.follower()? };
    let others: Vec<_> = fleet.active().filter(|it| *it != paused).collect();
    let [one, other] = others[..] else {
        unreachable!("a three-node cluster has two other nodes")
    };
    let id = fleet.view(paused)?.id(&name(paused));
    let pid = fleet.server(paused)?.id();

    let mut nurse = fleet.go_online(paused, "nurse").await?;
    let mut tybalt = fleet.go_online(paused, "tybalt").await?;
    let mut survivors = vec![
        fleet.go_online(one, "romeo").await?,
        fleet.go_online(other, "juliet").await?,
    ];
    let lost = [nurse.jid.clone(), tybalt.jid.clone()];
    let all_jids: Vec<_> = survivors.iter().map(|it| it.jid.clone()).chain(lost.clone()).collect();
    all_see_available(&mut survivors, &all_jids).await?;
    all_see_available(std::slice::from_mut(&mut nurse), &all_jids).await?;
    nurse.expect_connected().await?;
    let before = nurse.mark();
    let marks: Vec<_> = survivors.iter_mut().map(TestUser::mark).collect();

    let stopped = Instant::now();
    fleet.pause(paused)?;
    let (mut benvolio, login) = fleet.go_online_with_retries(other, "benvolio").await?;
    let mut latency = all_exchange_messages(&mut survivors).await?;
    let detection_time = wait_until_all_unavailable(&mut survivors, &lost, stopped).await?;
    // The nurse logs in on another node with the same full JID.
    let start_time = Instant::now();
    let address = fleet.address(one)?;
    let mut reconnected = loop {
        match TestUser::go_online(address, "nurse", &name(paused)).await {
            Ok(user) => break user,
            Err(error) if start_time.elapsed() > TIMEOUT => return Err(error),
            Err(_) => tokio::time::sleep(ROUND_INTERVAL).await,
        }
    };
    let rebind_time = start_time.elapsed();
    all_see_available(&mut survivors, std::slice::from_ref(&reconnected.jid)).await?;
    while stopped.elapsed() < pause {
        latency = latency.max(all_exchange_messages(&mut survivors).await?);
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    expect_only_lost(&mut survivors, &marks, &lost[1..], &all_jids[..2]).await?;
    for (user, mark) in survivors.iter_mut().zip(&marks) {
        for jid in &lost {
            ensure!(
                user.count_unavailable(*mark, jid) == 1,
                "{} did not receive exactly one unavailable presence from {jid}",
                user.jid
            );
        }
    }
    println!(
        "3 nodes, {} paused: its users went unavailable after {detection_time:.1?}; meanwhile login took {login:.1?}, max \
         message latency {latency:.1?}, rebinding a full JID took {rebind_time:.1?}",
        if is_leader { "leader" } else { "follower" }
    );

    let resumed = Instant::now();
    fleet.resume(paused)?;
    let end = nurse.expect_end(TIMEOUT).await?;
    let closed = resumed.elapsed();
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "resumed: old stream closed after {closed:.1?} ({end}), node rejoined after {:.1?}",
        resumed.elapsed()
    );
    ensure!(fleet.server(paused)?.id() == pid, "the node was restarted");
    let new_id = fleet.view(paused)?.id(&name(paused));
    ensure!(
        new_id.is_some() && new_id != id,
        "node ID is still {id:?}, but a node that was declared dead must rejoin with a new one"
    );

    // When two sessions have the same full JID, the newer one wins and receives the messages.
    reconnected.expect_connected().await?;
    survivors[1].send_message_to(&mut reconnected).await?;
    let received: Vec<_> = nurse.since(before).filter_map(body).collect();
    ensure!(received.is_empty(), "the old stream still received {received:?}");
    let mut owners = Vec::new();
    for number in fleet.active() {
        let sessions = fleet.sessions(number)?;
        owners.extend(sessions.into_iter().filter(|it| it == lost[0].as_str()).map(|_| number));
    }
    ensure!(owners == [one], "{} is owned by {owners:?}", lost[0]);

    for (user, mark) in survivors.iter_mut().zip(&marks) {
        user.wait_until_available(&lost[0]).await?;
        let times = user.count_unavailable(*mark, &lost[0]);
        ensure!(
            times == 1,
            "closing the old stream sent a spurious unavailable presence to {}",
            user.jid
        );
    }

    // The paused node's clients may or may not have been disconnected. Either way, they must end up available.
    if tybalt.has_ended() || tybalt.expect_connected().await.is_err() {
        tybalt = fleet.go_online_with_retries(paused, "tybalt").await?.0;
    }
    all_see_available(&mut survivors, std::slice::from_ref(&tybalt.jid)).await?;
    let mut all = survivors;
    all.extend([reconnected, tybalt]);
    all_exchange_messages(&mut all).await.context("after the pause")?;
    benvolio.expect_connected().await?;
    fleet.finish()
}
