//! A group's rooms are bookmarked automatically for its members.

use std::sync::Arc;

use protocol::{
    Element, ns,
    xep::bookmarks::{Bookmark, of_storage},
};
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    interests::appears,
    test_rooms::RoomHarness,
    test_router::{Client, jid},
};

use crate::{
    groups::{GROUP, appoint_group, give_room, notice_changes},
    support::{CRONE, FIRST, HAG, ROOM, change_lists, configure},
};

const MEMBER: &str = "hag66@localhost";
const OWN_ROOM: &str = "heath@rooms.example";

/// Creates a room titled "Cave" and a group whose one member has never logged in. The group is not yet affiliated with
/// the room.
async fn cave(server: &RoomHarness) -> (Client, TestGroup<'_>) {
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_roomname", "Cave")])).await;
    server.harness.account(MEMBER).await;
    let group = TestGroup::create(&server.harness.router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&jid(MEMBER)]).await;
    (crone, group)
}

fn given(name: &str) -> Bookmark {
    Bookmark {
        name: Some(name.to_owned()),
        ..Bookmark::with_autojoin(jid(ROOM))
    }
}

async fn request(client: &mut Client, kind: &str, payload: &str) -> Option<Element> {
    client.skips();
    client.sends(&format!("<iq type='{kind}' id='b'>{payload}</iq>")).await;
    let answer = client.next_stanza().expect("a response");
    assert!(!answer.kind.is_error(), "{}", answer.to_xml());
    answer.children.first().map(protocol::Child::to_element)
}

fn pubsub(inside: &str) -> String {
    format!("<pubsub xmlns='{}'>{inside}</pubsub>", ns::PUBSUB)
}

fn private(list: &str) -> String {
    format!("<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'>{list}</storage></query>")
}

fn old_node(list: &str) -> String {
    let item = format!("<item id='current'><storage xmlns='storage:bookmarks'>{list}</storage></item>");
    pubsub(&format!("<publish node='storage:bookmarks'>{item}</publish>"))
}

/// Returns the ID and payload of each item in a PubSub node.
async fn items(client: &mut Client, node: &str) -> Vec<(String, Element)> {
    let answer = request(client, "get", &pubsub(&format!("<items node='{node}'/>"))).await;
    let answer = answer.expect("a payload");
    let items = answer.elements().flat_map(Element::elements);
    let items = items.filter_map(|item| Some((item.get("id")?.to_owned(), item.elements().next()?.clone())));
    items.collect()
}

async fn private_list(client: &mut Client) -> Element {
    let answer = request(client, "get", &private("")).await.expect("a payload");
    answer.elements().next().expect("a list").clone()
}

/// Returns the bookmarks sorted by JID, asserting that all three storage formats agree.
async fn bookmarks(client: &mut Client) -> Vec<Bookmark> {
    let sorted = |mut rooms: Vec<Bookmark>| {
        rooms.sort_by(|one, other| one.jid.cmp(&other.jid));
        rooms
    };
    let new = items(client, ns::BOOKMARKS).await;
    let new = sorted(Vec::from_iter(
        new.iter().filter_map(|(id, item)| Bookmark::of_item(id, item)),
    ));
    let without_extensions = |room: &Bookmark| Bookmark {
        extensions: None,
        ..room.clone()
    };
    let expected: Vec<Bookmark> = new.iter().map(without_extensions).collect();
    let old = items(client, ns::OLD_BOOKMARKS).await;
    assert_eq!(
        sorted(old.iter().flat_map(|(_, list)| of_storage(list)).collect()),
        expected
    );
    assert_eq!(sorted(of_storage(&private_list(client).await)), expected);
    new
}

async fn publishes(client: &mut Client, room: &Bookmark) {
    let item = format!("<item id='{}'>{}</item>", room.jid, room.to_payload().to_xml());
    let publish = format!("<publish node='{}'>{item}</publish>", ns::BOOKMARKS);
    request(client, "set", &pubsub(&publish)).await;
}

async fn logs_in_again(server: &RoomHarness, client: Client) -> Client {
    client.leaves().await;
    server.online(HAG).await
}

