//! `push.requested` events, through which an operator wakes their own app.

use anyhow::Result;
use protocol::ns;
use serde_json::{Value, json};
use testkit::client::Client;

use super::{ApiClient, ROOM, chat, create_room, join_room};
use crate::fixture::{Fixture, OTHER, eventually};

const BOB: &str = "bob@localhost";
const TOKEN: &str = "device-token-of-bob";

/// Registers for push with one publish option, and returns the response.
async fn enable(client: &mut Client, service: &str, node: &str, (name, value): (&str, &str)) -> String {
    let request = format!(
        "<enable xmlns='urn:xmpp:push:0' jid='{service}' node='{node}'><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>http://jabber.org/protocol/pubsub#publish-options</value></field>\
         <field var='{name}'><value>{value}</value></field></x></enable>"
    );
    client.send_iq("set", None, &request).await.to_xml()
}

/// Logs in as `account` and registers `token` with its host.
async fn own_app(fixture: &Fixture, account: &str, token: &str) -> Client {
    let mut client = fixture.online(account).await;
    let (_, host) = account.split_once('@').unwrap();
    let response = enable(&mut client, host, token, ("platform", "fcm")).await;
    assert!(response.contains("type='result'"), "{response}");
    client
}

async fn log_out(mut client: Client) {
    client.send("</stream:stream>").await;
    client.wait_for_close().await;
}

/// Waits until a feed holds at least `count` events, and returns all of them.
fn events(reader: &ApiClient, feed: &str, count: usize) -> Result<Vec<Value>> {
    let mut events = Vec::new();
    eventually(|| {
        let page = reader.get(&format!("/feeds/{feed}/events?after=0")).is(200).json();
        events.clone_from(page["events"].as_array().unwrap());
        events.len() >= count
    })?;
    Ok(events)
}

#[tokio::test]
async fn push_event_carries_own_token_but_no_vendor_secrets() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_LOG__LEVEL", "trace")?;
    let owner = fixture.owner();
    owner.put("/feeds/push", &json!({ "types": ["push.*"] })).is(200);
    let mut bob = fixture.online(BOB).await;
    enable(&mut bob, "push.invalid", "vendor-node", ("secret", "vendor-secret")).await;
    assert!(enable(&mut bob, OTHER, TOKEN, ("a", "b")).await.contains("not-allowed"));
    assert!(
        enable(&mut bob, "localhost", "", ("a", "b"))
            .await
            .contains("bad-request")
    );
    log_out(bob).await;
    log_out(own_app(&fixture, BOB, TOKEN).await).await;

    let mut alice = fixture.online("alice@localhost").await;
    alice.send(chat(BOB, "one")).await;
    events(&owner, "push", 1)?;
    alice.send(chat(BOB, "two")).await;
    let expected = json!({
        "jid": BOB,
        "resource": "desk",
        "token": TOKEN,
        "options": { "platform": "fcm" },
        "message_count": 1,
        "sender": null,
    });
    for event in events(&owner, "push", 2)? {
        assert_eq!((&event["type"], &event["data"]), (&json!("push.requested"), &expected));
    }

    let devices = owner.get(&format!("/accounts/{BOB}/devices")).is(200).body.clone();
    let log = fixture.server.home().log();
    assert!(log.contains("DEBUG"), "the log should be verbose");
    assert!(!(log + &devices).contains(TOKEN));
    Ok(())
}

#[tokio::test]
async fn push_event_reveals_only_what_settings_and_subscription_both_allow() -> Result<()> {
    for (text, shows_sender, expected_body) in [
        ("none", false, json!(null)),
        ("placeholder", false, json!("New message")),
        ("full", true, json!("a secret")),
    ] {
        let home = crate::fixture::home()?
            .with("HEARTH_PROPERTIES__PUSH__MESSAGE_TEXT", text)
            .with("HEARTH_PROPERTIES__PUSH__SENDER", &shows_sender.to_string());
        let fixture = Fixture::from_home(home, None)?;
        let owner = fixture.owner();
        for (feed, has_bodies) in [("plain", false), ("bodies", true)] {
            let subscription = json!({ "types": ["push.requested"], "texts": has_bodies });
            owner.put(&format!("/feeds/{feed}"), &subscription).is(200);
        }
        log_out(own_app(&fixture, BOB, TOKEN).await).await;
        let mut alice = fixture.online("alice@localhost").await;
        alice.send(chat(BOB, "a secret")).await;

        let plain = events(&owner, "plain", 1)?.remove(0).to_string();
        assert!(!plain.contains("a secret"), "{plain}");
        let event = events(&fixture.bot("events:bodies"), "bodies", 1)?.remove(0);
        assert_eq!(event["content"]["body"], expected_body);
        assert_eq!(event.to_string().contains("a secret"), text == "full", "{event}");
        assert_eq!(event.to_string().contains("alice@localhost"), shows_sender, "{event}");
    }
    Ok(())
}

