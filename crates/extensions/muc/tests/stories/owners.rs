//! Owner use cases: configuration, ownership and room destruction (XEP-0045 §10).

use std::collections::BTreeMap;

use muc::Settings;
use protocol::{Condition, xep::data_forms::Form};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, done, join_error, list, notice, presence,
    present, read_list, send_expecting_error,
};

fn destroy(inside: &str) -> String {
    format!(
        "<iq type='set' id='d' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>{inside}</query></iq>"
    )
}

/// Fetches the configuration form and returns its values by field name.
async fn configuration(client: &mut Client) -> BTreeMap<String, Vec<String>> {
    let request =
        format!("<iq type='get' id='f' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'/></iq>");
    client.sends(&request).await;
    let response = client.next_stanza().expect("a form");
    let query = response.children.first().expect("a payload").to_element();
    let form = Form::find_in(&query).unwrap_or_else(|| panic!("no form: {}", response.to_xml()));
    let fields = form.fields.into_iter();
    fields.filter_map(|field| Some((field.var?, field.values))).collect()
}

#[tokio::test]
async fn room_state_survives_unloading() {
    let unloading = Settings {
        unload_after_secs: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(unloading).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let fields = [
        ("muc#roomconfig_persistentroom", "1"),
        ("muc#roomconfig_membersonly", "1"),
        ("muc#roomconfig_getmemberlist", "participant"),
        ("muc#roomconfig_whois", "anyone"),
        ("muc#roomconfig_roomname", "The &lt;Coven&gt;"),
        ("muc#roomconfig_maxusers", "7"),
        ("muc#roomconfig_publicroom", "0"),
        ("muc#roomconfig_allowinvites", "1"),
        ("muc#maxhistoryfetch", "3"),
    ];
    crone.sends(&configure(&fields)).await;
    let users = "<item affiliation='member' jid='hag66@localhost' nick='hag'/>\
                  <item affiliation='outcast' jid='bob@localhost'><reason>Treason</reason></item>";
    crone.sends(&change_lists(users)).await;
    crone
        .sends(&format!(
            "<message type='groupchat' to='{ROOM}'><subject>Spells</subject></message>"
        ))
        .await;
    crone.skips();
    let before = configuration(&mut crone).await;
    assert_eq!(before["muc#roomconfig_getmemberlist"], ["participant"]);
    crone.leaves().await;
    server.wait_until_unloaded(ROOM).await;

    let mut crone = server.online(CRONE).await;
    assert_eq!(configuration(&mut crone).await, before);
    let mut hag = server.online(HAG).await;
    hag.sends(&join(&format!("{ROOM}/hag"))).await;
    hag.next_stanza();
    let subject = hag.next_stanza().expect("the subject").to_xml();
    assert!(subject.contains("<subject>Spells</subject>"), "{subject}");
    let owners = "<item affiliation='owner' jid='crone1@localhost'/>";
    hag.requests(&read_list("affiliation='owner'"), &list(HAG, owners))
        .await;
    let bans = "<item affiliation='outcast' jid='bob@localhost'><reason>Treason</reason></item>";
    crone
        .requests(&read_list("affiliation='outcast'"), &list(CRONE, bans))
        .await;
}

#[tokio::test]
async fn configuration_requires_owner_and_valid_form() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let change = configure(&[("muc#roomconfig_publicroom", "0")]);
    assert_eq!(send_expecting_error(&mut hag, &change).await, Condition::Forbidden);
    let bad = [
        ("muc#roomconfig_publicroom", "0"),
        ("muc#roomconfig_whois", "everybody"),
    ];
    assert_eq!(
        send_expecting_error(&mut crone, &configure(&bad)).await,
        Condition::NotAcceptable
    );
    wicca.receives_nothing();
    assert_eq!(configuration(&mut crone).await["muc#roomconfig_publicroom"], ["1"]);
}

#[tokio::test]
async fn occupants_are_notified_of_privacy_changes() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    for (field, codes) in [
        (("muc#roomconfig_whois", "anyone"), &[172][..]),
        (("muc#roomconfig_whois", "moderators"), &[173]),
        (("muc#roomconfig_enablearchiving", "0"), &[104]),
        (("muc#roomconfig_enablearchiving", "1"), &[104]),
        (("muc#roomconfig_roomname", "Coven"), &[104]),
        (("muc#roomconfig_roomname", "Coven"), &[]),
    ] {
        crone.sends(&configure(&[field])).await;
        if !codes.is_empty() {
            wicca.receives(&notice(WICCA, codes));
        }
        wicca.receives_nothing();
    }
}

