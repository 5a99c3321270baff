//! Changes that reached the database but not the running room, as after a commit with an unknown outcome.

use protocol::Condition;
use storage::RoomAffiliation;
use testkit::test_rooms::RoomHarness;

use crate::support::{
    CRONE, FIRST, HAG, THIRD, WICCA, configure, coven, groupchat, join_error, says, send_expecting_error,
};

async fn resync(server: &RoomHarness) {
    let cx = server.harness.router.context();
    cx.resync().run(&cx).await.expect("query succeeds");
    server.harness.settled().await;
}

#[tokio::test]
async fn stored_ban_removes_only_the_banned_occupant() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    resync(&server).await;
    hag.receives_nothing();
    let router = &server.harness.router;
    let rooms = router.storage().rooms();
    let service = storage::RoomService::from(router.hosts().id("localhost").expect("the host exists"));
    let room = rooms
        .find(service, "coven")
        .await
        .expect("query succeeds")
        .expect("the room exists");
    let ban = RoomAffiliation::new("hag66@localhost", "outcast");
    rooms
        .set_affiliations(room.id, &[ban], &[])
        .await
        .expect("query succeeds");

    resync(&server).await;
    let removal = hag.next_stanza().expect("the room removes the occupant").to_xml();
    assert!(removal.contains("unavailable") && removal.contains(HAG), "{removal}");
    wicca.skips();
    says(&mut crone, "<body>secret</body>").await;
    wicca.receives(&groupchat(FIRST, WICCA, "<body>secret</body>"));
    hag.receives_nothing();
    assert_eq!(join_error(&mut hag, THIRD).await, Condition::Forbidden);
}

#[tokio::test]
async fn recreated_account_does_not_inherit_room_ownership() {
    let (server, crone, _wicca, _hag) = coven().await;
    let id = crone.session.account.id;
    crone.leaves().await;
    resync(&server).await;
    server
        .harness
        .router
        .storage()
        .accounts()
        .delete(id)
        .await
        .expect("query succeeds");

    resync(&server).await;
    let mut successor = server.online(CRONE).await;
    assert_eq!(
        send_expecting_error(&mut successor, &configure(&[])).await,
        Condition::Forbidden
    );
}
