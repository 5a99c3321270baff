//! Retracting a message removes its corrections (XEP-0308), and leaves no fallback text behind.

use std::time::Duration;

use muc::Settings;
use protocol::{Condition, xep::stanza_id::StanzaId};
use storage::LogId;
use testkit::{
    Antispam,
    fake_remote_servers::FakeRemoteServers,
    test_cluster::ClusterHarness,
    test_rooms::{RoomHarness, join},
    test_router::{Client, jid},
};

use crate::{
    cluster::support::Coven,
    support::{CRONE, FIRST, HAG, ROOM, THIRD, configure, coven, received, says, send_expecting_error},
};

const SPAMMER: &str = "mallory@spam.example/a";
const SMALL_CACHE_BYTES: usize = 20_000;
const FALLBACK: &str = "<fallback xmlns='urn:xmpp:fallback:0' for='urn:xmpp:message-retract:1'/>\
                        <body>This person attempted to retract a message.</body>";

/// Drains the client's stanzas and returns the last stanza ID among them.
pub(crate) fn last_stanza_id(client: &mut Client) -> String {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    let ids = stanzas.filter_map(|stanza| StanzaId::find(&stanza, &jid(ROOM)));
    ids.last().expect("a message").id
}

pub(crate) fn moderate(id: &str) -> String {
    format!(
        "<iq type='set' id='m' to='{ROOM}'><moderate xmlns='urn:xmpp:message-moderate:1' id='{id}'>\
         <retract xmlns='urn:xmpp:message-retract:1'/></moderate></iq>"
    )
}

pub(crate) fn retraction(id: &str) -> String {
    format!("<retract xmlns='urn:xmpp:message-retract:1' id='{id}'")
}

fn message(id: &str, corrects: Option<&str>, body: &str) -> String {
    let replace = corrects.map(|id| format!("<replace xmlns='urn:xmpp:message-correct:0' id='{id}'/>"));
    let replace = replace.unwrap_or_default();
    format!("<message type='groupchat' id='{id}' to='{ROOM}'><body>{body}</body>{replace}</message>")
}

/// Sends a message and returns its stanza ID.
async fn write(client: &mut Client, id: &str, corrects: Option<&str>, body: &str) -> String {
    client.sends(&message(id, corrects, body)).await;
    last_stanza_id(client)
}

/// Returns the join history and the archive that a newcomer receives.
async fn newcomer_sees(server: &RoomHarness) -> [String; 2] {
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    let history = received(&mut guest);
    let query = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    guest.sends(&query).await;
    let archive = received(&mut guest);
    guest.leaves().await;
    [history, archive]
}

#[tokio::test]
async fn retracting_any_version_removes_all_of_them() {
    for is_cached in [true, false] {
        let settings = match is_cached {
            true => Settings::default(),
            false => Settings {
                history_bytes: 0,
                ..Settings::default()
            },
        };
        let server = RoomHarness::with_settings(settings).await;
        let mut crone = server.owner(CRONE, FIRST).await;
        let mut hag = server.occupant(HAG, THIRD).await;
        for (is_moderated, target) in [true, false].into_iter().flat_map(|by| [(by, 0), (by, 1), (by, 2)]) {
            // Every round reuses the IDs. The last correction names the previous one, as older clients do.
            let versions = [
                write(&mut hag, "a", None, "potions").await,
                write(&mut hag, "b", Some("a"), "cheap potions").await,
                write(&mut hag, "c", Some("b"), "free potions").await,
            ];
            crone.skips();
            match is_moderated {
                true => crone.sends(&moderate(&versions[target])).await,
                false => says(&mut hag, &format!("{}/>", retraction(&versions[target]))).await,
            }

            let case = format!("cached {is_cached}, moderated {is_moderated}, version {target}");
            let live = received(&mut crone);
            for version in [0, target, 2] {
                assert_eq!(
                    live.matches(&retraction(&versions[version])).count(),
                    1,
                    "{case}: {live}"
                );
            }
            for kept in newcomer_sees(&server).await {
                assert!(
                    kept.contains("<retracted") && !kept.contains("potions"),
                    "{case}: {kept}"
                );
            }
        }
    }
}

