//! Stream resumption (XEP-0198) on a different node after the connection drops.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use protocol::{Jid, ns};
use testkit::{
    client::{Client, Connect},
    databases::Kind,
    sm_client::{Lost, SmClient, bodies, condition},
    wire::Wire,
};
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    person::{PASSWORD, Person, chat},
};

/// Number of messages sent while Romeo hops between nodes.
const COUNT: u32 = 350;
/// Number of times Romeo resumes on the other node.
const HOPS: usize = 6;
const MESSAGE_INTERVAL: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_resumed_at_another_server_without_a_visible_interruption() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo", "juliet"]).await?;
    let romeo = go_online(fleet.address(1)?).await?;
    let mut juliet = fleet.go_online(1, "juliet").await?;
    let his = romeo.jid.clone();
    juliet.wait_until_available(&his).await?;
    let mark = juliet.mark();
    // Juliet requests neither resumption nor acks, since only Romeo's stream is under test.
    juliet.send("<enable xmlns='urn:xmpp:sm:3'/>").await;

    let sending = tokio::spawn(send_numbers(juliet, his.clone()));
    let romeo = receive_while_moving(&fleet, romeo).await?;
    let mut juliet = sending.await?;
    juliet.expect_connected().await?;
    let times = juliet.count_unavailable(mark, &his);
    ensure!(times == 0, "juliet saw romeo go unavailable {times} times");
    ensure!(fleet.sessions(1)?.iter().any(|it| *it == his.as_str()));

    // Romeo resumes on n2, which then crashes.
    let romeo = resume(romeo.cut(), fleet.address(2)?).await?;
    let lost = romeo.cut();
    for number in COUNT..COUNT + 3 {
        juliet.send(chat(&his, &number.to_string())).await;
    }
    juliet.expect_connected().await?;
    fleet.kill(2);
    let killed = Instant::now();
    let mut unbound = log_in(fleet.address(1)?).await?;
    let asked = Instant::now();
    let reply = lost.ask_on(&mut unbound).await;
    ensure!(condition(&reply) == "item-not-found", "{}", reply.to_xml());
    println!(
        "resuming the dead node's stream was rejected after {:.1?}",
        asked.elapsed()
    );

    bind(&mut unbound).await?;
    unbound.send("<presence/>").await;
    let mut received = SmClient::new(his, unbound, None).bodies(3).await;
    received.sort_unstable();
    ensure!(received == [COUNT, COUNT + 1, COUNT + 2], "{received:?}");
    println!("offline messages arrived {:.1?} after the kill", killed.elapsed());
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_of_a_draining_server_is_resumed_at_another() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo", "juliet"]).await?;
    let mut juliet = fleet.go_online(1, "juliet").await?;
    let mut romeo = go_online(fleet.address(2)?).await?;
    let his = romeo.jid.clone();
    juliet.wait_until_available(&his).await?;
    let mark = juliet.mark();
    let address = fleet.address(1)?;
    let moving = tokio::spawn(async move {
        let error = romeo.end().await;
        ensure!(error.is_none(), "resumable stream was closed with an error: {error:?}");
        let lost = Instant::now();
        let romeo = resume(romeo.cut(), address).await?;
        Ok((romeo, lost.elapsed()))
    });

    let began = Instant::now();
    fleet.drain(1, 2)?;
    let drained = began.elapsed();
    let (mut romeo, moved) = moving.await??;
    fleet.wait_members(1, TIMEOUT).await?;
    juliet.send(chat(&his, "7")).await;
    ensure!(romeo.bodies(1).await == [7]);
    let times = juliet.count_unavailable(mark, &his);
    ensure!(times == 0, "juliet saw romeo go unavailable {times} times");
    println!("node drained after {drained:.1?}; romeo resumed after {moved:.1?}");
    fleet.finish()
}

/// Sends `COUNT` sequentially numbered messages.
async fn send_numbers(mut juliet: Person, to: Jid) -> Person {
    for number in 0..COUNT {
        juliet.send(chat(&to, &number.to_string())).await;
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
    juliet
}

/// Receives all numbered messages while hopping between the nodes, finishing on n1.
async fn receive_while_moving(fleet: &Fleet, mut romeo: SmClient) -> Result<SmClient> {
    let each = COUNT as usize / (HOPS + 1);
    let (mut received, mut longest) = (Vec::new(), Duration::ZERO);
    for hop in 0..HOPS {
        received.extend(romeo.bodies(each).await);
        let began = Instant::now();
        romeo = resume(romeo.cut(), fleet.address(2 - hop % 2)?).await?;
        longest = longest.max(began.elapsed());
    }
    received.extend(romeo.bodies(COUNT as usize - received.len()).await);
    let duplicates = bodies(&romeo.all().await);
    ensure!(duplicates.is_empty(), "duplicates: {duplicates:?}");
    let expected: Vec<u32> = (0..COUNT).collect();
    ensure!(received == expected, "wrong order: {received:?}");
    println!("romeo resumed {HOPS} times; the slowest took {longest:.1?} including login");
    Ok(romeo)
}

async fn log_in(address: SocketAddr) -> Result<Wire> {
    let account = format!("romeo@{DOMAIN}").parse::<Jid>()?;
    let login = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
    Ok(login
        .map_err(|refusal| anyhow!("romeo failed to log in: {}", refusal.to_xml()))?
        .wire)
}

/// Binds the resource that the dead node's session held, retrying until the cluster has removed that session.
async fn bind(wire: &mut Wire) -> Result<()> {
    let began = Instant::now();
    loop {
        wire.send(format!(
            "<iq type='set' id='bind'><bind xmlns='{}'><resource>orchard</resource></bind></iq>",
            ns::BIND
        ))
        .await;
        let answer = wire.element().await;
        if answer.get("type") == Some("result") {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "bind was rejected: {}", answer.to_xml());
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
}

async fn go_online(address: SocketAddr) -> Result<SmClient> {
    let account = format!("romeo@{DOMAIN}").parse::<Jid>()?;
    let login = match Connect::DirectTls(address).log_in(&account, PASSWORD).await {
        Ok(unbound) => unbound.bind("orchard").await,
        Err(refusal) => Err(refusal),
    };
    let mut client: Client = login.map_err(|refusal| anyhow!("romeo's login was rejected: {}", refusal.to_xml()))?;
    client.available().await;
    Ok(SmClient::enable(client).await)
}

async fn resume(lost: Lost, address: SocketAddr) -> Result<SmClient> {
    let mut wire = log_in(address).await?;
    let reply = lost.ask_on(&mut wire).await;
    ensure!(reply.is("resumed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    Ok(lost.on(wire))
}
