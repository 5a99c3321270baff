//! Synchronization of bookmarks, avatars and vCards between PEP and the legacy protocols.

use protocol::{Stanza, ns, xep::avatar::Avatar};
use storage::{NewPubsubItem, NodeOwner, NodeOwnerId};
use testkit::{
    pep_interests::{announce_interests, yield_and_settle},
    test_router::{Client, Harness},
};

use crate::{JULIET, ROMEO, assert_succeeds, event, form, get, interested_client, owner_set, send_iq, set};

const JULIET_BARE: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";

fn legacy_list(rooms: &str) -> String {
    format!("<storage xmlns='storage:bookmarks'>{rooms}</storage>")
}

fn private_iq(kind: &str, storage: &str) -> String {
    format!("<iq type='{kind}' id='p'><query xmlns='jabber:iq:private'>{storage}</query></iq>")
}

fn bookmark_item(id: &str, name: &str, inside: &str) -> String {
    format!("<item id='{id}'><conference xmlns='urn:xmpp:bookmarks:1' name='{name}'>{inside}</conference></item>")
}

/// XEP-0402 §5, XEP-0411.
#[tokio::test]
async fn legacy_and_modern_clients_share_bookmarks() {
    let harness = Harness::open().await;
    let mut new = interested_client(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let mut old_client = interested_client(&harness, PHONE, &[ns::LEGACY_BOOKMARKS]).await;
    new.skips();
    let extensions = "<extensions><a xmlns='urn:a'/></extensions>";
    let first = bookmark_item("orchard@rooms.example", "Orchard", extensions);
    assert_succeeds(
        &mut new,
        &set(
            JULIET_BARE,
            &format!("<publish node='urn:xmpp:bookmarks:1'>{first}</publish>"),
        ),
    )
    .await;
    new.receives(&event(
        JULIET_BARE,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{first}</items>"),
    ));
    let orchard = "<conference jid='orchard@rooms.example' name='Orchard'/>";
    let notification = |rooms: &str| {
        let item = format!("<item id='current'>{}</item>", legacy_list(rooms));
        event(
            JULIET_BARE,
            PHONE,
            &format!("<items node='storage:bookmarks'>{item}</items>"),
        )
    };
    old_client.receives(&notification(orchard));
    let stored = send_iq(
        &mut old_client,
        &private_iq("get", "<storage xmlns='storage:bookmarks'/>"),
    )
    .await;
    assert!(stored.contains(orchard), "{stored}");

    // The legacy client sends every room plus a URL bookmark. Only the new room triggers a notification.
    let balcony = "<conference jid='balcony@rooms.example' name='Balcony' autojoin='true'/>";
    let page = "<url name='Home' url='https://example.org'/>";
    let all = legacy_list(&format!("{orchard}{balcony}{page}"));
    assert_succeeds(&mut old_client, &private_iq("set", &all)).await;
    let second = "<item id='balcony@rooms.example'>\
                  <conference xmlns='urn:xmpp:bookmarks:1' name='Balcony' autojoin='true'/></item>";
    new.receives(&event(
        JULIET_BARE,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{second}</items>"),
    ));
    new.receives_nothing();
    let items = send_iq(&mut new, &get(JULIET_BARE, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(items.contains("urn:a"), "extensions should be preserved: {items}");

    let retract = "<retract node='urn:xmpp:bookmarks:1' notify='true'><item id='orchard@rooms.example'/></retract>";
    assert_succeeds(&mut new, &set(JULIET_BARE, retract)).await;
    old_client.skips();
    let stored = send_iq(
        &mut old_client,
        &private_iq("get", "<storage xmlns='storage:bookmarks'/>"),
    )
    .await;
    assert!(
        !stored.contains("orchard") && stored.contains("balcony") && stored.contains("<url "),
        "{stored}"
    );
}

/// Some clients will not store their first bookmark unless reading the list succeeds.
#[tokio::test]
async fn account_without_bookmarks_has_empty_list() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut romeo = harness.client(ROMEO).await;
    for node in [ns::BOOKMARKS, ns::LEGACY_BOOKMARKS] {
        let items = format!("<items node='{node}'/>");
        let list = send_iq(&mut juliet, &get(JULIET_BARE, &items)).await;
        assert!(list.contains(&items), "{list}");
        assert_eq!(send_iq(&mut romeo, &get(JULIET_BARE, &items)).await, "item-not-found");
    }
}

#[tokio::test]
async fn legacy_node_mirrors_bookmarks() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[ns::LEGACY_BOOKMARKS, ns::BOOKMARKS]).await;
    juliet.skips();
    let items = get(JULIET_BARE, "<items node='storage:bookmarks'/>");
    let options = form(
        "publish-options",
        &[("persist_items", "true"), ("access_model", "whitelist")],
    );
    let storage = legacy_list("<conference jid='orchard@rooms.example' name='Orchard'/>");
    let publish = format!(
        "<publish node='storage:bookmarks'><item id='current'>{storage}</item></publish>\
         <publish-options>{options}</publish-options>"
    );
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &publish)).await;
    assert!(send_iq(&mut juliet, &items).await.contains("name='Orchard'"));
    let new = send_iq(&mut juliet, &get(JULIET_BARE, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(new.contains("id='orchard@rooms.example'"), "{new}");
    romeo.receives_nothing();
    assert_eq!(send_iq(&mut romeo, &items).await, "item-not-found");
    // A client receives the bookmarks when it comes online, as XEP-0048 specifies.
    let mut phone = harness.client(PHONE).await;
    let received = announce_interests(&harness, &mut phone, &[ns::LEGACY_BOOKMARKS]).await;
    assert!(
        received.iter().any(|stanza| stanza.to_xml().contains("name='Orchard'")),
        "{received:?}"
    );
    let open = publish.replace("<value>whitelist</value>", "<value>open</value>");
    assert_eq!(
        send_iq(&mut juliet, &set(JULIET_BARE, &open)).await,
        "conflict precondition-not-met"
    );
}

/// Legacy clients send the whole list in one request, however long it is.
#[tokio::test]
async fn legacy_client_stores_and_removes_many_bookmarks() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let rooms: String = (0..150)
        .map(|number| format!("<conference jid='r{number}@rooms.example'/>"))
        .collect();
    for (rooms, count) in [(rooms.as_str(), 150), ("", 0)] {
        assert_succeeds(&mut juliet, &private_iq("set", &legacy_list(rooms))).await;
        let items = send_iq(&mut juliet, &get(JULIET_BARE, "<items node='urn:xmpp:bookmarks:1'/>")).await;
        assert_eq!(items.matches("<item ").count(), count, "{items}");
    }
}

