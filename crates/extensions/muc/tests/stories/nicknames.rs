//! Nickname changes (XEP-0045 §7.6) and availability updates (§7.7).

use protocol::Condition;
use testkit::test_rooms::join;

use crate::support::{CRONE, HAG, ROOM, THIRD, WICCA, configure, coven, gone, presence, present, send_expecting_error};

const PARTICIPANT: &str = "affiliation='none' role='participant'";

fn change(nick: &str) -> String {
    format!("<presence to='{ROOM}/{nick}'/>")
}

#[tokio::test]
async fn nickname_change_is_announced_from_old_nickname() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    hag.sends(&change("oldhag")).await;
    let new = format!("{ROOM}/oldhag");
    let with_jid = format!("{PARTICIPANT} jid='{HAG}'");
    let renamed = |item: &str| format!("{item} nick='oldhag'");
    hag.receives(&gone(THIRD, HAG, &renamed(&with_jid), &[110, 303]));
    hag.receives(&present(&new, HAG, &with_jid, &[110]));
    hag.receives_nothing();
    wicca.receives(&gone(THIRD, WICCA, &renamed(PARTICIPANT), &[303]));
    wicca.receives(&present(&new, WICCA, PARTICIPANT, &[]));
    crone.receives(&gone(THIRD, CRONE, &renamed(&with_jid), &[303]));
    crone.receives(&present(&new, CRONE, &with_jid, &[]));
}

#[tokio::test]
async fn taken_nickname_is_rejected() {
    let (_server, _crone, _wicca, mut hag) = coven().await;
    assert_eq!(
        send_expecting_error(&mut hag, &change("firstwitch")).await,
        Condition::Conflict
    );
    hag.receives_nothing();
}

#[tokio::test]
async fn room_can_forbid_nickname_changes() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("x-muc#roomconfig_canchangenick", "0")]))
        .await;
    hag.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &change("oldhag")).await,
        Condition::NotAcceptable
    );
}

#[tokio::test]
async fn availability_is_broadcast() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    hag.sends(&format!(
        "<presence to='{THIRD}'><show>xa</show><status>gone where the goblins go</status></presence>"
    ))
    .await;
    let payloads = "<show>xa</show><status>gone where the goblins go</status>";
    let shown = |to: &str, item: &str, codes: &[u16]| {
        presence(
            &format!("from='{THIRD}' to='{to}'"),
            payloads,
            &format!("<item {item}/>"),
            codes,
        )
    };
    wicca.receives(&shown(WICCA, PARTICIPANT, &[]));
    hag.receives(&shown(HAG, &format!("{PARTICIPANT} jid='{HAG}'"), &[110]));
}

#[tokio::test]
async fn visitor_status_can_be_suppressed() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let fields = [
        ("muc#roomconfig_moderatedroom", "1"),
        ("muc#roomconfig_allowvisitorstatus", "0"),
    ];
    crone.sends(&configure(&fields)).await;
    crone
        .sends(&crate::support::change_lists(
            "<item nick='thirdwitch' role='visitor'/>",
        ))
        .await;
    wicca.skips();
    hag.sends(&format!(
        "<presence to='{THIRD}'><show>xa</show><status>Buy pills</status></presence>"
    ))
    .await;
    let item = "<item affiliation='none' role='visitor'/>";
    wicca.receives(&presence(
        &format!("from='{THIRD}' to='{WICCA}'"),
        "<show>xa</show>",
        item,
        &[],
    ));
}

#[tokio::test]
async fn session_can_switch_to_nickname_held_by_same_user() {
    let (server, _crone, mut bob, _hag) = coven().await;
    let one = format!("{ROOM}/nick1");
    let two = format!("{ROOM}/nick2");
    let full = |device: &str| format!("alice@localhost/{device}");
    let mut a = server.occupant(&full("a"), &one).await;
    let mut b = server.occupant(&full("b"), &one).await;
    let mut c = server.occupant(&full("c"), &two).await;
    a.skips();
    bob.skips();

    a.sends(&change("nick2")).await;
    let item = |device: &str| format!("{PARTICIPANT} jid='{}'", full(device));
    a.receives(&gone(
        &one,
        &full("a"),
        &format!("{} nick='nick2'", item("a")),
        &[110, 303],
    ));
    // The other session keeps the old nickname in the room.
    a.receives(&present(&one, &full("a"), PARTICIPANT, &[]));
    a.receives(&present(&two, &full("a"), &item("a"), &[110]));
    a.receives_nothing();
    bob.receives(&present(&one, WICCA, PARTICIPANT, &[]));
    bob.receives(&present(&two, WICCA, PARTICIPANT, &[]));
    bob.receives_nothing();

    b.skips();
    b.sends(&change("nick2")).await;
    b.receives(&gone(
        &one,
        &full("b"),
        &format!("{} nick='nick2'", item("b")),
        &[110, 303],
    ));
    b.receives(&present(&two, &full("b"), &item("b"), &[110]));
    bob.receives(&gone(&one, WICCA, &format!("{PARTICIPANT} nick='nick2'"), &[303]));
    bob.receives(&present(&two, WICCA, PARTICIPANT, &[]));
    bob.receives_nothing();

    c.skips();
    c.drop_connection().await;
    a.leaves().await;
    bob.skips();
    b.leaves().await;
    bob.receives(&gone(&two, WICCA, "affiliation='none' role='none'", &[]));
    bob.receives_nothing();
}

#[tokio::test]
async fn rejoining_with_different_nickname_changes_it() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    hag.sends(&join(&format!("{ROOM}/oldhag"))).await;
    wicca.receives(&gone(THIRD, WICCA, &format!("{PARTICIPANT} nick='oldhag'"), &[303]));
    wicca.receives(&present(&format!("{ROOM}/oldhag"), WICCA, PARTICIPANT, &[]));
    wicca.receives_nothing();
    hag.skips();
    hag.sends(&format!(
        "<message type='groupchat' to='{ROOM}'><body>hi</body></message>"
    ))
    .await;
    wicca.receives(&crate::support::groupchat(
        &format!("{ROOM}/oldhag"),
        WICCA,
        "<body>hi</body>",
    ));
}

testkit::across_nodes![
    nickname_change_is_announced_from_old_nickname,
    taken_nickname_is_rejected,
    room_can_forbid_nickname_changes,
    availability_is_broadcast,
    visitor_status_can_be_suppressed,
    session_can_switch_to_nickname_held_by_same_user,
    rejoining_with_different_nickname_changes_it,
];
