//! Webhook delivery and idempotent message sending through the API while nodes crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, ns};
use serde_json::{Value, json};
use testkit::databases::Kind;
use tests::support::{child, receiver::Receiver, tools};
use tokio::time::{Instant, sleep};

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    fleet::Fleet,
    user::{Mark, body},
};

const ROOM: &str = "garden@conference.localhost";
const WRITERS: [&str; 3] = ["ann", "bob", "cyd"];
/// Enough to kill every node once and the first one twice.
const KILLS: usize = 4;

const VERIFY: &str = "import json, sys, standardwebhooks
webhook = standardwebhooks.Webhook(sys.argv[1])
for headers, body in json.load(sys.stdin):
    webhook.verify(body, headers)";

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_when_nodes_crash_and_receiver_fails() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &["ann", "bob", "cyd", "dan"]).await?;
    let requests = Arc::new(AtomicUsize::new(0));
    let receiver = Receiver::start(move |_| match requests.fetch_add(1, Ordering::SeqCst) % 12 {
        3 => None,
        7 => Some((500, String::new())),
        turn => {
            std::thread::sleep(Duration::from_millis(if turn == 10 { 700 } else { 0 }));
            Some((204, String::new()))
        }
    })?;
    let types = "message.sent,room.message,cluster.*";
    let secret = fleet.run(
        1,
        &[
            "webhook",
            "set",
            "all",
            "--url",
            &receiver.url,
            "--types",
            types,
            "--include-bodies",
        ],
    )?;
    fleet.run(1, &["property", "set", "muc.user_rate_per_second", "1000"])?;
    fleet.run(1, &["room", "create", ROOM, "--owner", "dan@localhost"])?;

    // Bodies of each writer's acknowledged messages, in send order.
    let mut acknowledged = BTreeMap::<_, Vec<String>>::new();
    for round in 0..KILLS {
        let victim = round % 3 + 1;
        let mut writers = Vec::new();
        for (number, name) in WRITERS.into_iter().enumerate() {
            writers.push(join_room(&fleet, (number + round) % 3 + 1, name, round).await?);
        }
        for step in 0..120 {
            for (writer, name) in writers.iter_mut().zip(WRITERS) {
                if writer.user.has_ended() {
                    continue;
                }
                match name {
                    "cyd" => writer.send_to_room(&ROOM.parse()?).await,
                    _ => writer.send_tracked(&"dan@localhost".parse()?).await,
                }
                // Ensures that some messages are acked before the kill, even on a slow machine.
                if step == 60 {
                    writer.expect_acknowledged(TIMEOUT).await?;
                }
            }
            if step == 80 {
                fleet.kill(victim);
            }
            sleep(Duration::from_millis(10)).await;
        }
        fleet.wait_members(2, TIMEOUT).await?;
        for (number, (mut writer, name)) in writers.into_iter().zip(WRITERS).enumerate() {
            if (number + round) % 3 + 1 != victim {
                writer.expect_acknowledged(TIMEOUT).await?;
            }
            let error = writer
                .user
                .since(Mark::START)
                .find(|it| it.get("type") == Some("error"));
            ensure!(error.is_none(), "{name} got {error:?}");
            acknowledged
                .entry(name)
                .or_default()
                .extend(writer.acknowledged_bodies().map(str::to_owned));
        }
        fleet.restart(victim)?;
        fleet.wait_members(3, TIMEOUT).await?;
    }

    let deadline = Instant::now() + TIMEOUT * 2;
    while let Err(error) = check(&receiver.events(), &acknowledged) {
        ensure!(Instant::now() < deadline, error);
        sleep(Duration::from_millis(200)).await;
    }
    let signed: Vec<_> = receiver
        .requests()
        .into_iter()
        .map(|it| (it.headers, it.body))
        .collect();
    let mut python = child::bounded(tools::python()?, TIMEOUT);
    child::run(python.args(["-c", VERIFY, secret.trim()]), &json!(signed).to_string())?;
    fleet.finish()
}

