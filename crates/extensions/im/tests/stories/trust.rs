//! Sender trust levels: trusted, contact or stranger.

use std::{sync::Arc, time::Duration};

use protocol::Stanza;
use router::{IqSenders, Trust, TrustSettings, UNGUESSABLE_RESOURCE_FLAG};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::{RoomHarness, join},
    test_router::{Harness, jid},
};

use crate::offline::{JULIET, says};

const ROSALINE: &str = "rosaline@elsewhere.example";
const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

/// Returns the sender's trust level from Juliet's point of view.
async fn trust(harness: &Harness, sender: &str) -> Trust {
    let juliet = harness.account("juliet@localhost").await;
    juliet
        .profile(harness.router.storage())
        .await
        .expect("profile should load");
    harness.router.trust_policy().trust(&juliet, &jid(sender))
}

#[tokio::test]
async fn only_deliberate_user_actions_create_contacts() {
    let message = |kind: &str, inside: &str| format!("<message type='{kind}' to='TO'>{inside}</message>");
    let omemo = |inside: &str| format!("<encrypted xmlns='eu.siacs.conversations.axolotl'>{inside}</encrypted>");
    let subscribe = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><subscribe node='n'/></pubsub>";
    let harness = Harness::open().await;
    let _others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online(JULIET).await;
    let cases = [
        (message("chat", "<body>hi</body>"), true),
        (message("chat", &omemo("<header/><payload>x</payload>")), true),
        (
            message("chat", "<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>"),
            true,
        ),
        (join("TO/juliet"), true),
        ("<presence type='subscribe' to='TO'/>".to_owned(), true),
        ("<presence type='subscribed' to='TO'/>".to_owned(), true),
        (String::new(), false),
        ("<presence type='unsubscribed' to='TO'/>".to_owned(), false),
        (message("error", "<body>hi</body>"), false),
        (message("chat", "<received xmlns='urn:xmpp:receipts' id='1'/>"), false),
        (
            message("chat", "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>"),
            false,
        ),
        (
            message("chat", "<active xmlns='http://jabber.org/protocol/chatstates'/>"),
            false,
        ),
        (
            message("chat", "<ringing xmlns='urn:xmpp:jingle-message:0' id='1'/>"),
            false,
        ),
        (message("chat", &omemo("<header/>")), false),
        ("<iq type='result' id='1' to='TO/x'/>".to_owned(), false),
        (format!("<iq type='set' id='1' to='TO'>{subscribe}</iq>"), false),
    ];
    for (number, (xml, is_contact)) in cases.into_iter().enumerate() {
        let other = format!("n{number}@elsewhere.example");
        let request = format!("<presence type='subscribe' from='{other}' to='juliet@localhost'/>");
        harness.inject(&request).await;
        if !xml.is_empty() {
            juliet.sends(&xml.replace("TO", &other)).await;
        }
        let expected = if is_contact {
            Trust::Contact
        } else {
            Trust::RemoteStranger
        };
        assert_eq!(trust(&harness, &format!("{other}/any")).await, expected, "{xml}");
    }
    let at_service = format!("<iq type='set' id='1' to='news.example'>{subscribe}</iq>");
    juliet.sends(&at_service).await;
    assert_eq!(trust(&harness, "news.example").await, Trust::Contact);
}

#[tokio::test]
async fn correspondents_persist_without_cache_or_archive() {
    let mut settings = im::Settings::default();
    settings.archive.is_enabled = false;
    let harness = Harness::with_settings(settings).await;
    let _others = FakeRemoteServers::attach(&harness.router);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    for to in ["romeo@localhost", "juliet@localhost", "localhost", ROSALINE] {
        says(&mut juliet, to, "hi").await;
    }
    let account = juliet.session.account.id;
    juliet.leaves().await;
    let stored = async || {
        harness
            .router
            .storage()
            .correspondents()
            .list(account)
            .await
            .expect("correspondents should load")
    };
    while stored().await.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(
        stored().await,
        [ROSALINE],
        "existing contacts should not be stored as correspondents"
    );
    harness.router.accounts().invalidate_account(&jid("juliet@localhost"));
    assert_eq!(trust(&harness, ROSALINE).await, Trust::Contact);
}

#[tokio::test]
async fn server_components_and_configured_senders_are_trusted() {
    let harness = Harness::open().await;
    let services = harness.router.services();
    let _gateway = services.register("irc.localhost", Arc::new(FakeRemoteServers::default()));
    let _guest = harness.guest("guest@localhost/x").await;
    harness.router.trust_policy().set_settings(TrustSettings {
        senders: ["bot@localhost", "partner.example"].map(jid).to_vec(),
        ..TrustSettings::default()
    });
    for (sender, expected, origin) in [
        ("juliet@localhost/other", Trust::Trusted, "juliet@localhost"),
        ("localhost", Trust::Trusted, "localhost"),
        ("anybody@irc.localhost", Trust::Trusted, "irc.localhost"),
        ("bot@localhost/x", Trust::Trusted, "bot@localhost"),
        ("anybody@partner.example", Trust::Trusted, "partner.example"),
        ("room@rooms.partner.example", Trust::RemoteStranger, "partner.example"),
        ("romeo@example.net/x", Trust::LocalStranger, "romeo@example.net"),
        ("guest@localhost/x", Trust::RemoteStranger, "localhost"),
    ] {
        let found = trust(&harness, sender).await;
        assert_eq!(
            (found, harness.router.trust_policy().origin(&jid(sender))),
            (expected, origin),
            "{sender}"
        );
    }
}

