//! Admin use cases: managing bans, members and moderators (XEP-0045 §9).

use protocol::Condition;
use testkit::test_rooms::join;

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, affiliated, change_lists, configure, coven, done, join_error, list,
    presence, present, read_list, send_expecting_error,
};

const NO_PRIVILEGES: &str = "affiliation='none' role='none'";

#[tokio::test]
async fn banned_user_is_removed_and_cannot_rejoin() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let ban = "<item affiliation='outcast' jid='hag66@localhost'><reason>Treason</reason></item>";
    crone.sends(&change_lists(ban)).await;
    let banned = |to: &str, jid: &str, codes: &[u16]| {
        let item = format!(
            "<item affiliation='outcast' role='none'{jid}><actor nick='firstwitch'/><reason>Treason</reason></item>"
        );
        presence(
            &format!("type='unavailable' from='{THIRD}' to='{to}'"),
            "",
            &item,
            codes,
        )
    };
    hag.receives(&banned(HAG, &format!(" jid='{HAG}'"), &[110, 301]));
    wicca.receives(&banned(WICCA, "", &[301]));
    assert_eq!(join_error(&mut hag, THIRD).await, Condition::Forbidden);
    crone.skips();
    let bans = "<item affiliation='outcast' jid='hag66@localhost'><reason>Treason</reason></item>";
    crone
        .requests(&read_list("affiliation='outcast'"), &list(CRONE, bans))
        .await;
}

/// Lifting a ban must not affect whoever holds the banned user's former nickname.
#[tokio::test]
async fn ban_is_lifted_by_jid_not_by_nickname() {
    for (ban, is_present) in [
        ("nick='thirdwitch'", true),
        ("jid='hag66@localhost'", true),
        ("jid='hag66@localhost'", false),
        ("jid='hag66@localhost/pda'", true),
        ("jid='localhost'", true),
    ] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        if !is_present {
            hag.sends(&format!("<presence type='unavailable' to='{THIRD}'/>")).await;
        }
        // Membership keeps the other occupant in the room when the whole domain is banned.
        let others = "<item affiliation='member' jid='wiccarocks@localhost'/>";
        crone.sends(&change_lists(others)).await;
        crone
            .sends(&change_lists(&format!("<item affiliation='outcast' {ban}/>")))
            .await;
        crone.skips();
        wicca.skips();
        hag.skips();
        assert_eq!(join_error(&mut hag, THIRD).await, Condition::Forbidden, "{ban}");

        let by_nick = change_lists("<item affiliation='none' nick='thirdwitch'/>");
        assert_eq!(
            send_expecting_error(&mut crone, &by_nick).await,
            Condition::ItemNotFound,
            "{ban}"
        );
        // Another user takes the nickname.
        let member = "<item affiliation='member' jid='guest@localhost'/>";
        crone.sends(&change_lists(member)).await;
        let guest = server.occupant("guest@localhost/a", THIRD).await;
        crone.skips();
        wicca.skips();
        let by_both = "<item affiliation='none' jid='hag66@localhost' nick='thirdwitch'/>";
        crone.sends(&change_lists(by_both)).await;
        crone.receives(&affiliated(CRONE, "hag66@localhost", "none"));
        crone.receives(&done("change", CRONE));
        wicca.receives_nothing();
        guest.leaves().await;
        hag.sends(&join(THIRD)).await;
        hag.receives(&present(FIRST, HAG, "affiliation='owner' role='moderator'", &[]));
    }
}

#[tokio::test]
async fn unauthorized_and_invalid_bans_are_rejected() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&change_lists("<item affiliation='admin' jid='wiccarocks@localhost'/>"))
        .await;
    crone.skips();
    wicca.skips();
    hag.skips();
    let ban = |user: &str| change_lists(&format!("<item affiliation='outcast' jid='{user}@localhost'/>"));
    assert_eq!(
        send_expecting_error(&mut hag, &ban("crone1")).await,
        Condition::Forbidden
    );
    assert_eq!(
        send_expecting_error(&mut wicca, &ban("crone1")).await,
        Condition::NotAllowed
    );
    assert_eq!(
        send_expecting_error(&mut crone, &ban("crone1")).await,
        Condition::Conflict
    );
    assert_eq!(
        send_expecting_error(&mut crone, &change_lists("<item affiliation='king' jid='a@b'/>")).await,
        Condition::BadRequest
    );
}

#[tokio::test]
async fn list_changes_are_atomic() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let items =
        "<item affiliation='outcast' jid='hag66@localhost'/><item affiliation='outcast' jid='crone1@localhost'/>";
    assert_eq!(
        send_expecting_error(&mut crone, &change_lists(items)).await,
        Condition::Conflict
    );
    wicca.receives_nothing();
    hag.receives_nothing();
    crone
        .requests(&read_list("affiliation='outcast'"), &list(CRONE, ""))
        .await;
}

