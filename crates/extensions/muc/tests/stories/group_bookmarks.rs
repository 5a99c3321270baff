//! A group's rooms are bookmarked automatically for its members.

use std::sync::Arc;

use protocol::{
    Element, ns,
    xep::bookmarks::{Bookmark, from_storage},
};
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    pep_interests::announce_interests,
    test_rooms::RoomHarness,
    test_router::{Client, jid},
};

use crate::{
    groups::{GROUP, appoint_group, refresh_groups, set_group_affiliation},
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

fn group_bookmark(name: &str) -> Bookmark {
    Bookmark {
        name: Some(name.to_owned()),
        ..Bookmark::with_autojoin(jid(ROOM))
    }
}

async fn request(client: &mut Client, kind: &str, payload: &str) -> Option<Element> {
    client.skips();
    client.sends(&format!("<iq type='{kind}' id='b'>{payload}</iq>")).await;
    let response = client.next_stanza().expect("a response");
    assert!(!response.kind.is_error(), "{}", response.to_xml());
    response.children.first().map(protocol::Child::to_element)
}

fn pubsub(inside: &str) -> String {
    format!("<pubsub xmlns='{}'>{inside}</pubsub>", ns::PUBSUB)
}

fn private_storage(list: &str) -> String {
    format!("<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'>{list}</storage></query>")
}

fn legacy_node(list: &str) -> String {
    let item = format!("<item id='current'><storage xmlns='storage:bookmarks'>{list}</storage></item>");
    pubsub(&format!("<publish node='storage:bookmarks'>{item}</publish>"))
}

/// Returns the ID and payload of each item in a PubSub node.
async fn items(client: &mut Client, node: &str) -> Vec<(String, Element)> {
    let response = request(client, "get", &pubsub(&format!("<items node='{node}'/>"))).await;
    let response = response.expect("a payload");
    let items = response.elements().flat_map(Element::elements);
    let items = items.filter_map(|item| Some((item.get("id")?.to_owned(), item.elements().next()?.clone())));
    items.collect()
}

async fn private_list(client: &mut Client) -> Element {
    let response = request(client, "get", &private_storage("")).await.expect("a payload");
    response.elements().next().expect("a list").clone()
}

/// Returns the bookmarks sorted by JID, asserting that all three storage formats agree.
async fn bookmarks(client: &mut Client) -> Vec<Bookmark> {
    let sorted = |mut rooms: Vec<Bookmark>| {
        rooms.sort_by(|one, other| one.jid.cmp(&other.jid));
        rooms
    };
    let new = items(client, ns::BOOKMARKS).await;
    let new = sorted(Vec::from_iter(
        new.iter().filter_map(|(id, item)| Bookmark::from_item(id, item)),
    ));
    let without_extensions = |room: &Bookmark| Bookmark {
        extensions: None,
        ..room.clone()
    };
    let expected: Vec<Bookmark> = new.iter().map(without_extensions).collect();
    let old = items(client, ns::LEGACY_BOOKMARKS).await;
    assert_eq!(
        sorted(old.iter().flat_map(|(_, list)| from_storage(list)).collect()),
        expected
    );
    assert_eq!(sorted(from_storage(&private_list(client).await)), expected);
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
async fn bookmark_is_added_and_removed_while_member_is_offline() {
    let server = RoomHarness::open().await;
    let (mut crone, group) = cave(&server).await;
    appoint_group(&server).await;
    let mut hag = server.online(HAG).await;
    assert_eq!(bookmarks(&mut hag).await, [group_bookmark("Cave")]);
    assert_eq!(bookmarks(&mut crone).await, []);
    hag.leaves().await;
    group.remove(&jid(MEMBER)).await;
    refresh_groups(&server).await;
    assert_eq!(bookmarks(&mut server.online(HAG).await).await, []);
}

#[tokio::test]
async fn current_and_legacy_bookmark_subscribers_are_notified() {
    let server = RoomHarness::open().await;
    let (_crone, group) = cave(&server).await;
    let mut clients = Vec::new();
    for (resource, node) in [("new", ns::BOOKMARKS), ("old", ns::LEGACY_BOOKMARKS)] {
        let mut client = server.harness.client(&format!("{MEMBER}/{resource}")).await;
        announce_interests(&server.harness, &mut client, &[node]).await;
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
    refresh_groups(&server).await;
    expect([&format!("<retract id='{ROOM}'"), "<storage xmlns='storage:bookmarks'/>"]);
}

#[tokio::test]
async fn bookmark_tracks_room_changes() {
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
        refresh_groups(&server).await;
        assert_eq!(
            bookmarks(&mut hag).await,
            Vec::from_iter(name.map(group_bookmark)),
            "{change}"
        );
    }
}

#[tokio::test]
async fn bookmark_remains_while_any_group_provides_room() {
    let server = RoomHarness::open().await;
    let (_crone, group) = cave(&server).await;
    let other = TestGroup::create(&server.harness.router, "localhost", "elders", ShownTo::Nobody, &[]).await;
    other.add(&[&jid(MEMBER)]).await;
    appoint_group(&server).await;
    set_group_affiliation(&server, "elders", Some("member")).await;
    let mut hag = server.online(HAG).await;
    group.remove(&jid(MEMBER)).await;
    refresh_groups(&server).await;
    assert_eq!(bookmarks(&mut hag).await, [group_bookmark("Cave")]);
    set_group_affiliation(&server, "elders", None).await;
    assert_eq!(bookmarks(&mut hag).await, []);
}

#[tokio::test]
async fn user_created_bookmark_is_not_modified() {
    let server = RoomHarness::open().await;
    let (mut crone, _group) = cave(&server).await;
    let mut hag = server.online(HAG).await;
    let own = [Bookmark {
        autojoin: false,
        nick: Some("hag".to_owned()),
        password: Some("toad".to_owned()),
        extensions: Some(Element::new("extensions", ns::BOOKMARKS).child(Element::new("pinned", "urn:x"))),
        ..group_bookmark("Cave")
    }];
    publishes(&mut hag, &own[0]).await;
    appoint_group(&server).await;
    crone.sends(&configure(&[("muc#roomconfig_roomname", "Cavern")])).await;
    refresh_groups(&server).await;
    assert_eq!(bookmarks(&mut hag).await, own);
    set_group_affiliation(&server, GROUP, None).await;
    assert_eq!(bookmarks(&mut hag).await, own);
}

#[tokio::test]
async fn user_edits_and_deletions_are_preserved() {
    let server = RoomHarness::open().await;
    let (mut crone, _group) = cave(&server).await;
    appoint_group(&server).await;
    let mut hag = server.online(HAG).await;
    let quiet = |name| Bookmark {
        autojoin: false,
        ..group_bookmark(name)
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
    publishes(&mut hag, &group_bookmark("Mine")).await;
    set_group_affiliation(&server, GROUP, None).await;
    assert_eq!(bookmarks(&mut hag).await, [group_bookmark("Mine")]);
}

/// Spark reads the list at startup and is never notified of changes.
#[tokio::test]
async fn writing_back_stale_list_does_not_undo_changes() {
    for write in [private_storage, legacy_node] {
        let server = RoomHarness::open().await;
        let (_crone, _group) = cave(&server).await;
        let mut spark = server.online(HAG).await;
        let own = format!("<conference jid='{OWN_ROOM}' autojoin='true'><shared_bookmark/></conference><url url='x'/>");
        let both = format!("{own}<conference jid='{ROOM}' name='Cave' autojoin='true'/>");
        let mine = [Bookmark::with_autojoin(jid(OWN_ROOM))];
        let with_room = |mine: &[Bookmark]| [&[group_bookmark("Cave")], mine].concat();
        request(&mut spark, "set", &write(&own)).await;
        appoint_group(&server).await;
        let list = private_list(&mut server.online("hag66@localhost/other").await)
            .await
            .to_xml();
        assert!(list.contains("<shared_bookmark/>") && list.contains("<url "), "{list}");
        request(&mut spark, "set", &write(&own)).await;
        assert_eq!(bookmarks(&mut spark).await, with_room(&mine));

        set_group_affiliation(&server, GROUP, None).await;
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
async fn group_bookmark_evicts_nothing_from_full_pubsub_node() {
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
