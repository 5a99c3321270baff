//! XEP-0160 (Offline Messages): an accepted message is delivered once, in order, and never lost.

use im::{OfflinePolicy, OfflineSettings, Settings};
use protocol::xep::carbons;
use storage::StoredMessage;
use testkit::test_router::{Client, Harness};

pub(crate) const ROMEO: &str = "romeo@localhost/orchard";
pub(crate) const JULIET: &str = "juliet@localhost/balcony";

pub(crate) async fn harness_with(offline: OfflineSettings) -> Harness {
    Harness::with_settings(Settings {
        offline,
        ..Settings::default()
    })
    .await
}

pub(crate) async fn says(romeo: &mut Client, to: &str, text: &str) {
    romeo
        .sends(&format!(
            "<message type='chat' to='{to}' id='m'><body>{text}</body></message>"
        ))
        .await;
}

pub(crate) fn delayed(text: &str) -> String {
    format!(
        "<message type='chat' id='m' from='romeo@localhost/orchard' to='juliet@localhost'><body>{text}</body>\
         <delay xmlns='urn:xmpp:delay' from='localhost' stamp='*'>Offline Storage</delay></message>"
    )
}

fn live(text: &str) -> String {
    format!(
        "<message type='chat' id='m' from='romeo@localhost/orchard' to='juliet@localhost'><body>{text}</body></message>"
    )
}

/// Drains the client's stanzas and returns the message bodies, unwrapping carbons.
pub(crate) fn messages(client: &mut Client) -> Vec<String> {
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter(|stanza| stanza.kind.name() == "message")
        .map(|stanza| carbons::unwrap_carbon(&stanza).map_or(stanza, |(_, message)| message))
        .map(|stanza| {
            stanza
                .find("body", protocol::ns::CLIENT)
                .map_or_default(protocol::Child::text)
        })
        .collect()
}

#[tokio::test]
async fn offline_messages_arrive_in_order_with_delay_stamps() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for text in ["one", "two", "three"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    romeo.receives_nothing();
    let mut juliet = harness.client(JULIET).await;
    juliet.receives_nothing();
    juliet.sends("<presence/>").await;
    for text in ["one", "two", "three"] {
        juliet.receives(&delayed(text));
    }
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn imported_message_keeps_original_timestamp() {
    const STANZA: &str = "<message type='chat' id='m' from='romeo@localhost/orchard' to='juliet@localhost'>\
        <body>hi</body><delay xmlns='urn:xmpp:delay' from='localhost' stamp='2020-01-02T03:04:05Z'/></message>";
    let harness = Harness::open().await;
    let account = harness.account("juliet@localhost").await;
    let log = harness.router.storage().log();
    let row = StoredMessage::received(account.id, log.next_id(), "romeo@localhost", STANZA);
    let appended = log.append(row).expect("queue should have capacity");
    appended.await.expect("database call should succeed");
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.receives(STANZA);
}

#[tokio::test]
async fn only_unacknowledged_messages_are_sent_again() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for text in ["one", "two"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.receives(&delayed("one"));
    juliet.acknowledges();
    juliet.receives(&delayed("two"));
    juliet.drop_connection().await;

    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), ["two"]);
    juliet.leaves().await;

    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty());
}

#[tokio::test]
async fn offline_messages_wait_for_non_negative_priority() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence><priority>-1</priority></presence>").await;
    let mut romeo = harness.online(ROMEO).await;
    says(&mut romeo, "juliet@localhost", "wait").await;
    assert!(messages(&mut juliet).is_empty());
    juliet.sends("<presence><priority>-2</priority></presence>").await;
    assert!(messages(&mut juliet).is_empty());
    juliet.sends("<presence><priority>0</priority></presence>").await;
    assert_eq!(messages(&mut juliet), ["wait"]);
    // No message is sent twice.
    juliet.sends("<presence><priority>1</priority></presence>").await;
    assert!(messages(&mut juliet).is_empty());
}

#[tokio::test]
async fn second_client_does_not_get_messages_held_by_first() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    says(&mut romeo, "juliet@localhost", "once").await;
    let mut balcony = harness.client(JULIET).await;
    let mut chamber = harness.client("juliet@localhost/chamber").await;
    balcony.sends("<presence/>").await;
    chamber.sends("<presence/>").await;
    assert_eq!(messages(&mut balcony), ["once"]);
    assert!(messages(&mut chamber).is_empty());
    // The first client is lost before it acknowledges, so the second one gets the message.
    balcony.drop_connection().await;
    assert_eq!(messages(&mut chamber), ["once"]);
}

#[tokio::test]
async fn second_client_does_not_get_message_being_acked_by_first() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let mut balcony = harness.online(JULIET).await;
    balcony.skips();
    for turns in 0..100 {
        says(&mut romeo, "juliet@localhost", "once").await;
        assert_eq!(messages(&mut balcony), ["once"]);
        let mut chamber = harness.client("juliet@localhost/chamber").await;
        let acknowledging = async {
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            balcony.acknowledges();
        };
        tokio::join!(chamber.sends("<presence/>"), acknowledging);
        assert!(messages(&mut chamber).is_empty(), "acknowledged after {turns} turns");
        chamber.leaves().await;
        balcony.skips();
    }
}

#[tokio::test]
async fn message_is_not_redelivered_when_other_recipient_disconnects() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let mut balcony = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    balcony.skips();
    says(&mut romeo, "juliet@localhost", "to both").await;
    assert_eq!(messages(&mut balcony), ["to both"]);
    assert_eq!(messages(&mut chamber), ["to both"]);
    balcony.drop_connection().await;
    assert!(messages(&mut chamber).is_empty());
    // Neither client has acknowledged the message, so it is still stored.
    chamber.drop_connection().await;
    let mut garden = harness.client("juliet@localhost/garden").await;
    garden.sends("<presence/>").await;
    assert_eq!(messages(&mut garden), ["to both"]);
}

