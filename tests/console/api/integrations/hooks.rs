//! Policy hooks: HTTP callbacks that allow, deny or modify user actions.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::receiver::{Answer, Receiver};

use super::{ROOM, ask_for_slot, assert_has, chat, create_room, enter, listed, next_body, next_error};
use crate::fixture::{Fixture, eventually};

#[allow(clippy::unnecessary_wraps, reason = "matches the receiver callback's return type")]
fn ok(answer: &Value) -> Answer {
    Some((200, answer.to_string()))
}

#[tokio::test]
async fn a_hook_refuses_each_action_with_its_text_and_changes_a_message() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__REGISTRATION__ENABLED", "true")?;
    let receiver = Receiver::start(|question| match question["content"]["body"].as_str() {
        _ if ["dave", "evil"].iter().any(|word| question.to_string().contains(word)) => {
            ok(&json!({ "decision": "refuse", "text": format!("no {}", question["type"].as_str()?) }))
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

    assert_has(&fixture.register("evil").await, "no registration");
    assert_has(&fixture.register("good").await, "type='result'");
    assert_has(
        &fixture.try_log_in("dave@other.test").await.err().unwrap().to_xml(),
        "no login",
    );
    let (mut alice, mut bob) = (
        fixture.online("alice@localhost").await,
        fixture.online("bob@localhost").await,
    );
    assert_has(&enter(&mut alice, &format!("{ROOM}/evil")).await, "no room_entry");
    assert_has(&enter(&mut alice, &format!("{ROOM}/Alice")).await, "code='110'");
    assert_has(&ask_for_slot(&mut alice, "evil.exe").await, "no upload");
    assert_has(&ask_for_slot(&mut alice, "good.txt").await, "<put");
    alice.send("<presence to='dave@other.test' type='subscribe'/>").await;
    assert_has(&next_error(&mut alice).await, "no contact_request");
    alice
        .send(chat("bob@localhost", "evil") + &chat("bob@localhost", "hello") + &chat(ROOM, "all"))
        .await;
    assert_has(&next_error(&mut alice).await, "no message");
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
        assert_has(&next_error(&mut alice).await, "no message");
    }

    owner
        .put(
            "/hooks/all",
            &json!({ "url": receiver.url, "actions": ["room_creation"], "on_failure": "allow" }),
        )
        .is(200);
    assert_has(
        &enter(&mut alice, "evil@conference.localhost/Alice").await,
        "no room_creation",
    );
    assert_has(&enter(&mut bob, &format!("{ROOM}/evil")).await, "code='110'");
    Ok(())
}

#[tokio::test]
async fn a_hook_that_hangs_holds_up_only_the_later_messages_of_its_sender() -> Result<()> {
    let secrets = "gateway.localhost=swordfish";
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__COMPONENTS__SECRETS", secrets)?;
    let release = Arc::new(OnceLock::new());
    let gate = release.clone();
    let receiver = Receiver::start(move |question| {
        if question["content"]["body"] == "ask slowly" {
            gate.wait();
        }
        Some((204, String::new()))
    })?;
    let hook = json!({ "url": receiver.url, "actions": ["message"], "words": ["ask"], "on_failure": "refuse", "timeout_ms": 10_000 });
    fixture.owner().put("/hooks/slow", &hook).is(200);
    let (mut alice, mut bob) = (
        fixture.online("alice@localhost").await,
        fixture.online("bob@localhost").await,
    );
    let (mut carol, mut gateway) = (
        fixture.online("carol@other.test").await,
        fixture.component("gateway.localhost", "swordfish"),
    );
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
async fn a_hook_that_fails_gives_its_stated_outcome() -> Result<()> {
    let fixture = Fixture::start()?;
    let receiver = Receiver::start(|question| match question["content"]["body"].as_str()? {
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
    let (mut alice, mut bob) = (
        fixture.online("alice@localhost").await,
        fixture.online("bob@localhost").await,
    );
    for on_failure in ["refuse", "allow"] {
        let hook = json!({ "url": receiver.url, "actions": ["message"], "on_failure": on_failure, "timeout_ms": 300 });
        owner.put("/hooks/broken", &hook).is(200);
        for fault in ["hangs", "garbage", "huge", "redirect", "error", "closes"] {
            alice.send(chat("bob@localhost", fault)).await;
            match on_failure {
                "refuse" => assert_has(&next_error(&mut alice).await, "type='wait'"),
                _ => assert_eq!(next_body(&mut bob).await, fault),
            }
        }
    }
    eventually(|| listed(&owner, "hooks", "broken")["state"]["failures"] == 12)?;
    assert_has(
        &listed(&owner, "hooks", "broken")["state"]["failure"].to_string(),
        " (node ",
    );
    eventually(|| owner.get("/warnings").body.contains("the hook broken has failed"))
}

#[test]
fn the_administrator_of_a_host_reaches_neither_private_networks_nor_texts() -> Result<()> {
    let fixture = Fixture::start()?;
    let [(_, owner), (_, chief), _] = fixture.programs();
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
        .says(403, "needs an owner");
    chief.put("/hooks/own", &hook("https://app.example/", "login")).is(200);
    let of_host = |url| {
        let mut hook = hook(url, "login");
        hook["host"] = "localhost".into();
        hook
    };
    // The host administrator keeps control of the hook, and its limits still apply, until an owner sets an owner-only
    // value.
    owner.put("/hooks/own", &of_host("https://app.example/")).is(200);
    assert_eq!(listed(&chief, "hooks", "own")["may_change"], true);
    owner.put("/hooks/own", &of_host("http://10.0.0.1/key")).is(200);
    assert_eq!(listed(&chief, "hooks", "own")["url"], "http://10.0.0.1/…");
    chief.delete("/hooks/own").is(403);
    Ok(())
}
