//! Subscriptions and their approval by owners (XEP-0060 §6, §8.6 to §8.8).

use protocol::ns;
use testkit::test_router::Harness;

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, event, form, get, item_notification, owner_get, owner_set,
    publish, send_iq, set, subscribe,
};

const ROMEO_BARE: &str = "romeo@localhost";

#[tokio::test]
async fn subscription_persists_until_unsubscribe() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    let response = send_iq(
        &mut romeo,
        &set(SERVICE, "<subscribe node='news' jid='romeo@localhost'/>"),
    )
    .await;
    let expected = "<subscription node='news' jid='romeo@localhost' subscription='subscribed'/>";
    assert!(response.contains(expected), "{response}");
    let list = send_iq(&mut romeo, &get(SERVICE, "<subscriptions/>")).await;
    assert!(list.contains(expected), "{list}");
    let list = send_iq(&mut juliet, &owner_get(SERVICE, "<subscriptions node='news'/>")).await;
    assert!(
        list.contains("<subscription jid='romeo@localhost' subscription='subscribed'/>"),
        "{list}"
    );
    let unsubscribe = set(SERVICE, "<unsubscribe node='news' jid='romeo@localhost'/>");
    assert_succeeds(&mut romeo, &unsubscribe).await;
    assert_eq!(
        send_iq(&mut romeo, &unsubscribe).await,
        "unexpected-request not-subscribed"
    );
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn invalid_subscriptions_are_rejected_with_specific_errors() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    create(&mut juliet, "closed", &[("subscribe", "0")]).await;
    create(&mut juliet, "secret", &[("access_model", "whitelist")]).await;
    let digest = form("subscribe_options", &[("digest", "1")]);
    for (content, expected) in [
        (
            "<subscribe node='news' jid='juliet@localhost'/>".to_owned(),
            "bad-request invalid-jid",
        ),
        ("<subscribe node='news'/>".to_owned(), "bad-request invalid-jid"),
        (
            "<subscribe node='none' jid='romeo@localhost'/>".to_owned(),
            "item-not-found",
        ),
        (
            "<subscribe node='closed' jid='romeo@localhost'/>".to_owned(),
            "feature-not-implemented unsupported",
        ),
        (
            "<subscribe node='secret' jid='romeo@localhost'/>".to_owned(),
            "not-allowed closed-node",
        ),
        (
            format!("<subscribe node='news' jid='romeo@localhost'/><options>{digest}</options>"),
            "bad-request invalid-options",
        ),
        ("<unsubscribe node='news'/>".to_owned(), "bad-request jid-required"),
        (
            "<unsubscribe node='news' jid='juliet@localhost'/>".to_owned(),
            "forbidden",
        ),
    ] {
        assert_eq!(
            send_iq(&mut romeo, &set(SERVICE, &content)).await,
            expected,
            "{content}"
        );
    }
}

#[tokio::test]
async fn new_subscriber_receives_last_item() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    create(&mut juliet, "quiet", &[("send_last_published_item", "never")]).await;
    for node in ["quiet", "news"] {
        for id in ["1", "2"] {
            assert_succeeds(&mut juliet, &publish(SERVICE, node, id)).await;
        }
        subscribe(&mut romeo, node).await;
    }
    let last = romeo.next_stanza().unwrap();
    assert!(
        last.to_xml().contains("<item id='2'>") && last.has("delay", ns::DELAY),
        "{}",
        last.to_xml()
    );
    romeo.receives_nothing();
}

