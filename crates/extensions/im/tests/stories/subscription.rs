//! RFC 6121 §3: subscriptions, as clients see them. Unit tests cover the state tables of appendix A.

use im::{RosterSettings, Settings};
use testkit::test_router::{Client, Harness};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

fn push(to: &str, item: &str) -> String {
    let bare = to.split('/').next().unwrap_or_default();
    format!("<iq type='set' id='*' from='{bare}' to='{to}'><query xmlns='jabber:iq:roster' ver='*'>{item}</query></iq>")
}

/// Fetches the roster and formats each item as `jid subscription ask approved`.
async fn roster(client: &mut Client) -> Vec<String> {
    client.skips();
    client
        .sends("<iq type='get' id='look'><query xmlns='jabber:iq:roster'/></iq>")
        .await;
    let roster = client.next_stanza().expect("a roster").children[0].to_element();
    let attribute = |item: &protocol::Element, name: &str| item.get(name).unwrap_or("-").to_owned();
    roster
        .elements()
        .map(|item| {
            ["jid", "subscription", "ask", "approved"]
                .map(|name| attribute(item, name))
                .join(" ")
        })
        .collect()
}

#[tokio::test]
async fn request_is_delivered_and_approved() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;

    // §3.1.2: subscriptions are between bare JIDs, even if the client sends a full one.
    romeo
        .sends("<presence type='subscribe' id='a' to='juliet@localhost/balcony'><status>me</status></presence>")
        .await;
    juliet.receives(
        "<presence type='subscribe' id='a' from='romeo@localhost' to='juliet@localhost'><status>me</status></presence>",
    );
    juliet.receives_nothing();
    romeo.receives(&push(
        ROMEO,
        "<item jid='juliet@localhost' subscription='none' ask='subscribe'/>",
    ));
    romeo.receives_nothing();

    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    romeo.receives("<presence type='subscribed' from='juliet@localhost' to='romeo@localhost'/>");
    romeo.receives(&push(ROMEO, "<item jid='juliet@localhost' subscription='to'/>"));
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'/>");
    romeo.receives_nothing();
    juliet.receives(&push(JULIET, "<item jid='romeo@localhost' subscription='from'/>"));
    juliet.receives_nothing();
}

#[tokio::test]
async fn declined_request_leaves_no_roster_item() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo.skips();
    juliet.skips();
    juliet
        .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
        .await;
    romeo.receives("<presence type='unsubscribed' from='juliet@localhost' to='romeo@localhost'/>");
    romeo.receives(&push(ROMEO, "<item jid='juliet@localhost' subscription='none'/>"));
    romeo.receives_nothing();
    juliet.receives_nothing();
    assert!(roster(&mut juliet).await.is_empty());
}

#[tokio::test]
async fn pending_request_is_not_in_roster() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    assert!(roster(&mut juliet).await.is_empty());
    romeo.skips();

    juliet.sends("<presence><show>dnd</show></presence>").await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn request_is_stored_with_its_content_until_handled() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    let request = "<presence type='subscribe' to='juliet@localhost'><x xmlns='urn:test'>please</x></presence>";
    let reminder = "<presence type='subscribe' from='romeo@localhost' to='juliet@localhost'><x xmlns='urn:test'>please</x></presence>";
    for _ in 0..2 {
        romeo.sends(request).await;
    }

    let mut juliet = harness.client(JULIET).await;
    juliet.receives_nothing();
    for _ in 0..2 {
        juliet.sends("<presence><priority>-1</priority></presence>").await;
        juliet.receives_in_any_order(&[
            reminder,
            "<presence from='juliet@localhost/balcony' to='juliet@localhost'><priority>-1</priority></presence>",
        ]);
        juliet.receives_nothing();
        juliet.sends("<presence type='unavailable'/>").await;
        juliet.skips();
    }
    juliet.sends("<presence/>").await;
    juliet.skips();
    // A repeated request is not delivered again while the first one is pending (A.3.1).
    romeo.sends(request).await;
    juliet.receives_nothing();

    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    juliet.leaves().await;
    let mut juliet = harness.online(JULIET).await;
    assert_eq!(roster(&mut juliet).await, ["romeo@localhost from - -"]);
    juliet.sends("<presence type='unavailable'/>").await;
    juliet.sends("<presence/>").await;
    let received: Vec<String> = std::iter::from_fn(|| juliet.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(received.iter().all(|xml| !xml.contains("'subscribe'")), "{received:?}");
}

