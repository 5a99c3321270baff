//! Members whose devices are connected to nodes other than the room's owner.

use protocol::ns;
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    interests::appears,
    other_servers::{OtherServers, enable_push},
    test_rooms::ask_for_messages,
    test_router::jid,
};

use crate::cluster::support::{Coven, ROOM, message};

#[tokio::test]
async fn the_phone_of_an_absent_member_is_woken_once_also_after_the_death_of_the_rooms_node() {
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
    phone.sends(&ask_for_messages(ROOM, "bob", true)).await;
    cluster.settle().await;
    phone.leaves().await;
    let routers = cluster.harnesses().iter().map(|harness| &harness.router);
    let services: Vec<_> = routers.map(|router| (OtherServers::of(router), router)).collect();
    for living in [&services[..], &services[1..]] {
        if living.len() < services.len() {
            cluster.kill(1).await;
        }
        coven.carol.sends(&message("hello")).await;
        cluster.settle().await;
        let mut woken = Vec::new();
        for (others, router) in living {
            woken.extend(others.woken(router).await);
        }
        assert_eq!(woken, ["phone"]);
    }
}

#[tokio::test]
async fn a_registration_with_a_room_of_another_server_holds_on_all_nodes() {
    let mut coven = Coven::open().await;
    let other = coven.cluster.harness(1);
    let others = OtherServers::of(&other.router);
    let message = "<message type='groupchat' from='heath@rooms.example/a' to='bob@localhost'><body>hi</body></message>";
    let mut phone = coven.cluster.harness(2).online("bob@localhost/phone").await;
    phone.sends(&enable_push("phone")).await;
    phone.leaves().await;
    for (is_wanted, expected) in [(false, 0), (true, 1), (false, 0)] {
        let request = ask_for_messages("heath@rooms.example", "bob", is_wanted);
        coven.bob.sends(&request).await;
        coven.cluster.settle().await;
        other.arrives(message).await;
        assert_eq!(others.woken(&other.router).await.len(), expected);
    }
}

#[tokio::test]
async fn clients_on_two_nodes_are_told_once_of_the_room_of_their_group() {
    let coven = Coven::open().await;
    let cluster = &coven.cluster;
    let mut clients = Vec::new();
    for node in [2, 3] {
        let mut client = cluster.harness(node).client(&format!("dora@localhost/{node}")).await;
        appears(cluster.harness(node), &mut client, &[ns::BOOKMARKS]).await;
        clients.push(client);
    }
    let router = &cluster.harness(1).router;
    let group = TestGroup::create(router, "localhost", "staff", ShownTo::Nobody, &[]).await;
    group.add(&[&jid("dora@localhost")]).await;
    let (storage, host) = (router.storage(), router.hosts().id("localhost").expect("host exists"));
    let room = storage.rooms().find(host, "coven").await.expect("query succeeds");
    let group = storage.groups().get(host, "staff").await.expect("query succeeds");
    let (room, group) = (room.expect("the room").number, group.expect("the group").number);
    let set = storage.rooms().set_group(room, group, Some("member")).await;
    set.expect("query succeeds");
    for harness in cluster.harnesses() {
        harness.router.refresh_sharing().await.expect("query succeeds");
    }
    cluster.settle().await;
    for client in &mut clients {
        let stanzas = std::iter::from_fn(|| client.next_stanza());
        assert_eq!(stanzas.filter(|stanza| stanza.to_xml().contains(ROOM)).count(), 1);
    }
}
