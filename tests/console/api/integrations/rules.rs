//! Policy rules that allow, deny or mask user actions without an external service.

use anyhow::Result;
use serde_json::json;

use super::{
    ROOM, assert_contains, chat, create_room, find_entry, join_room, next_body, next_error, next_message_with_body,
    request_slot,
};
use crate::fixture::{Fixture, eventually};

#[tokio::test]
async fn group_rule_blocks_every_delivery_path_and_tracks_membership() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.owner();
    create_room(&owner);
    let wall = json!({ "actions": ["message", "contact_request"], "from": ["group:traders@localhost"], "to": ["bob@localhost"], "text": "a wall" });
    owner.put("/rules/wall", &wall).says(422, "has no group traders");
    owner
        .post("/groups", &json!({ "host": "localhost", "name": "traders" }))
        .is(201);
    owner.put("/rules/wall", &wall).is(200);
    let mut alice = fixture.online("alice@localhost").await;
    let mut bob = fixture.online("bob@localhost").await;
    join_room(&mut bob, &format!("{ROOM}/Bob")).await;
    join_room(&mut alice, &format!("{ROOM}/Alice")).await;
    alice.send(chat("bob@localhost", "before")).await;
    assert_eq!(next_body(&mut bob).await, "before");

    owner
        .post(
            "/groups/localhost/traders/members",
            &json!({ "members": ["alice@localhost"] }),
        )
        .is(200);
    let bot = fixture.bot("send:alice@localhost");
    eventually(|| {
        bot.post(
            "/messages",
            &json!({ "to": "bob@localhost", "xml": "<ping xmlns='urn:x'/>", "text": "x" }),
        )
        .status
            == 422
    })?;
    bob.receive_all().await;
    let copy =
        "<addresses xmlns='http://jabber.org/protocol/address'><address type='bcc' jid='bob@localhost'/></addresses>";
    let invitation = "<x xmlns='http://jabber.org/protocol/muc#user'><invite to='bob@localhost'/></x>";
    for stanza in [
        chat("bob@localhost/desk", "direct"),
        chat(&format!("{ROOM}/Bob"), "private"),
        format!("<message to='localhost' type='chat'>{copy}<body>copy</body></message>"),
        format!("<message to='{ROOM}'>{invitation}</message>"),
        "<presence to='bob@localhost' type='subscribe'/>".to_owned(),
        format!("<iq to='{ROOM}/Bob' type='set' id='o'><jingle xmlns='urn:xmpp:jingle:1' action='session-initiate'/></iq>"),
        "<iq to='bob@localhost/desk' type='set' id='c'><jingle xmlns='urn:xmpp:jingle:1' action='session-initiate'/></iq>".to_owned(),
    ] {
        alice.send(&stanza).await;
        assert_contains(&next_error(&mut alice).await, "a wall");
    }
    alice.send("<message to='bob@localhost' type='chat'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>").await;
    assert!(
        alice
            .receive_all()
            .await
            .iter()
            .all(|it| it.get("type") != Some("error"))
    );
    assert_eq!(bob.receive_all().await, []);
    bob.send(chat("alice@localhost", "the other way")).await;
    assert_eq!(next_body(&mut alice).await, "the other way");
    Ok(())
}

