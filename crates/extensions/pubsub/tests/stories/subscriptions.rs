//! Subscriptions and their approval by owners (XEP-0060 §6, §8.6 to §8.8).

use protocol::ns;
use testkit::test_router::Harness;

use crate::{
    JULIET, ROMEO, SERVICE, ask, create, does, event, form, get, notice, owner_get, owner_set, publish, set, subscribe,
};

const ROMEO_BARE: &str = "romeo@localhost";

#[tokio::test]
async fn a_subscription_lasts_until_it_is_ended() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    let answer = ask(
        &mut romeo,
        &set(SERVICE, "<subscribe node='news' jid='romeo@localhost'/>"),
    )
    .await;
    let expected = "<subscription node='news' jid='romeo@localhost' subscription='subscribed'/>";
    assert!(answer.contains(expected), "{answer}");
    let list = ask(&mut romeo, &get(SERVICE, "<subscriptions/>")).await;
    assert!(list.contains(expected), "{list}");
    let list = ask(&mut juliet, &owner_get(SERVICE, "<subscriptions node='news'/>")).await;
    assert!(
        list.contains("<subscription jid='romeo@localhost' subscription='subscribed'/>"),
        "{list}"
    );
    let unsubscribe = set(SERVICE, "<unsubscribe node='news' jid='romeo@localhost'/>");
    does(&mut romeo, &unsubscribe).await;
    assert_eq!(ask(&mut romeo, &unsubscribe).await, "unexpected-request not-subscribed");
    does(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn wrong_subscriptions_are_refused_with_the_reason() {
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
        assert_eq!(ask(&mut romeo, &set(SERVICE, &content)).await, expected, "{content}");
    }
}

#[tokio::test]
async fn a_new_subscriber_gets_the_last_item() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[]).await;
    create(&mut juliet, "quiet", &[("send_last_published_item", "never")]).await;
    for node in ["quiet", "news"] {
        for id in ["1", "2"] {
            does(&mut juliet, &publish(SERVICE, node, id)).await;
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
async fn an_owner_approves_subscriptions() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    create(&mut juliet, "diary", &[("access_model", "authorize")]).await;
    for (client, jid) in [(&mut romeo, ROMEO_BARE), (&mut tybalt, "tybalt@localhost")] {
        let request = set(SERVICE, &format!("<subscribe node='diary' jid='{jid}'/>"));
        let answer = ask(client, &request).await;
        assert!(answer.contains("subscription='pending'"), "{answer}");
        assert_eq!(ask(client, &request).await, "not-authorized pending-subscription");
        let request = juliet.next_stanza().unwrap().to_xml();
        assert!(
            request.contains("pubsub#subscribe_authorization") && request.contains(jid),
            "{request}"
        );
    }
    does(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives_nothing();

    // The owner retrieves the pending requests (§8.7).
    let command = |form: &str| {
        format!(
            "<iq type='set' id='c' to='{SERVICE}'><command xmlns='http://jabber.org/protocol/commands' \
             node='http://jabber.org/protocol/pubsub#get-pending'>{form}</command></iq>"
        )
    };
    let nodes = ask(&mut juliet, &command("")).await;
    assert!(nodes.contains("<value>diary</value>"), "{nodes}");
    does(
        &mut juliet,
        &command(&form("subscribe_authorization", &[("node", "diary")])),
    )
    .await;
    assert!(juliet.next_stanza().is_some() && juliet.next_stanza().is_some());
    juliet.receives_nothing();

    for (jid, allow) in [(ROMEO_BARE, "1"), ("tybalt@localhost", "0")] {
        let answer = form(
            "subscribe_authorization",
            &[("node", "diary"), ("subscriber_jid", jid), ("allow", allow)],
        );
        juliet
            .sends(&format!("<message to='{SERVICE}'>{answer}</message>"))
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
    let refused = "<subscription node='diary' jid='tybalt@localhost' subscription='none'/>";
    tybalt.receives(&event(SERVICE, "tybalt@localhost", refused));
    does(&mut juliet, &publish(SERVICE, "diary", "2")).await;
    romeo.receives(&notice(SERVICE, ROMEO_BARE, "diary", "2"));
    tybalt.receives_nothing();
}

#[tokio::test]
async fn a_subscriber_cannot_approve_himself() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "diary", &[("access_model", "authorize")]).await;
    does(
        &mut romeo,
        &set(SERVICE, "<subscribe node='diary' jid='romeo@localhost'/>"),
    )
    .await;
    let fields = [("node", "diary"), ("subscriber_jid", ROMEO_BARE), ("allow", "1")];
    let answer = form("subscribe_authorization", &fields);
    romeo
        .sends(&format!("<message to='{SERVICE}'>{answer}</message>"))
        .await;
    let error = romeo.next_stanza().unwrap().to_xml();
    assert!(error.contains("forbidden"), "{error}");
    let request = juliet.next_stanza().unwrap().to_xml();
    assert!(request.contains("pubsub#allow"), "{request}");
    does(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn an_account_approves_subscriptions_to_its_own_nodes() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let config = form("node_config", &[("access_model", "authorize")]);
    let create = format!("<create node='diary'/><configure>{config}</configure>");
    does(&mut juliet, &set("juliet@localhost", &create)).await;
    does(
        &mut romeo,
        &set("juliet@localhost", "<subscribe node='diary' jid='romeo@localhost'/>"),
    )
    .await;
    let request = juliet.next_stanza().unwrap().to_xml();
    assert!(request.contains("pubsub#allow"), "{request}");
    let fields = [("node", "diary"), ("subscriber_jid", ROMEO_BARE), ("allow", "1")];
    let answer = form("subscribe_authorization", &fields);
    juliet
        .sends(&format!("<message to='juliet@localhost'>{answer}</message>"))
        .await;
    let approved = "<subscription node='diary' jid='romeo@localhost' subscription='subscribed'/>";
    romeo.receives(&event("juliet@localhost", ROMEO_BARE, approved));
    juliet.receives_nothing();
}

#[tokio::test]
async fn options_can_silence_a_subscription() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "news", &[]).await;
    subscribe(&mut juliet, "news").await;
    let options = "<options node='news' jid='juliet@localhost'";
    let shown = ask(&mut juliet, &get(SERVICE, &format!("{options}/>"))).await;
    assert!(shown.contains("pubsub#deliver"), "{shown}");
    let silent = form("subscribe_options", &[("deliver", "0")]);
    does(&mut juliet, &set(SERVICE, &format!("{options}>{silent}</options>"))).await;
    does(&mut juliet, &publish(SERVICE, "news", "1")).await;
    juliet.receives_nothing();
    let other = "<options node='news' jid='juliet@localhost/balcony'/>";
    assert_eq!(
        ask(&mut juliet, &get(SERVICE, other)).await,
        "unexpected-request not-subscribed"
    );
    assert!(
        ask(&mut juliet, &get(SERVICE, "<default/>"))
            .await
            .contains("pubsub#deliver")
    );
}

