//! Trust levels and quotas for stanzas that arrive on a node other than the recipient's.

use protocol::{Condition, StanzaError};
use router::{Trust, UNGUESSABLE_RESOURCE_FLAG};
use testkit::{fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness, test_router::jid};

const JULIET: &str = "juliet@localhost/balcony";

#[tokio::test]
async fn new_correspondent_is_known_on_all_nodes_immediately() {
    let cluster = ClusterHarness::open(2).await;
    let _others = FakeRemoteServers::attach(&cluster.harness(1).router);
    let mut juliet = cluster.harness(1).online(JULIET).await;
    cluster.settle().await;
    let router = &cluster.harness(2).router;
    let account = cluster.harness(2).account("juliet@localhost").await;
    account.profile(router.storage()).await.expect("profile should load");
    juliet
        .sends("<message to='rosaline@elsewhere.example'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(
        router
            .trust_policy()
            .trust(&account, &jid("rosaline@elsewhere.example/x")),
        Trust::Contact
    );
}

#[tokio::test]
async fn flood_via_another_node_does_not_close_session() {
    let cluster = ClusterHarness::open(2).await;
    let others = FakeRemoteServers::attach(&cluster.harness(2).router);
    let mut juliet = cluster.harness(2).online(JULIET).await;
    juliet.session.set_flag(UNGUESSABLE_RESOURCE_FLAG);
    cluster.settle().await;
    let head = format!("from='spam@junk.example' to='{JULIET}'");
    let padding = "x".repeat(120_000);
    for (name, kind) in [
        ("message", "type='headline'"),
        ("presence", ""),
        ("iq", "type='set' id='1'"),
    ] {
        for _ in 0..50 {
            let flood = format!("<{name} {kind} {head}><x xmlns='urn:x'>{padding}</x></{name}>");
            cluster.harness(1).inject(&flood).await;
            cluster.settle().await;
        }
        assert_eq!(juliet.close_error(), None, "{name}");
        assert!(juliet.next_stanza().is_some(), "{name}");
        juliet.skips();
    }
    let error = others
        .take()
        .pop()
        .and_then(|response| StanzaError::from_stanza(&response));
    assert_eq!(error.map(|error| error.condition), Some(Condition::ResourceConstraint));
}

#[tokio::test]
async fn domain_barely_exceeds_its_quota_via_three_nodes() {
    let cluster = ClusterHarness::open(3).await;
    let juliet = cluster.harness(1).account("juliet@localhost").await;
    let storage = |node| cluster.harness(node).router.storage();
    for number in 0..180 {
        let message = format!("<message from='s{number}@junk.example' to='juliet@localhost'><body>hi</body></message>");
        cluster.harness(1 + number % 3).inject(&message).await;
        storage(1 + number % 3)
            .log()
            .flush()
            .await
            .expect("flush should succeed");
    }
    let usage = storage(1)
        .log()
        .usage(juliet.id.into())
        .await
        .expect("usage query should succeed");
    assert!((50..=50 + 3 * 10).contains(&usage.rows), "{usage:?}");
}
