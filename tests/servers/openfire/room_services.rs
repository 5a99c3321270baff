//! Additional MUC services, as used in Openfire deployments.

use protocol::ns;
use tests::support::process::Server;

use super::{assert_contains, get, join_room, log_in};
use crate::users::POLL_INTERVAL;

#[tokio::test]
async fn extra_room_service_has_own_domain_and_rules() {
    let server = Server::start().unwrap();
    let run = |line: &str| server.home().hearth(&line.split(' ').collect::<Vec<_>>(), "");
    server.home().add_account("alice", "Vom Eise befreit").unwrap();
    run("room service set localhost board --hidden --restricted").unwrap();
    run("room service set localhost open").unwrap();
    let mut alice = log_in(&server, "alice", "localhost", "Vom Eise befreit").await.unwrap();
    let query = format!("<query xmlns='{}'/>", ns::DISCO_ITEMS);
    let mut listed = String::new();
    while !listed.contains("open.localhost") {
        listed = get(&mut alice, Some("localhost"), &query).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert!(!listed.contains("board."), "{listed}");
    assert_contains(
        &join_room(&mut alice, "a@board.localhost/a", "").await,
        &["not-allowed"],
    );
    assert_contains(&join_room(&mut alice, "a@open.localhost/a", "").await, &["code='201'"]);
    for (line, expected) in [
        ("host add open.localhost", "in use"),
        ("property set muc.subdomain open", "in use"),
        ("property set pubsub.service open", "in use"),
        ("room service set localhost pubsub", "in use"),
        ("room service remove localhost open", "still has rooms"),
    ] {
        assert_contains(&format!("{:#}", run(line).unwrap_err()), &[expected]);
    }
    run("room service remove localhost board").unwrap();
}