#[tokio::test]
async fn owner_approves_or_denies_subscriptions() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    create(&mut juliet, "diary", &[("access_model", "authorize")]).await;
    for (client, jid) in [(&mut romeo, ROMEO_BARE), (&mut tybalt, "tybalt@localhost")] {
        let request = set(SERVICE, &format!("<subscribe node='diary' jid='{jid}'/>"));
        let response = send_iq(client, &request).await;
        assert!(response.contains("subscription='pending'"), "{response}");
        assert_eq!(send_iq(client, &request).await, "not-authorized pending-subscription");
        let request = juliet.next_stanza().unwrap().to_xml();
        assert!(
            request.contains("pubsub#subscribe_authorization") && request.contains(jid),
            "{request}"
        );
    }
    assert_succeeds(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives_nothing();

    // The owner retrieves the pending requests (§8.7).
    let command = |form: &str| {
        format!(
            "<iq type='set' id='c' to='{SERVICE}'><command xmlns='http://jabber.org/protocol/commands' \
             node='http://jabber.org/protocol/pubsub#get-pending'>{form}</command></iq>"
        )
    };
    let nodes = send_iq(&mut juliet, &command("")).await;
    assert!(nodes.contains("<value>diary</value>"), "{nodes}");
    assert_succeeds(
        &mut juliet,
        &command(&form("subscribe_authorization", &[("node", "diary")])),
    )
    .await;
    assert!(juliet.next_stanza().is_some() && juliet.next_stanza().is_some());
    juliet.receives_nothing();

    for (jid, allow) in [(ROMEO_BARE, "1"), ("tybalt@localhost", "0")] {
        let response = form(
            "subscribe_authorization",
            &[("node", "diary"), ("subscriber_jid", jid), ("allow", allow)],
        );
        juliet
            .sends(&format!("<message to='{SERVICE}'>{response}</message>"))
            .await;
    }
    let approved = "<subscription node='diary' jid='romeo@localhost' subscription='subscribed'/>";
    romeo.receives(&event(SERVICE, ROMEO_BARE, approved));
    let last = romeo.next_stanza().unwrap();
    assert!(
        last.has("delay", ns::DELAY) && last.to_xml().contains("<item id='1'>"),
        "{}",
        last.to_xml()
    );
    let rejected = "<subscription node='diary' jid='tybalt@localhost' subscription='none'/>";
    tybalt.receives(&event(SERVICE, "tybalt@localhost", rejected));
    assert_succeeds(&mut juliet, &publish(SERVICE, "diary", "2")).await;
    romeo.receives(&item_notification(SERVICE, ROMEO_BARE, "diary", "2"));
    tybalt.receives_nothing();
}

#[tokio::test]
async fn subscriber_cannot_approve_own_request() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "diary", &[("access_model", "authorize")]).await;
    assert_succeeds(
        &mut romeo,
        &set(SERVICE, "<subscribe node='diary' jid='romeo@localhost'/>"),
    )
    .await;
    let fields = [("node", "diary"), ("subscriber_jid", ROMEO_BARE), ("allow", "1")];
    let response = form("subscribe_authorization", &fields);
    romeo
        .sends(&format!("<message to='{SERVICE}'>{response}</message>"))
        .await;
    let error = romeo.next_stanza().unwrap().to_xml();
    assert!(error.contains("forbidden"), "{error}");
    let request = juliet.next_stanza().unwrap().to_xml();
    assert!(request.contains("pubsub#allow"), "{request}");
    assert_succeeds(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn account_approves_subscriptions_to_own_nodes() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let config = form("node_config", &[("access_model", "authorize")]);
    let create = format!("<create node='diary'/><configure>{config}</configure>");
    assert_succeeds(&mut juliet, &set("juliet@localhost", &create)).await;
    assert_succeeds(
        &mut romeo,
        &set("juliet@localhost", "<subscribe node='diary' jid='romeo@localhost'/>"),
    )
    .await;
    let request = juliet.next_stanza().unwrap().to_xml();
    assert!(request.contains("pubsub#allow"), "{request}");
    let fields = [("node", "diary"), ("subscriber_jid", ROMEO_BARE), ("allow", "1")];
    let response = form("subscribe_authorization", &fields);
    juliet
        .sends(&format!("<message to='juliet@localhost'>{response}</message>"))
        .await;
    let approved = "<subscription node='diary' jid='romeo@localhost' subscription='subscribed'/>";
    romeo.receives(&event("juliet@localhost", ROMEO_BARE, approved));
    juliet.receives_nothing();
}

