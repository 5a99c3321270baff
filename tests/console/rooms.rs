//! Room management in the admin console. Occupants see changes immediately.

use anyhow::Result;
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

const JOIN: &str = "<x xmlns='http://jabber.org/protocol/muc'/>";

/// Waits for a `name` element whose XML contains all of `words`.
async fn expect(client: &mut Client, name: &str, words: &[&str]) {
    let has_words = |xml: String| words.iter().all(|word| xml.contains(*word));
    client
        .receive(|element| element.name == name && has_words(element.to_xml()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_manages_occupied_room() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let mut owner = block_in_place(|| fixture.logged_in("owner"));
    let domain = format!("conference.{DOMAIN}");
    let bob = format!("bob@{DOMAIN}");
    let room = format!("garden@{domain}");
    let path = format!("/rooms/{room}");
    block_in_place(|| {
        owner.get("/rooms").says(200, "No chat rooms found.");
        let own_jid = format!("owner@{DOMAIN}");
        owner.get("/rooms/new").says(200, &format!("value=\"{own_jid}\""));
        let mut create = |room_owner: &str| {
            let fields = [
                ("name", "garden"),
                ("domain", domain.as_str()),
                ("title", "The garden"),
                ("owner", room_owner),
            ];
            owner.post("/", "/rooms/new", &fields)
        };
        create("nobody@localhost").says(422, "id=\"owner-error\">Account nobody@localhost not found");
        create(&bob).confirms(&path, "The room was created.");
        create(&bob).says(422, "id=\"name-error\">The chat room garden@");
    });

    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&format!("alice@{DOMAIN}").parse()?, PASSWORD).await;
    let mut alice = stream.unwrap().bind("sofa").await.unwrap();
    alice
        .send(format!("<presence to='{room}/alice'>{JOIN}</presence>"))
        .await;
    expect(&mut alice, "presence", &["110"]).await;
    let message = format!("<message to='{room}' type='groupchat'><body>wait for me</body></message>");
    alice.send(message).await;
    expect(&mut alice, "message", &["wait for me"]).await;

    let archive = format!("{path}/archive");
    block_in_place(|| {
        owner
            .get("/rooms?text=GARD&order=people")
            .says(200, "<td data-label=\"Occupants\">1</td>");
        owner.get(&path).says(200, "<td data-label=\"Nickname\">alice</td>");
        let settings = format!("{path}/settings");
        let rename = [
            ("was:muc#roomconfig_roomname", "The garden"),
            ("muc#roomconfig_roomname", "The park"),
        ];
        owner
            .post("/", &settings, &rename)
            .confirms(&settings, "The settings were saved.");
        owner.get(&settings).says(200, "value=\"The park\"");
        let wrong = [("was:muc#maxhistoryfetch", "20"), ("muc#maxhistoryfetch", "many")];
        owner.post("/", &settings, &wrong).says(422, "value=\"many\"");
        let found = owner.post("/", &format!("{archive}/search"), &[("text", "WAIT")]);
        found.says(200, "wait for me");
        let id = found.field("message");
        owner
            .post("/", &format!("{archive}/retract"), &[("message", &id)])
            .confirms(&archive, "The message was deleted.");
        owner
            .post("/", &format!("{path}/kick"), &[("nick", "alice")])
            .confirms(&path, "The occupant was removed from the room.");
    });
    expect(&mut alice, "message", &["urn:xmpp:message-retract:1"]).await;
    expect(&mut alice, "presence", &["unavailable", "307"]).await;

    block_in_place(|| {
        let user = format!("alice@{DOMAIN}");
        owner
            .post(
                "/",
                &format!("{path}/affiliations"),
                &[("person", &user), ("affiliation", "outcast")],
            )
            .confirms(&path, "The affiliation was saved.");
        owner.get(&path).says(200, "<td data-label=\"Affiliation\">banned</td>");
    });
    alice
        .send(format!("<presence to='{room}/alice'>{JOIN}</presence>"))
        .await;
    expect(&mut alice, "presence", &["forbidden"]).await;

    block_in_place(|| {
        owner
            .post("/", &format!("{archive}/delete"), &[])
            .says(422, "check the box");
        owner
            .post("/", &format!("{archive}/delete"), &[("sure", "yes")])
            .confirms(&archive, "The archive was deleted.");
        owner.get(&archive).says(200, "The archive is empty.");
        let delete = format!("{path}/delete");
        owner
            .post("/", &delete, &[("confirm", "garden")])
            .says(422, &format!("type {room} to confirm"));
        owner
            .post("/", &delete, &[("confirm", &room), ("why", "It rains")])
            .confirms("/rooms", "The room was deleted.");
        let destroyed = "/rooms/destroyed";
        owner.get(destroyed).says(200, &room);
        owner
            .post("/", destroyed, &[("room", &room), ("host", DOMAIN)])
            .confirms(&format!("{destroyed}?host={DOMAIN}"), "The JID was released.");
        owner.get(destroyed).says(200, "No JIDs are reserved.");
        owner.get(&path).says(404, &format!("Chat room {room} not found"));
        for action in [
            "room.create",
            "room.configure",
            "room.archive.search",
            "room.message.retract",
            "room.kick",
            "room.affiliation",
            "room.archive.delete",
            "room.destroy",
        ] {
            owner.get(&format!("/audit?act={action}")).says(200, &room);
        }
    });
    Ok(())
}

#[test]
fn admin_can_claim_ownerless_room() -> Result<()> {
    let fixture = Fixture::start()?;
    let room = format!("garden@conference.{DOMAIN}");
    fixture.hearth(&["room", "create", &room, "--owner", &format!("bob@{DOMAIN}")])?;
    let mut owner = fixture.logged_in("owner");
    let without_owner = "/rooms?owner=none";
    owner.get(without_owner).says(200, "No chat rooms found.");
    fixture.hearth(&["account", "delete", &format!("bob@{DOMAIN}"), "--yes"])?;
    owner.get(without_owner).says(200, &room);
    let path = format!("/rooms/{room}");
    let button = "Become owner";
    let page = owner.get(&path);
    page.says(200, button);
    let user = page.field("person");
    let affiliation = page.field("affiliation");
    let read_only = fixture.logged_in("reader").get(&path);
    read_only.says(200, "This room has no owner");
    assert!(!read_only.body.contains(button), "{}", read_only.body);
    owner
        .post(
            "/",
            &format!("{path}/affiliations"),
            &[("person", &user), ("affiliation", &affiliation)],
        )
        .confirms(&path, "The affiliation was saved.");
    owner.get(without_owner).says(200, "No chat rooms found.");
    Ok(())
}

#[test]
fn group_can_be_granted_room_membership() -> Result<()> {
    let fixture = Fixture::start()?;
    let room = format!("garden@conference.{DOMAIN}");
    fixture.hearth(&["room", "create", &room, "--owner", &format!("bob@{DOMAIN}")])?;
    fixture.hearth(&["group", "add", "gardeners", "--host", DOMAIN])?;
    let mut owner = fixture.logged_in("owner");
    let path = format!("/rooms/{room}");
    owner.get(&path).says(200, "No group has an affiliation.");
    let groups = format!("{path}/groups");
    for affiliation in ["member", "none"] {
        owner
            .post("/", &groups, &[("group", "gardeners"), ("affiliation", affiliation)])
            .confirms(&path, "The affiliation was saved.");
        let link = format!("<a href=\"/groups/{DOMAIN}/gardeners\">");
        let is_listed = owner.get(&path).body.contains(&link);
        assert_eq!(is_listed, affiliation == "member");
    }
    let misspelled = [("group", "gardeners"), ("affiliation", "membre")];
    owner.post("/", &groups, &misspelled).says(422, "choose an affiliation");
    let unknown = [("group", "nobody"), ("affiliation", "member")];
    owner.post("/", &groups, &unknown).says(404, "group nobody not found");
    Ok(())
}

#[test]
fn existing_groups_are_offered_as_room_admins() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let path = format!("/rooms/administrators?host={DOMAIN}");
    owner.get(&path).says(200, "There are no groups to add");
    fixture.hearth(&["group", "add", "gardeners", "--host", DOMAIN])?;
    owner.get(&path).says(200, "<option>gardeners</option>");
    let add = [("host", DOMAIN), ("group", "gardeners"), ("act", "add")];
    owner
        .post("/", "/rooms/administrators", &add)
        .confirms(&path, "The room administrators were updated.");
    owner.get(&path).says(200, "There are no groups to add");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_webhook_to_temporary_room_warns() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let room = format!("alerts@conference.{DOMAIN}");
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&format!("alice@{DOMAIN}").parse()?, PASSWORD).await;
    let mut alice = stream.unwrap().bind("sofa").await.unwrap();
    alice
        .send(format!("<presence to='{room}/alice'>{JOIN}</presence>"))
        .await;
    expect(&mut alice, "presence", &["110"]).await;

    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        for is_temporary in [true, false] {
            let setting = format!("muc#roomconfig_persistentroom={}", !is_temporary);
            fixture.hearth(&["room", "set", &room, &setting])?;
            let added = fixture.hearth(&["room", "webhook", "add", &room, "Alerts", "--json"])?;
            let added: serde_json::Value = serde_json::from_str(&added)?;
            assert_eq!(added["is_room_temporary"], is_temporary);
            let page = owner.get(&format!("/rooms/{room}/webhooks"));
            assert_eq!(page.body.contains("This room is temporary"), is_temporary);
        }
        Ok(())
    })
}
