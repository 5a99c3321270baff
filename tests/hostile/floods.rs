//! Items 128, 129 and 133: small stanzas that are expensive to process, and maximum-size rosters.

use base::limits::Rate;
use protocol::{Jid, StreamCondition, StreamError};
use storage::{RosterEdit, RosterItem, Subscription};
use testkit::server::Server;

use crate::fixture::{Attacker, Fixture, Phase::*, Transport, until};

/// Size of the attacker's roster.
const CONTACTS: usize = 500;

/// Returns a rate limit that effectively stops reading the stream once `burst` is used up.
fn burst_only(burst: u32) -> Rate {
    Rate::per_second(1, burst)
}

/// Adds a mutual subscription to `account`'s roster only. The contact does not have to exist.
async fn add_contact(server: &Server, account: &Jid, contact: &str) {
    let accounts = server.router.accounts();
    let account = accounts.find(account).await.unwrap().expect("account should exist");
    let item = RosterItem {
        jid: contact.to_owned(),
        name: String::new(),
        subscription: Subscription::Both,
        ask: false,
        pending_in: None,
        approved: false,
        groups: Vec::new(),
        listed: true,
    };
    account
        .edit_contact(server.router.storage(), &contact.parse().unwrap(), 10_000, |_| {
            RosterEdit::Put(item)
        })
        .await
        .unwrap();
}

/// Closes the session on the server side, which works even while the stream is throttled, then drops the connection so
/// that the server does not wait several seconds for it.
fn close_session(fixture: &Fixture, attacker: Attacker) {
    let session = fixture
        .server
        .router
        .directory()
        .find(&attacker.jid)
        .expect("session should exist");
    session.close(StreamError::new(StreamCondition::PolicyViolation));
    drop(attacker);
}

/// Item 128: a presence broadcast is charged against the rate limit once per contact.
#[tokio::test]
async fn presence_broadcast_flood_is_rate_limited() {
    const SENT: usize = 100;
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, |setup| setup.c2s.rate = burst_only(20_000)).await;
        let mallory = fixture.mallory.clone();
        let mut witness = fixture.server.user("witness").await;
        witness.send_initial_presence().await;
        add_contact(&fixture.server, &mallory, witness.jid.bare_str()).await;
        add_contact(&fixture.server, &witness.jid.to_bare(), mallory.as_str()).await;
        for number in 1..CONTACTS {
            add_contact(&fixture.server, &mallory, &format!("nobody{number}@hearth.test")).await;
        }
        let mut attacker = fixture.attacker_in(Bound).await;
        attacker.send("<presence/>".repeat(SENT).as_bytes(), 0).await;
        witness.presence().await;
        fixture.expect_chat_works("item 128").await;
        let more = witness.receive_all().await.len();
        assert!(
            more < 10,
            "item 128: {more} of {SENT} presences got through unthrottled"
        );
        drop(witness);
        close_session(&fixture, attacker);
        fixture.expect_clean().await;
    }
}

/// Item 129: a subscription request is charged against the rate limit for the database rows it writes.
#[tokio::test]
async fn subscription_request_flood_is_rate_limited() {
    const SENT: usize = 200;
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, |setup| setup.c2s.rate = burst_only(20_000)).await;
        let mallory = fixture.mallory.clone();
        let mut attacker = fixture.attacker_in(Bound).await;
        let flood: String = (0..SENT)
            .map(|number| format!("<presence type='subscribe' to='stranger{number}@hearth.test'/>"))
            .collect();
        attacker.send(flood.as_bytes(), 0).await;
        let account = fixture.server.router.accounts().find(&mallory).await.unwrap().unwrap();
        account.profile(fixture.server.router.storage()).await.unwrap();
        let pending_requests = || {
            account
                .loaded_profile()
                .map_or(0, |profile| profile.contacts().iter().count())
        };
        until(|| pending_requests() > 0).await;
        fixture.expect_chat_works("item 129").await;
        assert!(
            pending_requests() < 20,
            "item 129: {} of {SENT} subscriptions got through unthrottled",
            pending_requests()
        );
        close_session(&fixture, attacker);
        fixture.expect_clean().await;
    }
}

/// Item 133: roster size is limited, and clients with the current roster version are not sent it again.
#[tokio::test]
async fn roster_is_bounded_and_not_resent_unchanged() {
    let mut fixture =
        Fixture::start_with(Transport::DirectTls, |setup| setup.features.roster.max_items = CONTACTS).await;
    let mallory = fixture.mallory.clone();
    for number in 0..CONTACTS {
        add_contact(&fixture.server, &mallory, &format!("nobody{number}@hearth.test")).await;
    }
    let mut first = fixture.server.client(&mallory, "first").await;
    let one_more = "<query xmlns='jabber:iq:roster'><item jid='more@hearth.test'/></query>";
    let rejected = first.send_iq("set", None, one_more).await;
    assert_eq!(rejected.get("type"), Some("error"), "item 133: {rejected:?}");
    let whole = first
        .send_iq("get", None, "<query xmlns='jabber:iq:roster' ver=''/>")
        .await;
    let roster = whole
        .find("query", "jabber:iq:roster")
        .expect("response should contain the roster");
    assert_eq!(roster.elements().count(), CONTACTS, "item 133");
    let known = roster.get("ver").expect("roster should have a version").to_owned();
    let versioned = format!("<query xmlns='jabber:iq:roster' ver='{known}'/>");
    for number in 0..20 {
        let mut again = fixture.server.client(&mallory, &format!("again{number}")).await;
        let response = again.send_iq("get", None, &versioned).await;
        assert_eq!(response.get("type"), Some("result"));
        assert_eq!(response.elements().count(), 0, "item 133: nothing has changed");
        again.send("</stream:stream>").await;
        assert_eq!(again.wait_for_close().await, None);
    }
    drop(first);
    fixture.expect_chat_works("item 133").await;
    fixture.expect_clean().await;
}
