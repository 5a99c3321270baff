//! Members whose devices are connected to nodes other than the room's owner.

use protocol::ns;
use storage::ShownTo;
use testkit::{
    fake_remote_servers::{FakeRemoteServers, enable_push},
    groups::TestGroup,
    pep_interests::announce_interests,
    test_rooms::offline_delivery_registration,
    test_router::jid,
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
    let router = &cluster.harness(1).router;
    let group = TestGroup::create(router, "localhost", "staff", ShownTo::Nobody, &[]).await;
    group.add(&[&jid("dora@localhost")]).await;
    let storage = router.storage();
    let host = router.hosts().id("localhost").expect("host exists");
    let room = storage.rooms().find(host, "coven").await.expect("query succeeds");
    let group = storage.groups().get(host, "staff").await.expect("query succeeds");
    let room = room.expect("the room").id;
    let group = group.expect("the group").id;
    let set = storage.rooms().set_group(room, group, Some("member")).await;
    set.expect("query succeeds");
    for harness in cluster.harnesses() {
        harness.router.refresh_shared_groups().await.expect("query succeeds");
    }
    cluster.settle().await;
    for client in &mut clients {
        let stanzas = std::iter::from_fn(|| client.next_stanza());
        assert_eq!(stanzas.filter(|stanza| stanza.to_xml().contains(ROOM)).count(), 1);
    }
}