#[tokio::test]
async fn options_can_mute_subscription() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    subscribe(&mut juliet, "news").await;
    let options = "<options node='news' jid='juliet@localhost'";
    let shown = send_iq(&mut juliet, &get(SERVICE, &format!("{options}/>"))).await;
    assert!(shown.contains("pubsub#deliver"), "{shown}");
    let silent = form("subscribe_options", &[("deliver", "0")]);
    assert_succeeds(&mut juliet, &set(SERVICE, &format!("{options}>{silent}</options>"))).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    juliet.receives_nothing();
    let other = "<options node='news' jid='juliet@localhost/balcony'/>";
    assert_eq!(
        send_iq(&mut juliet, &get(SERVICE, other)).await,
        "unexpected-request not-subscribed"
    );
    assert!(
        send_iq(&mut juliet, &get(SERVICE, "<default/>"))
            .await
            .contains("pubsub#deliver")
    );
}

#[tokio::test]
async fn owner_manages_other_users_subscriptions() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("notify_sub", "1")]).await;
    let change = |state: &str| {
        let entry = format!("<subscription jid='romeo@localhost' subscription='{state}'/>");
        owner_set(SERVICE, &format!("<subscriptions node='news'>{entry}</subscriptions>"))
    };
    for state in ["subscribed", "none"] {
        assert_succeeds(&mut juliet, &change(state)).await;
        let content = format!("<subscription node='news' jid='romeo@localhost' subscription='{state}'/>");
        romeo.receives(&event(SERVICE, ROMEO_BARE, &content));
    }
    assert_eq!(
        send_iq(&mut juliet, &change("often")).await,
        "feature-not-implemented unsupported"
    );
    assert_eq!(send_iq(&mut romeo, &change("subscribed")).await, "forbidden");
    // With `notify_sub` enabled, the owner is notified of new subscriptions.
    subscribe(&mut romeo, "news").await;
    let content = "<subscription node='news' jid='romeo@localhost' subscription='subscribed'/>";
    juliet.receives(&event(SERVICE, "juliet@localhost", content));
}

#[tokio::test]
async fn blocked_owner_cannot_subscribe_user() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    romeo
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block></iq>")
        .await;
    romeo.skips();
    let subscribed = "<subscriptions node='news'><subscription jid='romeo@localhost' subscription='subscribed'/>\
                      </subscriptions>";
    assert_succeeds(&mut juliet, &owner_set(SERVICE, subscribed)).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

/// The creator's roster applies immediately, even though the node was still open when the request began.
#[tokio::test]
async fn contacts_stay_subscribed_after_switch_to_presence_access() {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", ROMEO_BARE).await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    create(&mut juliet, "diary", &[("notify_config", "1")]).await;
    subscribe(&mut romeo, "diary").await;
    subscribe(&mut tybalt, "diary").await;
    romeo.skips();
    let config = form("node_config", &[("access_model", "presence")]);
    let configure = format!("<configure node='diary'>{config}</configure>");
    assert_succeeds(&mut juliet, &owner_set(SERVICE, &configure)).await;
    let notification = romeo.next_stanza().unwrap().to_xml();
    assert!(notification.contains("<configuration node='diary'>"), "{notification}");
    let ended = "<subscription node='diary' jid='tybalt@localhost' subscription='none'/>";
    tybalt.receives(&event(SERVICE, "tybalt@localhost", ended));
    assert_succeeds(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives(&item_notification(SERVICE, ROMEO_BARE, "diary", "1"));
    tybalt.receives_nothing();
}

testkit::across_nodes![
    subscription_persists_until_unsubscribe,
    invalid_subscriptions_are_rejected_with_specific_errors,
    new_subscriber_receives_last_item,
    owner_approves_or_denies_subscriptions,
    subscriber_cannot_approve_own_request,
    account_approves_subscriptions_to_own_nodes,
    owner_manages_other_users_subscriptions,
    blocked_owner_cannot_subscribe_user,
    contacts_stay_subscribed_after_switch_to_presence_access,
];