#[tokio::test]
async fn retraction_spares_other_authors_and_reused_ids() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    write(&mut hag, "1", None, "earlier").await;
    let spam = write(&mut hag, "1", None, "potions").await;
    write(&mut wicca, "2", Some("1"), "forged").await;
    write(&mut hag, "2", Some("1"), "free potions").await;
    write(&mut hag, "1", None, "later").await;
    write(&mut hag, "3", Some("1"), "amended").await;
    crone.sends(&moderate(&spam)).await;
    for kept in newcomer_sees(&server).await {
        assert!(!kept.contains("potions"), "{kept}");
        for body in ["earlier", "forged", "later", "amended"] {
            assert!(kept.contains(&format!("<body>{body}</body>")), "{body} in {kept}");
        }
    }
}

#[tokio::test]
async fn forged_correction_cannot_retract_another_users_message() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    write(&mut wicca, "1", None, "genuine").await;
    let forged = write(&mut hag, "2", Some("1"), "forged").await;
    says(&mut hag, &format!("{}/>", retraction(&forged))).await;
    for kept in newcomer_sees(&server).await {
        assert!(kept.contains("genuine") && !kept.contains("forged"), "{kept}");
    }
}

#[tokio::test]
async fn moderated_message_cannot_be_restored_by_a_correction() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    let spam = write(&mut hag, "1", None, "potions").await;
    crone.sends(&moderate(&spam)).await;
    hag.skips();
    let error = send_expecting_error(&mut hag, &message("2", Some("1"), "free potions")).await;
    assert_eq!(error, Condition::NotAcceptable);
}

#[tokio::test]
async fn invisible_message_with_the_same_id_does_not_shield_a_correction() {
    let bogus_retraction = format!("{}/>{FALLBACK}", retraction("unknown"));
    for content in ["<store xmlns='urn:xmpp:hints'/>", &bogus_retraction] {
        let (server, mut crone, _wicca, mut hag) = coven().await;
        let decoy = format!("<message type='groupchat' id='1' to='{ROOM}'>{content}</message>");
        let original = write(&mut hag, "1", None, "hello").await;
        hag.sends(&decoy).await;
        write(&mut hag, "2", Some("1"), "potions").await;
        crone.sends(&moderate(&original)).await;
        for kept in newcomer_sees(&server).await {
            assert!(!kept.contains("potions"), "{kept}");
        }

        hag.sends(&decoy).await;
        hag.skips();
        let error = send_expecting_error(&mut hag, &message("3", Some("1"), "free potions")).await;
        assert_eq!(error, Condition::NotAcceptable, "{content}");
    }
}

#[tokio::test]
async fn moderated_message_cannot_be_restored_through_its_origin_id() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    let spam = "<body>potions</body><origin-id xmlns='urn:xmpp:sid:0' id='origin'/>";
    says(&mut hag, spam).await;
    crone.sends(&moderate(&last_stanza_id(&mut hag))).await;
    hag.skips();
    let error = send_expecting_error(&mut hag, &message("2", Some("origin"), "free potions")).await;
    assert_eq!(error, Condition::NotAcceptable);
}

#[tokio::test]
async fn text_disguised_as_a_retraction_counts_against_the_history_limit() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#maxhistoryfetch", "2")])).await;
    let disguised = format!(
        "{}/><fallback xmlns='urn:xmpp:fallback:0' for='urn:xmpp:reply:0'/><body>potions</body>",
        retraction("unknown")
    );
    for _ in 0..4 {
        says(&mut hag, &disguised).await;
    }
    let [history, _] = newcomer_sees(&server).await;
    assert_eq!(history.matches("potions").count(), 2, "{history}");
}

#[tokio::test]
async fn cleanup_leaves_newcomers_the_conversation_and_no_fallback_text() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#maxhistoryfetch", "2")])).await;
    for body in ["too old", "thunder", "lightning"] {
        write(&mut wicca, body, None, body).await;
    }
    let spam = write(&mut hag, "1", None, "potions").await;
    crone.sends(&moderate(&spam)).await;
    let mistake = write(&mut hag, "2", None, "wrong window").await;
    says(&mut hag, &format!("{}/>{FALLBACK}", retraction(&mistake))).await;

    let live = received(&mut wicca);
    assert_eq!(
        live.matches("<body>").count(),
        3,
        "only the author's fallback is live: {live}"
    );
    let [history, archive] = newcomer_sees(&server).await;
    assert_eq!(history.matches("<body>").count(), 2, "{history}");
    assert!(
        history.contains("thunder") && history.contains("lightning"),
        "{history}"
    );
    assert_eq!(archive.matches("<body>").count(), 3, "{archive}");
}

