//! Notifications for retracted, purged and deleted items (XEP-0060 §7.2, §8.4, §8.5).

use testkit::{
    pep_interests::announce_interests,
    test_router::{Client, Harness},
};

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, event, form, get, interested_client, item_notification, owner_set,
    publish, send_iq, set,
};

const JULIET_BARE: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";
const NURSE: &str = "nurse@localhost/room";
const STRANGER: &str = "tybalt@localhost";

/// Given a node name, returns a request that removes item `1` and the expected notification content.
type Removal = fn(&str) -> (String, String);

const REMOVALS: [Removal; 6] = [
    |node| {
        let request = set(JULIET_BARE, &format!("<retract node='{node}'><item id='1'/></retract>"));
        (request, retracted(node))
    },
    |node| {
        let content = format!("<retract node='{node}' notify='true'><item id='1'/></retract>");
        (set(JULIET_BARE, &content), retracted(node))
    },
    |node| {
        let purge = format!("<purge node='{node}'/>");
        (owner_set(JULIET_BARE, &purge), purge)
    },
    |node| {
        let delete = format!("<delete node='{node}'/>");
        (owner_set(JULIET_BARE, &delete), delete)
    },
    // The node holds two items, so a third evicts the first.
    |node| (publish(JULIET_BARE, node, "3"), retracted(node)),
    |node| {
        let config = form("node_config", &[("max_items", "1")]);
        let request = owner_set(JULIET_BARE, &format!("<configure node='{node}'>{config}</configure>"));
        (request, retracted(node))
    },
];

fn retracted(node: &str) -> String {
    format!("<items node='{node}'><retract id='1'/></items>")
}

/// Creates an open node, subscribes `stranger` to it and publishes two items.
async fn create_with_items(juliet: &mut Client, stranger: &mut Client, node: &str, notifies_retract: &str) {
    let fields = [
        ("access_model", "open"),
        ("max_items", "2"),
        ("notify_retract", notifies_retract),
    ];
    let config = form("node_config", &fields);
    let create = format!("<create node='{node}'/><configure>{config}</configure>");
    assert_succeeds(juliet, &set(JULIET_BARE, &create)).await;
    let subscribe = format!("<subscribe node='{node}' jid='{STRANGER}'/>");
    assert_succeeds(stranger, &set(JULIET_BARE, &subscribe)).await;
    for id in ["1", "2"] {
        assert_succeeds(juliet, &publish(JULIET_BARE, node, id)).await;
    }
}

/// Otherwise clients would keep displaying a removed item.
#[tokio::test]
async fn every_kind_of_removal_notifies_recipients() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    harness.make_contacts(JULIET_BARE, "nurse@localhost").await;
    let nodes: Vec<String> = (0..12).map(|number| format!("urn:x:{number}")).collect();
    let interests: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut phone = interested_client(&harness, PHONE, &interests).await;
    let mut romeo = interested_client(&harness, ROMEO, &interests).await;
    let mut stranger = harness.online("tybalt@localhost/street").await;
    // For each removal method, whether a notification is sent even with `notify_retract` disabled.
    let always_notifies = [false, true, false, true, false, false];
    for (number, node) in nodes.iter().enumerate() {
        let method = number % 6;
        let is_silent = number >= 6;
        create_with_items(&mut juliet, &mut stranger, node, if is_silent { "0" } else { "1" }).await;
        let (request, expected) = REMOVALS[method](node);
        for client in [&mut juliet, &mut phone, &mut romeo, &mut stranger] {
            client.skips();
        }
        assert_succeeds(&mut juliet, &request).await;
        for (client, to) in [(&mut phone, PHONE), (&mut romeo, ROMEO), (&mut stranger, STRANGER)] {
            if method == 4 {
                client.receives(&item_notification(JULIET_BARE, to, node, "3"));
            }
            if !is_silent || always_notifies[method] {
                client.receives(&event(JULIET_BARE, to, &expected));
            }
            client.receives_nothing();
        }
        juliet.receives_nothing();
    }
    // A contact who was offline receives each non-empty node's last item, but no removed items.
    let mut nurse = harness.client(NURSE).await;
    let received = announce_interests(&harness, &mut nurse, &interests).await;
    let items: String = received.iter().map(protocol::Stanza::to_xml).collect();
    assert_eq!(items.matches("<item ").count(), 8, "{items}");
    assert!(!items.contains("<item id='1'"), "{items}");
}

#[tokio::test]
async fn recreated_node_inherits_nothing_from_deleted_one() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let items = get(SERVICE, "<items node='news'/>");
    for round in 0..3 {
        // Alternate the owner on each round.
        let (owner, other) = match round % 2 {
            0 => (&mut juliet, &mut romeo),
            _ => (&mut romeo, &mut juliet),
        };
        create(owner, "news", &[("max_items", "10")]).await;
        create(owner, &format!("other{round}"), &[]).await;
        assert!(!send_iq(owner, &items).await.contains("<item "));
        assert_eq!(send_iq(other, &publish(SERVICE, "news", "1")).await, "forbidden");
        for id in 0..15 {
            let id = id.to_string();
            assert_succeeds(owner, &publish(SERVICE, "news", &id)).await;
            assert_succeeds(owner, &publish(SERVICE, &format!("other{round}"), &id)).await;
        }
        let listed = send_iq(owner, &items).await;
        assert_eq!(listed.matches("<item ").count(), 10, "{listed}");
        for id in 5..10 {
            let retract = format!("<retract node='news'><item id='{id}'/></retract>");
            assert_succeeds(owner, &set(SERVICE, &retract)).await;
        }
        assert_succeeds(owner, &owner_set(SERVICE, "<delete node='news'/>")).await;
        let others = send_iq(owner, &get(SERVICE, &format!("<items node='other{round}'/>"))).await;
        assert_eq!(others.matches("<item ").count(), 15, "{others}");
    }
}

testkit::across_nodes![
    every_kind_of_removal_notifies_recipients,
    recreated_node_inherits_nothing_from_deleted_one,
];
