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

/// Sends `COUNT` stanzas back to back, none of which may be throttled. Returns how many bounced and how many the recipient received.
async fn send_bulk(
    server: &RoomHarness,
    sender: &mut Client,
    recipient: &mut Client,
    stanza: fn(usize) -> String,
) -> (usize, usize) {
    let mut received = 0;
    for number in 0..COUNT {
        sender.sends_without_waiting(&stanza(number)).await;
        assert!(!sender.session.is_throttled(), "{}", stanza(number));
        sender.session.stanzas_handled().await;
        server.harness.settled().await;
        received += iter::from_fn(|| recipient.next_stanza()).count();
        recipient.acknowledges();
    }
    let responses = iter::from_fn(|| sender.next_stanza());
    (
        responses
            .filter_map(|response| StanzaError::from_stanza(&response))
            .count(),
        received,
    )
}

#[tokio::test]
async fn owner_can_send_directed_stanzas_in_bulk() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    limit_rate(&server);
    for stanza in [query, private_message, invitation] {
        assert_eq!(
            send_bulk(&server, &mut crone, &mut wicca, stanza).await,
            (0, COUNT),
            "{}",
            stanza(0)
        );
        hag.receives_nothing();
    }
    assert_eq!(send_bulk(&server, &mut crone, &mut wicca, membership).await, (0, 0));
}

#[tokio::test]
async fn participant_can_query_in_bulk_and_message_in_bulk_if_trusted() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    limit_rate(&server);
    assert_eq!(send_bulk(&server, &mut hag, &mut wicca, query).await, (0, COUNT));
    server.harness.router.trust_policy().set_settings(TrustSettings {
        senders: vec![jid("hag66@localhost")],
        ..TrustSettings::default()
    });
    assert_eq!(
        send_bulk(&server, &mut hag, &mut wicca, private_message).await,
        (0, COUNT)
    );
}

/// Lowers the per-user rate limit so that the tests exceed it even on a slow machine.
fn limit_rate(server: &RoomHarness) {
    let settings = muc::Settings {
        user_rate: 3,
        ..muc::Settings::default()
    };
    server.settings.store(settings.into());
}

testkit::across_nodes![owner_can_send_directed_stanzas_in_bulk,];