#[tokio::test]
async fn owners_change_the_subscriptions_of_others() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "news", &[("notify_sub", "1")]).await;
    let change = |state: &str| {
        let entry = format!("<subscription jid='romeo@localhost' subscription='{state}'/>");
        owner_set(SERVICE, &format!("<subscriptions node='news'>{entry}</subscriptions>"))
    };
    for state in ["subscribed", "none"] {
        does(&mut juliet, &change(state)).await;
        let content = format!("<subscription node='news' jid='romeo@localhost' subscription='{state}'/>");
        romeo.receives(&event(SERVICE, ROMEO_BARE, &content));
    }
    assert_eq!(
        ask(&mut juliet, &change("often")).await,
        "feature-not-implemented unsupported"
    );
    assert_eq!(ask(&mut romeo, &change("subscribed")).await, "forbidden");
    // With `notify_sub` enabled, the owner is notified of new subscriptions.
    subscribe(&mut romeo, "news").await;
    let content = "<subscription node='news' jid='romeo@localhost' subscription='subscribed'/>";
    juliet.receives(&event(SERVICE, "juliet@localhost", content));
}

#[tokio::test]
async fn nobody_is_subscribed_by_a_user_whom_they_have_blocked() {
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
    does(&mut juliet, &owner_set(SERVICE, subscribed)).await;
    does(&mut juliet, &publish(SERVICE, "news", "1")).await;
    romeo.receives_nothing();
}

/// The creator's roster applies immediately, even though the node was still open when the request began.
#[tokio::test]
async fn contacts_stay_subscribed_when_a_node_becomes_theirs() {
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
    does(&mut juliet, &owner_set(SERVICE, &configure)).await;
    let told = romeo.next_stanza().unwrap().to_xml();
    assert!(told.contains("<configuration node='diary'>"), "{told}");
    let ended = "<subscription node='diary' jid='tybalt@localhost' subscription='none'/>";
    tybalt.receives(&event(SERVICE, "tybalt@localhost", ended));
    does(&mut juliet, &publish(SERVICE, "diary", "1")).await;
    romeo.receives(&notice(SERVICE, ROMEO_BARE, "diary", "1"));
    tybalt.receives_nothing();
}

testkit::across_nodes![
    a_subscription_lasts_until_it_is_ended,
    wrong_subscriptions_are_refused_with_the_reason,
    a_new_subscriber_gets_the_last_item,
    an_owner_approves_subscriptions,
    a_subscriber_cannot_approve_himself,
    an_account_approves_subscriptions_to_its_own_nodes,
    owners_change_the_subscriptions_of_others,
    nobody_is_subscribed_by_a_user_whom_they_have_blocked,
    contacts_stay_subscribed_when_a_node_becomes_theirs,
];
