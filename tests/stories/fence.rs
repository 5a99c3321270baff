//! Fencing: a node that the cluster may have declared dead stops serving immediately, and resumes once it is a member
//! again.

use std::time::Duration;

use protocol::Stanza;
use testkit::{server::Server, test_cluster::ClusterHarness, wire::WireEvent};

#[tokio::test]
async fn messages_sent_while_fenced_are_delivered_once_afterward() {
    let cluster = ClusterHarness::standalone(0).await;
    let server = Server::start().await;
    cluster.join_router(1, &server.router).await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    for number in 0..3 {
        cluster.fence(1, true);
        romeo
            .send(format!(
                "<message type='chat' id='{number}' to='{}'><body>hi</body></message>",
                juliet.jid.to_bare()
            ))
            .await;
        cluster.fence(1, false);
    }
    for number in ["0", "1", "2"] {
        assert_eq!(juliet.message().await.get("id"), Some(number));
    }
    assert!(juliet.receive_all().await.is_empty());
}

#[tokio::test]
async fn fenced_node_sends_nothing_and_disconnects_after_grace_period() {
    let cluster = ClusterHarness::standalone(0).await;
    let server = Server::start().await;
    cluster.join_router(1, &server.router).await;
    let mut juliet = server.user("juliet").await;
    juliet.receive_all().await;
    cluster.fence(1, true);
    let hello = format!(
        "<message type='chat' from='romeo@localhost' to='{}'><body>hi</body></message>",
        juliet.jid
    );
    server
        .router
        .route(Stanza::parse(hello.as_bytes()).expect("the stanza is valid"))
        .await;
    server
        .router
        .membership()
        .on_fenced(&server.router, Duration::ZERO)
        .await;
    let seen = juliet.wire.next().await;
    assert!(matches!(seen, WireEvent::Disconnected), "{seen:?}");
}
