//! Members whose devices are connected to nodes other than the room's owner.

use protocol::ns;
use storage::ShownTo;
use testkit::{
    fake_remote_servers::{FakeRemoteServers, enable_push},
    groups::TestGroup,
    pep_interests::announce_interests,
    test_cluster::ClusterHarness,
    test_rooms::offline_delivery_registration,
    test_router::{Client, jid},
};

use crate::cluster::support::{Coven, ROOM, message};

#[tokio::test]
async fn absent_member_is_woken_once_before_and_after_failover() {
    let mut coven = Coven::open().await;
    let cluster = &coven.cluster;
    let item = "<item affiliation='member' jid='bob@localhost'/>";
    let query = format!("<query xmlns='{}'>{item}</query>", ns::MUC_ADMIN);
    coven
        .alice
        .sends(&format!("<iq type='set' id='m' to='{ROOM}'>{query}</iq>"))
        .await;
    coven.bob.sends(&enable_push("in the room")).await;
    cluster.settle().await;
    let mut phone = cluster.harness(3).online("bob@localhost/phone").await;
    phone.sends(&enable_push("phone")).await;
    phone.sends(&offline_delivery_registration(ROOM, "bob", true)).await;
    cluster.settle().await;
    phone.leaves().await;
    let routers = cluster.harnesses().iter().map(|harness| &harness.router);
    let services: Vec<_> = routers
        .map(|router| (FakeRemoteServers::attach(router), router))
        .collect();
    for live in [&services[..], &services[1..]] {
        if live.len() < services.len() {
            cluster.kill(1).await;
        }
        coven.carol.sends(&message("hello")).await;
        cluster.settle().await;
        let mut woken = Vec::new();
        for (others, router) in live {
            woken.extend(others.accept_pushes(router).await);
        }
        assert_eq!(woken, ["phone"]);
    }
}

#[tokio::test]
async fn remote_room_registration_applies_on_all_nodes() {
    let mut coven = Coven::open().await;
    let other = coven.cluster.harness(1);
    let others = FakeRemoteServers::attach(&other.router);
    let message = "<message type='groupchat' from='heath@rooms.example/a' to='bob@localhost'><body>hi</body></message>";
    let mut phone = coven.cluster.harness(2).online("bob@localhost/phone").await;
    phone.sends(&enable_push("phone")).await;
    phone.leaves().await;
    for (is_wanted, expected) in [(false, 0), (true, 1), (false, 0)] {
        let request = offline_delivery_registration("heath@rooms.example", "bob", is_wanted);
        coven.bob.sends(&request).await;
        coven.cluster.settle().await;
        other.inject(message).await;
        assert_eq!(others.accept_pushes(&other.router).await.len(), expected);
    }
}

#[tokio::test]
async fn group_bookmark_is_pushed_once_to_clients_on_two_nodes() {
    let coven = Coven::open().await;
    let cluster = &coven.cluster;
    let mut clients = Vec::new();
    for node in [2, 3] {
        let mut client = cluster.harness(node).client(&format!("dora@localhost/{node}")).await;
        announce_interests(cluster.harness(node), &mut client, &[ns::BOOKMARKS]).await;
        clients.push(client);
    }
    add_dora_to_staff(cluster).await;
    for client in &mut clients {
        let stanzas = std::iter::from_fn(|| client.next_stanza());
        assert_eq!(stanzas.filter(|stanza| stanza.to_xml().contains(ROOM)).count(), 1);
    }
}

#[tokio::test]
async fn stale_list_written_after_move_does_not_restore_group_bookmark() {
    let coven = Coven::open().await;
    let cluster = &coven.cluster;
    let mut dora = cluster.harness(2).online("dora@localhost/spark").await;
    add_dora_to_staff(cluster).await;
    assert!(reads_room_bookmark(cluster, &mut dora).await);

    let mut dora = cluster.resume(&dora, 2, 3).await;
    set_staff_affiliation(cluster, None).await;
    let stale_list = format!("<conference jid='{ROOM}' autojoin='true'/>");
    dora.sends(&legacy_bookmarks("set", &stale_list)).await;
    assert!(!reads_room_bookmark(cluster, &mut dora).await);
}

#[tokio::test]
async fn legacy_client_can_delete_group_bookmark_after_move() {
    for is_notified in [false, true] {
        let coven = Coven::open().await;
        let cluster = &coven.cluster;
        let mut dora = cluster.harness(2).client("dora@localhost/legacy").await;
        if is_notified {
            announce_interests(cluster.harness(2), &mut dora, &[ns::LEGACY_BOOKMARKS]).await;
        }
        add_dora_to_staff(cluster).await;
        if !is_notified {
            assert!(reads_room_bookmark(cluster, &mut dora).await);
        }

        let mut dora = cluster.resume(&dora, 2, 3).await;
        dora.sends(&legacy_bookmarks("set", "")).await;
        assert!(
            !reads_room_bookmark(cluster, &mut dora).await,
            "notified: {is_notified}"
        );
    }
}

/// Creates a group that contains Dora and is a member of the room.
async fn add_dora_to_staff(cluster: &ClusterHarness) {
    let router = &cluster.harness(1).router;
    let group = TestGroup::create(router, "localhost", "staff", ShownTo::Nobody, &[]).await;
    group.add(&[&jid("dora@localhost")]).await;
    set_staff_affiliation(cluster, Some("member")).await;
}

async fn set_staff_affiliation(cluster: &ClusterHarness, affiliation: Option<&str>) {
    let router = &cluster.harness(1).router;
    let storage = router.storage();
    let host = router.hosts().id("localhost").expect("host exists");
    let room = storage.rooms().find(host, "coven").await.expect("query succeeds");
    let group = storage.groups().get(host, "staff").await.expect("query succeeds");
    let room = room.expect("the room").id;
    let group = group.expect("the group").id;
    let set = storage.rooms().set_group(room, group, affiliation).await;
    set.expect("query succeeds");
    for harness in cluster.harnesses() {
        harness.router.refresh_shared_groups().await.expect("query succeeds");
    }
    cluster.settle().await;
}

/// Builds a request for the bookmarks in private XML storage. Its `id` is `kind`.
fn legacy_bookmarks(kind: &str, list: &str) -> String {
    let storage = format!("<storage xmlns='storage:bookmarks'>{list}</storage>");
    format!("<iq type='{kind}' id='{kind}'><query xmlns='jabber:iq:private'>{storage}</query></iq>")
}

/// Fetches the legacy bookmarks, and returns whether they include the room.
async fn reads_room_bookmark(cluster: &ClusterHarness, client: &mut Client) -> bool {
    client.sends(&legacy_bookmarks("get", "")).await;
    cluster.settle().await;
    let response = std::iter::from_fn(|| client.next_stanza()).find(|stanza| stanza.id.as_deref() == Some("get"));
    response.expect("a response").to_xml().contains(ROOM)
}