#[tokio::test]
async fn only_owners_who_ask_by_name_receive_device_tokens() -> Result<()> {
    let fixture = Fixture::start()?;
    let [(_, owner), (_, chief), (_, reader)] = fixture.api_clients();
    for pattern in ["push.*", "push.requested"] {
        let feed = json!({ "types": ["account.*", pattern] });
        let webhook = json!({ "types": [pattern], "url": "https://app.example.org/" });
        for (path, subscription) in [("/feeds/own", feed), ("/webhooks/own", webhook)] {
            chief.put(path, &subscription).says(403, "requires the owner role");
        }
    }
    chief.put("/feeds/own", &json!({ "types": ["*"] })).is(200);
    owner.put("/feeds/all", &json!({ "types": ["*"] })).is(200);
    for (feed, host) in [("push", "localhost"), ("other", OTHER)] {
        let subscription = json!({ "types": ["push.*"], "host": host });
        owner.put(&format!("/feeds/{feed}"), &subscription).is(200);
    }

    log_out(own_app(&fixture, BOB, TOKEN).await).await;
    let mut carol = fixture.online("carol@other.test").await;
    carol.send(chat(BOB, "hello")).await;
    assert_eq!(events(&owner, "push", 1)?[0]["data"]["token"], TOKEN);
    for (client, feed) in [(&chief, "own"), (&owner, "all"), (&owner, "other")] {
        assert!(!json!(events(client, feed, 0)?).to_string().contains(TOKEN), "{feed}");
    }
    chief.get("/feeds/push/events").is(403);
    reader.get("/feeds/push/events").is(403);
    Ok(())
}

#[tokio::test]
async fn hibernating_own_app_is_woken_for_room_messages_until_revoked() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    owner.put("/feeds/push", &json!({ "types": ["push.*"] })).is(200);
    create_room(&owner);
    log_out(own_app(&fixture, "chief@localhost", "sentinel").await).await;
    let mut alice = fixture.online("alice@localhost").await;
    join_room(&mut alice, &format!("{ROOM}/Alice")).await;
    let mut bob = own_app(&fixture, BOB, TOKEN).await;
    bob.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await;
    bob.receive(|it| it.is("enabled", ns::STREAM_MANAGEMENT)).await;
    join_room(&mut bob, &format!("{ROOM}/Bob")).await;
    drop(bob);

    alice.send(chat(ROOM, "hello")).await;
    events(&owner, "push", 1)?;
    fixture.hearth(&["account", "lock", BOB])?;
    fixture.hearth(&["account", "unlock", BOB])?;
    for to in [ROOM, BOB, "chief@localhost"] {
        alice.send(chat(to, "again")).await;
        alice.receive_all().await;
    }
    let events = events(&owner, "push", 2)?;
    let tokens: Vec<_> = events.iter().map(|event| &event["data"]["token"]).collect();
    assert_eq!(tokens, [TOKEN, "sentinel"]);
    Ok(())
}

#[tokio::test]
async fn account_page_explains_push_event_without_subscriber() -> Result<()> {
    let fixture = Fixture::start()?;
    log_out(own_app(&fixture, BOB, TOKEN).await).await;
    let mut alice = fixture.online("alice@localhost").await;
    alice.send(chat(BOB, "hello")).await;
    let mut console = fixture.logged_in("owner");
    eventually(|| {
        let page = console.get(&format!("/accounts/{BOB}"));
        page.body.contains("No webhook or feed subscribes")
    })
}
