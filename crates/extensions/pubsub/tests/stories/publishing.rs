//! Publishing and retracting items on a service (XEP-0060 §7).

use testkit::test_router::Harness;

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, event, form, get, item_notification, publish, send_iq, set,
    subscribe,
};

#[tokio::test]
async fn subscribers_are_notified_of_publish_and_retract() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    subscribe(&mut romeo, "news").await;
    let to = "romeo@localhost";
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives(&item_notification(SERVICE, to, "news", "1"));
    assert_succeeds(
        &mut juliet,
        &set(SERVICE, "<retract node='news'><item id='1'/></retract>"),
    )
    .await;
    romeo.receives(&event(SERVICE, to, "<items node='news'><retract id='1'/></items>"));
    juliet.receives_nothing();
    romeo.receives_nothing();
}

#[tokio::test]
async fn each_item_in_batch_gets_own_notification() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    subscribe(&mut juliet, "news").await;
    let items: String = ["a", "b"]
        .iter()
        .map(|id| format!("<item id='{id}'><p xmlns='urn:p'/></item>"))
        .collect();
    assert_succeeds(
        &mut juliet,
        &set(SERVICE, &format!("<publish node='news'>{items}</publish>")),
    )
    .await;
    juliet.receives(&item_notification(SERVICE, "juliet@localhost", "news", "a"));
    juliet.receives(&item_notification(SERVICE, "juliet@localhost", "news", "b"));
}

#[tokio::test]
async fn service_generates_missing_ids() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    let content = "<publish node='news'><item><p xmlns='urn:p'/></item></publish>";
    let one = send_iq(&mut juliet, &set(SERVICE, content)).await;
    let two = send_iq(&mut juliet, &set(SERVICE, content)).await;
    assert!(one.contains("<item id='") && one != two, "{one} {two}");
    // XEP-0060 §8.1.2: instant nodes also get a generated name.
    let instant = send_iq(&mut juliet, &set(SERVICE, "<create/>")).await;
    assert!(instant.contains("<create node='"), "{instant}");
}

#[tokio::test]
async fn publishers_change_only_their_own_items() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    create(
        &mut juliet,
        "wall",
        &[("publish_model", "open"), ("itemreply", "publisher")],
    )
    .await;
    assert_succeeds(&mut romeo, &publish(SERVICE, "wall", "1")).await;
    assert_eq!(send_iq(&mut tybalt, &publish(SERVICE, "wall", "1")).await, "forbidden");
    let retract = set(SERVICE, "<retract node='wall'><item id='1'/></retract>");
    assert_eq!(send_iq(&mut tybalt, &retract).await, "forbidden");
    let items = send_iq(&mut tybalt, &get(SERVICE, "<items node='wall'/>")).await;
    assert!(items.contains("publisher='romeo@localhost'"), "{items}");
    assert_succeeds(&mut romeo, &publish(SERVICE, "wall", "1")).await;
    assert_succeeds(&mut juliet, &retract).await;
}

#[tokio::test]
async fn invalid_items_are_rejected_with_specific_errors() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "one", &[("max_items", "1")]).await;
    create(
        &mut juliet,
        "bell",
        &[("persist_items", "0"), ("deliver_payloads", "0")],
    )
    .await;
    create(
        &mut juliet,
        "full",
        &[("max_items", "1"), ("publish_node_full", "reject")],
    )
    .await;
    create(&mut juliet, "folder", &[("node_type", "collection")]).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "full", "1")).await;
    let item = |id: &str| format!("<item id='{id}'><p xmlns='urn:p'/></item>");
    for (content, expected) in [
        (
            format!("<publish node='none'>{}</publish>", item("a")),
            "item-not-found",
        ),
        ("<publish node='one'/>".to_owned(), "bad-request item-required"),
        (
            "<publish node='one'><item/></publish>".to_owned(),
            "bad-request payload-required",
        ),
        (
            "<publish node='one'><item><a xmlns='urn:a'/><b xmlns='urn:b'/></item></publish>".to_owned(),
            "bad-request invalid-payload",
        ),
        (
            format!("<publish node='one'>{}{}</publish>", item("a"), item("b")),
            "not-allowed max-items-exceeded",
        ),
        (
            format!("<publish node='bell'>{}</publish>", item("a")),
            "bad-request item-forbidden",
        ),
        (
            format!("<publish node='full'>{}</publish>", item("2")),
            "conflict node-full",
        ),
        (
            format!("<publish node='folder'>{}</publish>", item("a")),
            "bad-request item-forbidden",
        ),
        (
            format!("<publish>{}</publish>", item("a")),
            "bad-request nodeid-required",
        ),
        (
            "<retract node='one'><item id='x'/></retract>".to_owned(),
            "item-not-found",
        ),
        ("<retract node='one'/>".to_owned(), "bad-request item-required"),
        (
            "<retract node='bell'><item id='x'/></retract>".to_owned(),
            "feature-not-implemented unsupported",
        ),
    ] {
        assert_eq!(
            send_iq(&mut juliet, &set(SERVICE, &content)).await,
            expected,
            "{content}"
        );
    }
    // An existing item in a full node can still be replaced.
    assert_succeeds(&mut juliet, &publish(SERVICE, "full", "1")).await;
}

