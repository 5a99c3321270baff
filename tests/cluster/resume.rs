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
    sm_client::{ResumeState, SmClient, bodies, condition},
    wire::Wire,
};
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{PASSWORD, TestUser, chat},
};

/// Number of messages sent while Romeo hops between nodes.
const COUNT: u32 = 350;
/// Number of times Romeo resumes on the other node.
const HOPS: usize = 6;
const MESSAGE_INTERVAL: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_resumes_on_another_node_without_visible_interruption() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo", "juliet"]).await?;
    let romeo = go_online(fleet.address(1)?).await?;
    let mut juliet = fleet.go_online(1, "juliet").await?;
    let romeo_jid = romeo.jid.clone();
    juliet.wait_until_available(&romeo_jid).await?;
    let mark = juliet.mark();
    // Juliet requests neither resumption nor acks, since only Romeo's stream is under test.
    juliet.send("<enable xmlns='urn:xmpp:sm:3'/>").await;

    let sending = tokio::spawn(send_numbers(juliet, romeo_jid.clone()));
    let romeo = receive_while_moving(&fleet, romeo).await?;
    let mut juliet = sending.await?;
    juliet.expect_connected().await?;
    let times = juliet.count_unavailable(mark, &romeo_jid);
    ensure!(times == 0, "juliet saw romeo go unavailable {times} times");
    ensure!(fleet.sessions(1)?.iter().any(|it| *it == romeo_jid.as_str()));

    // Romeo resumes on n2, which then crashes.
    let romeo = resume(romeo.drop_connection(), fleet.address(2)?).await?;
    let lost = romeo.drop_connection();
    for number in COUNT..COUNT + 3 {
        juliet.send(chat(&romeo_jid, &number.to_string())).await;
    }
    juliet.expect_connected().await?;
    fleet.kill(2);
    let killed = Instant::now();
    let mut unbound = log_in(fleet.address(1)?).await?;
    let requested = Instant::now();
    let reply = lost.request_resume_on(&mut unbound).await;
    ensure!(condition(&reply) == "item-not-found", "{}", reply.to_xml());
    println!(
        "resuming the dead node's stream was rejected after {:.1?}",
        requested.elapsed()
    );

    bind(&mut unbound).await?;
    unbound.send("<presence/>").await;
    let mut received = SmClient::new(romeo_jid, unbound, None).bodies(3).await;
    received.sort_unstable();
    ensure!(received == [COUNT, COUNT + 1, COUNT + 2], "{received:?}");
    println!("offline messages arrived {:.1?} after the kill", killed.elapsed());
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_on_draining_node_resumes_on_another() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo", "juliet"]).await?;
    let mut juliet = fleet.go_online(1, "juliet").await?;
    let mut romeo = go_online(fleet.address(2)?).await?;
    let romeo_jid = romeo.jid.clone();
    juliet.wait_until_available(&romeo_jid).await?;
    let mark = juliet.mark();
    let address = fleet.address(1)?;
    let moving = tokio::spawn(async move {
        let error = romeo.wait_for_close().await;
        ensure!(error.is_none(), "resumable stream was closed with an error: {error:?}");
        let lost = Instant::now();
        let romeo = resume(romeo.drop_connection(), address).await?;
        Ok((romeo, lost.elapsed()))
    });

    let start_time = Instant::now();
    fleet.drain(1, 2)?;
    let drained = start_time.elapsed();
    let (mut romeo, moved) = moving.await??;
    fleet.wait_members(1, TIMEOUT).await?;
    juliet.send(chat(&romeo_jid, "7")).await;
    ensure!(romeo.bodies(1).await == [7]);
    let times = juliet.count_unavailable(mark, &romeo_jid);
    ensure!(times == 0, "juliet saw romeo go unavailable {times} times");
    println!("node drained after {drained:.1?}; romeo resumed after {moved:.1?}");
    fleet.finish()
}

/// Sends `COUNT` sequentially numbered messages.
async fn send_numbers(mut juliet: TestUser, to: Jid) -> TestUser {
    for number in 0..COUNT {
        juliet.send(chat(&to, &number.to_string())).await;
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
    juliet
}

/// Receives all numbered messages while hopping between the nodes, finishing on n1.
async fn receive_while_moving(fleet: &Fleet, mut romeo: SmClient) -> Result<SmClient> {
    let per_hop = COUNT as usize / (HOPS + 1);
    let mut received = Vec::new();
    let mut max_latency = Duration::ZERO;
    for hop in 0..HOPS {
        received.extend(romeo.bodies(per_hop).await);
        let start_time = Instant::now();
        romeo = resume(romeo.drop_connection(), fleet.address(2 - hop % 2)?).await?;
        max_latency = max_latency.max(start_time.elapsed());
    }
    received.extend(romeo.bodies(COUNT as usize - received.len()).await);
    let duplicates = bodies(&romeo.receive_all().await);
    ensure!(duplicates.is_empty(), "duplicates: {duplicates:?}");
    let expected: Vec<u32> = (0..COUNT).collect();
    ensure!(received == expected, "wrong order: {received:?}");
    println!("romeo resumed {HOPS} times; the slowest took {max_latency:.1?} including login");
    Ok(romeo)
}

pub(crate) async fn log_in(address: SocketAddr) -> Result<Wire> {
    let account = format!("romeo@{DOMAIN}").parse::<Jid>()?;
    let login = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
    Ok(login
        .map_err(|rejection| anyhow!("romeo failed to log in: {}", rejection.to_xml()))?
        .wire)
}

/// Binds the resource that the dead node's session held, retrying until the cluster has removed that session.
async fn bind(wire: &mut Wire) -> Result<()> {
    let start_time = Instant::now();
    loop {
        wire.send(format!(
            "<iq type='set' id='bind'><bind xmlns='{}'><resource>orchard</resource></bind></iq>",
            ns::BIND
        ))
        .await;
        let response = wire.element().await;
        if response.get("type") == Some("result") {
            return Ok(());
        }
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "bind was rejected: {}",
            response.to_xml()
        );
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
}

/// Logs Romeo in with a resumable stream.
pub(crate) async fn go_online(address: SocketAddr) -> Result<SmClient> {
    let account = format!("romeo@{DOMAIN}").parse::<Jid>()?;
    let login = match Connect::DirectTls(address).log_in(&account, PASSWORD).await {
        Ok(unbound) => unbound.bind("orchard").await,
        Err(rejection) => Err(rejection),
    };
    let mut client: Client =
        login.map_err(|rejection| anyhow!("romeo's login was rejected: {}", rejection.to_xml()))?;
    client.send_initial_presence().await;
    Ok(SmClient::enable(client).await)
}

/// Resumes Romeo's stream on the node at `address`.
pub(crate) async fn resume(lost: ResumeState, address: SocketAddr) -> Result<SmClient> {
    let mut wire = log_in(address).await?;
    let reply = lost.request_resume_on(&mut wire).await;
    ensure!(reply.is("resumed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    Ok(lost.into_client(wire))
}
