//! Synchronization of bookmarks, avatars and vCards between PEP and the legacy protocols.

use protocol::{Stanza, ns, xep::avatar::Avatar};
use storage::{NewPubsubItem, NodeOwner, NodeOwnerId};
use testkit::{
    interests::{appears, works},
    test_router::{Client, Harness},
};

use crate::{JULIET, ROMEO, ask, does, event, form, get, interested, owner_set, set};

const HERS: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";

fn old(rooms: &str) -> String {
    format!("<storage xmlns='storage:bookmarks'>{rooms}</storage>")
}

fn private(kind: &str, storage: &str) -> String {
    format!("<iq type='{kind}' id='p'><query xmlns='jabber:iq:private'>{storage}</query></iq>")
}

fn room(id: &str, name: &str, inside: &str) -> String {
    format!("<item id='{id}'><conference xmlns='urn:xmpp:bookmarks:1' name='{name}'>{inside}</conference></item>")
}

/// XEP-0402 §5, XEP-0411.
#[tokio::test]
async fn old_and_new_clients_have_the_same_bookmarks() {
    let harness = Harness::open().await;
    let mut new = interested(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let mut old_client = interested(&harness, PHONE, &[ns::OLD_BOOKMARKS]).await;
    new.skips();
    let extensions = "<extensions><a xmlns='urn:a'/></extensions>";
    let first = room("orchard@rooms.example", "Orchard", extensions);
    does(
        &mut new,
        &set(HERS, &format!("<publish node='urn:xmpp:bookmarks:1'>{first}</publish>")),
    )
    .await;
    new.receives(&event(
        HERS,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{first}</items>"),
    ));
    let orchard = "<conference jid='orchard@rooms.example' name='Orchard'/>";
    let told = |rooms: &str| {
        let item = format!("<item id='current'>{}</item>", old(rooms));
        event(HERS, PHONE, &format!("<items node='storage:bookmarks'>{item}</items>"))
    };
    old_client.receives(&told(orchard));
    let stored = ask(&mut old_client, &private("get", "<storage xmlns='storage:bookmarks'/>")).await;
    assert!(stored.contains(orchard), "{stored}");

    // The legacy client sends every room plus a URL bookmark. Only the new room triggers a notification.
    let balcony = "<conference jid='balcony@rooms.example' name='Balcony' autojoin='true'/>";
    let page = "<url name='Home' url='https://example.org'/>";
    let all = old(&format!("{orchard}{balcony}{page}"));
    does(&mut old_client, &private("set", &all)).await;
    let second = "<item id='balcony@rooms.example'>\
                  <conference xmlns='urn:xmpp:bookmarks:1' name='Balcony' autojoin='true'/></item>";
    new.receives(&event(
        HERS,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{second}</items>"),
    ));
    new.receives_nothing();
    let items = ask(&mut new, &get(HERS, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(items.contains("urn:a"), "extensions should be preserved: {items}");

    let retract = "<retract node='urn:xmpp:bookmarks:1' notify='true'><item id='orchard@rooms.example'/></retract>";
    does(&mut new, &set(HERS, retract)).await;
    old_client.skips();
    let stored = ask(&mut old_client, &private("get", "<storage xmlns='storage:bookmarks'/>")).await;
    assert!(
        !stored.contains("orchard") && stored.contains("balcony") && stored.contains("<url "),
        "{stored}"
    );
}

/// Some clients will not store their first bookmark unless reading the list succeeds.
#[tokio::test]
async fn an_account_without_bookmarks_has_an_empty_list() {
    let harness = Harness::open().await;
    let (mut juliet, mut romeo) = (harness.client(JULIET).await, harness.client(ROMEO).await);
    for node in [ns::BOOKMARKS, ns::OLD_BOOKMARKS] {
        let items = format!("<items node='{node}'/>");
        let list = ask(&mut juliet, &get(HERS, &items)).await;
        assert!(list.contains(&items), "{list}");
        assert_eq!(ask(&mut romeo, &get(HERS, &items)).await, "item-not-found");
    }
}

#[tokio::test]
async fn the_old_node_is_a_view_of_the_bookmarks() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[ns::OLD_BOOKMARKS, ns::BOOKMARKS]).await;
    juliet.skips();
    let items = get(HERS, "<items node='storage:bookmarks'/>");
    let options = form(
        "publish-options",
        &[("persist_items", "true"), ("access_model", "whitelist")],
    );
    let storage = old("<conference jid='orchard@rooms.example' name='Orchard'/>");
    let publish = format!(
        "<publish node='storage:bookmarks'><item id='current'>{storage}</item></publish>\
         <publish-options>{options}</publish-options>"
    );
    does(&mut juliet, &set(HERS, &publish)).await;
    assert!(ask(&mut juliet, &items).await.contains("name='Orchard'"));
    let new = ask(&mut juliet, &get(HERS, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(new.contains("id='orchard@rooms.example'"), "{new}");
    romeo.receives_nothing();
    assert_eq!(ask(&mut romeo, &items).await, "item-not-found");
    // A client receives the bookmarks when it comes online, as XEP-0048 specifies.
    let mut phone = harness.client(PHONE).await;
    let received = appears(&harness, &mut phone, &[ns::OLD_BOOKMARKS]).await;
    assert!(
        received.iter().any(|stanza| stanza.to_xml().contains("name='Orchard'")),
        "{received:?}"
    );
    let open = publish.replace("<value>whitelist</value>", "<value>open</value>");
    assert_eq!(
        ask(&mut juliet, &set(HERS, &open)).await,
        "conflict precondition-not-met"
    );
}

/// Legacy clients send the whole list in one request, however long it is.
#[tokio::test]
async fn an_old_client_stores_and_removes_many_bookmarks() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let rooms: String = (0..150)
        .map(|number| format!("<conference jid='r{number}@rooms.example'/>"))
        .collect();
    for (rooms, count) in [(rooms.as_str(), 150), ("", 0)] {
        does(&mut juliet, &private("set", &old(rooms))).await;
        let items = ask(&mut juliet, &get(HERS, "<items node='urn:xmpp:bookmarks:1'/>")).await;
        assert_eq!(items.matches("<item ").count(), count, "{items}");
    }
}

/// Modern clients may use unnormalized JIDs as item IDs, and legacy clients may list a room twice.
#[tokio::test]
async fn each_room_has_one_bookmark() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let first = room("Orchard@rooms.example", "Orchard", "");
    let publish = format!("<publish node='urn:xmpp:bookmarks:1'>{first}</publish>");
    does(&mut juliet, &set(HERS, &publish)).await;
    juliet.skips();
    let entry = |name: &str| format!("<conference jid='orchard@rooms.example' name='{name}'/>");
    let twice = old(&(entry("Old") + &entry("New")));
    does(&mut juliet, &private("set", &twice)).await;
    let renamed = room("Orchard@rooms.example", "New", "");
    juliet.receives(&event(
        HERS,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{renamed}</items>"),
    ));
    does(&mut juliet, &private("set", &twice)).await;
    juliet.receives_nothing();
    does(&mut juliet, &private("set", &old(""))).await;
    let items = ask(&mut juliet, &get(HERS, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(!items.contains("<item "), "{items}");
}

/// The limit on the legacy list must not stop modern clients from adding bookmarks.
#[tokio::test]
async fn more_bookmarks_than_old_clients_take_are_possible() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let publish = |item: &str| set(HERS, &format!("<publish node='urn:xmpp:bookmarks:1'>{item}</publish>"));
    does(&mut juliet, &publish(&room("first@rooms.example", "First", ""))).await;
    let storage = harness.router.storage();
    let owner = NodeOwner {
        jid: HERS.to_owned(),
        id: NodeOwnerId::Account(juliet.session.account.id),
    };
    let mut change = storage.pubsub().change(&owner).await.unwrap();
    let (node, _) = change.node(ns::BOOKMARKS, HERS).await.unwrap().unwrap();
    for number in 0..5_000 {
        let item = NewPubsubItem {
            id: &format!("r{number}@rooms.example"),
            publisher: HERS,
            payload: b"<conference xmlns='urn:xmpp:bookmarks:1'/>",
            lifetime: None,
        };
        change.put(&node, &item).await.unwrap();
    }
    change.commit().await.unwrap();
    juliet.skips();
    let last = room("last@rooms.example", "Last", "");
    does(&mut juliet, &publish(&last)).await;
    juliet.receives(&event(
        HERS,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{last}</items>"),
    ));
}

#[tokio::test]
async fn of_two_lists_in_one_request_the_last_one_stays() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let list = |name: &str| old(&format!("<conference jid='orchard@rooms.example' name='{name}'/>"));
    does(&mut juliet, &private("set", &(list("Old") + &list("New")))).await;
    for request in [
        private("get", &old("")),
        get(HERS, "<items node='urn:xmpp:bookmarks:1'/>"),
    ] {
        let stored = ask(&mut juliet, &request).await;
        assert!(stored.contains("name='New'") && !stored.contains("Old"), "{stored}");
    }
}

fn picture(last: u8) -> Avatar {
    Avatar {
        image: vec![0x89, b'P', b'N', b'G', last],
        kind: "image/png".to_owned(),
    }
}

async fn publish_picture(client: &mut Client, avatar: &Avatar, options: &str) {
    let id = avatar.id();
    for (node, payload) in [
        (ns::AVATAR_DATA, avatar.to_data()),
        (ns::AVATAR_METADATA, avatar.to_metadata()),
    ] {
        let item = format!("<item id='{id}'>{}</item>", payload.to_xml());
        does(
            client,
            &set(HERS, &format!("<publish node='{node}'>{item}</publish>{options}")),
        )
        .await;
        client.skips();
    }
}

async fn card(client: &mut Client, of: &str) -> String {
    ask(
        client,
        &format!("<iq type='get' id='v' to='{of}'><vCard xmlns='vcard-temp'/></iq>"),
    )
    .await
}

fn hash(presence: &Stanza) -> Option<String> {
    Some(
        presence
            .find("x", ns::VCARD_UPDATE)?
            .to_element()
            .find("photo", ns::VCARD_UPDATE)?
            .own_text(),
    )
}

/// XEP-0398: modern clients publish to PEP, while legacy clients read the vCard and the hash in presence.
#[tokio::test]
async fn a_published_picture_is_in_the_vcard_and_in_presence() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    let avatar = picture(1);
    publish_picture(&mut juliet, &avatar, "").await;
    let told = romeo.next_stanza().unwrap();
    assert_eq!(hash(&told), Some(avatar.id()), "{}", told.to_xml());
    let photo = avatar.to_photo().to_xml().replace(" xmlns='vcard-temp'", "");
    assert!(card(&mut romeo, HERS).await.contains(&photo));
    juliet.sends("<presence><status>here</status></presence>").await;
    assert_eq!(hash(&romeo.next_stanza().unwrap()), Some(avatar.id()));
    // The hash survives a new login and is included in directed presence, such as room joins.
    juliet.leaves().await;
    romeo.skips();
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence to='tybalt@localhost/street'/>").await;
    assert_eq!(hash(&tybalt.next_stanza().unwrap()), Some(avatar.id()));
    // Juliet removes her avatar.
    juliet.sends("<presence/>").await;
    juliet.skips();
    romeo.skips();
    let none =
        "<publish node='urn:xmpp:avatar:metadata'><item><metadata xmlns='urn:xmpp:avatar:metadata'/></item></publish>";
    does(&mut juliet, &set(HERS, none)).await;
    assert_eq!(hash(&romeo.next_stanza().unwrap()).as_deref(), Some(""));
    assert!(!card(&mut romeo, HERS).await.contains("PHOTO"));
}

