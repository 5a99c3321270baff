//! Shared rosters from the client's perspective: users added to a group appear in each other's rosters.

use protocol::{Element, Jid};
use storage::ShownTo;
use testkit::{
    client::Client,
    groups::TestGroup,
    server::{HOST, Server},
    test_servers::ServerCluster,
};

const ROSTER: &str = "<query xmlns='jabber:iq:roster'/>";

/// Connects a new user, requests the roster and sends initial presence.
async fn client_with_roster(server: &Server, name: &str) -> Client {
    let account = server.account(name).await;
    let mut client = server.client(&account, "sofa").await;
    client.send_iq("get", None, ROSTER).await;
    client.send_initial_presence().await;
    client
}

/// Waits for the roster push for `contact`, acknowledges it and returns the item's subscription and groups.
async fn next_push(client: &mut Client, contact: &Jid) -> (String, Vec<String>) {
    let is_push_for_contact = |element: &Element| {
        if element.get("type") != Some("set") {
            return false;
        }
        let query = element.elements().next();
        let item = query.and_then(|query| query.elements().next());
        item.is_some_and(|item| item.get("jid") == Some(contact.as_str()))
    };
    let push = client.receive(is_push_for_contact).await;
    let id = push.get("id").unwrap_or_default();
    client.send(format!("<iq type='result' id='{id}'/>")).await;
    let item = push.elements().next().and_then(|query| query.elements().next());
    let item = item.expect("a push has an item");
    let groups = item.elements().map(Element::own_text).collect();
    (item.get("subscription").unwrap_or_default().to_owned(), groups)
}

async fn presence_of(client: &mut Client, other: &Jid) -> Option<String> {
    let other = other.to_string();
    let presence = client.receive(|it| it.name == "presence" && it.get("from") == Some(&other));
    presence.await.get("type").map(str::to_owned)
}

#[tokio::test]
async fn group_membership_updates_rosters_across_nodes() {
    let servers = ServerCluster::open(2).await;
    let mut romeo = client_with_roster(servers.server(1), "romeo").await;
    let mut juliet = client_with_roster(servers.server(2), "juliet").await;
    let mut nurse = client_with_roster(servers.server(2), "nurse").await;
    let romeo_jid = romeo.jid.clone();
    let juliet_jid = juliet.jid.clone();
    // The nodes only learn of this change through the database.
    let group = TestGroup::create(&servers.server(1).router, HOST, "Lovers", ShownTo::Members, &[]).await;
    group.add(&[&romeo_jid.to_bare(), &juliet_jid.to_bare()]).await;
    let both = ("both".to_owned(), vec!["Lovers".to_owned()]);
    assert_eq!(next_push(&mut romeo, &juliet_jid.to_bare()).await, both);
    assert_eq!(next_push(&mut juliet, &romeo_jid.to_bare()).await, both);
    assert_eq!(presence_of(&mut romeo, &juliet_jid).await, None);
    assert_eq!(presence_of(&mut juliet, &romeo_jid).await, None);

    group.remove(&juliet_jid.to_bare()).await;
    let gone = ("remove".to_owned(), Vec::new());
    assert_eq!(next_push(&mut romeo, &juliet_jid.to_bare()).await, gone);
    assert_eq!(next_push(&mut juliet, &romeo_jid.to_bare()).await, gone);
    let unavailable = async |client: &mut Client, other: &Jid| loop {
        if presence_of(client, other).await.as_deref() == Some("unavailable") {
            break;
        }
    };
    unavailable(&mut romeo, &juliet_jid).await;
    unavailable(&mut juliet, &romeo_jid).await;
    romeo.send("<presence><show>away</show></presence>").await;
    romeo.receive_all().await;
    let seen = juliet.receive_all().await;
    assert!(seen.iter().all(|it| it.name != "presence"), "{seen:?}");
    let seen = nurse.receive_all().await;
    assert!(seen.is_empty(), "a user in no group receives nothing: {seen:?}");
}

#[tokio::test]
async fn later_login_finds_group_in_roster() {
    let server = Server::start().await;
    let accounts = [server.account("romeo").await, server.account("juliet").await];
    let group = TestGroup::create(&server.router, HOST, "Staff", ShownTo::Host, &[]).await;
    group.add(&[&accounts[0]]).await;
    server
        .router
        .refresh_shared_groups()
        .await
        .expect("query should succeed");
    let mut juliet = server.client(&accounts[1], "sofa").await;
    let roster = juliet.send_iq("get", None, ROSTER).await;
    let items: Vec<&Element> = roster.elements().next().expect("a roster").elements().collect();
    assert_eq!(items.len(), 1);
    assert_eq!(items[0].get("jid"), Some(accounts[0].as_str()));
    assert_eq!(items[0].get("subscription"), Some("to"));
}
