//! RFC 6121 §2: rosters.

use std::{future::poll_fn, pin::pin, task::Poll};

use im::{RosterSettings, Settings};
use protocol::{IqType, Kind, ns};
use storage::{RosterItem, Subscription};
use testkit::{
    stanza_errors::send_expecting_error,
    test_router::{Client, Harness},
};

const GET: &str = "<iq type='get' id='g'><query xmlns='jabber:iq:roster'/></iq>";

fn set(item: &str) -> String {
    format!("<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>")
}

fn push(to: &str, item: &str) -> String {
    let bare = to.split('/').next().unwrap_or_default();
    format!("<iq type='set' id='*' from='{bare}' to='{to}'><query xmlns='jabber:iq:roster' ver='*'>{item}</query></iq>")
}

fn empty_result(to: &str) -> String {
    format!("<iq type='result' id='s' to='{to}'/>")
}

/// Sends a roster set and asserts that it is rejected with `condition`.
async fn expect_rejection(client: &mut Client, item: &str, condition: &str) {
    assert_eq!(
        send_expecting_error(client, &set(item)).await.as_str(),
        condition,
        "{item}"
    );
    client.receives_nothing();
}

#[tokio::test]
async fn roster_changes_are_pushed_to_all_interested_clients() {
    let harness = Harness::open().await;
    let mut orchard = harness.client("romeo@localhost/orchard").await;
    let mut second = harness.client("romeo@localhost/street").await;
    let mut quiet = harness.client("romeo@localhost/quiet").await;
    quiet.sends("<presence/>").await;
    quiet.skips();
    for client in [&mut orchard, &mut second] {
        let to = client.session.jid.clone();
        let empty = format!("<iq type='result' id='g' to='{to}'><query xmlns='jabber:iq:roster'/></iq>");
        client.requests(GET, &empty).await;
    }
    for (item, pushed) in [
        (
            "<item jid='nurse@example.net' name='Nurse'><group>Servants</group></item>",
            "<item jid='nurse@example.net' name='Nurse' subscription='none'><group>Servants</group></item>",
        ),
        // The server ignores the subscription that a client sends (§2.1.5). A name can be removed (§2.4.1).
        (
            "<item jid='Nurse@Example.NET' subscription='both' ask='subscribe' approved='true'><group>A</group><group>B</group></item>",
            "<item jid='nurse@example.net' subscription='none'><group>A</group><group>B</group></item>",
        ),
        (
            "<item jid='nurse@example.net' subscription='remove'/>",
            "<item jid='nurse@example.net' subscription='remove'/>",
        ),
    ] {
        orchard.sends(&set(item)).await;
        orchard.receives_in_any_order(&[
            &push("romeo@localhost/orchard", pushed),
            &empty_result("romeo@localhost/orchard"),
        ]);
        second.receives(&push("romeo@localhost/street", pushed));
    }
    orchard.receives_nothing();
    second.receives_nothing();
    quiet.receives_nothing();
}

#[tokio::test]
async fn renaming_contact_keeps_subscription() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    juliet.skips();
    romeo
        .sends(&set("<item jid='juliet@localhost' name='Love' subscription='none'/>"))
        .await;
    romeo.receives(&push(
        "romeo@localhost/orchard",
        "<item jid='juliet@localhost' name='Love' subscription='both'/>",
    ));
    juliet.receives_nothing();
    romeo.sends("<presence><show>away</show></presence>").await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'><show>away</show></presence>");
}