#[tokio::test]
async fn message_for_closing_session_goes_to_another() {
    for acknowledges in [false, true] {
        let harness = Harness::open().await;
        let mut romeo = harness.online(ROMEO).await;
        if acknowledges {
            romeo = romeo.with_acknowledgements();
        }
        let mut chamber = harness.online("juliet@localhost/chamber").await;
        let mut ending = harness.client(JULIET).await;
        ending.sends("<presence><priority>5</priority></presence>").await;
        chamber.skips();
        // Simulate a session that has stopped accepting stanzas but is still registered.
        assert!(!ending.session.inbox.close_and_take().is_empty());
        says(&mut romeo, "juliet@localhost", "somebody").await;
        romeo.receives_nothing();
        assert_eq!(messages(&mut chamber), ["somebody"], "{acknowledges}");
    }
}

#[tokio::test]
async fn groupchat_message_for_closing_session_does_not_reach_another() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let ending = harness.online(JULIET).await;
    drop(ending.session.inbox.close_and_take());

    let message = format!("<message type='groupchat' to='{JULIET}'><body>hi</body></message>");
    romeo.sends(&message).await;
    romeo.receives_nothing();

    let mut chamber = harness.client("juliet@localhost/chamber").await;
    chamber.sends("<presence/>").await;
    assert!(messages(&mut chamber).is_empty());
}

#[tokio::test]
async fn message_for_lost_client_is_stored() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut careful = harness.online("romeo@localhost/careful").await.with_acknowledgements();
    romeo.skips();
    let mut juliet = harness.online(JULIET).await;
    says(&mut romeo, "juliet@localhost", "without a promise").await;
    careful
        .sends("<message type='chat' to='juliet@localhost'><body>with a promise</body></message>")
        .await;
    juliet.receives(&live("without a promise"));
    juliet.drop_connection().await;
    romeo.receives_nothing();
    careful.skips();

    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), ["without a promise", "with a promise"]);
}

#[tokio::test]
async fn message_is_acked_once_durable() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    for (text, to) in [("stored", "juliet@localhost"), ("never", "nobody@localhost")] {
        says(&mut romeo, to, text).await;
    }
    romeo
        .sends("<message to='juliet@localhost'><active xmlns='http://jabber.org/protocol/chatstates'/></message>")
        .await;
    romeo.session.pending_acks.all_settled().await;
    assert_eq!(romeo.handled(), 3);
    let account = harness.account("juliet@localhost").await;
    let usage = harness
        .router
        .storage()
        .log()
        .usage(account.id.into())
        .await
        .expect("database call should succeed");
    assert_eq!(usage.rows, 1);
}

#[tokio::test]
async fn large_backlog_is_replayed_in_pages() {
    let harness = harness_with(OfflineSettings {
        policy: OfflinePolicy::Always,
        ..OfflineSettings::default()
    })
    .await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for number in 0..450 {
        says(&mut romeo, "juliet@localhost", &number.to_string()).await;
    }
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    let mut received = messages(&mut juliet);
    assert_eq!(received.len(), 200);
    while received.len() < 450 {
        juliet.acknowledges();
        // A separate task sends the rest.
        tokio::task::yield_now().await;
        received.extend(messages(&mut juliet));
    }
    assert!(
        received.iter().map(String::as_str).eq((0..450)
            .map(|number| number.to_string())
            .collect::<Vec<_>>()
            .iter()
            .map(String::as_str))
    );
    juliet.acknowledges();
    juliet.leaves().await;
    let account = harness.account("juliet@localhost").await;
    let usage = harness
        .router
        .storage()
        .log()
        .usage(account.id.into())
        .await
        .expect("database call should succeed");
    assert_eq!(usage.rows, 0);
}

#[tokio::test]
async fn offline_messages_from_newly_blocked_sender_are_not_delivered() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut juliet = harness.client(JULIET).await;
    says(&mut romeo, "juliet@localhost", "from a friend").await;
    tybalt
        .sends("<message to='juliet@localhost'><body>from a foe</body></message>")
        .await;
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='Tybalt@localhost'/></block></iq>")
        .await;
    juliet.skips();
    juliet.sends("<presence/>").await;
    assert_eq!(messages(&mut juliet), ["from a friend"]);
    juliet.leaves().await;
    let mut juliet = harness.online(JULIET).await;
    assert!(messages(&mut juliet).is_empty());
}

/// A message sent while the recipient logs in is neither lost nor delivered twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_racing_with_login_are_delivered_once() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    for round in 0..20 {
        let mut romeo = harness.client(&format!("romeo@localhost/{round}")).await;
        let mut juliet = harness.client(JULIET).await;
        let sending = tokio::spawn(async move {
            for number in 0..10 {
                romeo
                    .sends(&format!(
                        "<message to='juliet@localhost'><body>{number}</body></message>"
                    ))
                    .await;
            }
            romeo.leaves().await;
        });
        juliet.sends("<presence/>").await;
        sending.await.expect("sender task should not panic");
        let expected: Vec<String> = (0..10).map(|number| number.to_string()).collect();
        assert_eq!(messages(&mut juliet), expected, "round {round}");
        juliet.leaves().await;
    }
}

testkit::across_nodes![
    offline_messages_arrive_in_order_with_delay_stamps,
    only_unacknowledged_messages_are_sent_again,
    offline_messages_wait_for_non_negative_priority,
    second_client_does_not_get_messages_held_by_first,
    message_is_not_redelivered_when_other_recipient_disconnects,
    message_for_lost_client_is_stored,
    offline_messages_from_newly_blocked_sender_are_not_delivered,
];
