//! The room reflects presence IDs (XEP-0045 §7.2.2). Smack waits for both the ID and status 110.

use std::iter;

use protocol::Kind;
use testkit::{test_rooms::RoomHarness, test_router::Client};

use crate::support::{CRONE, FIRST, ROOM, THIRD, change_lists, coven};

const JOIN: &str = "<x xmlns='http://jabber.org/protocol/muc'/>";

/// Returns the IDs of the received self-presences (status 110) if `is_own` is set, or of all other presences if not.
fn ids(client: &mut Client, is_own: bool) -> Vec<String> {
    let presences = iter::from_fn(|| client.next_stanza()).filter(|stanza| matches!(stanza.kind, Kind::Presence(_)));
    let wanted = presences.filter(|presence| presence.to_xml().contains("code='110'") == is_own);
    wanted
        .map(|presence| presence.id.as_deref().unwrap_or("none").to_owned())
        .collect()
}

#[tokio::test]
async fn presence_id_is_reflected() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    let oldhag = format!("{ROOM}/oldhag");
    for (id, attributes, inside, own, broadcast) in [
        ("away", format!("to='{THIRD}'"), "<show>away</show>", 1, 1),
        ("renames", format!("to='{oldhag}'"), "", 2, 2),
        ("leaves", format!("type='unavailable' to='{oldhag}'"), "", 1, 1),
        ("is-not-there", format!("to='{THIRD}'"), "", 1, 0),
        ("enters", format!("to='{THIRD}'"), JOIN, 1, 1),
        ("enters-again", format!("to='{THIRD}'"), JOIN, 1, 0),
    ] {
        hag.sends(&format!("<presence id='{id}' {attributes}>{inside}</presence>"))
            .await;
        assert_eq!(ids(&mut hag, true), vec![id; own]);
        assert_eq!(ids(&mut crone, false), vec![id; broadcast]);
    }
    hag.sends(&format!("<presence id='taken' to='{FIRST}'/>")).await;
    assert_eq!(ids(&mut hag, false), ["taken"]);
    // An IQ's ID is not copied to the presence that it causes.
    crone
        .sends(&change_lists("<item nick='thirdwitch' role='none'/>"))
        .await;
    assert_eq!(ids(&mut hag, true), ["none"]);
}

#[tokio::test]
async fn leaving_locked_room_reflects_id_and_status_110() {
    let server = RoomHarness::open().await;
    let mut crone = server.occupant(CRONE, FIRST).await;
    crone
        .sends(&format!("<presence id='l' type='unavailable' to='{FIRST}'/>"))
        .await;
    crone.receives(&format!(
        "<presence type='unavailable' id='l' from='{FIRST}' to='{CRONE}'>\
         <x xmlns='http://jabber.org/protocol/muc#user'><item affiliation='none' role='none'/><status code='110'/>\
         </x></presence>"
    ));
}

testkit::across_nodes![presence_id_is_reflected,];
