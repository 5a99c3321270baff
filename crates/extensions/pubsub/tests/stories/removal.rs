//! Notifications for retracted, purged and deleted items (XEP-0060 §7.2, §8.4, §8.5).

use testkit::{
    interests::appears,
    test_router::{Client, Harness},
};

use crate::{JULIET, ROMEO, SERVICE, ask, create, does, event, form, get, interested, notice, owner_set, publish, set};

const HERS: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";
const NURSE: &str = "nurse@localhost/room";
const STRANGER: &str = "tybalt@localhost";

/// Given a node name, returns a request that removes item `1` and the expected notification content.
type Removal = fn(&str) -> (String, String);

const REMOVALS: [Removal; 6] = [
    |node| {
        let request = set(HERS, &format!("<retract node='{node}'><item id='1'/></retract>"));
        (request, retracted(node))
    },
    |node| {
        let content = format!("<retract node='{node}' notify='true'><item id='1'/></retract>");
        (set(HERS, &content), retracted(node))
    },
    |node| {
        let purge = format!("<purge node='{node}'/>");
        (owner_set(HERS, &purge), purge)
    },
    |node| {
        let delete = format!("<delete node='{node}'/>");
        (owner_set(HERS, &delete), delete)
    },
    // The node holds two items, so a third evicts the first.
    |node| (publish(HERS, node, "3"), retracted(node)),
    |node| {
        let config = form("node_config", &[("max_items", "1")]);
        let request = owner_set(HERS, &format!("<configure node='{node}'>{config}</configure>"));
        (request, retracted(node))
    },
];

fn retracted(node: &str) -> String {
    format!("<items node='{node}'><retract id='1'/></items>")
}

/// Creates an open node, subscribes `stranger` to it and publishes two items.
async fn filled(juliet: &mut Client, stranger: &mut Client, node: &str, notifies_retract: &str) {
    let fields = [
        ("access_model", "open"),
        ("max_items", "2"),
        ("notify_retract", notifies_retract),
    ];
    let config = form("node_config", &fields);
    let create = format!("<create node='{node}'/><configure>{config}</configure>");
    does(juliet, &set(HERS, &create)).await;
    let subscribe = format!("<subscribe node='{node}' jid='{STRANGER}'/>");
    does(stranger, &set(HERS, &subscribe)).await;
    for id in ["1", "2"] {
        does(juliet, &publish(HERS, node, id)).await;
    }
}

/// Otherwise clients would keep displaying a removed item.
#[tokio::test]
async fn followers_learn_of_every_way_in_which_an_item_goes() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    harness.make_contacts(HERS, "nurse@localhost").await;
    let nodes: Vec<String> = (0..12).map(|number| format!("urn:x:{number}")).collect();
    let interests: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut phone = interested(&harness, PHONE, &interests).await;
    let mut romeo = interested(&harness, ROMEO, &interests).await;
    let mut stranger = harness.online("tybalt@localhost/street").await;
    // For each removal method, whether a notification is sent even with `notify_retract` disabled.
    let also_if_silent = [false, true, false, true, false, false];
    for (number, node) in nodes.iter().enumerate() {
        let (way, is_silent) = (number % 6, number >= 6);
        filled(&mut juliet, &mut stranger, node, if is_silent { "0" } else { "1" }).await;
        let (request, told) = REMOVALS[way](node);
        for client in [&mut juliet, &mut phone, &mut romeo, &mut stranger] {
            client.skips();
        }
        does(&mut juliet, &request).await;
        for (client, to) in [(&mut phone, PHONE), (&mut romeo, ROMEO), (&mut stranger, STRANGER)] {
            if way == 4 {
                client.receives(&notice(HERS, to, node, "3"));
            }
            if !is_silent || also_if_silent[way] {
                client.receives(&event(HERS, to, &told));
            }
            client.receives_nothing();
        }
        juliet.receives_nothing();
    }
    // A contact who was offline receives each non-empty node's last item, but no removed items.
    let mut nurse = harness.client(NURSE).await;
    let received = appears(&harness, &mut nurse, &interests).await;
    let items: String = received.iter().map(protocol::Stanza::to_xml).collect();
    assert_eq!(items.matches("<item ").count(), 8, "{items}");
    assert!(!items.contains("<item id='1'"), "{items}");
}

#[tokio::test]
async fn a_new_node_has_nothing_of_a_deleted_one() {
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
        assert!(!ask(owner, &items).await.contains("<item "));
        assert_eq!(ask(other, &publish(SERVICE, "news", "1")).await, "forbidden");
        for id in 0..15 {
            let id = id.to_string();
            does(owner, &publish(SERVICE, "news", &id)).await;
            does(owner, &publish(SERVICE, &format!("other{round}"), &id)).await;
        }
        let listed = ask(owner, &items).await;
        assert_eq!(listed.matches("<item ").count(), 10, "{listed}");
        for id in 5..10 {
            let retract = format!("<retract node='news'><item id='{id}'/></retract>");
            does(owner, &set(SERVICE, &retract)).await;
        }
        does(owner, &owner_set(SERVICE, "<delete node='news'/>")).await;
        let others = ask(owner, &get(SERVICE, &format!("<items node='other{round}'/>"))).await;
        assert_eq!(others.matches("<item ").count(), 15, "{others}");
    }
}

testkit::across_nodes![
    followers_learn_of_every_way_in_which_an_item_goes,
    a_new_node_has_nothing_of_a_deleted_one,
];