#[tokio::test]
async fn withdrawn_request_is_deleted() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo
        .sends("<presence type='unsubscribe' to='juliet@localhost'/>")
        .await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn oversized_request_is_stored_without_its_content() {
    let limits = RosterSettings {
        request_bytes: 256,
        ..RosterSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        roster: limits,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online(ROMEO).await;
    harness.account("juliet@localhost").await;
    let huge = "x".repeat(300);
    romeo
        .sends(&format!(
            "<presence type='subscribe' to='juliet@localhost'><status>{huge}</status></presence>"
        ))
        .await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.receives("<presence type='subscribe' from='romeo@localhost' to='juliet@localhost'/>");
}

#[tokio::test]
async fn inbound_requests_over_limit_are_rejected() {
    let limits = RosterSettings {
        max_requests: 2,
        max_items: 1,
        ..RosterSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        roster: limits,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online(JULIET).await;
    for number in 0..3 {
        let mut stranger = harness.online(&format!("stranger{number}@localhost/x")).await;
        stranger
            .sends("<presence type='subscribe' to='juliet@localhost'/>")
            .await;
        let is_rejected = std::iter::from_fn(|| stranger.next_stanza()).any(|it| it.kind.is_error());
        assert_eq!(is_rejected, number == 2);
    }
    for number in 0..2 {
        juliet.receives(&format!(
            "<presence type='subscribe' from='stranger{number}@localhost' to='juliet@localhost'/>"
        ));
    }
    juliet.receives_nothing();
    // Pending requests do not count as roster items.
    juliet
        .sends("<presence type='subscribe' to='romeo@example.net'/>")
        .await;
    assert_eq!(roster(&mut juliet).await, ["romeo@example.net none subscribe -"]);
}

#[tokio::test]
async fn outbound_requests_over_limit_are_rejected() {
    let limits = RosterSettings {
        max_outgoing_requests: 2,
        ..RosterSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        roster: limits,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online(ROMEO).await;
    for number in 0..2 {
        romeo
            .sends(&format!("<presence type='subscribe' to='n{number}@example.net'/>"))
            .await;
    }
    romeo.skips();
    romeo
        .sends("<presence type='subscribe' id='3' to='n2@example.net'/>")
        .await;
    romeo.receives(
        "<presence type='error' id='3' from='n2@example.net' to='romeo@localhost/orchard'><error type='modify'>*</error></presence>",
    );
    // Repeated requests to the same contacts are allowed, and a withdrawn request makes room for another.
    romeo.sends("<presence type='subscribe' to='n1@example.net'/>").await;
    romeo.sends("<presence type='unsubscribe' to='n1@example.net'/>").await;
    romeo.sends("<presence type='subscribe' to='n2@example.net'/>").await;
    assert_eq!(
        roster(&mut romeo).await,
        [
            "n0@example.net none subscribe -",
            "n1@example.net none - -",
            "n2@example.net none subscribe -"
        ]
    );
}

#[tokio::test]
async fn unsolicited_approval_has_no_effect() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    romeo.receives_nothing();
    assert!(roster(&mut romeo).await.is_empty());
    // An unsolicited approval from a remote server has no effect either.
    harness
        .inject("<presence type='subscribed' from='tybalt@elsewhere.example' to='romeo@localhost'/>")
        .await;
    romeo.receives_nothing();
    assert!(roster(&mut romeo).await.is_empty());
}

#[tokio::test]
async fn pre_approval_applies_to_later_request() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    juliet.receives(&push(
        JULIET,
        "<item jid='romeo@localhost' subscription='none' approved='true'/>",
    ));
    juliet.receives_nothing();

    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.receives(&push(
        JULIET,
        "<item jid='romeo@localhost' subscription='from' approved='true'/>",
    ));
    juliet.receives_nothing();
    let received: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(received.iter().any(|xml| xml.contains("'subscribed'")), "{received:?}");
    assert!(
        received
            .iter()
            .any(|xml| xml.contains("from='juliet@localhost/balcony'")),
        "{received:?}"
    );
    assert_eq!(roster(&mut romeo).await, ["juliet@localhost to - -"]);
}

#[tokio::test]
async fn auto_approved_request_does_not_stay_pending() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    // Order matters, because the client displays the state from the last push.
    romeo.receives(&push(
        ROMEO,
        "<item jid='juliet@localhost' subscription='none' ask='subscribe'/>",
    ));
    romeo.receives("<presence type='subscribed' from='juliet@localhost' to='romeo@localhost'/>");
    romeo.receives(&push(ROMEO, "<item jid='juliet@localhost' subscription='to'/>"));
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'/>");
    romeo.receives_nothing();
}

#[tokio::test]
async fn pre_approval_can_be_withdrawn() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    juliet
        .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
        .await;
    romeo.receives_nothing();
    juliet.skips();
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.receives("<presence type='subscribe' from='romeo@localhost' to='juliet@localhost'/>");
    assert_eq!(roster(&mut romeo).await, ["juliet@localhost none subscribe -"]);
}

