//! Private messages between occupants (XEP-0045 §7.5).

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::collections::BTreeSet;

use protocol::Condition;
use storage::StrangerPolicy;
use testkit::{test_rooms::RoomHarness, test_router::Client};

use crate::support::{FIRST, HAG, SECOND, THIRD, WICCA, change_lists, configure, coven, send_expecting_error};

fn chat(to: &str) -> String {
    format!("<message type='chat' id='p' to='{to}'><body>I'll give thee a wind.</body></message>")
}

fn received(to: &str) -> String {
    format!(
        "<message type='chat' id='p' from='{SECOND}' to='{to}'><body>I'll give thee a wind.</body>\
         <x xmlns='http://jabber.org/protocol/muc#user'/><occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/></message>"
    )
}

#[tokio::test]
async fn private_message_reaches_all_sessions_of_recipient() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let tablet = "hag66@localhost/tablet";
    let mut second = server.occupant(tablet, THIRD).await;
    crone.skips();
    wicca.skips();
    hag.skips();
    wicca.sends(&chat(THIRD)).await;
    hag.receives(&received(HAG));
    second.receives(&received(tablet));
    crone.receives_nothing();
    wicca.receives_nothing();
}

#[tokio::test]
async fn private_message_requires_two_occupants_and_valid_type() {
    let (server, _crone, mut wicca, _hag) = coven().await;
    let nobody = chat(&format!("{}/nobody", crate::support::ROOM));
    assert_eq!(send_expecting_error(&mut wicca, &nobody).await, Condition::ItemNotFound);
    let public = chat(THIRD).replace("'chat'", "'groupchat'");
    assert_eq!(send_expecting_error(&mut wicca, &public).await, Condition::BadRequest);
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(
        send_expecting_error(&mut guest, &chat(THIRD)).await,
        Condition::NotAcceptable
    );
}

#[tokio::test]
async fn block_applies_only_if_recipient_sees_real_jids() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    for client in [&mut crone, &mut wicca] {
        client
            .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='hag66@localhost'/></block></iq>")
            .await;
        client.skips();
    }
    hag.skips();
    hag.sends(&chat(FIRST)).await;
    crone.receives_nothing();
    // A participant cannot see the sender's real JID, and blocking must not reveal it.
    hag.sends(&chat(SECOND)).await;
    assert!(wicca.next_stanza().is_some());
    hag.receives_nothing();
}

#[tokio::test]
async fn room_can_restrict_private_messages() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("muc#roomconfig_allowpm", "moderators")]))
        .await;
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut wicca, &chat(THIRD)).await,
        Condition::Forbidden
    );

    let fields = [
        ("muc#roomconfig_allowpm", "anyone"),
        ("allow_private_messages_from_visitors", "moderators"),
    ];
    crone.sends(&configure(&fields)).await;
    crone
        .sends(&change_lists("<item nick='secondwitch' role='visitor'/>"))
        .await;
    crone.skips();
    wicca.skips();
    hag.skips();
    assert_eq!(
        send_expecting_error(&mut wicca, &chat(THIRD)).await,
        Condition::Forbidden
    );
    wicca.sends(&chat(FIRST)).await;
    crone.receives(&received(crate::support::CRONE));
    hag.receives_nothing();
}

#[tokio::test]
async fn stranger_policy_rejection_is_bounced_to_sender() {
    for policy in [StrangerPolicy::Hold, StrangerPolicy::Reject] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        let mut tablet = server.occupant("hag66@localhost/tablet", THIRD).await;
        let router = &server.harness.router;
        let id = hag.session.account.id;
        let policies = router.storage().stranger_policies();
        policies.set_for_account(id, Some(policy)).await.unwrap();
        router.accounts().reload_profile("hag66@localhost");
        for client in [&mut crone, &mut wicca, &mut hag, &mut tablet] {
            client.skips();
        }
        wicca.sends(&chat(THIRD)).await;
        wicca.receives(&format!(
            "<message type='error' id='p' from='{THIRD}' to='{WICCA}'><error type='cancel' by='coven@conference.localhost'>\
             <policy-violation xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
             <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas' xml:lang='en'>*</text></error></message>"
        ));
        for client in [&mut crone, &mut wicca, &mut hag, &mut tablet] {
            client.receives_nothing();
        }
        // Both are still in the room, and messages are accepted once the recipient has written first.
        hag.sends(&chat(SECOND)).await;
        wicca.sends(&chat(THIRD)).await;
        hag.receives(&received(HAG));
    }
}

