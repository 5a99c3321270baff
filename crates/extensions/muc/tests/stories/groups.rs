//! Room affiliations inherited from groups.

use protocol::Condition;
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    test_rooms::{RoomHarness, accept_defaults, join},
    test_router::jid,
};

use crate::support::{
    CRONE, ROOM, SECOND, WICCA, affiliated, change_lists, configure, coven, done, list, presence, present, read_list,
    register, send_expecting_error,
};

pub(crate) const GROUP: &str = "witches";

/// Gives `GROUP` the admin affiliation in the room.
pub(crate) async fn appoint_group(server: &RoomHarness) {
    set_group_affiliation(server, GROUP, Some("admin")).await;
}

/// Sets or removes a group's affiliation with the room.
pub(crate) async fn set_group_affiliation(server: &RoomHarness, group: &str, affiliation: Option<&str>) {
    let router = &server.harness.router;
    let storage = router.storage();
    let host = router.hosts().id("localhost").expect("host exists");
    let room = storage.rooms().find(host, "coven").await.expect("query succeeds");
    let group = storage.groups().get(host, group).await.expect("query succeeds");
    let room = room.expect("the room exists");
    let group = group.expect("the group exists");
    let set = storage.rooms().set_group(room.id, group.id, affiliation).await;
    set.expect("query succeeds");
    refresh_groups(server).await;
}

/// Makes the server reload its groups, and waits for the rooms to apply the changes.
pub(crate) async fn refresh_groups(server: &RoomHarness) {
    let router = &server.harness.router;
    router.refresh_shared_groups().await.expect("query succeeds");
    router.settled().await;
}

#[tokio::test]
async fn administrator_group_owns_all_rooms_on_host() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    let router = &server.harness.router;
    let group = TestGroup::create(router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&jid("wiccarocks@localhost")]).await;
    let storage = router.storage();
    let host = router.hosts().id("localhost").expect("host exists");
    let stored = storage.groups().get(host, GROUP).await.expect("query succeeds");
    let stored = stored.expect("the group exists").id;
    let set = storage.rooms().set_administrator_group(stored, true).await;
    set.expect("query succeeds");
    refresh_groups(&server).await;
    wicca.sends(&join(SECOND)).await;
    wicca.skips();
    wicca.requests(&configure(&[]), &done("configure", WICCA)).await;
    crone.skips();
    let ban = change_lists("<item affiliation='outcast' jid='wiccarocks@localhost'/>");
    assert_eq!(send_expecting_error(&mut crone, &ban).await, Condition::NotAllowed);

    let new_room = "cauldron@conference.localhost";
    crone.sends(&join(&format!("{new_room}/firstwitch"))).await;
    crone.sends(&accept_defaults(new_room)).await;
    let request = configure(&[]);
    let response = done("configure", WICCA);
    wicca
        .requests(&request.replace(ROOM, new_room), &response.replace(ROOM, new_room))
        .await;

    group.remove(&jid("wiccarocks@localhost")).await;
    refresh_groups(&server).await;
    wicca.skips();
    for room in [ROOM, new_room] {
        let rejected = send_expecting_error(&mut wicca, &request.replace(ROOM, room)).await;
        assert_eq!(rejected, Condition::Forbidden, "{room}");
    }
}

#[tokio::test]
async fn inherited_affiliation_ends_with_group_membership() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let witch = jid("wiccarocks@localhost");
    let group = TestGroup::create(&server.harness.router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&witch]).await;
    appoint_group(&server).await;
    let item = format!("affiliation='admin' role='moderator' jid='{WICCA}'");
    wicca.receives(&present(SECOND, WICCA, &item, &[110]));

    crone.skips();
    let admins = "<item affiliation='admin' jid='wiccarocks@localhost' nick='secondwitch'/>";
    crone
        .requests(&read_list("affiliation='admin'"), &list(CRONE, admins))
        .await;
    let remove = change_lists("<item affiliation='none' jid='wiccarocks@localhost'/>");
    assert_eq!(send_expecting_error(&mut crone, &remove).await, Condition::Conflict);
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    wicca.skips();

    group.remove(&witch).await;
    refresh_groups(&server).await;
    wicca.receives(&presence(
        &format!("type='unavailable' from='{SECOND}' to='{WICCA}'"),
        "",
        &format!("<item affiliation='none' role='none' jid='{WICCA}'/>"),
        &[110, 321],
    ));
}

#[tokio::test]
async fn registering_nickname_does_not_preserve_inherited_affiliation() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let member = jid("wiccarocks@localhost");
    let group = TestGroup::create(&server.harness.router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&member]).await;
    appoint_group(&server).await;
    crone.sends(&configure(&[("muc#roomconfig_membersonly", "1")])).await;
    wicca.skips();
    wicca.requests(&register("wicca"), &done("r", WICCA)).await;
    group.remove(&member).await;
    refresh_groups(&server).await;
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut wicca, &join(SECOND)).await,
        Condition::RegistrationRequired
    );
}

#[tokio::test]
async fn moderators_are_notified_of_absent_group_members() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    server.harness.account("hecate@localhost").await;
    let group = TestGroup::create(&server.harness.router, "localhost", GROUP, ShownTo::Nobody, &[]).await;
    group.add(&[&jid("hecate@localhost")]).await;
    appoint_group(&server).await;
    crone.receives(&affiliated(CRONE, "hecate@localhost", "admin"));
    wicca.receives_nothing();
}
