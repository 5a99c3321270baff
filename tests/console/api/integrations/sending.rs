//! Sending messages through the API and through room webhooks.

use anyhow::Result;
use protocol::ns;
use serde_json::json;

use super::{ROOM, assert_contains, create_room, join_room, next_body, next_message_with_body};
use crate::{api::client::JSON, browser::Browser, fixture::Fixture};

#[tokio::test]
async fn api_message_is_routed_like_client_message() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    let bot = fixture.bot("send:alice@localhost");
    let wildcard_bot = fixture.bot("send:*");
    let mut alice = fixture.online("alice@localhost").await;
    alice
        .send_iq("set", None, &format!("<enable xmlns='{}'/>", ns::CARBONS))
        .await;
    let message = json!({ "to": "bob@localhost", "text": "<1> & 2", "xml": "<order xmlns='urn:shop' id='7'/>" });
    let sent = bot.post("/messages", &message).is(200).json();
    assert_contains(&alice.message().await.to_xml(), "<sent xmlns='urn:xmpp:carbons:2'>");
    let mut bob = fixture.online("bob@localhost").await;
    let stored = next_message_with_body(&mut bob).await;
    assert_eq!(
        [stored.get("from"), stored.get("id")],
        [Some("alice@localhost"), sent["id"].as_str()]
    );
    assert!(stored.find("order", "urn:shop").is_some() && stored.find("delay", ns::DELAY).is_some());
    for name in ["alice", "bob"] {
        owner
            .post(&format!("/accounts/{name}@localhost/archive/search"), &json!({}))
            .says(200, "<1> & 2");
    }

    let as_carol = json!({ "from": "carol@other.test", "to": "bob@localhost", "text": "for Carol" });
    bot.post("/messages", &as_carol).says(403, "send:carol@other.test");
    owner.post("/messages", &as_carol).says(403, "send:carol@other.test");
    wildcard_bot.post("/messages", &as_carol).is(200);
    assert_eq!(next_body(&mut bob).await, "for Carol");
    let audit = owner.get("/audit?act=message.send").body;
    assert!(
        audit.contains("carol@other.test") && !audit.contains("for Carol") && !audit.contains("alice@localhost\""),
        "{audit}"
    );

    for (invalid, field) in [
        (json!({ "to": "nobody@localhost", "text": "x" }), "to"),
        (json!({ "to": "localhost", "text": "x" }), "to"),
        (json!({ "to": "bob@localhost" }), "text"),
        (json!({ "to": "bob@localhost", "text": "\u{1b}[0m" }), "text"),
        (json!({ "to": "bob@localhost", "text": "x", "xml": "<a>" }), "xml"),
        (
            json!({ "to": "bob@localhost", "text": "x", "xml": "</message><message>" }),
            "xml",
        ),
    ] {
        assert_eq!(
            bot.post("/messages", &invalid).is(422).json()["field"],
            field,
            "{invalid}"
        );
    }
    bob.send_iq(
        "set",
        None,
        "<block xmlns='urn:xmpp:blocking'><item jid='alice@localhost'/></block>",
    )
    .await;
    bot.post("/messages", &message).says(422, "service-unavailable");
    owner.put("/accounts/carol@other.test/lock", &json!({}));
    wildcard_bot.post("/messages", &as_carol).says(422, "is locked");
    Ok(())
}

#[tokio::test]
async fn idempotency_key_sends_once_and_is_released_on_rejection() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    let bot = fixture.bot("send:alice@localhost");
    let send = |key, text: &str| {
        let body = json!({ "to": ROOM, "text": text }).to_string();
        bot.send("POST", "/messages", &[JSON, ("Idempotency-Key", key)], &body)
    };
    send("one", "first").says(422, "room not found");
    create_room(&owner);
    let first = send("one", "first").is(200).json();
    let retry = send("one", "first").is(200).json();
    assert_eq!(
        [&retry["id"], &first["is_repeated"], &retry["is_repeated"]],
        [&first["id"], &json!(false), &json!(true)]
    );
    send("one", "other").says(422, "another message");
    let mut bob = fixture.online("bob@localhost").await;
    join_room(&mut bob, &format!("{ROOM}/Bob")).await;
    send("two", "second").is(200);
    assert_eq!(
        [next_body(&mut bob).await, next_body(&mut bob).await],
        ["first", "second"]
    );
    Ok(())
}

#[tokio::test]
async fn api_post_needs_occupant_privileges_and_webhook_only_its_secret() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    let bot = fixture.bot("send:alice@localhost");
    create_room(&owner);
    let mut bob = fixture.online("bob@localhost").await;
    join_room(&mut bob, &format!("{ROOM}/Bob")).await;
    let post = |nickname| {
        bot.post(
            "/messages",
            &json!({ "to": ROOM, "text": "hello", "nickname": nickname }),
        )
    };
    post("Bob").says(422, "conflict");
    bot.post("/messages", &json!({ "to": ROOM, "xml": "<subject>mine</subject>" }))
        .says(422, "subject");
    post("Robot").is(200);
    let posted = next_message_with_body(&mut bob).await;
    assert_eq!(posted.get("from"), Some(&*format!("{ROOM}/Robot")));
    assert!(!posted.to_xml().contains(ns::ROOM_POST));
    owner.put(
        &format!("/rooms/{ROOM}/affiliations/alice@localhost"),
        &json!({ "affiliation": "outcast" }),
    );
    post("Robot").says(422, "banned");
    let mut carol = fixture.online("carol@other.test").await;
    carol
        .send(format!(
            "<message to='{ROOM}' type='groupchat'><body>x</body><post xmlns='{}'/></message>",
            ns::ROOM_POST
        ))
        .await;
    assert_contains(&carol.message().await.to_xml(), "not-acceptable");

    let path = format!("/rooms/{ROOM}/webhooks/Alerts");
    let url = owner.put(&path, &json!({})).is(200).json()["url"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut tool = Browser::new(fixture.server.addresses().http.unwrap());
    let secret = &url[url.find("/room-").unwrap()..];
    tool.send("POST", secret, &[], r#"{"text": "\u001bdisk full"}"#)
        .says(200, "ok");
    let posted = next_message_with_body(&mut bob).await.to_xml();
    assert!(
        posted.contains("/Alerts'") && posted.contains("<body>disk full<"),
        "{posted}"
    );
    assert_eq!(tool.send("POST", secret, &[], "{}").status, 400);
    owner.delete(&path).is(204);
    assert_eq!(tool.send("POST", secret, &[], r#"{"text": "late"}"#).status, 404);
    Ok(())
}