/// Returns the number of messages in the client's personal archive.
async fn archived(client: &mut Client) -> usize {
    client.skips();
    client
        .sends("<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>")
        .await;
    let responses = std::iter::from_fn(|| client.next_stanza());
    responses
        .filter(|response| response.has("result", "urn:xmpp:mam:2"))
        .count()
}

#[tokio::test]
async fn private_message_to_several_sessions_is_archived_once() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    let mut tablet = server.occupant("hag66@localhost/tablet", THIRD).await;
    // Sending an identical message again must not be treated as a duplicate.
    for count in 1..=2 {
        hag.skips();
        tablet.skips();
        wicca.sends(&chat(THIRD)).await;
        assert!(hag.next_stanza().is_some() && tablet.next_stanza().is_some());
        assert_eq!(hag.stanza_id().unwrap(), tablet.stanza_id().unwrap());
        assert_eq!((archived(&mut hag).await, archived(&mut wicca).await), (count, count));
    }
}

#[tokio::test]
async fn copies_from_remote_room_are_deduplicated() {
    let marked = "><body>hi</body><x xmlns='http://jabber.org/protocol/muc#user'/>";
    // Older rooms and gateways do not mark their messages.
    for rest in [marked, " id='1'><body>hi</body>"] {
        for online in [&[][..], &["desk"], &["phone", "desk"]] {
            let server = RoomHarness::open().await;
            server.harness.account("ann@localhost").await;
            let mut devices = Vec::new();
            for resource in online {
                devices.push(server.online(&format!("ann@localhost/{resource}")).await);
            }
            devices.iter_mut().for_each(Client::skips);
            for resource in ["phone", "desk"] {
                let header = format!("type='chat' from='hall@muc.far.example/ben' to='ann@localhost/{resource}'");
                server
                    .harness
                    .inject(&format!("<message {header}{rest}</message>"))
                    .await;
            }
            let mut ids = BTreeSet::new();
            for device in &mut devices {
                assert!(device.next_stanza().is_some(), "{online:?}");
                ids.insert(device.stanza_id().unwrap());
                device.receives_nothing();
            }
            assert!(ids.len() <= 1, "{online:?}");
            let mut third = server.harness.client("ann@localhost/third").await.waiting_for_tasks();
            third.sends("<presence/>").await;
            let waiting =
                std::iter::from_fn(|| third.next_stanza()).filter(|stanza| stanza.has("body", "jabber:client"));
            assert_eq!(waiting.count(), usize::from(online.is_empty()), "{online:?}");
            assert_eq!(archived(&mut third).await, 1, "{online:?} {rest}");
        }
    }
}

#[tokio::test]
async fn quota_rejection_is_bounced_to_sender() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let mut settings = (**server.harness.settings.load()).clone();
    settings.offline.max_messages = 0;
    server.harness.settings.store(settings.into());
    assert_eq!(
        send_expecting_error(&mut wicca, &chat(THIRD)).await,
        Condition::ResourceConstraint
    );
    // The bounce must not remove any occupant.
    crone.receives_nothing();
}

#[tokio::test]
async fn private_message_trace_records_forwarding() {
    let (server, _crone, mut wicca, _hag) = coven().await;
    wicca.sends(&chat(THIRD)).await;
    let ways = testkit::traces::trace_summaries(&server.harness.router, WICCA, crate::support::ROOM).await;
    assert!(ways.iter().any(|way| way.ends_with(" passed-on-by-room")), "{ways:?}");
}

testkit::across_nodes![
    private_message_reaches_all_sessions_of_recipient,
    private_message_requires_two_occupants_and_valid_type,
    block_applies_only_if_recipient_sees_real_jids,
    room_can_restrict_private_messages,
    private_message_to_several_sessions_is_archived_once,
    quota_rejection_is_bounced_to_sender,
];