#[tokio::test]
async fn a_picture_in_a_vcard_is_published() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[ns::AVATAR_METADATA]).await;
    juliet.skips();
    let avatar = picture(2);
    let photo = avatar.to_photo().to_xml();
    let store =
        |content: &str| format!("<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>J</FN>{content}</vCard></iq>");
    let events = |client: &mut Client| -> Vec<String> {
        let stanzas = std::iter::from_fn(|| client.next_stanza());
        stanzas
            .filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT))
            .map(|stanza| stanza.to_xml())
            .collect()
    };
    does(&mut juliet, &store(&photo)).await;
    let told = events(&mut romeo);
    assert!(told.len() == 1 && told[0].contains(&avatar.id()), "{told:?}");
    let data = ask(&mut romeo, &get(HERS, "<items node='urn:xmpp:avatar:data'/>")).await;
    assert!(data.contains(&avatar.to_data().to_xml()), "{data}");
    // Storing the same photo triggers no notification, and omitting it removes the avatar.
    juliet.skips();
    does(&mut juliet, &store(&photo)).await;
    assert!(events(&mut romeo).is_empty());
    juliet.skips();
    does(&mut juliet, &store("")).await;
    let told = events(&mut romeo);
    assert!(
        told.len() == 1 && told[0].contains("<metadata xmlns='urn:xmpp:avatar:metadata'/>"),
        "{told:?}"
    );
}