#[tokio::test]
async fn a_member_finds_the_room_at_the_first_login_and_loses_it_while_offline() {
    let server = RoomHarness::open().await;
    let (mut crone, group) = cave(&server).await;
    appoint_group(&server).await;
    let mut hag = server.online(HAG).await;
    assert_eq!(bookmarks(&mut hag).await, [given("Cave")]);
    assert_eq!(bookmarks(&mut crone).await, []);
    hag.leaves().await;
    group.remove(&jid(MEMBER)).await;
    notice_changes(&server).await;
    assert_eq!(bookmarks(&mut server.online(HAG).await).await, []);
}

#[tokio::test]
async fn clients_of_both_nodes_are_notified() {
    let server = RoomHarness::open().await;
    let (_crone, group) = cave(&server).await;
    let mut clients = Vec::new();
    for (resource, node) in [("new", ns::BOOKMARKS), ("old", ns::OLD_BOOKMARKS)] {
        let mut client = server.harness.client(&format!("{MEMBER}/{resource}")).await;
        appears(&server.harness, &mut client, &[node]).await;
        clients.push(client);
    }
    clients.iter_mut().for_each(Client::skips);
    let mut expect = |parts: [&str; 2]| {
        for (client, part) in clients.iter_mut().zip(parts) {
            let notification = client.next_stanza().expect("a notification").to_xml();
            assert!(notification.contains(part), "{notification}");
            client.receives_nothing();
        }
    };
    appoint_group(&server).await;
    expect([&format!("<item id='{ROOM}'"), &format!("<conference jid='{ROOM}'")]);
    group.delete().await;
    notice_changes(&server).await;
    expect([&format!("<retract id='{ROOM}'"), "<storage xmlns='storage:bookmarks'/>"]);
}

#[tokio::test]
async fn the_bookmark_follows_the_room() {
    let server = RoomHarness::open().await;
    let (mut crone, _group) = cave(&server).await;
    appoint_group(&server).await;
    let mut hag = server.online(HAG).await;
    let affiliate = |affiliation| change_lists(&format!("<item affiliation='{affiliation}' jid='{MEMBER}'/>"));
    let destroy = format!(
        "<iq type='set' id='d' to='{ROOM}'><query xmlns='{}'><destroy/></query></iq>",
        ns::MUC_OWNER
    );
    for (change, name) in [
        (configure(&[("muc#roomconfig_roomname", "Cavern")]), Some("Cavern")),
        (configure(&[("muc#roomconfig_roomname", "")]), Some("coven")),
        (affiliate("outcast"), None),
        (affiliate("none"), Some("coven")),
        (destroy, None),
    ] {
        crone.sends(&change).await;
        notice_changes(&server).await;
        assert_eq!(bookmarks(&mut hag).await, Vec::from_iter(name.map(given)), "{change}");
    }
}

#[tokio::test]
async fn the_bookmark_stays_while_any_group_gives_the_room() {
    let server = RoomHarness::open().await;
    let (_crone, group) = cave(&server).await;
    let other = TestGroup::create(&server.harness.router, "localhost", "elders", ShownTo::Nobody, &[]).await;
    other.add(&[&jid(MEMBER)]).await;
    appoint_group(&server).await;
    give_room(&server, "elders", Some("member")).await;
    let mut hag = server.online(HAG).await;
    group.remove(&jid(MEMBER)).await;
    notice_changes(&server).await;
    assert_eq!(bookmarks(&mut hag).await, [given("Cave")]);
    give_room(&server, "elders", None).await;
    assert_eq!(bookmarks(&mut hag).await, []);
}

