//! Legitimate bulk traffic, such as a conference focus messaging every occupant or a client querying everyone in a
//! large room.

use std::iter;

use protocol::StanzaError;
use router::TrustSettings;
use testkit::{
    test_rooms::RoomHarness,
    test_router::{Client, jid},
};

use crate::support::{ROOM, SECOND, change_lists, coven};

const COUNT: usize = 300;

fn query(_: usize) -> String {
    format!("<iq type='get' id='v' to='{SECOND}'><query xmlns='jabber:iq:version'/></iq>")
}

fn private_message(number: usize) -> String {
    format!("<message type='chat' to='{SECOND}'><body>{number}</body></message>")
}

fn invitation(_: usize) -> String {
    format!(
        "<message to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <invite to='wiccarocks@localhost'/></x></message>"
    )
}

fn membership(number: usize) -> String {
    change_lists(&format!("<item affiliation='member' jid='guest{number}@localhost'/>"))
}

/// Sends `COUNT` stanzas back to back. Returns how many bounced and how many the recipient received.
async fn counts(sender: &mut Client, recipient: &mut Client, stanza: fn(usize) -> String) -> (usize, usize) {
    let mut received = 0;
    for number in 0..COUNT {
        sender.sends(&stanza(number)).await;
        received += iter::from_fn(|| recipient.next_stanza()).count();
        recipient.acknowledges();
    }
    let answers = iter::from_fn(|| sender.next_stanza());
    (answers.filter_map(|answer| StanzaError::of(&answer)).count(), received)
}

#[tokio::test]
async fn an_owner_writes_to_hundreds_at_once_and_each_stanza_reaches_one_occupant() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    limit_rate(&server);
    for stanza in [query, private_message, invitation] {
        assert_eq!(
            counts(&mut crone, &mut wicca, stanza).await,
            (0, COUNT),
            "{}",
            stanza(0)
        );
        hag.receives_nothing();
    }
    assert_eq!(counts(&mut crone, &mut wicca, membership).await, (0, 0));
}

#[tokio::test]
async fn a_participant_asks_hundreds_at_once_but_writes_to_them_only_if_trusted() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    limit_rate(&server);
    assert_eq!(counts(&mut hag, &mut wicca, query).await, (0, COUNT));
    assert_ne!(counts(&mut hag, &mut wicca, private_message).await.0, 0);
    server.harness.router.trust_policy().set_trust(TrustSettings {
        senders: vec![jid("hag66@localhost")],
        ..TrustSettings::default()
    });
    assert_eq!(counts(&mut hag, &mut wicca, private_message).await, (0, COUNT));
}

/// Lowers the per-user rate limit so that the tests exceed it even on a slow machine.
fn limit_rate(server: &RoomHarness) {
    let settings = muc::Settings {
        user_rate: 3,
        ..muc::Settings::default()
    };
    server.settings.store(settings.into());
}

testkit::across_nodes![an_owner_writes_to_hundreds_at_once_and_each_stanza_reaches_one_occupant,];
