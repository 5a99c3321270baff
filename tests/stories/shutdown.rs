//! Graceful shutdown notifies every client and loses no messages.

use std::time::Duration;

use protocol::ns;
use router::ConflictPolicy;
use testkit::{
    client::Connect,
    server::{HOST, Server},
    sm_client::{SmClient, condition},
    test_cluster::ClusterHarness,
    wire::Wire,
};
use tokio::time::{self, Instant};

#[tokio::test]
async fn every_client_is_notified_and_unacknowledged_messages_are_stored() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let mut client_without_sm = server.user("mercutio").await;
    let (mut unbound, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    romeo.send_numbered(&juliet.jid, 1..=3).await;
    romeo.settle().await;
    juliet.bodies(3).await;

    let stream_errors = async {
        for error in [
            romeo.wait_for_close().await,
            juliet.wait_for_close().await,
            client_without_sm.wait_for_close().await,
        ] {
            assert_eq!(error.as_ref().map(condition), Some("system-shutdown"));
        }
        let error = unbound.element().await;
        assert!(error.is("error", ns::STREAM));
        assert_eq!(
            condition(&error),
            "system-shutdown",
            "unauthenticated streams are also notified"
        );
    };
    tokio::join!(server.stop(), stream_errors);

    assert!(
        Wire::plain(server.starttls).await.is_err(),
        "new connections are refused"
    );
    let found = server
        .router
        .accounts()
        .find(&juliet.jid.to_bare())
        .await
        .expect("query should succeed");
    let account = found.expect("account should exist").id;
    let log = server.router.storage().log();
    let waiting = log
        .undelivered_messages(account.into(), None, 10)
        .await
        .expect("query should succeed");
    assert_eq!(waiting.len(), 3, "unacked messages must be stored");
}

/// Clients are disconnected gradually. At the usual rate, this many would take twice as long as the timeout allows.
#[tokio::test]
async fn node_with_many_sessions_stops_within_its_timeout() {
    const TIMEOUT: Duration = Duration::from_millis(100);
    let cluster = ClusterHarness::open(1).await;
    let server = Server::start().await;
    cluster.join_router(2, &server.router).await;
    let juliet = server.user("juliet").await;
    let connected = server
        .router
        .directory()
        .find(&juliet.jid)
        .expect("session should exist");
    for _ in 0..50 {
        let jid = server.account("user").await;
        let found = server.router.accounts().find(&jid).await.expect("query should succeed");
        let account = found.expect("account should exist");
        for device in 0..10 {
            let full_jid = format!("{jid}/{device}").parse().expect("JID should be valid");
            let client = connected.client.clone();
            let bound = server
                .router
                .bind(&account, full_jid, client, ConflictPolicy::Kick)
                .await;
            bound.expect("bind should succeed");
        }
    }

    time::pause();
    let started = Instant::now();
    server.clients.stop(TIMEOUT).await;
    let elapsed = started.elapsed();
    // Timers are rounded up to the next millisecond.
    assert!(elapsed <= TIMEOUT + Duration::from_millis(1), "{elapsed:?}");
}
