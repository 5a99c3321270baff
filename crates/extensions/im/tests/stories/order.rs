//! RFC 6120 §10.1: messages arrive in the order they were sent, stored ones first, whatever happens to the recipient's
//! streams.

use std::ops::Range;

use im::{OfflinePolicy, OfflineSettings};
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, delayed, harness_with, messages, says};

const LAPTOP: &str = "juliet@localhost/laptop";

/// Creates a harness with no offline quota, an account for Juliet, and Romeo online.
async fn romeo(has_acknowledgements: bool) -> (Harness, Client) {
    let harness = harness_with(OfflineSettings {
        policy: OfflinePolicy::Always,
        ..OfflineSettings::default()
    })
    .await;
    harness.account("juliet@localhost").await;
    let romeo = harness.online(ROMEO).await;
    let romeo = if has_acknowledgements {
        romeo.with_acknowledgements()
    } else {
        romeo
    };
    (harness, romeo)
}

/// Sends Juliet one message for each number in the range.
async fn send_numbers(romeo: &mut Client, numbers: Range<usize>) {
    for number in numbers {
        says(romeo, "juliet@localhost", &number.to_string()).await;
    }
}

fn texts(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

/// Collects the client's messages until the server is idle.
async fn all_messages(harness: &Harness, client: &mut Client) -> Vec<String> {
    let mut received = messages(client);
    loop {
        harness.settled().await;
        let more = messages(client);
        if more.is_empty() {
            return received;
        }
        received.extend(more);
    }
}

#[tokio::test]
async fn new_messages_arrive_after_large_backlog() {
    const STORED: usize = 1000;
    for has_acknowledgements in [false, true] {
        let (harness, mut romeo) = romeo(has_acknowledgements).await;
        send_numbers(&mut romeo, 0..STORED).await;
        let mut juliet = harness.client(JULIET).await;
        juliet.sends("<presence/>").await;
        let mut received = messages(&mut juliet);
        let mut sent = STORED;
        while received.len() < STORED {
            // Keep sending while the next page of the backlog is being read.
            tokio::join!(send_numbers(&mut romeo, sent..sent + 20), harness.settled());
            sent += 20;
            juliet.acknowledges();
            received.extend(messages(&mut juliet));
        }
        received.extend(all_messages(&harness, &mut juliet).await);
        assert_eq!(received, texts(0..sent), "{has_acknowledgements}");
    }
}

#[tokio::test]
async fn unacked_messages_are_delivered_once_per_login() {
    let (harness, mut romeo) = romeo(false).await;
    send_numbers(&mut romeo, 0..300).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    send_numbers(&mut romeo, 300..400).await;
    assert_eq!(all_messages(&harness, &mut juliet).await, texts(0..400));
    juliet.drop_connection().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(all_messages(&harness, &mut juliet).await, texts(0..400));
}

#[tokio::test]
async fn second_client_gets_only_new_messages_during_first_clients_replay() {
    let (harness, mut romeo) = romeo(false).await;
    send_numbers(&mut romeo, 0..300).await;
    let mut phone = harness.client(JULIET).await;
    phone.sends("<presence/>").await;
    let mut laptop = harness.client(LAPTOP).await;
    laptop.sends("<presence/>").await;
    send_numbers(&mut romeo, 300..302).await;
    assert_eq!(all_messages(&harness, &mut phone).await, texts(0..302));
    assert_eq!(all_messages(&harness, &mut laptop).await, texts(300..302));
}

#[tokio::test]
async fn ended_sessions_messages_are_rerouted_before_newer_ones() {
    for has_acknowledgements in [false, true] {
        let (harness, mut romeo) = romeo(has_acknowledgements).await;
        let mut laptop = harness.online(LAPTOP).await;
        let mut phone = harness.client(JULIET).await;
        phone.sends("<presence><priority>5</priority></presence>").await;
        send_numbers(&mut romeo, 0..3).await;
        tokio::join!(phone.drop_connection(), send_numbers(&mut romeo, 3..6));
        assert_eq!(
            all_messages(&harness, &mut laptop).await,
            texts(0..6),
            "{has_acknowledgements}"
        );
    }
}

/// Disconnects Juliet's phone after it has received two of four messages, then logs in her laptop, which receives all
/// four. Returns the harness, Romeo, the phone and the laptop.
async fn disconnected_phone_and_laptop() -> (Harness, Client, Client, Client) {
    let (harness, mut romeo) = romeo(true).await;
    let mut phone = harness.online(JULIET).await;
    send_numbers(&mut romeo, 0..2).await;
    assert_eq!(messages(&mut phone), texts(0..2));
    harness.router.on_disconnected(&phone.session);
    send_numbers(&mut romeo, 2..4).await;
    let mut laptop = harness.client(LAPTOP).await;
    laptop.sends("<presence/>").await;
    laptop.receives(&delayed("0"));
    assert_eq!(all_messages(&harness, &mut laptop).await, texts(1..4));
    (harness, romeo, phone, laptop)
}

#[tokio::test]
async fn login_immediately_gets_messages_queued_for_disconnected_session() {
    let (harness, mut romeo, mut phone, mut laptop) = disconnected_phone_and_laptop().await;
    send_numbers(&mut romeo, 4..5).await;
    assert_eq!(messages(&mut laptop), texts(4..5));
    laptop.acknowledges();
    phone.session.set_connected();
    assert_eq!(
        all_messages(&harness, &mut phone).await,
        texts(2..5),
        "the phone should also get the messages"
    );
    phone.leaves().await;
    assert_eq!(all_messages(&harness, &mut laptop).await, [""; 0]);
    laptop.leaves().await;
    let mut tablet = harness.client("juliet@localhost/tablet").await;
    tablet.sends("<presence/>").await;
    assert_eq!(all_messages(&harness, &mut tablet).await, [""; 0]);
}

#[tokio::test]
async fn ending_disconnected_session_causes_no_duplicates() {
    for is_acknowledged in [false, true] {
        let (harness, _romeo, phone, mut laptop) = disconnected_phone_and_laptop().await;
        if is_acknowledged {
            laptop.acknowledges();
        }
        phone.drop_connection().await;
        assert_eq!(all_messages(&harness, &mut laptop).await, [""; 0], "{is_acknowledged}");
    }
}

// The ended-session story is single-node only: a sequencer on another node can deliver newer messages before it learns
// that the ended session has given its rows back.
testkit::across_nodes![new_messages_arrive_after_large_backlog];