#[tokio::test]
async fn a_bookmark_that_the_user_has_made_is_left_alone() {
    let server = RoomHarness::open().await;
    let (mut crone, _group) = cave(&server).await;
    let mut hag = server.online(HAG).await;
    let own = [Bookmark {
        autojoin: false,
        nick: Some("hag".to_owned()),
        password: Some("toad".to_owned()),
        extensions: Some(Element::new("extensions", ns::BOOKMARKS).child(Element::new("pinned", "urn:x"))),
        ..given("Cave")
    }];
    publishes(&mut hag, &own[0]).await;
    appoint_group(&server).await;
    crone.sends(&configure(&[("muc#roomconfig_roomname", "Cavern")])).await;
    notice_changes(&server).await;
    assert_eq!(bookmarks(&mut hag).await, own);
    give_room(&server, GROUP, None).await;
    assert_eq!(bookmarks(&mut hag).await, own);
}

#[tokio::test]
async fn a_user_who_changes_or_deletes_the_bookmark_is_not_overruled() {
    let server = RoomHarness::open().await;
    let (mut crone, _group) = cave(&server).await;
    appoint_group(&server).await;
    let mut hag = server.online(HAG).await;
    let quiet = |name| Bookmark {
        autojoin: false,
        ..given(name)
    };
    for (chosen, title, expected) in [("Cave", "Cavern", "Cavern"), ("Work", "Grotto", "Work")] {
        publishes(&mut hag, &quiet(chosen)).await;
        crone.sends(&configure(&[("muc#roomconfig_roomname", title)])).await;
        hag = logs_in_again(&server, hag).await;
        assert_eq!(bookmarks(&mut hag).await, [quiet(expected)]);
    }
    let retract = format!("<retract node='{}'><item id='{ROOM}'/></retract>", ns::BOOKMARKS);
    request(&mut hag, "set", &pubsub(&retract)).await;
    hag = logs_in_again(&server, hag).await;
    assert_eq!(bookmarks(&mut hag).await, []);
    publishes(&mut hag, &given("Mine")).await;
    give_room(&server, GROUP, None).await;
    assert_eq!(bookmarks(&mut hag).await, [given("Mine")]);
}

/// Spark reads the list at startup and is never notified of changes.
#[tokio::test]
async fn a_client_that_writes_back_an_old_list_undoes_no_change() {
    for write in [private, old_node] {
        let server = RoomHarness::open().await;
        let (_crone, _group) = cave(&server).await;
        let mut spark = server.online(HAG).await;
        let own = format!("<conference jid='{OWN_ROOM}' autojoin='true'><shared_bookmark/></conference><url url='x'/>");
        let both = format!("{own}<conference jid='{ROOM}' name='Cave' autojoin='true'/>");
        let (mine, with_room) = ([Bookmark::with_autojoin(jid(OWN_ROOM))], |mine: &[Bookmark]| {
            [&[given("Cave")], mine].concat()
        });
        request(&mut spark, "set", &write(&own)).await;
        appoint_group(&server).await;
        let list = private_list(&mut server.online("hag66@localhost/other").await)
            .await
            .to_xml();
        assert!(list.contains("<shared_bookmark/>") && list.contains("<url "), "{list}");
        request(&mut spark, "set", &write(&own)).await;
        assert_eq!(bookmarks(&mut spark).await, with_room(&mine));

        give_room(&server, GROUP, None).await;
        request(&mut spark, "set", &write(&both)).await;
        assert_eq!(bookmarks(&mut spark).await, mine);

        appoint_group(&server).await;
        assert_eq!(bookmarks(&mut spark).await, with_room(&mine));
        // The client has now seen the bookmark, so omitting it counts as a deliberate deletion.
        request(&mut spark, "set", &write(&own)).await;
        spark = logs_in_again(&server, spark).await;
        assert_eq!(bookmarks(&mut spark).await, mine);
    }
}

#[tokio::test]
async fn a_room_pushes_no_bookmark_out_of_a_full_node() {
    let server = RoomHarness::open().await;
    let (_crone, _group) = cave(&server).await;
    let mut settings = Arc::unwrap_or_clone(server.harness.settings.load_full());
    settings.pubsub.max_items = 1;
    server.harness.settings.store(settings.into());
    let mut hag = server.online(HAG).await;
    let own = [Bookmark::with_autojoin(jid(OWN_ROOM))];
    publishes(&mut hag, &own[0]).await;
    appoint_group(&server).await;
    assert_eq!(bookmarks(&mut hag).await, own);
}