#[tokio::test]
async fn stranger_gains_no_trust_via_local_service() {
    let rooms = RoomHarness::open().await;
    let harness = &rooms.harness;
    let ball = "ball@conference.localhost";
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = rooms.occupant(JULIET, &format!("{ball}/juliet")).await;
    says(&mut juliet, &format!("{ball}/nurse"), "hi").await;
    let invitation = |from: &str| format!("<x xmlns='{MUC_USER}'><invite from='{from}'/></x>");
    let text = || "<body>hi</body>".to_owned();
    for (kind, from, inside, expected) in [
        ("normal", ball, invitation(ROSALINE), Trust::RemoteStranger),
        ("normal", ball, invitation("paris@localhost"), Trust::LocalStranger),
        (
            "normal",
            "other@conference.localhost",
            invitation("romeo@localhost"),
            Trust::Contact,
        ),
        ("normal", "other@conference.localhost", text(), Trust::LocalStranger),
        ("normal", ROSALINE, invitation("romeo@localhost"), Trust::RemoteStranger),
        (
            "normal",
            &format!("{ball}/tybalt"),
            invitation("romeo@localhost"),
            Trust::LocalStranger,
        ),
        ("chat", &format!("{ball}/tybalt"), text(), Trust::LocalStranger),
        ("chat", &format!("{ball}/nurse"), text(), Trust::Contact),
        ("groupchat", &format!("{ball}/tybalt"), text(), Trust::Contact),
        ("normal", "pubsub.localhost", text(), Trust::LocalStranger),
    ] {
        let xml = format!("<message type='{kind}' from='{from}'>{inside}</message>");
        let message = Stanza::parse(xml.as_bytes()).expect("stanza should be valid");
        let sender = harness
            .router
            .trust_policy()
            .effective_sender(&juliet.session.account, &message);
        assert_eq!(sender.trust, expected, "{xml}");
    }
}

#[tokio::test]
async fn iq_senders_property_controls_who_can_query_client() {
    let harness = Harness::open().await;
    let _others = FakeRemoteServers::attach(&harness.router);
    let mut balcony = harness.online(JULIET).await;
    let mut random = harness.online("juliet@localhost/random").await;
    random.session.set_flag(UNGUESSABLE_RESOURCE_FLAG);
    says(&mut random, ROSALINE, "hi").await;
    balcony.sends("<presence to='shown@elsewhere.example'/>").await;
    // The last column lists the policies that deliver the IQ: `c` (contacts), `u` (usual) and `e` (everybody).
    for (from, resource, expected) in [
        ("localhost", "balcony", "cue"),
        (ROSALINE, "balcony", "cue"),
        ("paris@localhost/x", "balcony", "ue"),
        ("shown@elsewhere.example/x", "balcony", "ue"),
        ("tybalt@elsewhere.example/x", "random", "ue"),
        ("tybalt@elsewhere.example/x", "balcony", "e"),
        ("paris@example.net/x", "balcony", "e"),
    ] {
        let client = if resource == "random" {
            &mut random
        } else {
            &mut balcony
        };
        let mut found = String::new();
        for (ch, iq_senders) in [
            ('c', IqSenders::Contacts),
            ('u', IqSenders::Known),
            ('e', IqSenders::Everyone),
        ] {
            let senders = Vec::new();
            harness.router.trust_policy().set_settings(TrustSettings {
                senders,
                iq_senders,
                ..TrustSettings::default()
            });
            client.skips();
            let head = format!("type='get' id='q' from='{from}' to='juliet@localhost/{resource}'");
            harness.inject(&format!("<iq {head}><query xmlns='urn:x'/></iq>")).await;
            found.extend(client.next_stanza().map(|_| ch));
        }
        assert_eq!(found, expected, "{from} to {resource}");
    }
}

#[tokio::test]
async fn iq_recipients_property_lets_guests_query_bot_or_host() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    let mut bot = harness.online("leader@localhost/bot").await;
    let mut juliet = harness.online(JULIET).await;
    for (open, expected) in [
        ("example.net", [false, false]),
        ("leader@localhost", [true, false]),
        ("localhost", [true, true]),
    ] {
        harness.router.trust_policy().set_settings(TrustSettings {
            iq_recipients: vec![jid(open)],
            ..TrustSettings::default()
        });
        for (client, is_delivered) in [&mut bot, &mut juliet].into_iter().zip(expected) {
            client.skips();
            let to = &client.session.jid;
            guest
                .sends(&format!("<iq type='get' id='q' to='{to}'><query xmlns='urn:x'/></iq>"))
                .await;
            assert_eq!(client.next_stanza().is_some(), is_delivered, "{open}");
        }
    }
}