/// XEP-0398 §7: the vCard must not reveal an avatar to anyone who cannot read its node.
#[tokio::test]
async fn a_picture_for_contacts_is_not_in_the_vcard_for_strangers() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    juliet.skips();
    publish_picture(&mut juliet, &picture(3), "").await;
    romeo.skips();
    assert!(card(&mut romeo, HERS).await.contains("PHOTO"));
    assert!(!card(&mut tybalt, HERS).await.contains("PHOTO"));
    let open = form("node_config", &[("access_model", "open")]);
    does(
        &mut juliet,
        &owner_set(
            HERS,
            &format!("<configure node='urn:xmpp:avatar:data'>{open}</configure>"),
        ),
    )
    .await;
    assert!(card(&mut tybalt, HERS).await.contains("PHOTO"));
}

#[tokio::test]
async fn the_hash_of_a_private_picture_is_not_in_presence() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    romeo.skips();
    let private = form("publish-options", &[("access_model", "whitelist")]);
    publish_picture(
        &mut juliet,
        &picture(4),
        &format!("<publish-options>{private}</publish-options>"),
    )
    .await;
    juliet.sends("<presence/>").await;
    assert_eq!(hash(&romeo.next_stanza().unwrap()), None);
}

#[tokio::test]
async fn both_kinds_of_vcard_have_the_same_content() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let old = "<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>Juliet</FN><MAILER>x</MAILER></vCard></iq>";
    does(&mut juliet, old).await;
    let items = get(HERS, "<items node='urn:xmpp:vcard4'/>");
    assert!(ask(&mut juliet, &items).await.contains("<fn><text>Juliet</text></fn>"));
    let new = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet Capulet</text></fn></vcard>";
    let publish = format!("<publish node='urn:xmpp:vcard4'><item id='current'>{new}</item></publish>");
    does(&mut juliet, &set(HERS, &publish)).await;
    let own = card(&mut juliet, HERS).await;
    assert!(
        own.contains("<FN>Juliet Capulet</FN>") && own.contains("<MAILER>x</MAILER>"),
        "{own}"
    );
}