#[tokio::test]
async fn changing_broadcast_roles_hides_and_reveals_occupants() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("muc#roomconfig_presencebroadcast", "moderator")]))
        .await;
    let gone = |nick: &str, to: &str| {
        let header = format!("type='unavailable' from='{ROOM}/{nick}' to='{to}'");
        presence(&header, "", "<item affiliation='none' role='none'/>", &[])
    };
    wicca.receives(&gone("thirdwitch", WICCA));
    hag.receives(&gone("secondwitch", HAG));
    wicca.skips();
    hag.skips();
    hag.sends(&format!("<presence to='{THIRD}'><show>xa</show></presence>"))
        .await;
    wicca.receives_nothing();
    crone
        .sends(&configure(&[("muc#roomconfig_presencebroadcast", "participant")]))
        .await;
    let mut received = std::iter::from_fn(|| wicca.next_stanza());
    assert!(received.any(|stanza| stanza.from.is_some_and(|from| from.as_str() == THIRD)));
}

#[tokio::test]
async fn ownership_can_be_shared_but_last_owner_cannot_resign() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let revoke = change_lists("<item affiliation='admin' jid='crone1@localhost'/>");
    assert_eq!(send_expecting_error(&mut crone, &revoke).await, Condition::Conflict);
    crone
        .sends(&change_lists("<item affiliation='owner' jid='wiccarocks@localhost'/>"))
        .await;
    crone.skips();
    wicca.skips();
    hag.skips();
    wicca.sends(&revoke).await;
    hag.receives(&presence(
        &format!("from='{FIRST}' to='{HAG}'"),
        "",
        "<item affiliation='admin' role='moderator'><actor nick='secondwitch'/></item>",
        &[],
    ));
    crone.skips();
    let change = configure(&[("muc#roomconfig_publicroom", "0")]);
    assert_eq!(send_expecting_error(&mut crone, &change).await, Condition::Forbidden);
    // The configuration form can also replace the owner and admin lists.
    wicca.skips();
    wicca
        .sends(&configure(&[
            ("muc#roomconfig_roomowners", "wiccarocks@localhost"),
            ("muc#roomconfig_roomadmins", "hag66@localhost"),
        ]))
        .await;
    wicca.skips();
    let admins = "<item affiliation='admin' jid='hag66@localhost' nick='thirdwitch'/>";
    wicca
        .requests(&read_list("affiliation='admin'"), &list(WICCA, admins))
        .await;
}

#[tokio::test]
async fn destroyed_room_redirects_occupants_and_reserves_jid() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    crone.skips();
    let destruction = "<destroy jid='heath@conference.localhost'><reason>Macbeth doth come.</reason></destroy>";
    assert_eq!(
        send_expecting_error(&mut crone, &destroy("")).await,
        Condition::BadRequest
    );
    crone.skips();
    wicca.skips();
    hag.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &destroy(destruction)).await,
        Condition::Forbidden
    );
    crone.sends(&destroy(destruction)).await;
    for (client, to, nick) in [(&mut crone, CRONE, FIRST), (&mut hag, HAG, THIRD)] {
        client.receives(&format!(
            "<presence type='unavailable' from='{nick}' to='{to}'><x xmlns='http://jabber.org/protocol/muc#user'>\
             <item affiliation='none' role='none'/><status code='110'/>{destruction}</x></presence>"
        ));
    }
    crone.receives(&done("d", CRONE));
    hag.receives_nothing();
    // Only the former owner can reuse the room JID.
    assert_eq!(join_error(&mut hag, THIRD).await, Condition::Gone);
    crone.sends(&join(FIRST)).await;
    let item = format!("affiliation='owner' role='moderator' jid='{CRONE}'");
    crone.receives(&present(FIRST, CRONE, &item, &[110, 201]));
}

#[tokio::test]
async fn server_administrator_has_owner_privileges() {
    let (server, _crone, mut wicca, _hag) = coven().await;
    let room = testkit::test_router::jid(ROOM);
    let cx = server.harness.router.context();
    let payload = protocol::Element::new("query", "http://jabber.org/protocol/muc#owner");
    let form = server
        .rooms
        .send_admin_request(&cx, &room, protocol::IqType::Get, &payload)
        .await;
    assert!(form.is_ok_and(|form| form.is_some_and(|form| Form::find_in(&form).is_some())));
    let item = protocol::Element::new("item", "http://jabber.org/protocol/muc#admin")
        .attr("affiliation", "owner")
        .attr("jid", "wiccarocks@localhost");
    let payload = protocol::Element::new("query", "http://jabber.org/protocol/muc#admin").child(item);
    let changed = server
        .rooms
        .send_admin_request(&cx, &room, protocol::IqType::Set, &payload)
        .await;
    assert!(changed.is_ok(), "{changed:?}");
    wicca.skips();
    wicca.sends(&configure(&[("muc#roomconfig_roomname", "Coven")])).await;
    wicca.receives(&notice(WICCA, &[104]));
}

testkit::across_nodes![
    room_state_survives_unloading,
    configuration_requires_owner_and_valid_form,
    occupants_are_notified_of_privacy_changes,
    changing_broadcast_roles_hides_and_reveals_occupants,
    ownership_can_be_shared_but_last_owner_cannot_resign,
    destroyed_room_redirects_occupants_and_reserves_jid,
];
