//! Limits on nodes, items, bytes and subscriptions.

use pubsub::Settings;
use testkit::test_router::Harness;

use crate::{JULIET, ROMEO, SERVICE, assert_succeeds, change_settings, create, owner_set, publish, send_iq, set};

async fn harness_with_limits(limits: Settings) -> Harness {
    let harness = Harness::open().await;
    change_settings(&harness, limits).await;
    harness
}

fn publish_large(node: &str, id: &str, bytes: usize) -> String {
    let text = "x".repeat(bytes);
    set(
        "juliet@localhost",
        &format!("<publish node='{node}'><item id='{id}'><p xmlns='urn:p'>{text}</p></item></publish>"),
    )
}

#[tokio::test]
async fn account_node_count_and_bytes_are_limited() {
    let harness = harness_with_limits(Settings {
        max_nodes: 2,
        item_bytes: 1_500,
        max_bytes: 2_500,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    assert_eq!(
        send_iq(&mut juliet, &publish_large("a", "1", 2_000)).await,
        "not-acceptable text payload-too-big"
    );
    assert_succeeds(&mut juliet, &publish_large("a", "1", 1_000)).await;
    assert_succeeds(&mut juliet, &publish_large("b", "1", 1_000)).await;
    assert_eq!(
        send_iq(&mut juliet, &publish_large("b", "1", 1_470)).await,
        "resource-constraint text"
    );
    assert_eq!(
        send_iq(&mut juliet, &publish_large("c", "1", 1)).await,
        "policy-violation text"
    );
    // The rejected publish changed nothing, so a smaller item still fits.
    assert_succeeds(&mut juliet, &publish_large("b", "1", 1_100)).await;
    // Service nodes are counted separately.
    create(&mut juliet, "c", &[]).await;
}

#[tokio::test]
async fn node_items_and_subscriptions_are_limited() {
    let harness = harness_with_limits(Settings {
        max_items: 2,
        max_subscriptions: 1,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("max_items", "max")]).await;
    for id in ["1", "2", "3"] {
        assert_succeeds(&mut juliet, &publish(SERVICE, "news", id)).await;
    }
    let items = send_iq(&mut juliet, &crate::get(SERVICE, "<items node='news'/>")).await;
    assert!(!items.contains("id='1'") && items.contains("id='3'"), "{items}");
    assert_succeeds(
        &mut juliet,
        &set(SERVICE, "<subscribe node='news' jid='juliet@localhost'/>"),
    )
    .await;
    let second = send_iq(
        &mut romeo,
        &set(SERVICE, "<subscribe node='news' jid='romeo@localhost'/>"),
    )
    .await;
    assert_eq!(second, "policy-violation too-many-subscriptions");
    // The owner cannot subscribe him either.
    let entry = "<subscription jid='romeo@localhost' subscription='subscribed'/>";
    let change = owner_set(SERVICE, &format!("<subscriptions node='news'>{entry}</subscriptions>"));
    assert_eq!(
        send_iq(&mut juliet, &change).await,
        "policy-violation too-many-subscriptions"
    );
}

/// Otherwise one entity could take every subscription slot.
#[tokio::test]
async fn subscriptions_per_entity_are_limited() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    let subscribe = |jid: &str| set(SERVICE, &format!("<subscribe node='news' jid='{jid}'/>"));
    for number in 0..20 {
        assert_succeeds(&mut romeo, &subscribe(&format!("romeo@localhost/{number}"))).await;
    }
    let rejected = send_iq(&mut romeo, &subscribe("romeo@localhost")).await;
    assert_eq!(rejected, "policy-violation too-many-subscriptions");
    assert_succeeds(&mut juliet, &subscribe("juliet@localhost")).await;
}

/// A large request would block other writes to the node.
#[tokio::test]
async fn affiliation_and_subscription_changes_per_request_are_limited() {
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
        assert_eq!(send_iq(&mut juliet, &change(1_001)).await, "policy-violation text");
        assert_succeeds(&mut juliet, &change(1)).await;
    }
}

/// Otherwise fanning out a large item to many subscribers would cost the publisher almost nothing.
#[tokio::test]
async fn large_notifications_throttle_publisher() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    assert_succeeds(
        &mut juliet,
        &set(SERVICE, "<subscribe node='news' jid='juliet@localhost'/>"),
    )
    .await;
    let _ = juliet.session.take_cost();
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    assert_eq!(juliet.session.take_cost(), 64);
    juliet.skips();
    let item = format!("<item id='2'><p xmlns='urn:p'>{}</p></item>", "x".repeat(160_000));
    assert_succeeds(
        &mut juliet,
        &set(SERVICE, &format!("<publish node='news'>{item}</publish>")),
    )
    .await;
    assert!(juliet.session.take_cost() > 10_000);
}

/// A node's affiliation and subscription lists are loaded in full, so their entries must be bounded.
#[tokio::test]
async fn oversized_jids_cannot_be_affiliated_or_subscribed() {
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
            assert_eq!(send_iq(&mut juliet, &change).await, expected, "{list} {length}");
        }
    }
    let own = format!("<subscribe node='news' jid='juliet@localhost/{}'/>", "r".repeat(300));
    assert_eq!(send_iq(&mut juliet, &set(SERVICE, &own)).await, "policy-violation text");
}

testkit::across_nodes![
    node_items_and_subscriptions_are_limited,
    subscriptions_per_entity_are_limited,
];
