//! Any node can assemble a message's delivery trace from the steps recorded across the cluster.

use router::GapCause;
use testkit::{
    test_cluster::ClusterHarness,
    traces::{find_since, trace_summaries},
};

#[tokio::test]
async fn trace_covers_all_nodes_or_reports_unreachable_one() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let juliet = cluster.harness(2).online("juliet@localhost/phone").await;
    cluster.settle().await;
    cluster.harness(2).router.on_disconnected(&juliet.session);
    let message = "<message type='chat' to='juliet@localhost' id='1'><body>hi</body></message>";
    romeo.sends(message).await;
    cluster.settle().await;

    let router = &cluster.harness(3).router;
    let parties = ["romeo@localhost", "juliet@localhost"];
    assert_eq!(
        trace_summaries(router, parties[0], parties[1]).await,
        ["from-client(orchard) archived-for-sender archived waiting(phone) no-push-service(phone)"]
    );
    let is_silent = async || {
        let gaps = find_since(router, parties, storage::time(0)).await.gaps;
        gaps.iter().any(|gap| gap.cause == GapCause::UnresponsiveNode)
    };
    assert!(!is_silent().await);
    cluster.cut(3, 2);
    assert!(is_silent().await);
}