/// Modern clients may use unnormalized JIDs as item IDs, and legacy clients may list a room twice.
#[tokio::test]
async fn each_room_has_one_bookmark() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let first = bookmark_item("Orchard@rooms.example", "Orchard", "");
    let publish = format!("<publish node='urn:xmpp:bookmarks:1'>{first}</publish>");
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &publish)).await;
    juliet.skips();
    let entry = |name: &str| format!("<conference jid='orchard@rooms.example' name='{name}'/>");
    let twice = legacy_list(&(entry("Old") + &entry("New")));
    assert_succeeds(&mut juliet, &private_iq("set", &twice)).await;
    let renamed = bookmark_item("Orchard@rooms.example", "New", "");
    juliet.receives(&event(
        JULIET_BARE,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{renamed}</items>"),
    ));
    assert_succeeds(&mut juliet, &private_iq("set", &twice)).await;
    juliet.receives_nothing();
    assert_succeeds(&mut juliet, &private_iq("set", &legacy_list(""))).await;
    let items = send_iq(&mut juliet, &get(JULIET_BARE, "<items node='urn:xmpp:bookmarks:1'/>")).await;
    assert!(!items.contains("<item "), "{items}");
}

/// The limit on the legacy list must not stop modern clients from adding bookmarks.
#[tokio::test]
async fn bookmarks_can_exceed_legacy_limit() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[ns::BOOKMARKS]).await;
    let publish = |item: &str| {
        set(
            JULIET_BARE,
            &format!("<publish node='urn:xmpp:bookmarks:1'>{item}</publish>"),
        )
    };
    assert_succeeds(
        &mut juliet,
        &publish(&bookmark_item("first@rooms.example", "First", "")),
    )
    .await;
    let storage = harness.router.storage();
    let owner = NodeOwner {
        jid: JULIET_BARE.to_owned(),
        id: NodeOwnerId::Account(juliet.session.account.id),
    };
    let mut change = storage.pubsub().begin(&owner).await.unwrap();
    let (node, _) = change.lock_node(ns::BOOKMARKS, JULIET_BARE).await.unwrap().unwrap();
    for number in 0..5_000 {
        let item = NewPubsubItem {
            id: &format!("r{number}@rooms.example"),
            publisher: JULIET_BARE,
            payload: b"<conference xmlns='urn:xmpp:bookmarks:1'/>",
            lifetime: None,
        };
        change.put_item(&node, &item).await.unwrap();
    }
    change.commit().await.unwrap();
    juliet.skips();
    let last = bookmark_item("last@rooms.example", "Last", "");
    assert_succeeds(&mut juliet, &publish(&last)).await;
    juliet.receives(&event(
        JULIET_BARE,
        JULIET,
        &format!("<items node='urn:xmpp:bookmarks:1'>{last}</items>"),
    ));
}

