//! Policy hooks: HTTP callbacks that allow, deny or modify user actions.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::receiver::{Receiver, Response};

use super::{ROOM, assert_contains, chat, create_room, find_entry, join_room, next_body, next_error, request_slot};
use crate::fixture::{Fixture, eventually};

#[allow(clippy::unnecessary_wraps, reason = "matches the receiver callback's return type")]
fn ok(response: &Value) -> Response {
    Some((200, response.to_string()))
}

#[tokio::test]
async fn hook_rejects_each_action_with_reason_and_rewrites_messages() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__REGISTRATION__ENABLED", "true")?;
    let receiver = Receiver::start(|request| match request["content"]["body"].as_str() {
        _ if ["dave", "evil"].iter().any(|word| request.to_string().contains(word)) => {
            ok(&json!({ "decision": "refuse", "text": format!("no {}", request["type"].as_str()?) }))
        }
        Some(body) => ok(&json!({ "decision": "allow", "body": body.to_uppercase() })),
        None => Some((204, String::new())),
    })?;
    let actions = [
        "registration",
        "login",
        "room_creation",
        "room_entry",
        "contact_request",
        "upload",
        "message",
    ];
    let hook = json!({ "url": receiver.url, "actions": actions, "on_failure": "refuse", "timeout_ms": 10_000 });
    let owner = fixture.owner();
    create_room(&owner);
    owner.put("/hooks/all", &hook).says(200, "whsec_");

    assert_contains(&fixture.register("evil").await, "no registration");
    assert_contains(&fixture.register("good").await, "type='result'");
    assert_contains(
        &fixture.try_log_in("dave@other.test").await.err().unwrap().to_xml(),
        "no login",
    );
    let mut alice = fixture.online("alice@localhost").await;
    let mut bob = fixture.online("bob@localhost").await;
    assert_contains(&join_room(&mut alice, &format!("{ROOM}/evil")).await, "no room_entry");
    assert_contains(&join_room(&mut alice, &format!("{ROOM}/Alice")).await, "code='110'");
    assert_contains(&request_slot(&mut alice, "evil.exe").await, "no upload");
    assert_contains(&request_slot(&mut alice, "good.txt").await, "<put");
    alice.send("<presence to='dave@other.test' type='subscribe'/>").await;
    assert_contains(&next_error(&mut alice).await, "no contact_request");
    alice
        .send(chat("bob@localhost", "evil") + &chat("bob@localhost", "hello") + &chat(ROOM, "all"))
        .await;
    assert_contains(&next_error(&mut alice).await, "no message");
    assert_eq!(
        [next_body(&mut bob).await, next_body(&mut alice).await],
        ["HELLO", "ALL"]
    );

    let disguise = "<event xmlns='http://jabber.org/protocol/pubsub#event'/>";
    for content in [
        format!("<body>evil</body>{disguise}"),
        "<x xmlns='jabber:x:oob'><url>https://evil.example/</url></x>".to_owned(),
    ] {
        alice
            .send(format!("<message to='bob@localhost' type='chat'>{content}</message>"))
            .await;
        assert_contains(&next_error(&mut alice).await, "no message");
    }

    owner
        .put(
            "/hooks/all",
            &json!({ "url": receiver.url, "actions": ["room_creation"], "on_failure": "allow" }),
        )
        .is(200);
    assert_contains(
        &join_room(&mut alice, "evil@conference.localhost/Alice").await,
        "no room_creation",
    );
    assert_contains(&join_room(&mut bob, &format!("{ROOM}/evil")).await, "code='110'");
    Ok(())
}

#[tokio::test]
async fn hanging_hook_delays_only_later_messages_from_same_sender() -> Result<()> {
    let secrets = "gateway.localhost=swordfish";
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__COMPONENTS__SECRETS", secrets)?;
    let release = Arc::new(OnceLock::new());
    let gate = release.clone();
    let receiver = Receiver::start(move |request| {
        if request["content"]["body"] == "ask slowly" {
            gate.wait();
        }
        Some((204, String::new()))
    })?;
    let hook = json!({ "url": receiver.url, "actions": ["message"], "words": ["ask"], "on_failure": "refuse", "timeout_ms": 10_000 });
    fixture.owner().put("/hooks/slow", &hook).is(200);
    let mut alice = fixture.online("alice@localhost").await;
    let mut bob = fixture.online("bob@localhost").await;
    let mut carol = fixture.online("carol@other.test").await;
    let mut gateway = fixture.component("gateway.localhost", "swordfish");
    let from_gateway = |name: &str, body| {
        chat("carol@other.test", body).replace(" to=", &format!(" from='{name}@gateway.localhost' to="))
    };

    alice
        .send(
            chat("bob@localhost", "ask slowly")
                + &chat("bob@localhost", "second")
                + &chat("carol@other.test", "elsewhere"),
        )
        .await;
    assert_eq!(next_body(&mut carol).await, "elsewhere");
    carol.send(chat("bob@localhost", "ask quickly")).await;
    assert_eq!(next_body(&mut bob).await, "ask quickly");
    // With this many senders, some are bound to share a queue with the slow one.
    let others: String = (0..50)
        .map(|number| from_gateway(&format!("other{number}"), "free"))
        .collect();
    // More messages than the stream can buffer.
    let flood = from_gateway("slow", "second").repeat(5000);
    gateway(&(from_gateway("slow", "ask slowly") + &flood + &others));
    for _ in 0..50 {
        assert_eq!(next_body(&mut carol).await, "free");
    }
    release.get_or_init(|| ());
    for recipient in [&mut bob, &mut carol] {
        assert_eq!(
            [next_body(recipient).await, next_body(recipient).await],
            ["ask slowly", "second"]
        );
    }
    Ok(())
}

