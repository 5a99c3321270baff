//! The server-wide blocklist stops both new stanzas and those that are already queued.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::{collections::VecDeque, task::Poll, time::Duration};

use antispam::{Antispam, RemovalCounts};
use protocol::{Condition, StanzaError};
use router::InboxEvent;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::{RoomHarness, join},
    test_router::{Client, Harness, jid},
};

const JULIET: &str = "juliet@localhost/balcony";
const SELLER: &str = "seller@spam.example";
const NURSE: &str = "nurse@verona.example";

/// Adds a blocklist entry without cleaning up stored data, as if the server had crashed immediately afterward.
pub(crate) async fn add_entry(harness: &Harness, address: &str, is_exempt: bool) -> RemovalCounts {
    let blocklist = harness.router.storage().blocklist();
    let version = blocklist.put(address, is_exempt, "", "test", 100).await.unwrap();
    Antispam::from_router(&harness.router)
        .blocklist
        .refresh_all_nodes(&harness.router, version)
        .await
        .unwrap()
        .0
}

async fn block(harness: &Harness, address: &str) -> RemovalCounts {
    let mut removed = add_entry(harness, address, false).await;
    assert!(
        Antispam::from_router(&harness.router)
            .blocklist
            .remove_blocked(&mut removed, Duration::MAX)
            .await
            .unwrap()
    );
    removed
}

fn chat(from: &str) -> String {
    format!("<message type='chat' from='{from}' to='juliet@localhost'><body>Hi</body></message>")
}

fn request(from: &str) -> String {
    format!("<presence type='subscribe' from='{from}' to='juliet@localhost'/>")
}

fn invitation(from: &str) -> String {
    format!(
        "<message from='hall@rooms.example' to='juliet@localhost'>\
         <x xmlns='http://jabber.org/protocol/muc#user'><invite from='{from}'/></x><body>Come</body></message>"
    )
}

/// Drains the client's stanzas into a single XML string.
fn drain(client: &mut Client) -> String {
    std::iter::from_fn(|| client.next_stanza())
        .map(|it| it.to_xml())
        .collect()
}

#[tokio::test]
async fn most_specific_entry_wins_and_local_hosts_are_never_blocked() {
    let harness = Harness::open().await;
    for (address, is_exempt) in [
        ("spam.example", false),
        ("friend@spam.example", true),
        ("good.spam.example", true),
        ("eve@good.spam.example", false),
        ("bücher.example", false),
        ("localhost", false),
        ("net", false),
    ] {
        add_entry(&harness, address, is_exempt).await;
    }
    let blocklist = harness.router.blocklist();
    blocklist.set_configured_domains(vec!["old.example".to_owned()]);
    for (address, expected) in [
        ("Seller@SPAM.example./phone", true),
        ("a.b.spam.example", true),
        ("seller@nospam.example", false),
        ("friend@spam.example/phone", false),
        ("adam@good.spam.example", false),
        ("eve@good.spam.example", true),
        ("eve@xn--bcher-kva.example", true),
        ("eve@chat.old.example", true),
        ("juliet@localhost", false),
        ("romeo@example.net", false),
    ] {
        assert_eq!(blocklist.blocks(&jid(address)), expected, "{address}");
    }
    assert!(blocklist.rejects_domain("chat.spam.example"));
    assert!(
        !blocklist.rejects_domain("spam.example"),
        "the exempt JID still needs an s2s stream"
    );
}