/// Opens a room that [`SPAMMER`] has joined, and returns its owner's client.
async fn room_with_spammer() -> (RoomHarness, Client, FakeRemoteServers) {
    let settings = Settings {
        history_bytes: SMALL_CACHE_BYTES,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let remote = FakeRemoteServers::attach(&server.harness.router);
    let crone = server.owner(CRONE, FIRST).await;
    spammer_sends(&server, &join(&format!("{ROOM}/mallory"))).await;
    (server, crone, remote)
}

/// Puts the domain of [`SPAMMER`] on the server's blocklist.
async fn block_spammer(server: &RoomHarness) {
    let router = &server.harness.router;
    router
        .blocklist()
        .set_configured_domains(vec!["spam.example".to_owned()]);
    let refreshed = Antispam::from_router(router).blocklist.refresh(router).await;
    refreshed.expect("query succeeds");
    router.settled().await;
}

async fn spammer_sends(server: &RoomHarness, xml: &str) {
    let xml = xml.replacen(' ', &format!(" from='{SPAMMER}' "), 1);
    server.harness.inject(&xml).await;
    server.harness.settled().await;
}

/// Sends enough messages to push everything else out of the room's history cache.
async fn fill_history_cache(client: &mut Client) {
    for _ in 0..3 {
        says(client, &format!("<body>{}</body>", "x".repeat(SMALL_CACHE_BYTES / 2))).await;
    }
}

#[tokio::test]
async fn blocking_an_author_retracts_the_original_of_a_recent_correction() {
    for (is_old, is_cached) in [(true, true), (true, false), (false, true), (false, false)] {
        let (server, mut crone, _remote) = room_with_spammer().await;
        spammer_sends(&server, &message("0", None, "in good faith")).await;
        let harmless = last_stanza_id(&mut crone);
        spammer_sends(&server, &message("1", None, "potions")).await;
        let original = last_stanza_id(&mut crone);
        if !is_cached {
            fill_history_cache(&mut crone).await;
        }
        if is_old {
            let log = server.harness.router.storage().log();
            log.observe(LogId::first_at(log.next_id().timestamp() + Duration::from_secs(7_200)));
        }
        spammer_sends(&server, &message("2", Some("1"), "free potions")).await;
        let correction = last_stanza_id(&mut crone);
        block_spammer(&server).await;

        let case = format!("old {is_old}, cached {is_cached}");
        let live = received(&mut crone);
        for version in [original, correction] {
            assert_eq!(live.matches(&retraction(&version)).count(), 1, "{case}: {live}");
        }
        assert_eq!(live.contains(&retraction(&harmless)), is_cached && !is_old, "{case}");
        for kept in newcomer_sees(&server).await {
            assert!(!kept.contains("potions"), "{case}");
        }
    }
}

#[tokio::test]
async fn blocking_an_author_clears_their_recent_subject() {
    for is_cached in [true, false] {
        let (server, mut crone, _remote) = room_with_spammer().await;
        crone.sends(&configure(&[("muc#roomconfig_changesubject", "1")])).await;
        let change = format!("<message type='groupchat' to='{ROOM}'><subject>potions</subject></message>");
        spammer_sends(&server, &change).await;
        assert!(received(&mut crone).contains("potions"));
        if !is_cached {
            fill_history_cache(&mut crone).await;
        }
        block_spammer(&server).await;
        for kept in newcomer_sees(&server).await {
            assert!(!kept.contains("potions"), "cached {is_cached}");
        }
    }
}

#[tokio::test]
async fn gap_fill_omits_corrections_of_a_moderated_message() {
    async fn send(cluster: &ClusterHarness, client: &mut Client, stanza: &str) {
        client.sends(stanza).await;
        cluster.settle().await;
    }
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 3);
    send(&cluster, &mut bob, &message("1", None, "potions")).await;
    let spam = last_stanza_id(&mut alice);
    send(&cluster, &mut bob, &message("2", Some("1"), "free potions")).await;
    send(&cluster, &mut alice, &moderate(&spam)).await;
    cluster.drop_frames(1, 3);
    cluster.kill(1).await;
    cluster.settle().await;

    let missed = received(&mut carol);
    assert!(
        missed.contains(&retraction(&spam)) && !missed.contains("potions"),
        "{missed}"
    );
}

testkit::across_nodes![
    retraction_spares_other_authors_and_reused_ids,
    moderated_message_cannot_be_restored_by_a_correction,
    cleanup_leaves_newcomers_the_conversation_and_no_fallback_text,
];
