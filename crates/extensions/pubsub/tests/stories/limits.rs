//! Limits on nodes, items, bytes and subscriptions.

use pubsub::Settings;
use testkit::test_router::Harness;

use crate::{JULIET, ROMEO, SERVICE, ask, change_settings, create, does, owner_set, publish, set};

async fn limited(limits: Settings) -> Harness {
    let harness = Harness::open().await;
    change_settings(&harness, limits).await;
    harness
}

fn large(node: &str, id: &str, bytes: usize) -> String {
    let text = "x".repeat(bytes);
    set(
        "juliet@localhost",
        &format!("<publish node='{node}'><item id='{id}'><p xmlns='urn:p'>{text}</p></item></publish>"),
    )
}

#[tokio::test]
async fn an_account_has_a_limited_number_of_nodes_and_bytes() {
    let harness = limited(Settings {
        max_nodes: 2,
        item_bytes: 1_500,
        max_bytes: 2_500,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    assert_eq!(
        ask(&mut juliet, &large("a", "1", 2_000)).await,
        "not-acceptable text payload-too-big"
    );
    does(&mut juliet, &large("a", "1", 1_000)).await;
    does(&mut juliet, &large("b", "1", 1_000)).await;
    assert_eq!(
        ask(&mut juliet, &large("b", "1", 1_470)).await,
        "resource-constraint text"
    );
    assert_eq!(ask(&mut juliet, &large("c", "1", 1)).await, "policy-violation text");
    // The rejected publish changed nothing, so a smaller item still fits.
    does(&mut juliet, &large("b", "1", 1_100)).await;
    // Service nodes are counted separately.
    create(&mut juliet, "c", &[]).await;
}

#[tokio::test]
async fn a_node_has_a_limited_number_of_items_and_subscriptions() {
    let harness = limited(Settings {
        max_items: 2,
        max_subscriptions: 1,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("max_items", "max")]).await;
    for id in ["1", "2", "3"] {
        does(&mut juliet, &publish(SERVICE, "news", id)).await;
    }
    let items = ask(&mut juliet, &crate::get(SERVICE, "<items node='news'/>")).await;
    assert!(!items.contains("id='1'") && items.contains("id='3'"), "{items}");
    does(
        &mut juliet,
        &set(SERVICE, "<subscribe node='news' jid='juliet@localhost'/>"),
    )
    .await;
    let second = ask(
        &mut romeo,
        &set(SERVICE, "<subscribe node='news' jid='romeo@localhost'/>"),
    )
    .await;
    assert_eq!(second, "policy-violation too-many-subscriptions");
    // The owner cannot subscribe him either.
    let entry = "<subscription jid='romeo@localhost' subscription='subscribed'/>";
    let change = owner_set(SERVICE, &format!("<subscriptions node='news'>{entry}</subscriptions>"));
    assert_eq!(
        ask(&mut juliet, &change).await,
        "policy-violation too-many-subscriptions"
    );
}

/// Otherwise one entity could take every subscription slot.
#[tokio::test]
async fn one_entity_has_a_limited_number_of_subscriptions_to_a_node() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    let subscribe = |jid: &str| set(SERVICE, &format!("<subscribe node='news' jid='{jid}'/>"));
    for number in 0..20 {
        does(&mut romeo, &subscribe(&format!("romeo@localhost/{number}"))).await;
    }
    let refused = ask(&mut romeo, &subscribe("romeo@localhost")).await;
    assert_eq!(refused, "policy-violation too-many-subscriptions");
    does(&mut juliet, &subscribe("juliet@localhost")).await;
}

/// A large request would block other writes to the node.
#[tokio::test]
async fn one_request_changes_a_limited_number_of_affiliations_or_subscriptions() {
    let harness = Harness::open().await;
    harness.account("romeo@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    for (list, change) in [
        ("affiliations", "affiliation affiliation='member'"),
        ("subscriptions", "subscription subscription='subscribed'"),
    ] {
        let change = |count| {
            let entries: String = (0..count)
                .map(|n| format!("<{change} jid='romeo@localhost/{n}'/>"))
                .collect();
            owner_set(SERVICE, &format!("<{list} node='news'>{entries}</{list}>"))
        };
        assert_eq!(ask(&mut juliet, &change(1_001)).await, "policy-violation text");
        does(&mut juliet, &change(1)).await;
    }
}

/// Otherwise fanning out a large item to many subscribers would cost the publisher almost nothing.
#[tokio::test]
async fn large_items_for_subscribers_slow_their_publisher_down() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    does(
        &mut juliet,
        &set(SERVICE, "<subscribe node='news' jid='juliet@localhost'/>"),
    )
    .await;
    let _ = juliet.session.take_cost();
    does(&mut juliet, &publish(SERVICE, "news", "1")).await;
    assert_eq!(juliet.session.take_cost(), 64);
    juliet.skips();
    let item = format!("<item id='2'><p xmlns='urn:p'>{}</p></item>", "x".repeat(160_000));
    does(
        &mut juliet,
        &set(SERVICE, &format!("<publish node='news'>{item}</publish>")),
    )
    .await;
    assert!(juliet.session.take_cost() > 10_000);
}

/// A node's affiliation and subscription lists are loaded in full, so their entries must be bounded.
#[tokio::test]
async fn very_long_addresses_get_no_affiliation_and_no_subscription() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    for (length, expected) in [(200, ""), (300, "policy-violation text")] {
        let jid = format!("{}@localhost", "u".repeat(length));
        for (list, entry) in [
            ("affiliations", "affiliation affiliation='member'"),
            ("subscriptions", "subscription subscription='subscribed'"),
        ] {
            let change = owner_set(SERVICE, &format!("<{list} node='news'><{entry} jid='{jid}'/></{list}>"));
            assert_eq!(ask(&mut juliet, &change).await, expected, "{list} {length}");
        }
    }
    let own = format!("<subscribe node='news' jid='juliet@localhost/{}'/>", "r".repeat(300));
    assert_eq!(ask(&mut juliet, &set(SERVICE, &own)).await, "policy-violation text");
}

testkit::across_nodes![
    a_node_has_a_limited_number_of_items_and_subscriptions,
    one_entity_has_a_limited_number_of_subscriptions_to_a_node,
];
