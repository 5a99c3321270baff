//! Event delivery through feeds and webhooks.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::receiver::Receiver;

use super::{ApiClient, ROOM, assert_contains, chat, find_entry, join_room, next_body};
use crate::fixture::{Fixture, OTHER, PASSWORD, TIMEOUT, eventually};

/// Reads a feed until an event of type `last` appears.
fn read_until(reader: &ApiClient, feed: &str, last: &str) -> Result<Vec<Value>> {
    let mut events = Vec::<Value>::new();
    let mut cursor = String::new();
    eventually(|| {
        let page = reader
            .get(&format!("/feeds/{feed}/events?wait=1&after={cursor}"))
            .is(200)
            .json();
        events.extend(page["events"].as_array().unwrap().iter().cloned());
        page["cursor"].as_str().unwrap().clone_into(&mut cursor);
        events.iter().any(|event| event["type"] == last)
    })?;
    Ok(events)
}

fn types(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["type"].as_str().unwrap()).collect()
}

fn add_account(owner: &ApiClient, jid: &str) {
    owner
        .post("/accounts", &json!({ "jid": jid, "password": PASSWORD }))
        .is(201);
}

#[tokio::test]
async fn feed_reports_account_lifecycle_in_order() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    owner
        .put(
            "/feeds/all",
            &json!({ "types": ["*"], "addresses": ["eve@localhost", ROOM] }),
        )
        .is(200);
    add_account(&owner, "eve@localhost");
    let mut alice = fixture.online("alice@localhost").await;
    let mut eve = fixture.online("eve@localhost").await;
    eve.send("<message to='alice@localhost' type='chat'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>").await;
    eve.send(chat("alice@localhost", "a secret")).await;
    next_body(&mut alice).await;
    eve.send(chat("bob@localhost", "later")).await;
    eve.receive_all().await;
    join_room(&mut eve, &format!("{ROOM}/Eve")).await;
    eve.send(chat(ROOM, "hello")).await;
    next_body(&mut eve).await;
    let member =
        "<query xmlns='http://jabber.org/protocol/muc#admin'><item jid='bob@localhost' affiliation='member'/></query>";
    eve.send_iq("set", Some(ROOM), member).await;
    let report = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/>";
    eve.send_iq(
        "set",
        None,
        &format!("<block xmlns='urn:xmpp:blocking'><item jid='spam@far.example'>{report}</item></block>"),
    )
    .await;
    eve.send(format!("<presence to='{ROOM}/Eve' type='unavailable'/>"))
        .await;
    read_until(&owner, "all", "room.destroyed")?;
    eve.send("</stream:stream>").await;
    read_until(&owner, "all", "session.ended")?;
    owner.delete("/accounts/eve@localhost").is(200);
    owner.post("/feeds/all/resend", &json!({})).is(204);

    let mut events = read_until(&owner, "all", "account.deleted")?;
    assert!(
        events
            .iter()
            .any(|it| it["type"] == "operation.finished" && it["data"]["operation"] == "account.add"),
        "{events:?}"
    );
    events.retain(|event| !event["type"].as_str().unwrap().starts_with("operation"));
    let expected = "account.created session.started message.sent message.sent message.offline room.created room.entered \
        room.message room.affiliation_changed report.created room.left room.destroyed session.ended account.deleted";
    assert_eq!(types(&events).join(" "), expected);
    assert_eq!(events[2]["data"]["from"], "eve@localhost/desk");
    assert!(!json!(events).to_string().contains("a secret"));

    let description = owner.get("/openapi.json").json();
    let schema = description["components"]["schemas"]["EventData"].to_string();
    types(&events)
        .into_iter()
        .for_each(|kind| assert_contains(&schema, kind));
    Ok(())
}

#[tokio::test]
async fn bodies_require_owner_and_scope_and_host_feeds_are_isolated() -> Result<()> {
    let fixture = Fixture::start()?;
    let [(_, owner), (_, chief), (_, reader)] = fixture.api_clients();
    let with_bodies = json!({ "types": ["message.sent"], "texts": true });
    chief
        .put("/feeds/texts", &with_bodies)
        .says(403, "requires the owner role");
    owner.put("/feeds/texts", &with_bodies).is(200);
    reader.get("/audit?act=feed.set").says(200, "with message bodies");
    owner.get("/feeds/texts/events").says(403, "events:texts");
    chief.get("/feeds/texts/events").is(404);
    chief
        .put("/feeds/texts", &json!({ "types": ["*"] }))
        .says(422, "in use by another administrator");
    chief
        .put("/feeds/own", &json!({ "types": ["*"], "host": OTHER }))
        .is(403);
    chief.put("/feeds/own", &json!({ "types": ["*"] })).is(200);
    owner
        .put("/feeds/host", &json!({ "types": ["message.*"], "host": "localhost" }))
        .is(200);
    chief.get("/feeds/host/events").is(403);
    let bot = fixture.bot("events:texts");
    bot.get("/feeds/own/events").is(403);

    let mut carol = fixture.online("carol@other.test").await;
    carol.send(chat("dave@other.test", "among us")).await;
    carol.send(chat("bob@localhost", "for Bob")).await;
    let seen = read_until(&owner, "host", "message.offline")?;
    assert_eq!(types(&seen), ["message.sent", "message.offline"]);
    assert!(!json!(seen).to_string().contains("for Bob"));
    add_account(&owner, "eve@localhost");
    let seen = read_until(&chief, "own", "account.created")?;
    assert!(!json!(seen).to_string().contains("carol"), "{seen:?}");
    assert_eq!(
        read_until(&bot, "texts", "message.sent")?[0]["content"]["body"],
        "among us"
    );
    Ok(())
}

