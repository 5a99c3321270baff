//! Registering with a room, and reserved nicknames (XEP-0045 §7.10–§7.12, §9.9).

use protocol::Condition;
use testkit::test_rooms::{RoomHarness, join};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, change_lists, configure, coven, done, join_error, register, says, send_expecting_error,
};

fn read() -> String {
    format!("<iq type='get' id='r' to='{ROOM}'><query xmlns='jabber:iq:register'/></iq>")
}

#[tokio::test]
async fn member_can_reserve_and_release_nickname() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&change_lists("<item affiliation='member' jid='hag66@localhost'/>"))
        .await;
    wicca.skips();
    hag.skips();
    hag.sends(&read()).await;
    let form = hag.next_stanza().expect("a form").to_xml();
    assert!(form.contains("muc#register_roomnick"), "{form}");
    hag.sends(&register("oldhag")).await;
    hag.receives(&done("r", HAG));
    hag.requests(
        &read(),
        &format!(
            "<iq type='result' id='r' from='{ROOM}' to='{HAG}'><query xmlns='jabber:iq:register'>\
             <registered/><username>oldhag</username><x xmlns='jabber:x:data' type='form'>*</x></query></iq>"
        ),
    )
    .await;
    let discover = format!(
        "<iq type='get' id='n' to='{ROOM}'>\
         <query xmlns='http://jabber.org/protocol/disco#info' node='x-roomuser-item'/></iq>"
    );
    hag.requests(
        &discover,
        &format!(
            "<iq type='result' id='n' from='{ROOM}' to='{HAG}'>\
             <query xmlns='http://jabber.org/protocol/disco#info' node='x-roomuser-item'>\
             <identity category='conference' type='text' name='oldhag'/></query></iq>"
        ),
    )
    .await;
    // Other users can neither use nor reserve the nickname.
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(
        join_error(&mut guest, &format!("{ROOM}/oldhag")).await,
        Condition::Conflict
    );
    assert_eq!(
        send_expecting_error(&mut wicca, &register("oldhag")).await,
        Condition::Conflict
    );

    let remove = format!("<iq type='set' id='u' to='{ROOM}'><query xmlns='jabber:iq:register'><remove/></query></iq>");
    hag.sends(&remove).await;
    hag.next_stanza();
    hag.receives(&done("u", HAG));
    guest.sends(&join(&format!("{ROOM}/oldhag"))).await;
    assert!(guest.next_stanza().is_some_and(|stanza| !stanza.kind.is_error()));
    crone.skips();
}

#[tokio::test]
async fn room_can_disable_registration() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("x-muc#roomconfig_registration", "0")])).await;
    hag.skips();
    assert_eq!(send_expecting_error(&mut hag, &read()).await, Condition::NotAllowed);
    assert_eq!(
        send_expecting_error(&mut hag, &register("oldhag")).await,
        Condition::NotAllowed
    );
}

#[tokio::test]
async fn admin_approves_registration_for_members_only_room() {
    let (server, mut crone, ..) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    crone.skips();
    let full = "hecate@localhost/broom";
    let mut hecate = server.online(full).await;
    hecate.requests(&register("hecate"), &done("r", full)).await;
    let nick = format!("{ROOM}/hecate");
    assert_eq!(join_error(&mut hecate, &nick).await, Condition::RegistrationRequired);
    let question = crone.next_stanza().expect("an approval form").to_xml();
    assert!(question.contains("hecate@localhost"), "{question}");
    crone
        .sends(&format!(
            "<message to='{ROOM}'><x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#register</value></field>\
             <field var='muc#jid'><value>hecate@localhost</value></field>\
             <field var='muc#register_roomnick'><value>hecate</value></field>\
             <field var='muc#register_allow'><value>1</value></field></x></message>"
        ))
        .await;
    hecate.sends(&join(&nick)).await;
    let first = hecate.next_stanza().expect("the owner's presence");
    assert!(!first.kind.is_error(), "{}", first.to_xml());
}

/// Registration needs approval because members have voice and may join members-only rooms.
#[tokio::test]
async fn unapproved_registration_grants_no_privileges() {
    let (server, mut crone, ..) = coven().await;
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    crone.sends(&configure(&[("muc#roomconfig_moderatedroom", "1")])).await;
    client.sends(&join(&format!("{ROOM}/guest"))).await;
    client.skips();
    crone.skips();
    client.requests(&register("guest"), &done("r", guest)).await;
    assert!(
        crone.next_stanza().is_some(),
        "the owner should receive an approval form"
    );
    says(&mut client, "<body>hi</body>").await;
    assert_eq!(crate::support::next_error_condition(&mut client), Condition::Forbidden);

    let fields = [
        ("muc#roomconfig_moderatedroom", "0"),
        ("muc#roomconfig_passwordprotectedroom", "1"),
        ("muc#roomconfig_roomsecret", "cauldronburn"),
    ];
    crone.sends(&configure(&fields)).await;
    let full = "hecate@localhost/broom";
    let mut hecate = server.online(full).await;
    hecate.requests(&register("hecate"), &done("r", full)).await;
    let messages = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    assert_eq!(send_expecting_error(&mut hecate, &messages).await, Condition::Forbidden);

    crone.leaves().await;
    assert_eq!(
        send_expecting_error(&mut hecate, &register("hecate")).await,
        Condition::RecipientUnavailable,
        "no admin is present to see the request"
    );
}

#[tokio::test]
async fn locked_room_rejects_registration() {
    let server = RoomHarness::open().await;
    let _crone = server.occupant(CRONE, FIRST).await;
    let mut hag = server.online(HAG).await;
    assert_eq!(
        send_expecting_error(&mut hag, &register("hag")).await,
        Condition::ItemNotFound
    );
}

testkit::across_nodes![
    member_can_reserve_and_release_nickname,
    room_can_disable_registration,
    admin_approves_registration_for_members_only_room,
    unapproved_registration_grants_no_privileges,
    locked_room_rejects_registration,
];
