//! A sender whose burst to a room is being throttled loses its connection and returns on another node.

use std::ops::Range;

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{Element, Jid, ns};
use testkit::{
    client::{Client, Connect},
    databases::Kind,
    sm_client::{SmClient, body},
    test_rooms::{accept_defaults, join},
};
use tests::support::process::DOMAIN;

use crate::{fleet::Fleet, resume::log_in, user::PASSWORD};

const ROOM: &str = "alerts@conference.localhost";
const USERS: [&str; 2] = ["juliet", "romeo"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resuming_on_another_node_neither_loses_nor_repeats_messages() -> Result<()> {
    const MESSAGES: u32 = 450;
    let (fleet, mut juliet, mut romeo) = start(&[("MUC__USER_RATE_PER_SECOND", "20")]).await?;
    for number in 0..MESSAGES {
        romeo.send(&message(number, 0)).await;
    }
    expect_burst(&mut juliet, 0..220).await?;

    let lost = romeo.drop_connection();
    let mut wire = log_in(fleet.address(2)?).await?;
    let resumed = lost.request_resume_on(&mut wire).await;
    ensure!(resumed.is("resumed", ns::STREAM_MANAGEMENT), "{}", resumed.to_xml());
    for number in handled_count(&resumed)?..=MESSAGES {
        wire.send(message(number, 0)).await;
    }
    expect_burst(&mut juliet, 220..MESSAGES + 1).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_missed_discarded_reflections_learns_what_to_resend_from_another_node() -> Result<()> {
    let (fleet, mut juliet, mut romeo) = start(&[
        ("MUC__USER_RATE_PER_SECOND", "30"),
        ("MUC__USER_BYTES_PER_SECOND", "10000000"),
        ("MUC__ROOM_BYTES_PER_SECOND", "10000000"),
        ("C2S__BYTES_PER_SECOND", "0"),
        ("SM__MAX_UNACKED", "20"),
    ])
    .await?;
    // This exceeds the read-ahead buffer, so the stream discards reflections rather than wait for Romeo's acks.
    for number in 0..1050 {
        romeo.send(&message(number, 2000)).await;
    }
    romeo.bodies(300).await;

    let mut lost = romeo.drop_connection();
    lost.received = 0;
    let failed = lost.request_resume_on(&mut log_in(fleet.address(2)?).await?).await;
    ensure!(failed.is("failed", ns::STREAM_MANAGEMENT), "{}", failed.to_xml());
    let handled = handled_count(&failed)?;
    ensure!(handled >= 300, "only {handled} messages were handled");
    expect_burst(&mut juliet, 0..handled).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_login_on_another_node_does_not_discard_backlog() -> Result<()> {
    const MESSAGES: u32 = 450;
    let (fleet, mut juliet, mut romeo) = start(&[("MUC__USER_RATE_PER_SECOND", "20")]).await?;
    for number in 0..MESSAGES {
        romeo.send(&message(number, 0)).await;
    }
    romeo.wire.send("</stream:stream>").await;
    expect_burst(&mut juliet, 0..220).await?;

    let successor = bind(&fleet, 2, "romeo").await?;
    ensure!(successor.jid != romeo.jid, "the session was replaced");
    expect_burst(&mut juliet, 220..MESSAGES).await?;
    fleet.finish()
}

/// Starts two nodes with these properties. Juliet and Romeo join the room through the first one.
async fn start(properties: &[(&str, &str)]) -> Result<(Fleet, Client, SmClient)> {
    let mut fleet = Fleet::prepare(Kind::Postgres, 2).await?;
    for node in 1..=2 {
        for (name, value) in properties {
            fleet.set(node, &format!("HEARTH_PROPERTIES__{name}"), value)?;
        }
    }
    fleet.start_all()?;
    fleet.add_accounts(&USERS)?;
    fleet.form_cluster(&USERS).await?;

    let mut juliet = enter(&fleet, "juliet").await?;
    juliet.send(accept_defaults(ROOM)).await;
    juliet.receive(|stanza| stanza.get("type") == Some("result")).await;
    let romeo = SmClient::enable(enter(&fleet, "romeo").await?).await;
    Ok((fleet, juliet, romeo))
}

async fn bind(fleet: &Fleet, node: usize, name: &str) -> Result<Client> {
    let account: Jid = format!("{name}@{DOMAIN}").parse()?;
    let rejected = |rejection: Element| anyhow!("{name}'s login was rejected: {}", rejection.to_xml());
    let login = Connect::DirectTls(fleet.address(node)?)
        .log_in(&account, PASSWORD)
        .await;
    login.map_err(rejected)?.bind("desk").await.map_err(rejected)
}

async fn enter(fleet: &Fleet, name: &str) -> Result<Client> {
    let mut client = bind(fleet, 1, name).await?;
    client.send(join(&format!("{ROOM}/{name}"))).await;
    client
        .receive(|stanza| stanza.find("subject", ns::CLIENT).is_some())
        .await;
    Ok(client)
}

fn message(number: u32, padding: usize) -> String {
    let padding = format!("<x xmlns='urn:example'>{}</x>", "x".repeat(padding));
    format!("<message type='groupchat' to='{ROOM}' id='m{number}'><body>{number}</body>{padding}</message>")
}

fn handled_count(reply: &Element) -> Result<u32> {
    let count = reply.get("h").with_context(|| format!("no h in {}", reply.to_xml()))?;
    Ok(count.parse()?)
}

async fn expect_burst(client: &mut Client, numbers: Range<u32>) -> Result<()> {
    for number in numbers {
        let message = client.receive(|stanza| stanza.name == "message").await;
        ensure!(
            body(&message) == Some(number),
            "expected {number}: {}",
            message.to_xml()
        );
    }
    Ok(())
}
