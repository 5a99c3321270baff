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
    client.ask("get", None, ROSTER).await;
    client.available().await;
    client
}

/// Waits for the roster push for `contact`, acknowledges it and returns the item's subscription and groups.
async fn next_push(client: &mut Client, contact: &Jid) -> (String, Vec<String>) {
    let is_it = |element: &Element| {
        if element.get("type") != Some("set") {
        return false;
        }
        let query = element.elements().next();
        let item = query.and_then(|query| query.elements().next());
        item.is_some_and(|item| item.get("jid") == Some(contact.as_str()))
    };
    let push = client.receive(is_it).await;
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
async fn users_at_two_servers_are_in_each_others_rosters_while_they_share_a_group() {
    let servers = ServerCluster::open(2).await;
    let mut romeo = client_with_roster(servers.server(1), "romeo").await;
    let mut juliet = client_with_roster(servers.server(2), "juliet").await;
    let mut nurse = client_with_roster(servers.server(2), "nurse").await;
    let (his, hers) = (romeo.jid.clone(), juliet.jid.clone());
    // The nodes only learn of this change through the database.
    let group = TestGroup::create(&servers.server(1).router, HOST, "Lovers", ShownTo::Members, &[]).await;
    group.add(&[&his.to_bare(), &hers.to_bare()]).await;
    let both = ("both".to_owned(), vec!["Lovers".to_owned()]);
    assert_eq!(next_push(&mut romeo, &hers.to_bare()).await, both);
    assert_eq!(next_push(&mut juliet, &his.to_bare()).await, both);
    assert_eq!(presence_of(&mut romeo, &hers).await, None);
    assert_eq!(presence_of(&mut juliet, &his).await, None);

    group.remove(&hers.to_bare()).await;
    let gone = ("remove".to_owned(), Vec::new());
    assert_eq!(next_push(&mut romeo, &hers.to_bare()).await, gone);
    assert_eq!(next_push(&mut juliet, &his.to_bare()).await, gone);
    let unavailable = async |client: &mut Client, other: &Jid| loop {
        if presence_of(client, other).await.as_deref() == Some("unavailable") {
            break;
        }
    };
    unavailable(&mut romeo, &hers).await;
    unavailable(&mut juliet, &his).await;
    romeo.send("<presence><show>away</show></presence>").await;
    romeo.all().await;
    let seen = juliet.all().await;
    assert!(seen.iter().all(|it| it.name != "presence"), "{seen:?}");
    let seen = nurse.all().await;
    assert!(seen.is_empty(), "a user in no group receives nothing: {seen:?}");
}

#[tokio::test]
async fn a_client_that_logs_in_later_finds_the_group_in_its_roster() {
    let server = Server::start().await;
    let accounts = [server.account("romeo").await, server.account("juliet").await];
    let group = TestGroup::create(&server.router, HOST, "Staff", ShownTo::Host, &[]).await;
    group.add(&[&accounts[0]]).await;
    server.router.refresh_sharing().await.expect("query should succeed");
    let mut juliet = server.client(&accounts[1], "sofa").await;
    let roster = juliet.ask("get", None, ROSTER).await;
    let items: Vec<&Element> = roster.elements().next().expect("a roster").elements().collect();
    assert_eq!(items.len(), 1);
    assert_eq!(items[0].get("jid"), Some(accounts[0].as_str()));
    assert_eq!(items[0].get("subscription"), Some("to"));
}