#[tokio::test]
async fn invalid_roster_sets_are_rejected_and_change_nothing() {
    let roster = RosterSettings {
        max_items: 2,
        max_groups: 2,
        name_bytes: 10,
        ..RosterSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        roster,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    for (item, condition) in [
        ("", "bad-request"),
        ("<other/>", "bad-request"),
        ("<item jid='a@example.net'/><item jid='b@example.net'/>", "bad-request"),
        ("<item/>", "bad-request"),
        ("<item jid='@'/>", "jid-malformed"),
        (
            "<item jid='a@example.net'><group>x</group><group>x</group></item>",
            "bad-request",
        ),
        ("<item jid='a@example.net'><group/></item>", "not-acceptable"),
        (
            "<item jid='a@example.net'><group>a</group><group>b</group><group>c</group></item>",
            "not-acceptable",
        ),
        (
            "<item jid='a@example.net'><group>12345678901</group></item>",
            "not-acceptable",
        ),
        ("<item jid='a@example.net' name='12345678901'/>", "not-acceptable"),
        ("<item jid='Romeo@localhost/street'/>", "not-acceptable"),
        (
            "<item jid='nobody@example.net' subscription='remove'/>",
            "item-not-found",
        ),
        (
            "<item jid='nobody@example.net:5222' subscription='remove'/>",
            "jid-malformed",
        ),
        ("<item jid='romeo@localhost' subscription='remove'/>", "item-not-found"),
    ] {
        expect_rejection(&mut romeo, item, condition).await;
    }
    for contact in ["a", "b"] {
        romeo.sends(&set(&format!("<item jid='{contact}@example.net'/>"))).await;
    }
    romeo.skips();
    expect_rejection(&mut romeo, "<item jid='c@example.net'/>", "policy-violation").await;
    romeo
        .requests(
            GET,
            "<iq type='result' id='g' to='romeo@localhost/orchard'><query xmlns='jabber:iq:roster'>\
             <item jid='a@example.net' subscription='none'/><item jid='b@example.net' subscription='none'/></query></iq>",
        )
        .await;
}

#[tokio::test]
async fn roster_size_is_limited() {
    let roster = RosterSettings {
        max_bytes: 1000,
        ..RosterSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        roster,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let half = "x".repeat(480);
    for item in [
        format!("<item jid='a@example.net' name='{half}'/>"),
        format!("<item jid='b@example.net'><group>{half}</group></item>"),
    ] {
        romeo.sends(&set(&item)).await;
    }
    romeo.skips();
    let group = "g".repeat(1000);
    let groups: String = (0..5).map(|number| format!("<group>{number}{group}</group>")).collect();
    for item in [
        "<item jid='contact@example.net'/>".to_owned(),
        format!("<item jid='a@example.net' name='{half}'><group>more than before</group></item>"),
        // Each group name is within the limit, but their total size is not.
        format!("<item jid='a@example.net'>{groups}</item>"),
    ] {
        expect_rejection(&mut romeo, &item, "not-acceptable").await;
    }
    romeo
        .requests(
            "<presence type='subscribe' id='s' to='contact@example.net'/>",
            "<presence type='error' id='s' from='contact@example.net' to='romeo@localhost/orchard'>\
             <error type='modify'>*</error></presence>",
        )
        .await;
    // Requests from strangers use no roster space, and are accepted even when the roster is full.
    let mut stranger = harness.client("stranger@localhost/x").await;
    stranger
        .sends("<presence type='subscribe' to='romeo@localhost'/>")
        .await;
    romeo.receives("<presence type='subscribe' from='stranger@localhost' to='romeo@localhost'/>");
    stranger.receives_nothing();
    // Changes that make the roster smaller are always possible.
    let to = "romeo@localhost/orchard";
    romeo.sends(&set("<item jid='a@example.net' name='a'/>")).await;
    romeo.receives_in_any_order(&[
        &push(to, "<item jid='a@example.net' name='a' subscription='none'/>"),
        &empty_result(to),
    ]);
}

#[tokio::test]
async fn returning_client_gets_each_changed_item_once_and_in_order() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    for item in ["<item jid='a@example.net'/>", "<item jid='b@example.net'/>"] {
        romeo.sends(&set(item)).await;
    }
    romeo.skips();
    romeo
        .sends("<iq type='get' id='g'><query xmlns='jabber:iq:roster' ver=''/></iq>")
        .await;
    let response = romeo.next_stanza().expect("a response").children[0].to_element();
    assert_eq!(response.elements().count(), 2);
    let known = response.get("ver").expect("a version").to_owned();

    for item in [
        "<item jid='a@example.net' name='first'/>",
        "<item jid='c@example.net'/>",
        "<item jid='a@example.net' name='last'/>",
        "<item jid='b@example.net' subscription='remove'/>",
    ] {
        romeo.sends(&set(item)).await;
    }
    romeo.leaves().await;

    let to = "romeo@localhost/orchard";
    let mut romeo = harness.client(to).await;
    let roster_get = |ver: &str| format!("<iq type='get' id='g'><query xmlns='jabber:iq:roster' ver='{ver}'/></iq>");
    romeo
        .requests(&roster_get(&known), &format!("<iq type='result' id='g' to='{to}'/>"))
        .await;
    romeo.receives(&push(to, "<item jid='c@example.net' subscription='none'/>"));
    romeo.receives(&push(to, "<item jid='a@example.net' name='last' subscription='none'/>"));
    let last = romeo.next_stanza().expect("the third change").children[0].to_element();
    assert_eq!(
        last.elements().next().and_then(|item| item.get("subscription")),
        Some("remove")
    );
    romeo.receives_nothing();

    let newest = last.get("ver").expect("each push has a version").to_owned();
    assert!(newest.parse::<i64>().expect("a number") > known.parse().expect("a number"));
    romeo
        .requests(&roster_get(&newest), &format!("<iq type='result' id='g' to='{to}'/>"))
        .await;
    romeo.receives_nothing();

    // An unknown version: the server returns the whole roster.
    for ver in ["nonsense", "99999999999999999", "-1"] {
        romeo.sends(&roster_get(ver)).await;
        let whole = romeo.next_stanza().expect("a response").children[0].to_element();
        assert_eq!(whole.elements().count(), 2, "{ver}");
        assert_eq!(whole.get("ver"), Some(newest.as_str()), "{ver}");
    }
}

/// Suspends the roster get at each await point in turn while another client edits the roster.
#[tokio::test]
async fn edit_racing_with_roster_get_is_not_lost() {
    for steps in 0..10 {
        let harness = Harness::open().await;
        let mut phone = harness.client("romeo@localhost/phone").await;
        let mut desk = harness.client("romeo@localhost/desk").await;
        let database_is_idle = || async {
            let storage = harness.router.storage();
            storage.check().await.expect("database call should succeed");
        };
        {
            let mut loading = pin!(phone.sends(GET));
            let mut has_loaded = false;
            for _ in 0..steps {
                has_loaded = has_loaded || poll_fn(|cx| Poll::Ready(loading.as_mut().poll(cx).is_ready())).await;
                database_is_idle().await;
            }
            let change = set("<item jid='nurse@example.net'/>");
            let changing = tokio::spawn(async move { desk.sends(&change).await });
            for _ in 0..20 {
                database_is_idle().await;
            }
            if !has_loaded {
                loading.await;
            }
            changing.await.expect("edit task should not panic");
        }
        let mut known = Vec::new();
        while let Some(stanza) = phone.next_stanza() {
            let query = stanza
                .find("query", ns::ROSTER)
                .expect("a roster or a push")
                .to_element();
            if stanza.kind == Kind::Iq(IqType::Result) {
                known.clear();
            }
            known.extend(query.elements().filter_map(|item| Some(item.get("jid")?.to_owned())));
        }
        assert_eq!(known, ["nurse@example.net"], "suspended after {steps} steps");
    }
}

#[tokio::test]
async fn roster_version_is_sent_only_if_requested() {
    let harness = Harness::open().await;
    let mut romeo = harness.client("romeo@localhost/orchard").await;
    let to = "romeo@localhost/orchard";
    romeo
        .requests(
            GET,
            &format!("<iq type='result' id='g' to='{to}'><query xmlns='jabber:iq:roster'/></iq>"),
        )
        .await;
}

#[tokio::test]
async fn rosters_of_other_accounts_cannot_be_read_or_changed() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    for to in ["juliet@localhost", "juliet@localhost/balcony", "nobody@localhost"] {
        romeo
            .sends(&format!(
                "<iq type='get' id='g' to='{to}'><query xmlns='jabber:iq:roster'/></iq>"
            ))
            .await;
        romeo.receives(&format!(
            "<iq type='error' id='g' from='{to}' to='romeo@localhost/orchard'><error type='cancel'>\
             <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
        ));
    }
    for to in ["juliet@localhost", "nobody@localhost"] {
        romeo
            .requests(
                &format!("<iq type='set' id='s' to='{to}'><query xmlns='jabber:iq:roster'><item jid='x@example.net'/></query></iq>"),
                &format!(
                    "<iq type='error' id='s' from='{to}' to='romeo@localhost/orchard'><error type='auth'>\
                     <forbidden xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
                ),
            )
            .await;
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn clients_and_remote_servers_cannot_forge_roster_pushes() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut second = harness.online("romeo@localhost/street").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    for to in ["juliet@localhost/balcony", "romeo@localhost/street"] {
        romeo
            .sends(&format!(
                "<iq type='set' id='s' to='{to}'><query xmlns='jabber:iq:roster'>\
                 <item jid='tybalt@localhost' subscription='both'/></query></iq>"
            ))
            .await;
        let response = romeo.next_stanza().map_or_default(|stanza| stanza.to_xml());
        assert!(response.contains("type='error'"), "{response}");
    }
    harness
        .inject(
            "<iq type='set' id='s' from='romeo@elsewhere.example/x' to='juliet@localhost/balcony'>\
             <query xmlns='jabber:iq:roster'><item jid='tybalt@localhost' subscription='both'/></query></iq>",
        )
        .await;
    juliet.receives_nothing();
    second.receives_nothing();
}

#[tokio::test]
async fn removing_contact_cancels_both_subscriptions() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    romeo.skips();
    romeo
        .sends(&set("<item jid='juliet@localhost' subscription='remove'/>"))
        .await;
    romeo.receives_in_any_order(&[
        &push(
            "romeo@localhost/orchard",
            "<item jid='juliet@localhost' subscription='remove'/>",
        ),
        &empty_result("romeo@localhost/orchard"),
        "<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>",
    ]);
    // The first push is `to`, unless Juliet's node reads her roster only after the second change.
    juliet.receives_in_any_order(&[
        "<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>",
        "<presence type='unsubscribe' from='romeo@localhost' to='juliet@localhost'/>",
        &push(
            "juliet@localhost/balcony",
            "<item jid='romeo@localhost' subscription='*'/>",
        ),
        "<presence type='unsubscribed' from='romeo@localhost' to='juliet@localhost'/>",
        &push(
            "juliet@localhost/balcony",
            "<item jid='romeo@localhost' subscription='none'/>",
        ),
    ]);
    romeo.sends("<presence><show>away</show></presence>").await;
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives("<presence from='romeo@localhost/orchard' to='romeo@localhost'><show>away</show></presence>");
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'><show>away</show></presence>");
    romeo.receives_nothing();
    juliet.receives_nothing();
}

