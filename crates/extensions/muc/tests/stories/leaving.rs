//! Leaving a room (XEP-0045 §7.14), including occupants with several sessions.

use testkit::test_rooms::{RoomHarness, accept_defaults, join};

use crate::support::{CRONE, FIRST, HAG, ROOM, THIRD, WICCA, coven, done, gone, presence, present};

const LEFT: &str = "affiliation='none' role='none'";

#[tokio::test]
async fn exit_status_is_broadcast() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    hag.sends(&format!(
        "<presence type='unavailable' to='{THIRD}'><status>gone</status></presence>"
    ))
    .await;
    let farewell = |to: &str, item: &str, codes: &[u16]| {
        let header = format!("type='unavailable' from='{THIRD}' to='{to}'");
        presence(
            &header,
            "<status>gone</status>",
            &format!("<item {LEFT} {item}/>"),
            codes,
        )
    };
    hag.receives(&farewell(HAG, &format!("jid='{HAG}'"), &[110]));
    crone.receives(&farewell(CRONE, &format!("jid='{HAG}'"), &[]));
    wicca.receives(&farewell(WICCA, "", &[]));
    hag.receives_nothing();
}

#[tokio::test]
async fn disconnecting_leaves_room() {
    for is_graceful in [true, false] {
        let (_server, _crone, mut wicca, hag) = coven().await;
        match is_graceful {
            true => hag.leaves().await,
            false => hag.drop_connection().await,
        }
        wicca.receives(&gone(THIRD, WICCA, LEFT, &[]));
        wicca.receives_nothing();
    }
}

#[tokio::test]
async fn occupant_stays_until_last_session_leaves() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    let tablet = "hag66@localhost/tablet";
    let mut second = server.online(tablet).await;
    hag.skips();
    second.sends(&join(THIRD)).await;
    second.skips();
    hag.receives(&present(
        THIRD,
        HAG,
        &format!("affiliation='none' role='participant' jid='{tablet}'"),
        &[110],
    ));
    wicca.skips();
    hag.leaves().await;
    // Other occupants now see the remaining session's presence.
    wicca.receives(&present(THIRD, WICCA, "affiliation='none' role='participant'", &[]));
    wicca.receives_nothing();
    second.leaves().await;
    wicca.receives(&gone(THIRD, WICCA, LEFT, &[]));
    wicca.receives_nothing();
}

#[tokio::test]
async fn only_temporary_room_is_destroyed_when_empty() {
    for is_persistent in ["0", "1"] {
        let (server, mut crone, wicca, hag) = coven().await;
        crone
            .sends(&crate::support::configure(&[(
                "muc#roomconfig_persistentroom",
                is_persistent,
            )]))
            .await;
        for client in [hag, wicca, crone] {
            client.leaves().await;
        }
        let mut crone = server.online(CRONE).await;
        crone.sends(&join(FIRST)).await;
        let codes: &[u16] = if is_persistent == "1" { &[110] } else { &[110, 201] };
        let item = format!("affiliation='owner' role='moderator' jid='{CRONE}'");
        crone.receives(&present(FIRST, CRONE, &item, codes));
    }
}

#[tokio::test]
async fn bounce_does_not_remove_connected_occupant() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    let error = format!(
        "<message type='error' to='{FIRST}'><error type='cancel'>\
         <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
    );
    hag.sends(&error).await;
    hag.sends(&error.replace(FIRST, ROOM)).await;
    wicca.receives_nothing();
    hag.receives_nothing();
}

#[tokio::test]
async fn locked_room_survives_while_creator_has_another_session() {
    let server = RoomHarness::open().await;
    let mut crone = server.occupant(CRONE, FIRST).await;
    let phone = server.occupant("crone1@localhost/phone", FIRST).await;
    phone.leaves().await;
    crone.skips();
    crone.requests(&accept_defaults(ROOM), &done("open", CRONE)).await;
}

/// Occupants on an unreachable server receive nothing from the room, which makes them ghost users (§18.1.2).
#[tokio::test]
async fn occupants_on_unreachable_server_are_removed() {
    let (server, _crone, mut wicca, _hag) = coven().await;
    let bard = format!("{ROOM}/bard");
    let join_presence = join(&bard).replacen("<presence", "<presence from='bard@elsewhere.example/globe'", 1);
    server.harness.inject(&join_presence).await;
    server.harness.settled().await;
    wicca.receives(&present(&bard, WICCA, "affiliation='none' role='participant'", &[]));
    wicca.receives(&gone(&bard, WICCA, LEFT, &[333]));
    wicca.receives_nothing();
}

testkit::across_nodes![
    exit_status_is_broadcast,
    disconnecting_leaves_room,
    occupant_stays_until_last_session_leaves,
    only_temporary_room_is_destroyed_when_empty,
    bounce_does_not_remove_connected_occupant,
    locked_room_survives_while_creator_has_another_session,
    occupants_on_unreachable_server_are_removed,
];
