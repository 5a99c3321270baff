//! Owner use cases on a service (XEP-0060 §8).

use testkit::test_router::Harness;

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, event, form, get, owner_get, owner_set, publish, send_iq, set,
    subscribe,
};

const ROMEO_BARE: &str = "romeo@localhost";

#[tokio::test]
async fn only_owners_can_manage_node() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("title", "News")]).await;
    assert_eq!(
        send_iq(&mut romeo, &set(SERVICE, "<create node='news'/>")).await,
        "conflict"
    );
    let config = form("node_config", &[("title", "Gossip")]);
    for (request, expected) in [
        (owner_get(SERVICE, "<configure node='news'/>"), "<value>News</value>"),
        (
            owner_set(SERVICE, &format!("<configure node='news'>{config}</configure>")),
            "",
        ),
        (owner_get(SERVICE, "<configure node='news'/>"), "<value>Gossip</value>"),
        (
            owner_get(SERVICE, "<affiliations node='news'/>"),
            "jid='juliet@localhost' affiliation='owner'",
        ),
        (owner_set(SERVICE, "<purge node='news'/>"), ""),
        (owner_set(SERVICE, "<delete node='news'/>"), ""),
    ] {
        assert_eq!(send_iq(&mut romeo, &request).await, "forbidden", "{request}");
        let response = send_iq(&mut juliet, &request).await;
        assert!(
            if expected.is_empty() {
                response.is_empty()
            } else {
                response.contains(expected)
            },
            "{request}: {response}"
        );
    }
    assert_eq!(
        send_iq(&mut juliet, &owner_get(SERVICE, "<configure node='news'/>")).await,
        "item-not-found"
    );
}

#[tokio::test]
async fn canceled_or_invalid_form_changes_nothing() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[("title", "News")]).await;
    let invalid = form("node_config", &[("title", "Gossip"), ("access_model", "friends")]);
    let configure = |form: &str| owner_set(SERVICE, &format!("<configure node='news'>{form}</configure>"));
    assert_eq!(send_iq(&mut juliet, &configure(&invalid)).await, "not-acceptable text");
    assert_succeeds(&mut juliet, &configure("<x xmlns='jabber:x:data' type='cancel'/>")).await;
    let config = send_iq(&mut juliet, &owner_get(SERVICE, "<configure node='news'/>")).await;
    assert!(config.contains("<value>News</value>"), "{config}");
    let default = send_iq(&mut juliet, &owner_get(SERVICE, "<default/>")).await;
    assert!(default.contains("pubsub#access_model"), "{default}");
}

#[tokio::test]
async fn subscribers_are_notified_of_owner_actions() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("notify_config", "1")]).await;
    subscribe(&mut romeo, "news").await;
    let config = form("node_config", &[("title", "Gossip")]);
    assert_succeeds(
        &mut juliet,
        &owner_set(SERVICE, &format!("<configure node='news'>{config}</configure>")),
    )
    .await;
    let notification = romeo.next_stanza().unwrap().to_xml();
    assert!(
        notification.contains("<configuration node='news'>") && notification.contains("Gossip"),
        "{notification}"
    );
    assert_succeeds(&mut juliet, &owner_set(SERVICE, "<purge node='news'/>")).await;
    romeo.receives(&event(SERVICE, ROMEO_BARE, "<purge node='news'/>"));
    let successor = "<redirect uri='xmpp:pubsub.localhost?;node=new'/>";
    assert_succeeds(
        &mut juliet,
        &owner_set(SERVICE, &format!("<delete node='news'>{successor}</delete>")),
    )
    .await;
    romeo.receives(&event(
        SERVICE,
        ROMEO_BARE,
        &format!("<delete node='news'>{successor}</delete>"),
    ));
    // A new node with the same name does not inherit the old subscribers.
    create(&mut juliet, "news", &[]).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn affiliations_grant_and_revoke_rights() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    let affiliate = |jid: &str, affiliation: &str| {
        let entry = format!("<affiliation jid='{jid}' affiliation='{affiliation}'/>");
        owner_set(SERVICE, &format!("<affiliations node='news'>{entry}</affiliations>"))
    };
    let items = get(SERVICE, "<items node='news'/>");
    for (affiliation, may_publish, may_read) in [
        ("none", false, true),
        ("publisher", true, true),
        ("publish-only", true, false),
        ("member", false, true),
        ("outcast", false, false),
        ("owner", true, true),
    ] {
        assert_succeeds(&mut juliet, &affiliate(ROMEO_BARE, affiliation)).await;
        romeo.skips();
        let published = send_iq(&mut romeo, &publish(SERVICE, "news", affiliation)).await;
        assert_eq!(published != "forbidden", may_publish, "{affiliation}: {published}");
        let read = send_iq(&mut romeo, &items).await;
        assert_eq!(read != "forbidden", may_read, "{affiliation}: {read}");
    }
    let own = send_iq(&mut romeo, &get(SERVICE, "<affiliations/>")).await;
    assert!(own.contains("node='news' affiliation='owner'"), "{own}");
    // At least one owner must remain.
    assert_succeeds(&mut romeo, &affiliate("juliet@localhost", "none")).await;
    assert_eq!(
        send_iq(&mut romeo, &affiliate(ROMEO_BARE, "member")).await,
        "not-acceptable text"
    );
}

#[tokio::test]
async fn outcast_loses_subscription() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    subscribe(&mut romeo, "news").await;
    let outcast = "<affiliations node='news'><affiliation jid='romeo@localhost' affiliation='outcast'/></affiliations>";
    assert_succeeds(&mut juliet, &owner_set(SERVICE, outcast)).await;
    let ended = "<subscription node='news' jid='romeo@localhost' subscription='none'/>";
    romeo.receives(&event(SERVICE, ROMEO_BARE, ended));
    let again = set(SERVICE, "<subscribe node='news' jid='romeo@localhost'/>");
    assert_eq!(send_iq(&mut romeo, &again).await, "forbidden");
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

/// Remote strangers must not be able to fill the database.
#[tokio::test]
async fn only_local_users_can_create_nodes() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    assert_eq!(
        send_iq(&mut guest, &set(SERVICE, "<create node='x'/>")).await,
        "forbidden"
    );
    let create = set(SERVICE, "<create node='x'/>").replace("<iq ", "<iq from='eve@evil.example/x' ");
    harness.inject(&create).await;
    let mut juliet = harness.online(JULIET).await;
    assert_eq!(
        send_iq(&mut juliet, &get(SERVICE, "<items node='x'/>")).await,
        "item-not-found"
    );
}

testkit::across_nodes![
    only_owners_can_manage_node,
    subscribers_are_notified_of_owner_actions,
    affiliations_grant_and_revoke_rights,
    outcast_loses_subscription,
    only_local_users_can_create_nodes,
];