/// Imported accounts have only legacy data.
#[tokio::test]
async fn old_data_is_in_nodes_after_the_first_login() {
    let harness = Harness::open().await;
    let account = harness.account(HERS).await;
    let storage = harness.router.storage();
    let photo = picture(4).to_photo().to_xml();
    let card = format!("<vCard xmlns='vcard-temp'><FN>Juliet</FN>{photo}</vCard>");
    storage.vcards().set(account.id, card.as_bytes(), 10_000).await.unwrap();
    let rooms = old("<conference jid='orchard@rooms.example'/>");
    let stored = storage
        .private()
        .set(account.id, "storage", ns::OLD_BOOKMARKS, rooms.as_bytes(), 10_000);
    stored.await.unwrap();
    let mut juliet = harness.client(JULIET).await;
    works(&harness).await;
    for (node, part) in [
        (ns::BOOKMARKS, "orchard@rooms.example".to_owned()),
        (ns::AVATAR_METADATA, picture(4).id()),
        (ns::VCARD4_NODE, "<text>Juliet</text>".to_owned()),
    ] {
        let items = ask(&mut juliet, &get(HERS, &format!("<items node='{node}'/>"))).await;
        assert!(items.contains(&part), "{node}: {items}");
    }
}

/// The legacy copy is rebuilt from every item on each change, so its size must be bounded.
#[tokio::test]
async fn very_large_bookmarks_are_not_copied_for_old_clients() {
    let many_tags = format!("<extensions><x xmlns='urn:x'>{}</x></extensions>", "<a/>".repeat(8000));
    for inside in [format!("<password>{}</password>", "p".repeat(200_000)), many_tags] {
        let harness = Harness::open().await;
        let mut juliet = harness.online(JULIET).await;
        for number in 0..8 {
            let item = room(&format!("r{number}@rooms.example"), "Room", &inside);
            does(
                &mut juliet,
                &set(HERS, &format!("<publish node='urn:xmpp:bookmarks:1'>{item}</publish>")),
            )
            .await;
        }
        let stored = ask(&mut juliet, &private("get", &old(""))).await;
        assert_eq!(stored.matches("<conference ").count(), 5);
        // Writes must fail, or a legacy client would delete the rooms it has not seen.
        assert_eq!(
            ask(&mut juliet, &private("set", &old(""))).await,
            "resource-constraint text"
        );
    }
}

testkit::across_nodes![
    old_and_new_clients_have_the_same_bookmarks,
    an_account_without_bookmarks_has_an_empty_list,
    the_old_node_is_a_view_of_the_bookmarks,
    a_published_picture_is_in_the_vcard_and_in_presence,
    a_picture_in_a_vcard_is_published,
    a_picture_for_contacts_is_not_in_the_vcard_for_strangers,
    the_hash_of_a_private_picture_is_not_in_presence,
];