#[test]
fn stream_resumes_after_last_event_and_closes_on_token_revocation() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    owner
        .put("/feeds/new", &json!({ "types": ["account.created"] }))
        .is(200);
    let token = fixture.hearth(&[
        "token",
        "add",
        "reader",
        "--owner",
        "owner@localhost",
        "--scopes",
        "events:new",
    ])?;
    let open = |header: &str| {
        let mut stream = TcpStream::connect(fixture.console()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head = format!(
            "Host: localhost\r\nConnection: close\r\nAuthorization: Bearer {}\r\n{header}",
            token.trim()
        );
        write!(stream, "GET /api/v1/feeds/new/stream?after=0 HTTP/1.1\r\n{head}\r\n").unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok())
    };
    let mut first = open("");
    add_account(&owner, "one@localhost");
    add_account(&owner, "two@localhost");
    let one = first.next().unwrap();
    assert_eq!(one["data"]["jid"], "one@localhost");
    let mut second = open(&format!("Last-Event-ID: {}\r\n", one["cursor"].as_str().unwrap()));
    assert_eq!(second.next().unwrap()["data"]["jid"], "two@localhost");
    owner.delete("/tokens/reader").is(204);
    add_account(&owner, "three@localhost");
    assert_eq!(second.next(), None);
    Ok(())
}

#[test]
fn console_shows_webhook_failure_and_resends_events() -> Result<()> {
    let fixture = Fixture::start()?;
    let is_healthy = Arc::new(AtomicBool::new(false));
    let receiver_is_healthy = is_healthy.clone();
    let receiver = Receiver::start(move |batch| match batch["events"].as_array()?.len() {
        _ if !receiver_is_healthy.load(Ordering::SeqCst) => Some((307, String::new())),
        3.. => Some((413, String::new())),
        _ => Some((200, "x".repeat(100_000))),
    })?;
    let owner = fixture.owner();
    let mut browser = fixture.logged_in("owner");
    let form = [
        ("name", "audit"),
        ("url", &receiver.url),
        ("types", "account.*"),
        ("batch", "100"),
    ];
    browser
        .post("/", "/integrations", &form[..2])
        .says(422, "Enter a whole number");
    browser.post("/", "/integrations", &form).says(200, "whsec_");
    browser
        .post("/", "/integrations", &form)
        .says(422, "This name is already in use");
    let names = ["a", "b", "c", "d", "e"].map(|name| format!("{name}@localhost"));
    names.iter().for_each(|jid| add_account(&owner, jid));
    eventually(|| find_entry(&owner, "webhooks", "audit")["state"]["failures"] != 0)?;
    browser
        .get("/integrations")
        .says(200, "redirects are not followed (node ")
        .says(200, "behind");
    let shown = fixture.logged_in("reader").get("/integrations").body + &owner.get("/audit").body;
    assert!(!shown.contains("secret-path"));

    is_healthy.store(true, Ordering::SeqCst);
    eventually(|| find_entry(&owner, "webhooks", "audit")["state"]["waiting_since"].is_null())?;
    let first = receiver.events();
    assert_eq!(
        json!(first.iter().map(|it| &it["data"]["jid"]).collect::<Vec<_>>()),
        json!(names)
    );
    let resent = browser.post("/", "/integrations", &[("act", "resend"), ("name", "audit")]);
    resent.confirms("/integrations", "Event delivery will resume from the specified time.");
    eventually(|| receiver.events() == [first.clone(), first.clone()].concat())
}

#[test]
fn new_feed_does_not_inherit_tokens_of_removed_one() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    let all = json!({ "types": ["*"] });
    owner.put("/feeds/old", &all).is(200);
    fixture.bot("events:old");
    owner.delete("/feeds/old").is(204);
    owner.put("/feeds/old", &all).says(422, "Revoke the token");
    Ok(())
}

#[tokio::test]
async fn warns_before_events_expire_and_reports_gap_to_reader() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__EVENTS__MAX_BYTES", "100000")?;
    let owner = fixture.owner();
    owner
        .put("/feeds/slow", &json!({ "types": ["message.sent"], "texts": true }))
        .is(200);
    let bot = fixture.bot("events:slow");
    let mut alice = fixture.online("alice@localhost").await;
    let long = chat("alice@localhost", &"x".repeat(30_000));
    alice.send(&long).await;
    eventually(|| {
        owner
            .get("/warnings")
            .body
            .contains("half of the retention period or storage limit")
    })?;
    assert_eq!(read_until(&bot, "slow", "message.sent")?.len(), 1);
    alice.send(&long).await;
    eventually(|| find_entry(&owner, "feeds", "slow")["state"]["waiting_bytes"].as_u64() > Some(100_000))?;

    // Restart to trigger the event retention job, which runs at startup.
    let (home, _) = fixture.server.stop()?;
    let server = home.start()?;
    let [owner, bot] = [owner, bot].map(|program| ApiClient {
        address: server.addresses().admin.unwrap(),
        ..program
    });
    eventually(|| {
        owner
            .get("/warnings")
            .body
            .contains("events expired before they were delivered to slow")
    })?;
    let rejection = bot.get("/feeds/slow/events").is(410).json();
    let (_, cursor) = rejection["detail"].as_str().unwrap().rsplit_once("after=").unwrap();
    let rest = bot.get(&format!("/feeds/slow/events?after={cursor}")).is(200).json();
    assert_eq!(rest["events"].as_array().unwrap().len(), 1);
    assert_eq!(find_entry(&owner, "feeds", "slow")["state"]["has_lost_events"], false);
    Ok(())
}