#[tokio::test]
async fn room_messages_behind_hanging_hook_do_not_stall_component() -> Result<()> {
    let secrets = "gateway.localhost=swordfish";
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__COMPONENTS__SECRETS", secrets)?;
    let receiver = Receiver::start(|_| {
        loop {
            std::thread::park();
        }
    })?;
    let hook = json!({ "url": receiver.url, "actions": ["message"], "words": ["ask"], "on_failure": "refuse", "timeout_ms": 10_000 });
    let owner = fixture.owner();
    create_room(&owner);
    owner.put("/hooks/slow", &hook).is(200);
    let mut alice = fixture.online("alice@localhost").await;
    let mut gateway = fixture.component("gateway.localhost", "swordfish");
    let from = |name: &str, message: String| message.replace(" to=", &format!(" from='{name}@gateway.localhost' to="));

    // More messages than the stream can buffer.
    let flood = from("slow", chat(ROOM, "ask")).repeat(5000);
    gateway(&(flood + &from("other", chat("alice@localhost", "free"))));
    assert_eq!(next_body(&mut alice).await, "free");
    Ok(())
}

#[tokio::test]
async fn failing_hook_applies_on_failure_policy() -> Result<()> {
    let fixture = Fixture::start()?;
    let receiver = Receiver::start(|request| match request["content"]["body"].as_str()? {
        "hangs" => loop {
            std::thread::park();
        },
        "garbage" => Some((200, "<html>".to_owned())),
        "huge" => ok(&json!({ "decision": "allow", "body": "x".repeat(1 << 20) })),
        "redirect" => Some((307, String::new())),
        "error" => Some((500, r#"{"decision": "allow"}"#.to_owned())),
        _ => None,
    })?;
    let owner = fixture.owner();
    let mut alice = fixture.online("alice@localhost").await;
    let mut bob = fixture.online("bob@localhost").await;
    for on_failure in ["refuse", "allow"] {
        let hook = json!({ "url": receiver.url, "actions": ["message"], "on_failure": on_failure, "timeout_ms": 300 });
        owner.put("/hooks/broken", &hook).is(200);
        for fault in ["hangs", "garbage", "huge", "redirect", "error", "closes"] {
            alice.send(chat("bob@localhost", fault)).await;
            match on_failure {
                "refuse" => assert_contains(&next_error(&mut alice).await, "type='wait'"),
                _ => assert_eq!(next_body(&mut bob).await, fault),
            }
        }
    }
    eventually(|| find_entry(&owner, "hooks", "broken")["state"]["failures"] == 12)?;
    assert_contains(
        &find_entry(&owner, "hooks", "broken")["state"]["failure"].to_string(),
        " (node ",
    );
    eventually(|| owner.get("/warnings").body.contains("hook broken failed"))
}

#[test]
fn host_administrator_cannot_reach_private_networks_or_message_bodies() -> Result<()> {
    let fixture = Fixture::start()?;
    let [(_, owner), (_, chief), _] = fixture.api_clients();
    let hook =
        |url: &str, action: &str| json!({ "url": url, "actions": [action], "on_failure": "allow", "paused": true });
    chief
        .put("/hooks/own", &hook("https://10.0.0.1/", "login"))
        .says(422, "public internet");
    chief
        .put("/webhooks/own", &json!({ "url": "https://[::1]/", "types": ["*"] }))
        .says(422, "public internet");
    chief
        .put("/hooks/own", &hook("https://app.example/", "message"))
        .says(403, "requires the owner role");
    chief.put("/hooks/own", &hook("https://app.example/", "login")).is(200);
    let host_hook = |url| {
        let mut hook = hook(url, "login");
        hook["host"] = "localhost".into();
        hook
    };
    // The host administrator keeps control of the hook, and its limits still apply, until an owner sets an owner-only
    // value.
    owner.put("/hooks/own", &host_hook("https://app.example/")).is(200);
    assert_eq!(find_entry(&chief, "hooks", "own")["may_change"], true);
    owner.put("/hooks/own", &host_hook("http://10.0.0.1/key")).is(200);
    assert_eq!(find_entry(&chief, "hooks", "own")["url"], "http://10.0.0.1/…");
    chief.delete("/hooks/own").is(403);
    Ok(())
}
