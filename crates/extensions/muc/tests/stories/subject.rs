//! The room subject (XEP-0045 §7.2.15, §8.1).

use muc::Settings;
use protocol::{Condition, ns};
use storage::{LogDirection, LogId, RoomId, StoredMessage};
use testkit::test_rooms::{RoomHarness, join};

use crate::{
    cluster::support::{Coven, join_on_node},
    corrections::{last_stanza_id, moderate, retraction},
    support::{CRONE, FIRST, ROOM, THIRD, WICCA, configure, coven, groupchat, next_error_condition, received, says},
};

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

/// Returns the room's disco#info and everything that a newcomer receives on joining.
async fn newcomer_sees(server: &RoomHarness) -> String {
    let mut guest = server.online("guest@localhost/a").await;
    let info = format!(
        "<iq type='get' id='i' to='{ROOM}'><query xmlns='{}'/></iq>",
        ns::DISCO_INFO
    );
    guest.sends(&info).await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    let seen = received(&mut guest);
    guest.leaves().await;
    seen
}

/// Returns the room's ID, and the stored subject that the REST API and backups read.
async fn stored_subject(server: &RoomHarness) -> (RoomId, String) {
    let router = &server.harness.router;
    let host = router.hosts().id("localhost").expect("host exists");
    let room = router.storage().rooms().find(host, "coven").await;
    let room = room.expect("query succeeds").expect("the room is stored");
    let subject = String::from_utf8(room.subject.unwrap_or_default());
    (room.id, subject.expect("XML is UTF-8"))
}

#[tokio::test]
async fn retracting_the_current_subject_clears_it() {
    for is_moderated in [true, false] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        crone.sends(&configure(&[("muc#roomconfig_changesubject", "1")])).await;
        let mut changes = Vec::new();
        for subject in ["Potions", "Spells", "Potions"] {
            says(&mut hag, &format!("<subject>{subject}</subject>")).await;
            changes.push(last_stanza_id(&mut wicca));
        }

        for (id, is_current) in [(&changes[0], false), (&changes[2], true)] {
            match is_moderated {
                true => crone.sends(&moderate(id)).await,
                false => says(&mut hag, &format!("{}/>", retraction(id))).await,
            }
            let live = received(&mut wicca);
            assert_eq!(live.contains("<subject/>"), is_current, "{live}");
            for kept in [newcomer_sees(&server).await, stored_subject(&server).await.1] {
                assert_eq!(kept.contains("Potions"), !is_current, "{kept}");
                assert!(!kept.contains("Spells"), "{kept}");
            }
        }
    }
}

#[tokio::test]
async fn moderated_subject_stays_cleared_when_the_room_moves() {
    let Coven {
        cluster,
        mut alice,
        bob: _bob,
        ..
    } = Coven::open().await;
    for subject in ["Spells", "Potions"] {
        says(&mut alice, &format!("<subject>{subject}</subject>")).await;
        cluster.settle().await;
    }
    let id = last_stanza_id(&mut alice);
    alice.sends(&moderate(&id)).await;
    cluster.settle().await;
    cluster.kill(1).await;
    cluster.settle().await;

    let seen = received(&mut join_on_node(&cluster, 2, "dave").await);
    assert!(seen.contains("<subject/>"), "{seen}");
    assert!(!seen.contains("Potions") && !seen.contains("Spells"), "{seen}");
}

/// The import gives the subject a different ID from the archived message that set it.
#[tokio::test]
async fn moderating_an_imported_subject_clears_it() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;

    let storage = server.harness.router.storage();
    let (room, _) = stored_subject(&server).await;
    let id = LogId::first_at(storage::earlier(storage.now(), storage::days(1)));
    let change = |rest: &str| {
        format!(
            "<message xmlns='jabber:client' type='groupchat' from='{THIRD}'><subject>Potions</subject>{rest}</message>"
        )
    };
    let row = StoredMessage {
        owner: room.into(),
        id,
        peer: ROOM.to_owned(),
        peer_resource: String::new(),
        direction: LogDirection::Received,
        stanza: change("").into_bytes().into(),
        is_archived: true,
        is_delivered: true,
        expires_at: None,
        stranger_origin: None,
    };
    storage.log().add_backdated(vec![row]).await.expect("query succeeds");
    let later = LogId::from_raw(id.raw() + 3);
    let subject = change(&format!("<stanza-id xmlns='urn:xmpp:sid:0' id='{later}' by='{ROOM}'/>"));
    let stored = storage.rooms().set_subject(room, subject.as_bytes()).await;
    stored.expect("query succeeds");
    assert!(newcomer_sees(&server).await.contains("Potions"));

    let mut crone = server.occupant(CRONE, FIRST).await;
    crone.sends(&moderate(&id.to_string())).await;
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;
    let seen = newcomer_sees(&server).await;
    assert!(seen.contains("<subject/>") && !seen.contains("Potions"), "{seen}");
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
    retracting_the_current_subject_clears_it,
    oversized_subject_is_rejected,
];
