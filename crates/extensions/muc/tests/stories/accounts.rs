//! The effect of account deletion on rooms.

use protocol::Condition;
use storage::RoomList;
use testkit::test_rooms::join;

use crate::support::{
    HAG, ROOM, WICCA, change_lists, configure, coven, list, present, read_list, send_expecting_error,
};

/// A new account must inherit nothing from a deleted account with the same name.
#[tokio::test]
async fn recreated_account_has_no_affiliation_and_ownerless_room_can_be_reassigned() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let items = "<item affiliation='admin' jid='wiccarocks@localhost'/>\
                 <item affiliation='member' jid='hag66@localhost' nick='hag'/>";
    crone.sends(&change_lists(items)).await;
    crone.sends(&configure(&[("muc#roomconfig_persistentroom", "1")])).await;
    let router = &server.harness.router;
    let cx = router.context();
    for user in ["crone1@localhost", "hag66@localhost"] {
        let account = server.harness.account(user).await;
        router.prepare_account_deletion(&account).await;
        router
            .storage()
            .accounts()
            .delete(account.id)
            .await
            .expect("query succeeds");
        router.accounts().invalidate_account(&account.jid);
    }
    for client in [crone, hag] {
        client.drop_connection().await;
    }
    wicca.skips();
    let admins = "<item affiliation='admin' jid='wiccarocks@localhost' nick='secondwitch'/>";
    wicca
        .requests(&read_list("affiliation='admin'"), &list(WICCA, admins))
        .await;
    wicca
        .requests(&read_list("affiliation='owner'"), &list(WICCA, ""))
        .await;
    wicca
        .requests(&read_list("affiliation='member'"), &list(WICCA, ""))
        .await;

    // The recreated account is unaffiliated.
    hag = server.online(HAG).await;
    hag.sends(&join(&format!("{ROOM}/newhag"))).await;
    hag.next_stanza();
    let item = format!("affiliation='none' role='participant' jid='{HAG}'");
    hag.receives(&present(&format!("{ROOM}/newhag"), HAG, &item, &[110]));

    let host = router.hosts().id("localhost").expect("host exists");
    let rooms = router
        .storage()
        .rooms()
        .list(host, RoomList::WithoutOwner, "", 10)
        .await;
    let rooms = rooms.expect("query succeeds");
    assert_eq!(
        rooms.iter().map(|room| room.name.as_str()).collect::<Vec<_>>(),
        ["coven"]
    );
    let room = testkit::test_router::jid(ROOM);
    let item = protocol::Element::new("item", "http://jabber.org/protocol/muc#admin")
        .attr("affiliation", "owner")
        .attr("jid", "wiccarocks@localhost");
    let query = protocol::Element::new("query", "http://jabber.org/protocol/muc#admin").child(item);
    let changed = server
        .rooms
        .send_admin_request(&cx, &room, protocol::IqType::Set, &query)
        .await;
    assert!(changed.is_ok(), "{changed:?}");
    hag.skips();
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &configure(&[])).await,
        Condition::Forbidden
    );
    wicca.sends(&configure(&[("muc#roomconfig_roomname", "Coven")])).await;
    assert!(wicca.next_stanza().is_some_and(|stanza| !stanza.kind.is_error()));
}