#[tokio::test]
async fn repeated_request_from_subscriber_is_auto_approved() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    // Romeo's server has lost the subscription and requests it again (A.3.1, note 2).
    harness
        .inject("<presence type='subscribe' from='romeo@localhost' to='juliet@localhost'/>")
        .await;
    juliet.receives_nothing();
    let mut romeo = harness.online(ROMEO).await;
    assert_eq!(roster(&mut romeo).await, ["juliet@localhost both - -"]);
}

#[tokio::test]
async fn unsubscribed_user_receives_no_more_presence() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    romeo.skips();
    romeo
        .sends("<presence type='unsubscribe' to='juliet@localhost'/>")
        .await;
    juliet.receives("<presence type='unsubscribe' from='romeo@localhost' to='juliet@localhost'/>");
    juliet.receives(&push(JULIET, "<item jid='romeo@localhost' subscription='to'/>"));
    juliet.receives_nothing();
    romeo.receives_in_any_order(&[
        &push(ROMEO, "<item jid='juliet@localhost' subscription='from'/>"),
        "<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>",
    ]);
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn canceled_subscription_ends_presence() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    romeo.skips();
    juliet.skips();
    juliet
        .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
        .await;
    romeo.receives_in_any_order(&[
        "<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>",
        "<presence type='unavailable' from='juliet@localhost/chamber' to='romeo@localhost'/>",
        "<presence type='unsubscribed' from='juliet@localhost' to='romeo@localhost'/>",
        &push(ROMEO, "<item jid='juliet@localhost' subscription='from'/>"),
    ]);
    for (client, to) in [(&mut juliet, JULIET), (&mut chamber, "juliet@localhost/chamber")] {
        client.receives(&push(to, "<item jid='romeo@localhost' subscription='to'/>"));
        client.receives_nothing();
    }
    chamber.sends("<presence type='unavailable'/>").await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn subscribing_to_oneself_does_nothing() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for kind in ["subscribe", "subscribed", "unsubscribe", "unsubscribed"] {
        for to in ["romeo@localhost", "Romeo@LOCALHOST/street"] {
            romeo.sends(&format!("<presence type='{kind}' to='{to}'/>")).await;
        }
    }
    harness
        .inject("<presence type='subscribe' from='romeo@localhost' to='romeo@localhost'/>")
        .await;
    romeo.receives_nothing();
    assert!(roster(&mut romeo).await.is_empty());
}

#[tokio::test]
async fn presence_to_nonexistent_account_gets_no_reply() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for kind in [
        "subscribe",
        "subscribed",
        "unsubscribe",
        "unsubscribed",
        "unavailable",
        "probe",
    ] {
        romeo
            .sends(&format!("<presence type='{kind}' to='nobody@localhost'/>"))
            .await;
    }
    let received: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(
        received.iter().all(|xml| xml.contains("jabber:iq:roster")),
        "{received:?}"
    );
}

#[tokio::test]
async fn anonymous_users_have_no_subscriptions() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    let mut juliet = harness.online(JULIET).await;
    guest.sends("<presence/>").await;
    guest.skips();
    guest
        .sends("<presence type='subscribe' id='1' to='juliet@localhost'/>")
        .await;
    guest.receives("<presence type='error' id='1' from='juliet@localhost' to='guest@localhost/x'><error type='cancel'>*</error></presence>");
    juliet.sends("<presence type='subscribe' to='guest@localhost'/>").await;
    guest.receives_nothing();
}

#[tokio::test]
async fn subscriptions_survive_account_cache_eviction() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    for account in ["romeo@localhost", "juliet@localhost"] {
        harness
            .router
            .accounts()
            .invalidate_local(&testkit::test_router::jid(account));
    }
    let mut juliet = harness.online(JULIET).await;
    let _romeo = harness.online(ROMEO).await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'/>");
}

testkit::across_nodes![
    request_is_delivered_and_approved,
    declined_request_leaves_no_roster_item,
    pending_request_is_not_in_roster,
    request_is_stored_with_its_content_until_handled,
    withdrawn_request_is_deleted,
    oversized_request_is_stored_without_its_content,
    unsolicited_approval_has_no_effect,
    pre_approval_applies_to_later_request,
    auto_approved_request_does_not_stay_pending,
    pre_approval_can_be_withdrawn,
    repeated_request_from_subscriber_is_auto_approved,
    unsubscribed_user_receives_no_more_presence,
    canceled_subscription_ends_presence,
    anonymous_users_have_no_subscriptions,
];
