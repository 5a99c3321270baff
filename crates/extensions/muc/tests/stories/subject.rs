//! The room subject (XEP-0045 §7.2.15, §8.1).

use muc::Settings;
use protocol::Condition;
use testkit::test_rooms::{RoomHarness, join};

use crate::support::{CRONE, FIRST, ROOM, THIRD, WICCA, configure, coven, groupchat, next_error_condition, says};

/// A message with a body or thread is an ordinary message, even if it also has a subject.
#[tokio::test]
async fn subject_changes_only_without_body_or_thread() {
    for (inside, changes) in [
        ("<subject>Fire Burn</subject>", true),
        ("<subject/>", true),
        ("<subject>a</subject><subject xml:lang='de'>b</subject>", true),
        ("<subject/><encrypted xmlns='urn:example'/>", true),
        ("<subject>a</subject><body>b</body>", false),
        ("<subject>a</subject><thread>b</thread>", false),
        ("<subject>a</subject><body>b</body><thread>c</thread>", false),
    ] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        says(&mut hag, inside).await;
        match changes {
            true => assert_eq!(next_error_condition(&mut hag), Condition::Forbidden, "{inside}"),
            false => wicca.receives(&groupchat(THIRD, WICCA, inside)),
        }
        wicca.receives_nothing();
        says(&mut crone, inside).await;
        wicca.receives(&groupchat(FIRST, WICCA, inside));

        let mut guest = server.online("guest@localhost/a").await;
        guest.sends(&join(&format!("{ROOM}/guest"))).await;
        let mut last = None;
        while let Some(stanza) = guest.next_stanza() {
            last = Some(stanza);
        }
        let last = last.expect("there is always a subject");
        let is_set = last.from.as_ref().is_some_and(|from| from.as_str() == FIRST);
        assert!(
            last.has("subject", "jabber:client") && !last.has("body", "jabber:client"),
            "{inside}"
        );
        assert!(!last.has("stanza-id", "urn:xmpp:sid:0"), "{inside}");
        assert_eq!(is_set, changes, "{inside}: {}", last.to_xml());
    }
}

#[tokio::test]
async fn participants_can_change_subject_if_enabled() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_changesubject", "1")])).await;
    wicca.skips();
    says(&mut hag, "<subject>Spells</subject>").await;
    wicca.receives(&groupchat(THIRD, WICCA, "<subject>Spells</subject>"));
}

/// The node may crash between logging the message and storing the subject.
#[tokio::test]
async fn latest_subject_survives_crash() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    says(&mut crone, "<subject>Spells</subject>").await;
    let router = &server.harness.router;
    let rooms = router.storage().rooms();
    let host = router.hosts().id("localhost");
    let before = rooms.find(host.expect("host exists"), "coven").await;
    let before = before.expect("query succeeds").expect("the room is stored");
    says(&mut crone, "<subject>Potions</subject>").await;
    let stored = rooms
        .set_subject(before.id, &before.subject.expect("the room has a subject"))
        .await;
    stored.expect("query succeeds");
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;

    let mut crone = server.online(CRONE).await;
    crone.sends(&join(FIRST)).await;
    let received: String = std::iter::from_fn(|| crone.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(
        received.contains("Potions") && !received.contains("Spells"),
        "{received}"
    );
}

/// The room keeps the whole message in memory.
#[tokio::test]
async fn oversized_subject_is_rejected() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let long = "x".repeat(20_000);
    for inside in [
        format!("<subject>{long}</subject>"),
        format!("<subject/><x xmlns='urn:x'>{long}</x>"),
    ] {
        says(&mut crone, &inside).await;
        assert_eq!(next_error_condition(&mut crone), Condition::NotAcceptable);
        wicca.receives_nothing();
    }
}

testkit::across_nodes![
    subject_changes_only_without_body_or_thread,
    participants_can_change_subject_if_enabled,
    oversized_subject_is_rejected,
];
