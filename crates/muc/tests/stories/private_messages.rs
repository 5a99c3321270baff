//! Private messages between occupants (XEP-0045 §7.5).

#![allow(clippy::unwrap_used, reason = "a failed step ends the test")]

use protocol::Condition;
use storage::StrangerPolicy;

use crate::support::{FIRST, HAG, SECOND, THIRD, WICCA, change_lists, configure, coven, refused};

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
async fn a_private_message_reaches_all_devices_of_one_occupant() {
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
async fn private_messages_need_two_occupants_and_the_right_type() {
    let (server, _crone, mut wicca, _hag) = coven().await;
    let nobody = chat(&format!("{}/nobody", crate::support::ROOM));
    assert_eq!(refused(&mut wicca, &nobody).await, Condition::ItemNotFound);
    let public = chat(THIRD).replace("'chat'", "'groupchat'");
    assert_eq!(refused(&mut wicca, &public).await, Condition::BadRequest);
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(refused(&mut guest, &chat(THIRD)).await, Condition::NotAcceptable);
}

#[tokio::test]
async fn a_blocked_user_cannot_write_to_those_who_see_the_address() {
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
    // To a participant, the address is unknown. Blocking must not reveal it.
    hag.sends(&chat(SECOND)).await;
    assert!(wicca.next_stanza().is_some());
    hag.receives_nothing();
}

#[tokio::test]
async fn a_room_limits_who_may_write_privately() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("muc#roomconfig_allowpm", "moderators")]))
        .await;
    wicca.skips();
    assert_eq!(refused(&mut wicca, &chat(THIRD)).await, Condition::Forbidden);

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
    assert_eq!(refused(&mut wicca, &chat(THIRD)).await, Condition::Forbidden);
    wicca.sends(&chat(FIRST)).await;
    crone.receives(&received(crate::support::CRONE));
    hag.receives_nothing();
}

#[tokio::test]
async fn the_sender_learns_that_a_policy_has_refused_a_private_message() {
    for policy in [StrangerPolicy::Hold, StrangerPolicy::Refuse] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        let mut tablet = server.occupant("hag66@localhost/tablet", THIRD).await;
        let (router, id) = (&server.harness.router, hag.session.account.id);
        let policies = router.storage().stranger_policies();
        policies.set_for_account(id, Some(policy)).await.unwrap();
        router.reload_profile("hag66@localhost");
        for client in [&mut crone, &mut wicca, &mut hag, &mut tablet] {
            client.skips();
        }
        wicca.sends(&chat(THIRD)).await;
        wicca.receives(&format!(
            "<message type='error' id='p' from='{THIRD}' to='{WICCA}'><error type='cancel'>\
             <policy-violation xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
             <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas' xml:lang='en'>*</text></error></message>"
        ));
        for client in [&mut crone, &mut wicca, &mut hag, &mut tablet] {
            client.receives_nothing();
        }
        // Both are still in the room, and an answer is welcome.
        hag.sends(&chat(SECOND)).await;
        wicca.sends(&chat(THIRD)).await;
        hag.receives(&received(HAG));
    }
}