/// Such items can exist because other XMPP servers accept them and validation rules change over time.
#[tokio::test]
async fn invalid_legacy_items_can_be_removed() {
    let harness = Harness::open().await;
    let account = harness.account("romeo@localhost").await;
    let old = ["nurse@example.net:5222", "Paris@example.net", "romeo@localhost"];
    for jid in old {
        let item = RosterItem {
            jid: jid.to_owned(),
            subscription: Subscription::Both,
            listed: true,
            ..RosterItem::default()
        };
        let roster = harness.router.storage().roster();
        roster
            .upsert(account.id, item, 10)
            .await
            .expect("database call should succeed");
    }
    let mut orchard = harness.online("romeo@localhost/orchard").await;
    let mut street = harness.online("romeo@localhost/street").await;
    orchard.skips();
    for jid in old {
        let removed = format!("<item jid='{jid}' subscription='remove'/>");
        orchard.sends(&set(&removed)).await;
        orchard.receives_in_any_order(&[
            &push("romeo@localhost/orchard", &removed),
            &empty_result("romeo@localhost/orchard"),
        ]);
        street.receives(&push("romeo@localhost/street", &removed));
    }
    // Removing the account's own JID must not make its devices appear offline to each other.
    street.receives_nothing();
    orchard
        .requests(
            GET,
            "<iq type='result' id='g' to='romeo@localhost/orchard'><query xmlns='jabber:iq:roster'/></iq>",
        )
        .await;
    orchard.sends("<presence><show>away</show></presence>").await;
    street.receives("<presence from='romeo@localhost/orchard' to='romeo@localhost'><show>away</show></presence>");
    street.receives_nothing();
}