#[tokio::test]
async fn words_are_masked_links_rejected_and_hits_counted() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__COMPONENTS__SECRETS", "gateway.localhost=swordfish")?;
    let [(_, owner), (_, chief), _] = fixture.api_clients();
    let mut browser = fixture.logged_in("owner");
    let form = [
        ("name", "words"),
        ("actions", "message"),
        ("words", "darn\r\nheck*"),
        ("effect", "mask"),
        ("order", "100"),
    ];
    browser
        .post("/", "/integrations/rules", &form)
        .confirms("/integrations/rules", "The entry was saved.");
    owner
        .put(
            "/rules/links",
            &json!({ "actions": ["message"], "links": true, "allowed_links": ["example.org"] }),
        )
        .is(200);
    owner
        .put(
            "/rules/vip",
            &json!({ "actions": ["message"], "from": ["carol@other.test"], "effect": "allow", "order": 1 }),
        )
        .is(200);
    owner
        .put(
            "/rules/trial",
            &json!({ "actions": ["message"], "words": ["what"], "only_count": true }),
        )
        .is(200);
    chief
        .put(
            "/rules/open",
            &json!({ "actions": ["message"], "effect": "allow", "order": 2 }),
        )
        .is(200);
    chief
        .put(
            "/rules/closed",
            &json!({ "actions": ["message"], "from": ["dave@other.test"], "order": 1 }),
        )
        .is(200);
    let mut alice = fixture.online("alice@localhost").await;
    let mut bob = fixture.online("bob@localhost").await;
    let mut carol = fixture.online("carol@other.test").await;
    let mut dave = fixture.online("dave@other.test").await;

    let html = "<html xmlns='http://jabber.org/protocol/xhtml-im'><body xmlns='http://www.w3.org/1999/xhtml'>da<b>rn</b></body></html>";
    let others = format!("<body xml:lang='de'>Darn</body>{html}</message>");
    alice
        .send(chat("bob@localhost", "What the HECKing https://example.org/").replace("</message>", &others))
        .await;
    let masked = next_message_with_body(&mut bob).await.to_xml();
    assert_contains(&masked, "What the ******* https://example.org/");
    assert!(!masked.contains("Darn") && !masked.contains("xhtml"), "{masked}");
    alice.send(chat("bob@localhost", "see https://evil.example/")).await;
    assert_contains(&next_error(&mut alice).await, "policy-violation");
    let mut gateway = fixture.component("gateway.localhost", "swordfish");
    gateway(&chat("bob@localhost", "darn"));
    assert_eq!(next_body(&mut bob).await, "****");

    dave.send(chat("bob@localhost", "closed") + &chat("carol@other.test", "open"))
        .await;
    assert_contains(&next_error(&mut dave).await, "policy-violation");
    carol.send(chat("bob@localhost", "darn")).await;
    assert_eq!(
        [next_body(&mut bob).await, next_body(&mut carol).await],
        ["darn", "open"]
    );
    for (rule, hits) in [("words", 2), ("links", 1), ("trial", 1), ("vip", 1), ("closed", 1)] {
        eventually(|| find_entry(&owner, "rules", rule)["state"]["hits"] == hits)?;
    }
    browser
        .get("/integrations/rules?change=words")
        .says(200, "Hits: 2")
        .says(200, "darn\nheck*</textarea>");
    Ok(())
}

#[tokio::test]
async fn rules_apply_to_logins_names_rooms_and_uploads() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__REGISTRATION__ENABLED", "true")?;
    let owner = fixture.owner();
    let names = json!({ "actions": ["registration", "room_creation", "room_entry", "upload"], "words": ["*staff*", "*.exe"], "text": "reserved" });
    owner.put("/rules/names", &names).is(200);
    for (name, from, network) in [
        ("office", "bob@localhost", "!10.0.0.0/8"),
        ("here", "alice@localhost", "!127.0.0.1"),
    ] {
        owner
            .put(
                &format!("/rules/{name}"),
                &json!({ "actions": ["login"], "from": [from], "networks": [network] }),
            )
            .is(200);
    }
    assert_contains(
        &fixture.try_log_in("bob@localhost").await.err().unwrap().to_xml(),
        "account-disabled",
    );
    assert_contains(&fixture.register("thestaff").await, "reserved");
    let mut alice = fixture.online("alice@localhost").await;
    assert_contains(
        &join_room(&mut alice, "staffroom@conference.localhost/Alice").await,
        "reserved",
    );
    assert_contains(&join_room(&mut alice, &format!("{ROOM}/Staff")).await, "reserved");
    assert_contains(&request_slot(&mut alice, "setup.EXE").await, "reserved");
    let legacy = "<request xmlns='urn:xmpp:http:upload'><filename>setup.exe</filename><size>5</size></request>";
    let response = alice.send_iq("get", Some("upload.localhost"), legacy).await;
    assert_contains(&response.to_xml(), "reserved");
    join_room(&mut alice, &format!("{ROOM}/Alice")).await;
    alice.send(format!("<presence to='{ROOM}/Staff'/>")).await;
    assert_contains(&next_error(&mut alice).await, "reserved");
    let post = json!({ "to": ROOM, "text": "hello", "nickname": "Staff" });
    fixture
        .bot("send:bob@localhost")
        .post("/messages", &post)
        .says(422, "reserved");
    owner.delete("/rules/names").is(204);
    assert_contains(&request_slot(&mut alice, "setup.EXE").await, "<put");
    Ok(())
}
