//! RFC 6120 §10.1: messages arrive in the order they were sent, stored ones first, whatever happens to the recipient's
//! streams.

use std::ops::Range;

use im::{OfflinePolicy, OfflineSettings};
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, delayed, messages, says, with};

const LAPTOP: &str = "juliet@localhost/laptop";

/// Creates a harness with no offline quota, an account for Juliet, and Romeo online.
async fn romeo(has_acknowledgements: bool) -> (Harness, Client) {
    let harness = with(OfflineSettings {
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
async fn counts(romeo: &mut Client, numbers: Range<usize>) {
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
async fn new_messages_come_after_a_thousand_stored_ones() {
    const STORED: usize = 1000;
    for has_acknowledgements in [false, true] {
        let (harness, mut romeo) = romeo(has_acknowledgements).await;
        counts(&mut romeo, 0..STORED).await;
        let mut juliet = harness.client(JULIET).await;
        juliet.sends("<presence/>").await;
        let (mut received, mut sent) = (messages(&mut juliet), STORED);
        while received.len() < STORED {
            // Keep sending while the next page of the backlog is being read.
            tokio::join!(counts(&mut romeo, sent..sent + 20), harness.settled());
            sent += 20;
            juliet.acknowledges();
            received.extend(messages(&mut juliet));
        }
        received.extend(all_messages(&harness, &mut juliet).await);
        assert_eq!(received, texts(0..sent), "{has_acknowledgements}");
    }
}

#[tokio::test]
async fn a_client_that_never_acknowledges_gets_all_messages_once_and_again_after_the_next_login() {
    let (harness, mut romeo) = romeo(false).await;
    counts(&mut romeo, 0..300).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    counts(&mut romeo, 300..400).await;
    assert_eq!(all_messages(&harness, &mut juliet).await, texts(0..400));
    juliet.drop_connection().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(all_messages(&harness, &mut juliet).await, texts(0..400));
}

#[tokio::test]
async fn a_second_client_gets_only_new_messages_while_the_first_one_takes_the_stored_ones() {
    let (harness, mut romeo) = romeo(false).await;
    counts(&mut romeo, 0..300).await;
    let mut phone = harness.client(JULIET).await;
    phone.sends("<presence/>").await;
    let mut laptop = harness.client(LAPTOP).await;
    laptop.sends("<presence/>").await;
    counts(&mut romeo, 300..302).await;
    assert_eq!(all_messages(&harness, &mut phone).await, texts(0..302));
    assert_eq!(all_messages(&harness, &mut laptop).await, texts(300..302));
}

#[tokio::test]
async fn another_client_gets_the_messages_of_an_ended_session_before_newer_ones() {
    for has_acknowledgements in [false, true] {
        let (harness, mut romeo) = romeo(has_acknowledgements).await;
        let mut laptop = harness.online(LAPTOP).await;
        let mut phone = harness.client(JULIET).await;
        phone.sends("<presence><priority>5</priority></presence>").await;
        counts(&mut romeo, 0..3).await;
        tokio::join!(phone.drop_connection(), counts(&mut romeo, 3..6));
        assert_eq!(
            all_messages(&harness, &mut laptop).await,
            texts(0..6),
            "{has_acknowledgements}"
        );
    }
}

/// Disconnects Juliet's phone after it has received two of four messages, then logs in her laptop, which receives all
/// four. Returns the harness, Romeo, the phone and the laptop.
async fn phone_without_connection_and_laptop() -> (Harness, Client, Client, Client) {
    let (harness, mut romeo) = romeo(true).await;
    let mut phone = harness.online(JULIET).await;
    counts(&mut romeo, 0..2).await;
    assert_eq!(messages(&mut phone), texts(0..2));
    harness.router.on_disconnected(&phone.session);
    counts(&mut romeo, 2..4).await;
    let mut laptop = harness.client(LAPTOP).await;
    laptop.sends("<presence/>").await;
    laptop.receives(&delayed("0"));
    assert_eq!(all_messages(&harness, &mut laptop).await, texts(1..4));
    (harness, romeo, phone, laptop)
}

#[tokio::test]
async fn a_client_that_logs_in_gets_at_once_what_waits_for_one_without_a_connection() {
    let (harness, mut romeo, mut phone, mut laptop) = phone_without_connection_and_laptop().await;
    counts(&mut romeo, 4..5).await;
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
async fn no_client_gets_a_message_again_when_a_session_without_a_connection_ends() {
    for is_acknowledged in [false, true] {
        let (harness, _romeo, phone, mut laptop) = phone_without_connection_and_laptop().await;
        if is_acknowledged {
            laptop.acknowledges();
        }
        phone.drop_connection().await;
        assert_eq!(all_messages(&harness, &mut laptop).await, [""; 0], "{is_acknowledged}");
    }
}

// The ended-session story fails across nodes: see "Known defects" in crates/dev/sim/README.md.
testkit::across_nodes![new_messages_come_after_a_thousand_stored_ones];