#[tokio::test]
async fn guest_roster_is_empty_and_read_only() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    guest
        .requests(
            GET,
            "<iq type='result' id='g' to='guest@localhost/x'><query xmlns='jabber:iq:roster'/></iq>",
        )
        .await;
    expect_rejection(&mut guest, "<item jid='a@example.net'/>", "not-allowed").await;
}

#[tokio::test]
async fn no_op_request_is_confirmed_by_push() {
    let harness = Harness::open().await;
    let to = "romeo@localhost/orchard";
    let mut romeo = harness.client(to).await;
    romeo.sends(GET).await;
    romeo.skips();
    for _ in 0..2 {
        romeo.sends(&set("<item jid='nurse@localhost'/>")).await;
        let pushed = push(to, "<item jid='nurse@localhost' subscription='none'/>");
        romeo.receives_in_any_order(&[&pushed, &empty_result(to)]);
    }
    for _ in 0..2 {
        let pushed = push(to, "<item jid='nurse@localhost' subscription='none' ask='subscribe'/>");
        romeo
            .requests("<presence type='subscribe' to='nurse@localhost'/>", &pushed)
            .await;
    }
    romeo.receives_nothing();
}

testkit::across_nodes![
    roster_changes_are_pushed_to_all_interested_clients,
    renaming_contact_keeps_subscription,
    roster_size_is_limited,
    rosters_of_other_accounts_cannot_be_read_or_changed,
    clients_and_remote_servers_cannot_forge_roster_pushes,
    removing_contact_cancels_both_subscriptions,
    invalid_legacy_items_can_be_removed,
];