#[tokio::test]
async fn last_bookmark_list_in_request_wins() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let list = |name: &str| legacy_list(&format!("<conference jid='orchard@rooms.example' name='{name}'/>"));
    assert_succeeds(&mut juliet, &private_iq("set", &(list("Old") + &list("New")))).await;
    for request in [
        private_iq("get", &legacy_list("")),
        get(JULIET_BARE, "<items node='urn:xmpp:bookmarks:1'/>"),
    ] {
        let stored = send_iq(&mut juliet, &request).await;
        assert!(stored.contains("name='New'") && !stored.contains("Old"), "{stored}");
    }
}

fn test_avatar(last: u8) -> Avatar {
    Avatar {
        image: vec![0x89, b'P', b'N', b'G', last],
        media_type: "image/png".to_owned(),
    }
}

async fn publish_avatar(client: &mut Client, avatar: &Avatar, options: &str) {
    let id = avatar.id();
    for (node, payload) in [
        (ns::AVATAR_DATA, avatar.to_data()),
        (ns::AVATAR_METADATA, avatar.to_metadata()),
    ] {
        let item = format!("<item id='{id}'>{}</item>", payload.to_xml());
        assert_succeeds(
            client,
            &set(
                JULIET_BARE,
                &format!("<publish node='{node}'>{item}</publish>{options}"),
            ),
        )
        .await;
        client.skips();
    }
}

async fn fetch_vcard(client: &mut Client, owner: &str) -> String {
    send_iq(
        client,
        &format!("<iq type='get' id='v' to='{owner}'><vCard xmlns='vcard-temp'/></iq>"),
    )
    .await
}

fn avatar_hash(presence: &Stanza) -> Option<String> {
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
async fn published_avatar_appears_in_vcard_and_presence() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    let avatar = test_avatar(1);
    publish_avatar(&mut juliet, &avatar, "").await;
    let presence = romeo.next_stanza().unwrap();
    assert_eq!(avatar_hash(&presence), Some(avatar.id()), "{}", presence.to_xml());
    let photo = avatar.to_photo().to_xml().replace(" xmlns='vcard-temp'", "");
    assert!(fetch_vcard(&mut romeo, JULIET_BARE).await.contains(&photo));
    juliet.sends("<presence><status>here</status></presence>").await;
    assert_eq!(avatar_hash(&romeo.next_stanza().unwrap()), Some(avatar.id()));
    // The hash survives a new login and is included in directed presence, such as room joins.
    juliet.leaves().await;
    romeo.skips();
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence to='tybalt@localhost/street'/>").await;
    assert_eq!(avatar_hash(&tybalt.next_stanza().unwrap()), Some(avatar.id()));
    // Juliet removes her avatar.
    juliet.sends("<presence/>").await;
    juliet.skips();
    romeo.skips();
    let none =
        "<publish node='urn:xmpp:avatar:metadata'><item><metadata xmlns='urn:xmpp:avatar:metadata'/></item></publish>";
    assert_succeeds(&mut juliet, &set(JULIET_BARE, none)).await;
    assert_eq!(avatar_hash(&romeo.next_stanza().unwrap()).as_deref(), Some(""));
    assert!(!fetch_vcard(&mut romeo, JULIET_BARE).await.contains("PHOTO"));
}

#[tokio::test]
async fn vcard_photo_is_published_to_pep() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[ns::AVATAR_METADATA]).await;
    juliet.skips();
    let avatar = test_avatar(2);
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
    assert_succeeds(&mut juliet, &store(&photo)).await;
    let received = events(&mut romeo);
    assert!(
        received.len() == 1 && received[0].contains(&avatar.id()),
        "{received:?}"
    );
    let data = send_iq(&mut romeo, &get(JULIET_BARE, "<items node='urn:xmpp:avatar:data'/>")).await;
    assert!(data.contains(&avatar.to_data().to_xml()), "{data}");
    // Storing the same photo triggers no notification, and omitting it removes the avatar.
    juliet.skips();
    assert_succeeds(&mut juliet, &store(&photo)).await;
    assert!(events(&mut romeo).is_empty());
    juliet.skips();
    assert_succeeds(&mut juliet, &store("")).await;
    let received = events(&mut romeo);
    assert!(
        received.len() == 1 && received[0].contains("<metadata xmlns='urn:xmpp:avatar:metadata'/>"),
        "{received:?}"
    );
}

