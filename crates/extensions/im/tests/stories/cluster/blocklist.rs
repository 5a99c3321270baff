//! Changes to the server's blocklist take effect on all nodes immediately.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::time::Duration;

use antispam::Antispam;
use testkit::{fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness};

const SELLER: &str = "seller@spam.example";

#[tokio::test]
async fn block_is_enforced_and_cleaned_up_on_all_nodes() {
    let cluster = ClusterHarness::open(3).await;
    let _others = [1, 2, 3].map(|node| FakeRemoteServers::attach(&cluster.harness(node).router));
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    juliet
        .sends(&format!("<presence type='subscribe' to='{SELLER}'/>"))
        .await;
    cluster.settle().await;
    for (kind, from) in [("subscribed", SELLER), ("subscribe", "other@spam.example")] {
        let presence = format!("<presence type='{kind}' from='{from}' to='juliet@localhost'/>");
        cluster.harness(2).inject(&presence).await;
    }
    cluster.settle().await;
    juliet.skips();

    let router = &cluster.harness(1).router;
    let version = router
        .storage()
        .blocklist()
        .put("spam.example", false, "", "test", 9)
        .await;
    let (mut removed, is_everywhere) = Antispam::from_router(router)
        .blocklist
        .refresh_all_nodes(router, version.unwrap())
        .await
        .unwrap();
    let message = format!("<message type='chat' from='{SELLER}' to='juliet@localhost'><body>Buy</body></message>");
    cluster.harness(3).inject(&message).await;
    Antispam::from_router(router)
        .blocklist
        .remove_blocked(&mut removed, Duration::MAX)
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!((is_everywhere, removed.presences, removed.requests), (true, 1, 1));
    juliet.receives(&format!(
        "<presence type='unavailable' from='{SELLER}' to='juliet@localhost/balcony'/>"
    ));
    juliet.receives_nothing();
    let profile = juliet.session.account.profile(router.storage()).await.unwrap();
    assert!(profile.contacts().get("other@spam.example").is_none());
}
