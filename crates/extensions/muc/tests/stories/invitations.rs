//! Mediated invitations (XEP-0045 §7.8.2).

use protocol::Condition;
use testkit::test_rooms::join;

use crate::support::{FIRST, HAG, ROOM, change_lists, configure, coven, join_error, present, send_expecting_error};

const HECATE: &str = "hecate@localhost/broom";

fn invite(to: &str) -> String {
    format!(
        "<message id='i' to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'><invite to='{to}'>\
         <reason>This is the place for all good witches!</reason></invite></x></message>"
    )
}

fn invited(to: &str, from: &str, password: &str) -> String {
    let (more, attribute) = match password {
        "" => Default::default(),
        _ => (
            format!("<password>{password}</password>"),
            format!("password='{password}'"),
        ),
    };
    format!(
        "<message id='i' from='{ROOM}' to='{to}'><x xmlns='http://jabber.org/protocol/muc#user'><invite from='{from}'>\
         <reason>This is the place for all good witches!</reason></invite>{more}</x>\
         <x xmlns='jabber:x:conference' jid='{ROOM}' reason='*' {attribute}/></message>"
    )
}

#[tokio::test]
async fn invitation_includes_password_and_can_be_declined() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let fields = [
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret", "cauldronburn"),
    ];
    crone.sends(&configure(&fields)).await;
    let mut hecate = server.online(HECATE).await;
    crone.skips();
    wicca.skips();
    hag.skips();
    hag.sends(&invite("hecate@localhost")).await;
    hecate.receives(&invited("hecate@localhost", "hag66@localhost", "cauldronburn"));
    hecate
        .sends(&format!(
            "<message id='d' to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'>\
             <decline to='hag66@localhost'><reason>Too busy</reason></decline></x></message>"
        ))
        .await;
    hag.receives(&format!(
        "<message id='d' from='{ROOM}' to='{HAG}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <decline from='hecate@localhost'><reason>Too busy</reason></decline></x></message>"
    ));
    crone.receives_nothing();
    wicca.receives_nothing();
}

#[tokio::test]
async fn inviter_must_be_occupant_and_invitee_must_exist() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(
        send_expecting_error(&mut guest, &invite("hecate@localhost")).await,
        Condition::NotAcceptable
    );
    assert_eq!(
        send_expecting_error(&mut hag, &invite("nobody@localhost")).await,
        Condition::ItemNotFound
    );
    let _hecate = server.online(HECATE).await;
    crone
        .sends(&change_lists("<item affiliation='outcast' jid='hecate@localhost'/>"))
        .await;
    assert_eq!(
        send_expecting_error(&mut hag, &invite("hecate@localhost")).await,
        Condition::NotAllowed
    );
}

#[tokio::test]
async fn members_may_invite_to_members_only_room_if_enabled() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let members =
        "<item affiliation='member' jid='hag66@localhost'/><item affiliation='member' jid='wiccarocks@localhost'/>";
    crone.sends(&change_lists(members)).await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    let mut hecate = server.online(HECATE).await;
    let nick = format!("{ROOM}/hecate");
    crone.skips();
    wicca.skips();
    hag.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &invite("hecate@localhost")).await,
        Condition::Forbidden
    );
    assert_eq!(join_error(&mut hecate, &nick).await, Condition::RegistrationRequired);

    crone.sends(&configure(&[("muc#roomconfig_allowinvites", "1")])).await;
    hag.sends(&invite("hecate@localhost")).await;
    hecate.receives(&invited("hecate@localhost", "hag66@localhost", ""));
    hecate.receives_nothing();
    hecate.sends(&join(&nick)).await;
    hecate.receives(&present(FIRST, HECATE, "affiliation='owner' role='moderator'", &[]));
}

#[tokio::test]
async fn invitation_is_queued_for_offline_user() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    server.harness.account("hecate@localhost").await;
    hag.sends(&invite("hecate@localhost")).await;
    let mut hecate = server.harness.client(HECATE).await;
    hecate.sends("<presence/>").await;
    let mut received = Vec::new();
    while let Some(stanza) = hecate.next_stanza() {
        received.extend(
            stanza
                .find("x", "http://jabber.org/protocol/muc#user")
                .map(protocol::Child::to_element),
        );
    }
    let [x] = received.as_slice() else {
        panic!("{received:?}")
    };
    assert!(x.to_xml().contains("from='hag66@localhost'"), "{}", x.to_xml());
}

#[tokio::test]
async fn invitation_from_blocked_user_is_dropped() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    let mut hecate = server.online(HECATE).await;
    hecate
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='hag66@localhost'/></block></iq>")
        .await;
    hecate.skips();
    hag.sends(&invite("hecate@localhost")).await;
    hecate.receives_nothing();
    // The inviter cannot detect the block.
    hag.receives_nothing();
}

#[tokio::test]
async fn decline_does_not_reveal_occupants() {
    let (server, ..) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    for user in ["hag66@localhost", "hecate@localhost"] {
        guest.sends(&decline(user)).await;
        guest.receives_nothing();
    }
}

/// A decline can be sent without a prior invitation.
#[tokio::test]
async fn decline_from_blocked_user_is_dropped() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&decline("hag66@localhost")).await;
    assert!(hag.next_stanza().is_some());
    hag.sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='guest@localhost'/></block></iq>")
        .await;
    hag.skips();
    guest.sends(&decline("hag66@localhost")).await;
    hag.receives_nothing();
    guest.receives_nothing();
}

fn decline(inviter: &str) -> String {
    format!(
        "<message to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'><decline to='{inviter}'/></x></message>"
    )
}

testkit::across_nodes![
    invitation_includes_password_and_can_be_declined,
    inviter_must_be_occupant_and_invitee_must_exist,
    members_may_invite_to_members_only_room_if_enabled,
    invitation_is_queued_for_offline_user,
    invitation_from_blocked_user_is_dropped,
    decline_does_not_reveal_occupants,
    decline_from_blocked_user_is_dropped,
];