#[tokio::test]
async fn affiliation_changes_are_broadcast() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    for (affiliation, role) in [
        ("member", "participant"),
        ("none", "participant"),
        ("admin", "moderator"),
    ] {
        let change = format!("<item affiliation='{affiliation}' jid='hag66@localhost'/>");
        crone.sends(&change_lists(&change)).await;
        let item = format!("<item affiliation='{affiliation}' role='{role}'><actor nick='firstwitch'/></item>");
        wicca.receives(&presence(&format!("from='{THIRD}' to='{WICCA}'"), "", &item, &[]));
    }
    hag.skips();
    let members = "<item affiliation='admin' jid='hag66@localhost' nick='thirdwitch'/>".to_string();
    crone.skips();
    crone
        .requests(&read_list("affiliation='admin'"), &list(CRONE, &members))
        .await;
}

#[tokio::test]
async fn members_only_room_removes_former_member_and_admits_new_one() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let both =
        "<item affiliation='member' jid='hag66@localhost'/><item affiliation='member' jid='wiccarocks@localhost'/>";
    crone.sends(&change_lists(both)).await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    crone.skips();
    wicca.skips();
    hag.skips();
    crone
        .sends(&change_lists("<item affiliation='none' jid='hag66@localhost'/>"))
        .await;
    let item = format!("<item {NO_PRIVILEGES} jid='{HAG}'><actor nick='firstwitch'/></item>");
    hag.receives(&presence(
        &format!("type='unavailable' from='{THIRD}' to='{HAG}'"),
        "",
        &item,
        &[110, 321],
    ));

    let mut hecate = server.online("hecate@localhost/broom").await;
    crone
        .sends(&change_lists("<item affiliation='member' jid='hecate@localhost'/>"))
        .await;
    // Inviting new members is left to the admin's client.
    hecate.receives_nothing();
    hecate.sends(&join(&format!("{ROOM}/hecate"))).await;
    let first = hecate.next_stanza().expect("another occupant's presence").to_xml();
    assert!(first.contains(FIRST), "{first}");
}

/// The member, admin and owner lists reveal real JIDs, and the ban list reveals who was banned.
#[tokio::test]
async fn lists_require_permission_to_see_real_jids() {
    for (is_non_anonymous, expected) in [("moderators", false), ("anyone", true)] {
        let (server, mut crone, _wicca, mut hag) = coven().await;
        crone
            .sends(&configure(&[("muc#roomconfig_whois", is_non_anonymous)]))
            .await;
        hag.skips();
        let mut guest = server.online("guest@localhost/a").await;
        for affiliation in ["member", "admin", "owner", "outcast"] {
            let request = read_list(&format!("affiliation='{affiliation}'"));
            hag.sends(&request).await;
            let response = hag.next_stanza().expect("a response");
            let is_shown = !response.kind.is_error();
            assert_eq!(
                is_shown,
                expected && affiliation != "outcast",
                "{affiliation} {is_non_anonymous}"
            );
            assert_eq!(
                send_expecting_error(&mut guest, &request).await,
                Condition::Forbidden,
                "{affiliation}"
            );
        }
    }
}

/// §9.1.
#[tokio::test]
async fn admin_cannot_ban_or_kick_self() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let change = |affiliation| {
        change_lists(&format!(
            "<item affiliation='{affiliation}' jid='wiccarocks@localhost'/>"
        ))
    };
    crone.sends(&change("admin")).await;
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut wicca, &change("outcast")).await,
        Condition::Conflict
    );
    let kick = change_lists("<item nick='secondwitch' role='none'/>");
    assert_eq!(send_expecting_error(&mut wicca, &kick).await, Condition::NotAllowed);
    wicca.requests(&read_list("affiliation='none'"), &list(WICCA, "")).await;
}

#[tokio::test]
async fn absent_user_affiliation_is_announced_to_occupants_who_see_real_jids() {
    let (_server, mut crone, mut wicca, _hag) = coven().await;
    let change = |affiliation| change_lists(&format!("<item affiliation='{affiliation}' jid='hecate@localhost'/>"));
    crone.sends(&change("member")).await;
    crone.receives(&affiliated(CRONE, "hecate@localhost", "member"));
    crone.receives(&done("change", CRONE));
    crone.requests(&change("member"), &done("change", CRONE)).await;
    wicca.receives_nothing();
    crone.sends(&configure(&[("muc#roomconfig_whois", "anyone")])).await;
    wicca.skips();
    for affiliation in ["outcast", "none", "owner"] {
        crone.sends(&change(affiliation)).await;
        wicca.receives(&affiliated(WICCA, "hecate@localhost", affiliation));
    }
}

testkit::across_nodes![
    banned_user_is_removed_and_cannot_rejoin,
    ban_is_lifted_by_jid_not_by_nickname,
    unauthorized_and_invalid_bans_are_rejected,
    list_changes_are_atomic,
    affiliation_changes_are_broadcast,
    members_only_room_removes_former_member_and_admits_new_one,
    lists_require_permission_to_see_real_jids,
    admin_cannot_ban_or_kick_self,
    absent_user_affiliation_is_announced_to_occupants_who_see_real_jids,
];