async fn join_room(fleet: &Fleet, number: usize, name: &str, round: usize) -> Result<AckClient> {
    let (mut user, _) = fleet.go_online_with_retries(number, name).await?;
    let occupant = format!("{ROOM}/{name}{round}");
    user.send(format!(
        "<presence to='{occupant}'><x xmlns='{}'><history maxstanzas='0'/></x></presence>",
        ns::MUC
    ))
    .await;
    user.expect("self-presence", TIMEOUT, |it| it.get("from") == Some(&occupant))
        .await?;
    AckClient::enable(user).await
}

/// Checks that, after deduplication by event ID, each acknowledged message appears exactly once and in its sender's
/// order.
fn check(events: &[Value], acknowledged: &BTreeMap<&str, Vec<String>>) -> Result<()> {
    let mut seen = BTreeSet::new();
    let events: Vec<_> = events
        .iter()
        .filter(|event| seen.insert(event["id"].to_string()))
        .collect();
    for (name, texts) in acknowledged {
        let is_own = |event: &&&Value| {
            event["data"]["from"]
                .as_str()
                .is_some_and(|from| from.starts_with(name))
        };
        let arrived = events
            .iter()
            .filter(is_own)
            .filter_map(|event| event["content"]["body"].as_str());
        let arrived: Vec<_> = arrived.filter(|text| texts.iter().any(|it| it == text)).collect();
        ensure!(
            texts.len() > 200,
            "only {} messages from {name} were acknowledged",
            texts.len()
        );
        ensure!(
            arrived == *texts,
            "count or order mismatch: {} events for {} messages from {name}",
            arrived.len(),
            texts.len()
        );
    }
    for kind in ["cluster.left", "cluster.joined"] {
        let count = events.iter().filter(|event| event["type"] == kind).count();
        ensure!(count >= KILLS, "only {count} {kind} events");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_key_deduplicates_across_nodes() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &["ann", "bob"]).await?;
    let mut bob = fleet.go_online(3, "bob").await?;
    let send = |fleet: &Fleet, number, key: &str| -> Result<Value> {
        let arguments = [
            "message",
            "send",
            "--json",
            "--from",
            "ann@localhost",
            "bob@localhost",
            key,
            "--idempotency-key",
            key,
        ];
        Ok(serde_json::from_str(&fleet.run(number, &arguments)?)?)
    };
    let keys = ["one", "two", "three", "four"];
    for key in keys {
        let fleet = &fleet;
        let responses = std::thread::scope(|scope| {
            let requests = [1, 2, 3, 1, 2, 3].map(|number| scope.spawn(move || send(fleet, number, key)));
            requests
                .into_iter()
                .map(|request| request.join().ok().context("request thread panicked")?)
                .collect::<Result<Vec<_>>>()
        })?;
        ensure!(
            responses.iter().all(|response| response["id"] == responses[0]["id"]),
            "{responses:?}"
        );
        ensure!(
            responses
                .iter()
                .filter(|response| response["is_repeated"] == false)
                .count()
                == 1,
            "{responses:?}"
        );
    }
    send(&fleet, 1, "five")?;
    bob.expect("the fifth message", TIMEOUT, |it| body(it).as_deref() == Some("five"))
        .await?;
    fleet.kill(1);
    fleet.wait_members(2, TIMEOUT).await?;
    ensure!(send(&fleet, 2, "five")?["is_repeated"] == true);
    send(&fleet, 2, "six")?;
    bob.expect("the last message", TIMEOUT, |it: &Element| {
        body(it).as_deref() == Some("six")
    })
    .await?;
    let received: Vec<_> = bob.since(Mark::START).filter_map(body).collect();
    ensure!(
        received == ["one", "two", "three", "four", "five", "six"],
        "{received:?}"
    );
    fleet.finish()
}