/// The last item is kept only for new subscribers and must not block the next publish.
#[tokio::test]
async fn non_persistent_node_is_never_full() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let config = [
        ("persist_items", "0"),
        ("publish_node_full", "reject"),
        ("publish_model", "open"),
    ];
    create(&mut juliet, "wind", &config).await;
    for id in ["1", "2"] {
        assert_succeeds(&mut juliet, &publish(SERVICE, "wind", id)).await;
        assert_succeeds(&mut romeo, &publish(SERVICE, "wind", id)).await;
    }
}

/// Each item triggers a notification to every subscriber.
#[tokio::test]
async fn items_per_request_are_limited() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    let items = |count: usize, payload: &str| -> String {
        (0..count)
            .map(|id| format!("<item id='{id}'>{payload}</item>"))
            .collect()
    };
    for (count, expected) in [(101, "policy-violation text"), (100, "")] {
        let publish = format!("<publish node='news'>{}</publish>", items(count, "<p xmlns='urn:p'/>"));
        let response = send_iq(&mut juliet, &set(SERVICE, &publish)).await;
        assert!(
            response == expected || (expected.is_empty() && response.contains("id='99'")),
            "{response}"
        );
    }
    for (count, expected) in [(101, "policy-violation text"), (100, "")] {
        let retract = format!("<retract node='news'>{}</retract>", items(count, ""));
        assert_eq!(send_iq(&mut juliet, &set(SERVICE, &retract)).await, expected);
    }
}

/// XEP-0060 §4.3: a transient, notification-only node signals an event without an item.
#[tokio::test]
async fn node_can_notify_without_items() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(
        &mut juliet,
        "bell",
        &[("persist_items", "0"), ("deliver_payloads", "0")],
    )
    .await;
    subscribe(&mut juliet, "bell").await;
    assert_succeeds(&mut juliet, &set(SERVICE, "<publish node='bell'/>")).await;
    juliet.receives(&event(SERVICE, "juliet@localhost", "<items node='bell'/>"));
    create(&mut juliet, "hint", &[("deliver_payloads", "0")]).await;
    subscribe(&mut juliet, "hint").await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "hint", "1")).await;
    juliet.receives(&event(
        SERVICE,
        "juliet@localhost",
        "<items node='hint'><item id='1'/></items>",
    ));
}

#[tokio::test]
async fn full_node_evicts_oldest_items() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    for (node, rule, is_notified) in [("told", "retract-oldest", true), ("silent", "discard-oldest", false)] {
        create(&mut juliet, node, &[("max_items", "2"), ("publish_node_full", rule)]).await;
        for id in ["1", "2"] {
            assert_succeeds(&mut juliet, &publish(SERVICE, node, id)).await;
        }
        assert_succeeds(
            &mut juliet,
            &set(SERVICE, &format!("<subscribe node='{node}' jid='juliet@localhost'/>")),
        )
        .await;
        juliet.skips();
        assert_succeeds(&mut juliet, &publish(SERVICE, node, "3")).await;
        juliet.receives(&item_notification(SERVICE, "juliet@localhost", node, "3"));
        if is_notified {
            let retracted = format!("<items node='{node}'><retract id='1'/></items>");
            juliet.receives(&event(SERVICE, "juliet@localhost", &retracted));
        }
        juliet.receives_nothing();
        let items = send_iq(&mut juliet, &get(SERVICE, &format!("<items node='{node}'/>"))).await;
        assert!(!items.contains("id='1'") && items.contains("id='2'"), "{items}");
    }
}

/// XEP-0060 §7.1.5: publish options are preconditions for an existing node and the initial configuration for a new one.
#[tokio::test]
async fn publish_options_are_checked() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let with = |fields: &[(&str, &str)]| {
        let options = form("publish-options", fields);
        let content = format!(
            "<publish node='urn:x:a'><item id='1'><p xmlns='urn:p'/></item></publish>\
             <publish-options>{options}</publish-options>"
        );
        set("juliet@localhost", &content)
    };
    let unknown = with(&[("colour", "red")]);
    assert_eq!(send_iq(&mut juliet, &unknown).await, "bad-request invalid-options");
    let private = with(&[
        ("access_model", "whitelist"),
        ("persist_items", "true"),
        ("max_items", "max"),
    ]);
    assert_succeeds(&mut juliet, &private).await;
    assert_succeeds(&mut juliet, &private).await;
    let open = with(&[("access_model", "open")]);
    assert_eq!(send_iq(&mut juliet, &open).await, "conflict precondition-not-met");
    assert_eq!(send_iq(&mut juliet, &unknown).await, "bad-request invalid-options");
    let config = send_iq(
        &mut juliet,
        &crate::owner_get("juliet@localhost", "<configure node='urn:x:a'/>"),
    )
    .await;
    assert!(config.contains("<value>whitelist</value>"), "{config}");
}

testkit::across_nodes![
    subscribers_are_notified_of_publish_and_retract,
    publishers_change_only_their_own_items,
    non_persistent_node_is_never_full,
];
