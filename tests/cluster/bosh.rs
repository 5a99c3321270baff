//! BOSH (XEP-0124) behind a load balancer: any node must accept any request of a session.

use std::{net::SocketAddr, time::Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{Element, ns, stream::tree};
use testkit::{databases::Kind, web_client};
use tests::support::process::DOMAIN;

use crate::{TIMEOUT, fleet::Fleet, user::TestUser};

/// Number of messages in each direction. Consecutive requests go to different nodes.
const COUNT: u32 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_serves_bosh_requests() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &["romeo", "juliet"]).await?;
    let addresses = (1..=3)
        .map(|number| {
            let address = fleet.server(number)?.addresses().http;
            address.context("node is not listening for HTTP")
        })
        .collect::<Result<Vec<_>>>()?;

    let mut romeo = fleet.go_online(1, "romeo").await?;
    let nodes = addresses.clone();
    let mut juliet = TestUser::log_in_over_http(async move { web_client::bosh(&nodes) }, "juliet").await?;
    juliet.send("<presence/>").await;
    let juliet_jid = juliet.jid.clone();
    romeo.wait_until_available(&juliet_jid).await?;
    let start_time = Instant::now();
    for _ in 0..COUNT {
        juliet.send_message_to(&mut romeo).await?;
        romeo.send_message_to(&mut juliet).await?;
    }
    println!("{COUNT} round trips took {:.1?}", start_time.elapsed());

    // Open a session on node 2. The other nodes forward their requests there and wait for the responses.
    let first = format!("<body xmlns='{}' rid='1' to='{DOMAIN}' wait='60'/>", ns::BOSH);
    let opened = send_request(addresses[1], first).await?;
    let sid = opened.get("sid").context("response has no session ID")?;
    let next = |rid: u32| format!("<body xmlns='{}' rid='{rid}' sid='{sid}'/>", ns::BOSH);
    // XEP-0124 §19.1: no node accepts a plaintext request for this session, which stays open.
    for address in &addresses {
        let response = web_client::plaintext_bosh_request(*address, &next(2)).await?;
        ensure!(response.body.contains("item-not-found"), "{response:?}");
    }
    let waiting = tokio::spawn(send_request(addresses[0], next(2)));
    let still_waiting = tokio::spawn(send_request(addresses[2], next(3)));
    // The session holds at most one request, so the second request releases the first.
    let response = waiting.await??;
    ensure!(response.get("type").is_none(), "{}", response.to_xml());
    fleet.kill(2);
    let killed = Instant::now();
    let responses = [still_waiting.await??, send_request(addresses[0], next(4)).await?];
    for response in responses {
        let condition = response.get("condition");
        ensure!(condition == Some("item-not-found"), "{}", response.to_xml());
    }
    println!("session was terminated {:.1?} after the kill", killed.elapsed());
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_survives_drain_of_forwarding_node() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo"]).await?;
    let address = |number| {
        fleet
            .server(number)?
            .addresses()
            .http
            .context("node is not listening for HTTP")
    };
    let owner = address(1)?;
    let forwarder = address(2)?;
    let first = format!("<body xmlns='{}' rid='1' to='{DOMAIN}' wait='60'/>", ns::BOSH);
    let opened = send_request(owner, first).await?;
    let sid = opened.get("sid").context("response has no session ID")?;
    let next = |rid: u32, rest: &str| format!("<body xmlns='{}' rid='{rid}' sid='{sid}' {rest}/>", ns::BOSH);
    let request = next(3, "");
    let waiting = tokio::spawn(async move { web_client::bosh_request(forwarder, &request).await });
    // The session holds one request, so a response to this one proves that the forwarded request has arrived.
    send_request(owner, next(2, "")).await?;
    fleet.drain(1, 2)?;
    // Closing the connection without a response is also acceptable.
    if let Ok(response) = waiting.await? {
        ensure!(response.body.contains("type='error'"), "{response:?}");
    }
    let last = send_request(owner, next(4, "type='terminate'")).await?;
    ensure!(
        last.get("condition").is_none(),
        "the session was lost: {}",
        last.to_xml()
    );
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_reach_owner_after_it_rejoins() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &["romeo"]).await?;
    let address = |number| {
        fleet
            .server(number)?
            .addresses()
            .http
            .context("node is not listening for HTTP")
    };
    let forwarder = address(1)?;
    let owner = address(2)?;
    let first = format!("<body xmlns='{}' rid='1' to='{DOMAIN}' wait='60'/>", ns::BOSH);
    let opened = send_request(owner, first).await?;
    let sid = opened.get("sid").context("response has no session ID")?;

    fleet.pause(2)?;
    fleet.wait_members(2, TIMEOUT).await?;
    fleet.resume(2)?;
    fleet.wait_members(3, TIMEOUT).await?;

    let request = format!("<body xmlns='{}' rid='2' sid='{sid}' type='terminate'/>", ns::BOSH);
    let last = send_request(forwarder, request).await?;
    ensure!(
        last.get("condition").is_none(),
        "the session was lost: {}",
        last.to_xml()
    );
    fleet.finish()
}

/// Sends a BOSH request and retries on 503, which a node returns while the session's owner is unreachable.
async fn send_request(address: SocketAddr, body: String) -> Result<Element> {
    loop {
        let response = web_client::bosh_request(address, &body).await?;
        if response.status == 200 {
            return tree::parse(response.body.as_bytes(), "").map_err(|error| anyhow!("{error:?}: {}", response.body));
        }
        ensure!(response.status == 503, "{response:?}");
    }
}
