//! Nodes that join, leave or are fenced while users are online.

use std::time::Duration;

use protocol::StreamCondition;
use testkit::{test_cluster::ClusterHarness, test_router::jid};

#[tokio::test]
async fn sessions_survive_joining_and_leaving_cluster() {
    let cluster = ClusterHarness::standalone(2).await;
    cluster
        .harness(1)
        .make_contacts("romeo@localhost", "juliet@localhost")
        .await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    for _ in 0..3 {
        cluster.join(1).await;
        cluster.join(2).await;
        cluster.settle().await;
        romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'/>");
        juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost/balcony'/>");
        romeo
            .sends("<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>")
            .await;
        cluster.settle().await;
        juliet.receives("<message type='chat' id='1' from='romeo@localhost/orchard' to='juliet@localhost'><body>hi</body></message>");
        cluster.leave(2).await;
        cluster.leave(1).await;
        juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
        romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
        assert!(
            cluster
                .harness(1)
                .router
                .session_table()
                .remote_sessions(&jid("juliet@localhost"))
                .is_empty()
        );
    }
    assert!(romeo.close_error().is_none() && juliet.close_error().is_none());
    romeo.receives_nothing();
    juliet.receives_nothing();
}

#[tokio::test]
async fn undecided_publication_does_not_close_session() {
    let cluster = ClusterHarness::standalone(2).await;
    cluster
        .harness(1)
        .make_contacts("romeo@localhost", "juliet@localhost")
        .await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.join(2).await;
    cluster.fail_session_publications(1, 2);
    cluster.join(1).await;
    cluster.settle().await;
    assert!(romeo.close_error().is_none());
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'/>");
    assert_eq!(
        cluster
            .harness(2)
            .router
            .session_table()
            .remote_sessions(&jid("romeo@localhost"))
            .len(),
        1
    );
}

/// When one of two nodes is lost, the survivor bootstraps a new cluster, which takes about a second.
#[tokio::test]
async fn login_waits_for_cluster_to_form_again() {
    let cluster = ClusterHarness::open(2).await;
    cluster.fail_session_publications(1, 2);
    let _romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    assert_eq!(
        cluster
            .harness(2)
            .router
            .session_table()
            .remote_sessions(&jid("romeo@localhost"))
            .len(),
        1
    );
}

#[tokio::test]
async fn joining_resolves_full_jid_conflict() {
    let cluster = ClusterHarness::standalone(2).await;
    let mut first = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut second = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.join(2).await;
    cluster.join(1).await;
    assert_eq!(
        first.close_error().map(|error| error.condition),
        Some(StreamCondition::Conflict)
    );
    assert!(second.close_error().is_none());
    first.leaves().await;
    cluster.settle().await;
    assert_eq!(
        cluster
            .harness(1)
            .router
            .session_table()
            .remote_sessions(&jid("romeo@localhost"))
            .len(),
        1
    );
}

#[tokio::test]
async fn fenced_node_becomes_active_after_rejoining() {
    let cluster = ClusterHarness::open(2).await;
    cluster.fence(1, true);
    cluster.expel(1).await;
    let router = cluster.harness(1).router.clone();
    tokio::join!(router.wait_until_active(), cluster.join(1));
    assert!(router.is_active());
}

#[tokio::test]
async fn fenced_node_closes_streams_after_grace_period() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let router = cluster.harness(1).router.clone();
    for recovers in [true, false] {
        cluster.fence(1, true);
        assert!(!router.is_active());
        if recovers {
            let (_, ()) = tokio::join!(router.membership().on_fenced(&router, Duration::from_secs(10)), async {
                cluster.fence(1, false);
            });
        } else {
            router.membership().on_fenced(&router, Duration::ZERO).await;
        }
        assert_eq!(romeo.close_error().is_none(), recovers);
    }
}

#[tokio::test]
async fn session_that_ends_while_fenced_is_announced_after_recovery() {
    for watcher_node in [1, 2] {
        let cluster = ClusterHarness::open(2).await;
        cluster
            .harness(1)
            .make_contacts("romeo@localhost", "juliet@localhost")
            .await;
        let mut juliet = cluster.harness(watcher_node).online("juliet@localhost/balcony").await;
        cluster.settle().await;
        let romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        cluster.settle().await;
        juliet.skips();
        let session = romeo.session.clone();

        cluster.fence(1, true);
        romeo.leaves().await;
        juliet.receives_nothing();

        cluster.fence(1, false);
        session.ended().await;
        cluster.settle().await;
        juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
    }
}
