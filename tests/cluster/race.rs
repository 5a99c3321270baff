//! Many clients on three nodes race to bind the same full JID.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{Jid, ns};
use testkit::{
    client::Connect,
    databases::Kind,
    wire::{Wire, WireEvent},
};
use tests::support::process::DOMAIN;
use tokio::{
    sync::{Barrier, Semaphore},
    task::JoinSet,
};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    user::{PASSWORD, TestUser, body, chat, unique},
};

const CONCURRENT_LOGINS: usize = 16;
/// Timeout for the reply to a bind.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// Result of one bind.
enum Outcome {
    Bound(Wire),
    Rejected(String),
    Closed,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exactly_one_concurrent_bind_of_full_jid_survives() -> Result<()> {
    let binds: usize = from_env("HEARTH_CLUSTER_BINDS", 200)?;
    let fleet = Fleet::start_cluster(Kind::Postgres, 3, &["juliet", "romeo"]).await?;
    // Raise the login timeout, because the first clients wait at the barrier for the last.
    fleet.run(1, &["property", "set", "c2s.negotiation_secs", "300"])?;
    let full: Jid = format!("juliet@{DOMAIN}/balcony").parse()?;
    let semaphore = Arc::new(Semaphore::new(CONCURRENT_LOGINS));
    let barrier = Arc::new(Barrier::new(binds));
    let mut racing = JoinSet::new();
    for number in 0..binds {
        let address = fleet.address(number % 3 + 1)?;
        let semaphore = semaphore.clone();
        let barrier = barrier.clone();
        let account = full.to_bare();
        racing.spawn(async move {
            let permit = semaphore.acquire_owned().await?;
            let login = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
            let wire = login.map_err(|rejection| anyhow!("{}", rejection.to_xml()))?.wire;
            drop(permit);
            barrier.wait().await;
            anyhow::Ok(bind(wire).await)
        });
    }

    let start_time = Instant::now();
    let mut bound = Vec::new();
    let mut rejected = Vec::new();
    let mut closed = 0;
    while let Some(outcome) = racing.join_next().await {
        match outcome?? {
            Outcome::Bound(wire) => bound.push(TestUser::from_wire(full.clone(), wire)),
            Outcome::Rejected(condition) => rejected.push(condition),
            Outcome::Closed => closed += 1,
        }
    }
    println!(
        "{binds} binds in {:.1?}: {} bound, {} rejected, {closed} closed",
        start_time.elapsed(),
        bound.len(),
        rejected.len()
    );
    let unexpected = rejected
        .iter()
        .find(|it| !["conflict", "resource-constraint"].contains(&it.as_str()));
    ensure!(unexpected.is_none(), "unexpected bind error: {unexpected:?}");

    let start_time = Instant::now();
    let owner = loop {
        let mut owners = Vec::new();
        for number in fleet.active() {
            let sessions = fleet.sessions(number)?;
            owners.extend(sessions.into_iter().filter(|it| it == full.as_str()).map(|_| number));
        }
        let open = bound
            .iter_mut()
            .filter_map(|it| (!it.has_ended()).then_some(()))
            .count();
        if let [owner] = owners[..]
            && open == 1
        {
            break owner;
        }
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "{open} clients are connected and {full} is owned by {owners:?}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    println!("one session remains on n{owner} after {:.1?}", start_time.elapsed());

    let mut juliet = bound.into_iter().find_map(|mut it| (!it.has_ended()).then_some(it));
    let juliet = juliet.as_mut().context("no stream is open")?;
    for number in fleet.active() {
        let mut romeo = fleet.go_online(number, "romeo").await?;
        let text = unique();
        romeo.send(chat(&full, &text)).await;
        let matches = |it: &protocol::Element| body(it).as_deref() == Some(&text);
        juliet.expect("romeo's message", TIMEOUT, matches).await?;
        romeo.log_out().await?;
    }
    fleet.finish()
}

async fn bind(mut wire: Wire) -> Outcome {
    wire.send(format!(
        "<iq type='set' id='bind'><bind xmlns='{}'><resource>balcony</resource></bind></iq>",
        ns::BIND
    ))
    .await;
    let response = loop {
        match tokio::time::timeout(REPLY_TIMEOUT, wire.read()).await {
            Ok(WireEvent::Element(element)) if element.name == "iq" && element.get("id") == Some("bind") => {
                break element;
            }
            Ok(WireEvent::Element(element)) if !element.is("error", ns::STREAM) => {}
            Ok(WireEvent::Open(_) | WireEvent::ErrorWithoutId) => {}
            Ok(_) => return Outcome::Closed,
            Err(_) => return Outcome::Rejected(format!("no response within {REPLY_TIMEOUT:?}")),
        }
    };
    let Some(error) = response.find("error", ns::CLIENT) else {
        return Outcome::Bound(wire);
    };
    let condition = error.elements().next().map(|it| it.name.to_string());
    Outcome::Rejected(condition.unwrap_or_default())
}