/// XEP-0398 §7: the vCard must not reveal an avatar to anyone who cannot read its node.
#[tokio::test]
async fn contacts_only_avatar_is_hidden_from_strangers_in_vcard() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    juliet.skips();
    publish_avatar(&mut juliet, &test_avatar(3), "").await;
    romeo.skips();
    assert!(fetch_vcard(&mut romeo, JULIET_BARE).await.contains("PHOTO"));
    assert!(!fetch_vcard(&mut tybalt, JULIET_BARE).await.contains("PHOTO"));
    let open = form("node_config", &[("access_model", "open")]);
    assert_succeeds(
        &mut juliet,
        &owner_set(
            JULIET_BARE,
            &format!("<configure node='urn:xmpp:avatar:data'>{open}</configure>"),
        ),
    )
    .await;
    assert!(fetch_vcard(&mut tybalt, JULIET_BARE).await.contains("PHOTO"));
}

#[tokio::test]
async fn private_avatar_hash_is_omitted_from_presence() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    romeo.skips();
    let private = form("publish-options", &[("access_model", "whitelist")]);
    publish_avatar(
        &mut juliet,
        &test_avatar(4),
        &format!("<publish-options>{private}</publish-options>"),
    )
    .await;
    juliet.sends("<presence/>").await;
    assert_eq!(avatar_hash(&romeo.next_stanza().unwrap()), None);
}

#[tokio::test]
async fn vcard_temp_and_vcard4_stay_in_sync() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let old = "<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>Juliet</FN><MAILER>x</MAILER></vCard></iq>";
    assert_succeeds(&mut juliet, old).await;
    let items = get(JULIET_BARE, "<items node='urn:xmpp:vcard4'/>");
    assert!(
        send_iq(&mut juliet, &items)
            .await
            .contains("<fn><text>Juliet</text></fn>")
    );
    let new = "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet Capulet</text></fn></vcard>";
    let publish = format!("<publish node='urn:xmpp:vcard4'><item id='current'>{new}</item></publish>");
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &publish)).await;
    let own = fetch_vcard(&mut juliet, JULIET_BARE).await;
    assert!(
        own.contains("<FN>Juliet Capulet</FN>") && own.contains("<MAILER>x</MAILER>"),
        "{own}"
    );
}

/// Imported accounts have only legacy data.
#[tokio::test]
async fn legacy_data_is_converted_at_first_login() {
    let harness = Harness::open().await;
    let account = harness.account(JULIET_BARE).await;
    let storage = harness.router.storage();
    let photo = test_avatar(4).to_photo().to_xml();
    let card = format!("<vCard xmlns='vcard-temp'><FN>Juliet</FN>{photo}</vCard>");
    storage.vcards().set(account.id, card.as_bytes(), 10_000).await.unwrap();
    let rooms = legacy_list("<conference jid='orchard@rooms.example'/>");
    let stored = storage
        .private_xml()
        .set(account.id, "storage", ns::LEGACY_BOOKMARKS, rooms.as_bytes(), 10_000);
    stored.await.unwrap();
    let mut juliet = harness.client(JULIET).await;
    yield_and_settle(&harness).await;
    for (node, part) in [
        (ns::BOOKMARKS, "orchard@rooms.example".to_owned()),
        (ns::AVATAR_METADATA, test_avatar(4).id()),
        (ns::VCARD4_NODE, "<text>Juliet</text>".to_owned()),
    ] {
        let items = send_iq(&mut juliet, &get(JULIET_BARE, &format!("<items node='{node}'/>"))).await;
        assert!(items.contains(&part), "{node}: {items}");
    }
}

/// The legacy copy is rebuilt from every item on each change, so its size must be bounded.
#[tokio::test]
async fn oversized_bookmarks_are_not_copied_for_legacy_clients() {
    let many_tags = format!("<extensions><x xmlns='urn:x'>{}</x></extensions>", "<a/>".repeat(8000));
    for inside in [format!("<password>{}</password>", "p".repeat(200_000)), many_tags] {
        let harness = Harness::open().await;
        let mut juliet = harness.online(JULIET).await;
        for number in 0..8 {
            let item = bookmark_item(&format!("r{number}@rooms.example"), "Room", &inside);
            assert_succeeds(
                &mut juliet,
                &set(
                    JULIET_BARE,
                    &format!("<publish node='urn:xmpp:bookmarks:1'>{item}</publish>"),
                ),
            )
            .await;
        }
        let stored = send_iq(&mut juliet, &private_iq("get", &legacy_list(""))).await;
        assert_eq!(stored.matches("<conference ").count(), 5);
        // Writes must fail, or a legacy client would delete the rooms it has not seen.
        assert_eq!(
            send_iq(&mut juliet, &private_iq("set", &legacy_list(""))).await,
            "resource-constraint text"
        );
    }
}

testkit::across_nodes![
    legacy_and_modern_clients_share_bookmarks,
    account_without_bookmarks_has_empty_list,
    legacy_node_mirrors_bookmarks,
    published_avatar_appears_in_vcard_and_presence,
    vcard_photo_is_published_to_pep,
    contacts_only_avatar_is_hidden_from_strangers_in_vcard,
    private_avatar_hash_is_omitted_from_presence,
];