#[tokio::test]
async fn blocked_jid_cannot_reach_accounts_or_services() {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let mut juliet = server.occupant(JULIET, "hall@conference.localhost/Juliet").await;
    let others = FakeRemoteServers::attach(&harness.router);
    add_entry(harness, SELLER, false).await;
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    for (name, kind, to, inside, is_bounced) in [
        ("message", "type='chat'", "juliet@localhost", "<body>Buy</body>", true),
        ("message", "type='headline'", JULIET, "<body>Buy</body>", false),
        ("message", "type='error'", JULIET, "<body>Buy</body>", false),
        ("presence", "", JULIET, "", false),
        ("presence", "type='unavailable'", JULIET, "<status>Buy</status>", false),
        ("presence", "type='subscribe'", "juliet@localhost", "", false),
        (
            "presence",
            "",
            "hall@conference.localhost/Seller",
            "<x xmlns='http://jabber.org/protocol/muc'/>",
            true,
        ),
        ("iq", "type='get'", "localhost", ping, true),
        ("iq", "type='get'", "pubsub.localhost", ping, true),
    ] {
        let stanza = format!("<{name} id='a' {kind} from='{SELLER}/x' to='{to}'>{inside}</{name}>");
        harness.inject(&stanza).await;
        harness.settled().await;
        let responses = others.take();
        let errors = Vec::from_iter(
            responses
                .iter()
                .map(|response| StanzaError::from_stanza(response).unwrap().condition),
        );
        assert_eq!(
            errors,
            Vec::from_iter(is_bounced.then_some(Condition::NotAllowed)),
            "{stanza}"
        );
        juliet.receives_nothing();
    }
    harness.inject(&chat("neighbour@spam.example")).await;
    assert!(drain(&mut juliet).contains("neighbour"));
    Antispam::from_router(&harness.router)
        .blocklist
        .refresh_all_nodes(&harness.router, None)
        .await
        .unwrap();
    let entries = harness.router.storage().blocklist().list("", 1).await.unwrap();
    assert_eq!(entries[0].hits, 9);
}

#[tokio::test]
async fn blocked_jid_cannot_relay_through_third_server() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    add_entry(&harness, "spam.example", false).await;
    harness.inject(&invitation("seller@spam.example/x")).await;
    let copy = format!(
        "<message from='multicast.example' to='juliet@localhost'><body>Buy</body>\
         <addresses xmlns='http://jabber.org/protocol/address'><address type='ofrom' jid='{SELLER}'/></addresses></message>"
    );
    harness.inject(&copy).await;
    juliet.receives_nothing();
    harness.inject(&invitation(NURSE)).await;
    assert!(drain(&mut juliet).contains(NURSE));
}

#[tokio::test]
async fn stanza_to_blocked_jid_bounces_with_reason() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online(JULIET).await;
    add_entry(&harness, SELLER, false).await;
    for stanza in [
        format!("<message type='chat' to='{SELLER}'><body>Stop</body></message>"),
        format!("<presence type='subscribe' to='{SELLER}'/>"),
        format!("<iq type='get' id='a' to='{SELLER}/x'><ping xmlns='urn:xmpp:ping'/></iq>"),
    ] {
        juliet.sends(&stanza).await;
        let error = StanzaError::from_stanza(&juliet.next_stanza().unwrap()).unwrap();
        assert_eq!(error.condition, Condition::NotAllowed);
        assert!(error.text.unwrap().contains("administrator of this server has blocked"));
        juliet.receives_nothing();
    }
    others.receive_nothing();
}

#[tokio::test]
async fn block_deletes_pending_messages_and_requests() {
    let harness = Harness::open().await;
    let account = harness.account("juliet@localhost").await;
    for from in [SELLER, "other@chat.spam.example", NURSE] {
        harness.inject(&chat(from)).await;
        harness.inject(&request(from)).await;
    }
    let removed = block(&harness, "spam.example").await;
    assert_eq!((removed.messages, removed.requests), (2, 2));
    let profile = account.profile(harness.router.storage()).await.unwrap();
    assert_eq!(
        profile.contacts().iter().count(),
        1,
        "the requests should also be evicted from the cache"
    );
    harness
        .router
        .storage()
        .blocklist()
        .remove("spam.example")
        .await
        .unwrap();
    Antispam::from_router(&harness.router)
        .blocklist
        .refresh(&harness.router)
        .await
        .unwrap();

    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    let received = drain(&mut juliet);
    assert!(
        !received.contains("spam.example") && received.matches(NURSE).count() == 2,
        "{received}"
    );
}

