//! Requests that apps written for Openfire send to rooms.

use protocol::Condition;
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::jid,
};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, list, presence, present, read_list,
    received, send_expecting_error,
};

const PARTICIPANT: &str = "<item affiliation='none' role='participant'/>";
const AWAY: &str = "<show>away</show>";

fn enable_compatibility(server: &RoomHarness, host: &str) {
    server.harness.router.hosts().set_openfire_compatible(vec![jid(host)]);
}

fn plain_presence(to: &str) -> String {
    format!("<presence to='{to}'>{AWAY}</presence>")
}

#[tokio::test]
async fn presence_to_bare_room_jid_updates_only_an_occupant() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    hag.sends(&plain_presence(ROOM)).await;
    wicca.receives(&presence(
        &format!("from='{THIRD}' to='{WICCA}'"),
        AWAY,
        PARTICIPANT,
        &[],
    ));

    let mut other_device = server.online("hag66@localhost/desktop").await;
    let error = send_expecting_error(&mut other_device, &plain_presence(ROOM)).await;
    assert_eq!(error, Condition::JidMalformed);
    wicca.receives_nothing();
}

#[tokio::test]
async fn presence_without_muc_element_joins_only_on_a_compatible_host() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut hag = server.online(HAG).await;
    enable_compatibility(&server, "example.net");
    hag.sends(&plain_presence(THIRD)).await;
    assert!(received(&mut hag).contains("type='unavailable'"));
    crone.receives_nothing();

    enable_compatibility(&server, "localhost");
    for _visit in 0..2 {
        hag.sends(&plain_presence(THIRD)).await;
        let welcome = received(&mut hag);
        assert!(
            welcome.contains("code='110'") && welcome.contains("<subject"),
            "{welcome}"
        );
        // A status change must not replay the history.
        hag.sends(&plain_presence(THIRD)).await;
        let update = received(&mut hag);
        assert!(update.contains(AWAY) && !update.contains("<subject"), "{update}");
        crone
            .sends(&change_lists("<item nick='thirdwitch' role='none'/>"))
            .await;
        hag.skips();
    }

    crone
        .sends(&configure(&[("muc#roomconfig_roomsecret", "cauldron")]))
        .await;
    let error = send_expecting_error(&mut hag, &plain_presence(THIRD)).await;
    assert_eq!(error, Condition::NotAuthorized);
}

#[tokio::test]
async fn room_created_without_muc_element_is_not_locked() {
    let server = RoomHarness::open().await;
    enable_compatibility(&server, "localhost");
    let mut crone = server.online(CRONE).await;
    crone.sends(&format!("<presence to='{FIRST}'/>")).await;
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    hag.receives(&present(FIRST, HAG, "affiliation='owner' role='moderator'", &[]));
}

#[tokio::test]
async fn form_offers_public_logging_only_on_a_compatible_host() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let read = format!("<iq type='get' id='f' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'/></iq>");
    for (host, is_offered) in [("example.net", false), ("localhost", true)] {
        enable_compatibility(&server, host);
        crone.sends(&read).await;
        assert_eq!(
            received(&mut crone).contains("muc#roomconfig_enablelogging"),
            is_offered
        );
    }
}

#[tokio::test]
async fn moderator_can_name_an_occupant_by_real_jid() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let silence = change_lists("<item jid='hag66@localhost' role='visitor'/>");
    assert_eq!(send_expecting_error(&mut wicca, &silence).await, Condition::Forbidden);
    crone.sends(&silence).await;
    let item = "<item affiliation='none' role='visitor'><actor nick='firstwitch'/></item>";
    wicca.receives(&presence(&format!("from='{THIRD}' to='{WICCA}'"), "", item, &[]));
}

#[tokio::test]
async fn several_lists_can_be_read_at_once_if_each_is_allowed() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_whois", "anyone")])).await;
    crone
        .sends(&change_lists("<item affiliation='member' jid='hecate@localhost'/>"))
        .await;
    wicca.skips();
    let request = read_list("affiliation='member'/><item affiliation='owner'/><item affiliation='member'");
    let items = "<item affiliation='member' jid='hecate@localhost'/>\
                 <item affiliation='owner' jid='crone1@localhost' nick='firstwitch'/>";
    wicca.requests(&request, &list(WICCA, items)).await;
    let with_bans = read_list("affiliation='member'/><item affiliation='outcast'");
    assert_eq!(send_expecting_error(&mut wicca, &with_bans).await, Condition::Forbidden);
}

testkit::across_nodes![
    presence_to_bare_room_jid_updates_only_an_occupant,
    moderator_can_name_an_occupant_by_real_jid,
];
