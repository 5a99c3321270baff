//! Item retrieval (XEP-0060 §6.5).

use testkit::test_router::{Client, Harness};

use crate::{JULIET, ROMEO, SERVICE, assert_succeeds, create, form, get, owner_set, publish, send_iq};

/// Returns the item IDs in a response, in order.
fn ids(response: &str) -> Vec<&str> {
    let parts = response.split("<item id='").skip(1);
    parts.filter_map(|part| part.split('\'').next()).collect()
}

async fn create_with_items(client: &mut Client, node: &str, count: usize) {
    create(client, node, &[]).await;
    for index in 0..count {
        assert_succeeds(client, &publish(SERVICE, node, &format!("i{index}"))).await;
    }
}

#[tokio::test]
async fn items_are_retrieved_by_id_count_and_page() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create_with_items(&mut juliet, "news", 5).await;
    let page = |inside: &str| format!("<items node='news'/><set xmlns='http://jabber.org/protocol/rsm'>{inside}</set>");
    for (content, expected) in [
        ("<items node='news'/>".to_owned(), vec!["i0", "i1", "i2", "i3", "i4"]),
        ("<items node='news' max_items='2'/>".to_owned(), vec!["i3", "i4"]),
        (
            "<items node='news'><item id='i3'/><item id='i1'/><item id='x'/></items>".to_owned(),
            vec!["i1", "i3"],
        ),
        (page("<max>2</max>"), vec!["i0", "i1"]),
        (page("<max>2</max><after>i1</after>"), vec!["i2", "i3"]),
        (page("<max>2</max><before>i4</before>"), vec!["i2", "i3"]),
        (page("<max>2</max><before/>"), vec!["i3", "i4"]),
        (page("<max>2</max><index>3</index>"), vec!["i3", "i4"]),
        (page("<max>0</max>"), vec![]),
    ] {
        let response = send_iq(&mut juliet, &get(SERVICE, &content)).await;
        assert_eq!(ids(&response), expected, "{content}\n{response}");
        assert_eq!(
            response.contains("<count>5</count>"),
            content.contains("<set"),
            "{response}"
        );
    }
    let unknown = get(SERVICE, &page("<after>x</after>"));
    assert_eq!(send_iq(&mut juliet, &unknown).await, "item-not-found");
    // XEP-0060 §6.5.9: a missing item is not an error.
    let missing = get(SERVICE, "<items node='news'><item id='x'/></items>");
    let response = send_iq(&mut juliet, &missing).await;
    assert!(response.contains("<items node='news'/>"), "{response}");
    assert_eq!(
        send_iq(&mut juliet, &get(SERVICE, "<items node='none'/>")).await,
        "item-not-found"
    );
}

#[tokio::test]
async fn large_node_is_paginated() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "books", &[]).await;
    let text = "x".repeat(100_000);
    for index in 0..15 {
        let item = format!("<item id='i{index}'><p xmlns='urn:p'>{text}</p></item>");
        assert_succeeds(
            &mut juliet,
            &crate::set(SERVICE, &format!("<publish node='books'>{item}</publish>")),
        )
        .await;
    }
    let response = send_iq(&mut juliet, &get(SERVICE, "<items node='books'/>")).await;
    let read = ids(&response);
    assert!(read.len() < 15 && read.last() == Some(&"i14"), "{read:?}");
    assert!(
        response.contains("<count>15</count>"),
        "response should indicate that more items exist"
    );
    let first = read[0];
    let rest =
        format!("<items node='books'/><set xmlns='http://jabber.org/protocol/rsm'><before>{first}</before></set>");
    let response = send_iq(&mut juliet, &get(SERVICE, &rest)).await;
    assert_eq!(ids(&response).first(), Some(&"i0"));
    assert_eq!(ids(&response).len() + read.len(), 15);
}

#[tokio::test]
async fn access_model_controls_read_access() {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    romeo.skips();
    juliet.skips();
    for (model, to_friend, to_stranger) in [
        ("open", "", ""),
        ("presence", "", "not-authorized presence-subscription-required"),
        (
            "roster",
            "not-authorized not-in-roster-group",
            "not-authorized not-in-roster-group",
        ),
        (
            "authorize",
            "not-authorized not-subscribed",
            "not-authorized not-subscribed",
        ),
        ("whitelist", "not-allowed closed-node", "not-allowed closed-node"),
    ] {
        create(&mut juliet, model, &[("access_model", model)]).await;
        assert_succeeds(&mut juliet, &publish(SERVICE, model, "1")).await;
        let request = get(SERVICE, &format!("<items node='{model}'/>"));
        for (client, expected) in [(&mut romeo, to_friend), (&mut tybalt, to_stranger)] {
            let response = send_iq(client, &request).await;
            match expected {
                "" => assert_eq!(ids(&response), ["1"], "{model}"),
                expected => assert_eq!(response, expected, "{model}"),
            }
        }
    }
}

/// A reader must lose access as soon as a configuration change revokes it.
#[tokio::test]
async fn new_configuration_takes_effect_immediately() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    create_with_items(&mut juliet, "news", 1).await;
    let request = get(SERVICE, "<items node='news'/>");
    assert_eq!(ids(&send_iq(&mut tybalt, &request).await), ["i0"]);
    let config = form("node_config", &[("access_model", "whitelist")]);
    assert_succeeds(
        &mut juliet,
        &owner_set(SERVICE, &format!("<configure node='news'>{config}</configure>")),
    )
    .await;
    assert_eq!(send_iq(&mut tybalt, &request).await, "not-allowed closed-node");
}

testkit::across_nodes![
    access_model_controls_read_access,
    new_configuration_takes_effect_immediately,
];