#[tokio::test]
async fn queued_stanzas_stay_blocked_after_interrupted_cleanup() {
    let archive = "<iq type='set' id='a'><query xmlns='urn:xmpp:mam:2'/></iq>";
    let offline = "<iq type='get' id='o'><offline xmlns='http://jabber.org/protocol/offline'><fetch/></offline></iq>";
    for retrieval in ["<presence/>", archive, offline] {
        let harness = Harness::open().await;
        harness.account("juliet@localhost").await;
        for stanza in [chat(SELLER), request(SELLER), invitation(SELLER), chat(NURSE)] {
            harness.inject(&stanza).await;
        }
        add_entry(&harness, SELLER, false).await;
        let mut juliet = harness.client(JULIET).await.waiting_for_tasks();
        for stanza in [retrieval, archive] {
            juliet.sends(stanza).await;
            let received = drain(&mut juliet);
            assert!(
                received.contains(NURSE) && !received.contains(SELLER),
                "{retrieval}: {received}"
            );
        }
    }
}

#[tokio::test]
async fn slow_client_keeps_session_when_its_backlog_is_deleted() {
    let bounds = router::Settings {
        inbox_stanzas: 16,
        ..router::Settings::default()
    };
    let harness = Harness::with_router_settings(im::Settings::default(), bounds).await;
    let mut juliet = harness.online(JULIET).await;
    juliet
        .sends(&format!("<presence type='subscribed' to='{SELLER}'/>"))
        .await;
    juliet.skips();
    for _ in 0..40 {
        harness.inject(&chat(SELLER)).await;
    }
    harness.inject(&chat("romeo@localhost/orchard")).await;
    assert!(juliet.session.inbox.is_overflowing());
    assert_eq!(block(&harness, SELLER).await.messages, 40);
    let mut taken = VecDeque::new();
    while juliet.session.inbox.queued_count() > 0 {
        match std::future::poll_fn(|cx| Poll::Ready(juliet.session.inbox.poll(cx, &mut taken))).await {
            Poll::Ready(InboxEvent::NeedsRefill) => harness.router.read_overflow(&juliet.session),
            Poll::Ready(InboxEvent::Close(reason)) => panic!("{reason:?}"),
            Poll::Ready(InboxEvent::Stanzas) | Poll::Pending => harness.settled().await,
        }
    }
    assert_eq!(taken.back().unwrap().stanza.from, Some(jid("romeo@localhost/orchard")));
}

#[tokio::test]
async fn blocked_contacts_rooms_and_occupants_become_unavailable() {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let _others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = server.occupant(JULIET, "hall@conference.localhost/Juliet").await;
    let instant =
        "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
    juliet
        .sends(&format!(
            "<iq type='set' id='c' to='hall@conference.localhost'>{instant}</iq>"
        ))
        .await;
    juliet
        .sends(&format!("<presence type='subscribe' to='{SELLER}'/>"))
        .await;
    juliet.sends(&join("shop@rooms.spam.example/Juliet")).await;
    harness
        .inject(&request(SELLER).replace("subscribe", "subscribed"))
        .await;
    let seller_join =
        join("hall@conference.localhost/Seller").replacen("<presence", &format!("<presence from='{SELLER}/x'"), 1);
    harness.inject(&seller_join).await;
    harness.settled().await;
    juliet.skips();

    let removed = block(harness, "spam.example").await;
    harness.settled().await;
    assert_eq!((removed.occupants, removed.presences), (1, 2));
    let gone = std::iter::from_fn(|| juliet.next_stanza()).filter(|it| it.kind.type_str() == Some("unavailable"));
    let mut gone: Vec<String> = gone.map(|it| it.from.unwrap().to_string()).collect();
    gone.sort();
    assert_eq!(
        gone,
        [
            "hall@conference.localhost/Seller",
            SELLER,
            "shop@rooms.spam.example/Juliet"
        ]
    );
    assert_eq!(block(harness, "other.example").await, RemovalCounts::default());
}
