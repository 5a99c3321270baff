//! Requests with forged, invalid or very long content.

use testkit::test_router::Harness;

use crate::{JULIET, ROMEO, SERVICE, assert_succeeds, create, get, owner_set, publish, send_iq, set};

const JULIET_BARE: &str = "juliet@localhost";

/// Security checklist item 173.
#[tokio::test]
async fn publisher_attribute_cannot_be_forged() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let config = [("publish_model", "open"), ("itemreply", "publisher")];
    create(&mut juliet, "wall", &config).await;
    let item = "<item id='1' publisher='juliet@localhost'><p xmlns='urn:p'/></item>";
    assert_succeeds(
        &mut romeo,
        &set(SERVICE, &format!("<publish node='wall'>{item}</publish>")),
    )
    .await;
    let items = send_iq(&mut juliet, &get(SERVICE, "<items node='wall'/>")).await;
    assert!(items.contains("publisher='romeo@localhost'"), "{items}");
    assert!(!items.contains("juliet"), "{items}");
}

/// Security checklist items 173 to 175.
#[tokio::test]
async fn invalid_and_oversized_values_are_rejected() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, "urn:x:a", "1")).await;
    let long = "x".repeat(3_000);
    let affiliations = |entries: &str| {
        owner_set(
            JULIET_BARE,
            &format!("<affiliations node='urn:x:a'>{entries}</affiliations>"),
        )
    };
    let member = "<affiliation jid='romeo@localhost' affiliation='member'/>";
    for (request, expected) in [
        (publish(JULIET_BARE, &long, "1"), "not-acceptable text"),
        (publish(JULIET_BARE, "urn:x:b", &long), "not-acceptable text"),
        (publish(JULIET_BARE, "", "1"), "bad-request nodeid-required"),
        (
            get(JULIET_BARE, "<items node='urn:x:a' max_items='-1'/>"),
            "bad-request",
        ),
        (
            get(JULIET_BARE, "<items node='urn:x:a' max_items='many'/>"),
            "bad-request",
        ),
        (
            get(JULIET_BARE, "<items node='urn:x:a&apos; OR 1=1--'/>"),
            "item-not-found",
        ),
        (
            set(JULIET_BARE, "<subscribe node='urn:x:a' jid='@'/>"),
            "bad-request invalid-jid",
        ),
        (affiliations(&member.repeat(2)), "bad-request"),
        (
            affiliations(&member.replace("member", "king")),
            "feature-not-implemented unsupported",
        ),
    ] {
        let start: String = request.chars().take(200).collect();
        assert_eq!(send_iq(&mut juliet, &request).await, expected, "{start}");
    }
    // The rejected publish must not have created the node.
    let items = get(JULIET_BARE, "<items node='urn:x:b'/>");
    assert_eq!(send_iq(&mut juliet, &items).await, "item-not-found");
}

testkit::across_nodes![publisher_attribute_cannot_be_forged,];
