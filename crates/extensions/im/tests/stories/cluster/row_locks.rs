//! A replay that is abandoned while its lock query is delayed does not withhold rows from sessions on other nodes.

use std::{future::poll_fn, pin::Pin, task::Poll};

use testkit::{test_cluster::ClusterHarness, test_router::Client, wait::until};
use tokio::task::coop;

use crate::cluster::offline::{ids, numbered, pin_sequencer, romeo};

#[tokio::test]
async fn lock_query_that_arrives_after_its_timeout_does_not_withhold_rows() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = romeo(&cluster).await;
    cluster.harness(1).account("juliet@localhost").await;
    romeo.sends(&numbered(1)).await;
    let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
    cluster.settle().await;

    // Node 1's query times out, and its client leaves before the retry.
    cluster.cut(1, 2);
    phone.sends("<presence/>").await;
    assert_eq!(ids(&mut phone), [""; 0]);
    phone.leaves().await;
    cluster.heal(1, 2);
    cluster.settle().await;

    // The query reaches node 2 during its own replay. The node with the higher ID yields its row locks.
    let mut laptop = cluster.harness(2).client("juliet@localhost/laptop").await;
    cluster.settle().await;
    let account = laptop.session.account.clone();
    cluster.delay_requests(2, true);
    let late_query = async {
        until(|| account.in_flight_usage().rows > 0).await;
        cluster.deliver_late_requests().await;
        assert_eq!(account.in_flight_usage().rows, 0, "node 2 should have yielded");
        cluster.delay_requests(2, false);
    };
    tokio::join!(laptop.sends("<presence/>"), late_query);
    cluster.settle().await;
    assert_eq!(ids(&mut laptop), ["1"]);
}

#[tokio::test]
async fn session_that_ends_during_its_lock_query_does_not_withhold_rows() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let holder = juliet_with_unacked_message(&cluster, 3).await;
    let phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let mut laptop = cluster.harness(2).client("juliet@localhost/laptop").await;
    cluster.settle().await;

    // The row is given back, so node 1 locks it for a replay in the background.
    cluster.stall_next_request(1);
    holder.drop_connection().await;
    let clients = async {
        until(|| phone.session.account.in_flight_usage().rows > 0).await;
        laptop.sends("<presence/>").await;
        assert_eq!(ids(&mut laptop), [""; 0], "node 1 has locked the row");
        phone.leaves().await;
    };
    tokio::join!(cluster.settle(), clients);
    cluster.settle().await;
    assert_eq!(ids(&mut laptop), ["1"]);
}

async fn juliet_with_unacked_message(cluster: &ClusterHarness, node: u64) -> Client {
    let mut romeo = romeo(cluster).await;
    let mut juliet = cluster.harness(node).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1"]);
    juliet
}

#[tokio::test]
async fn replay_that_starts_during_teardown_does_not_withhold_rows() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let holder = juliet_with_unacked_message(&cluster, 3).await;
    let phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let mut laptop = cluster.harness(2).client("juliet@localhost/laptop").await;
    cluster.settle().await;

    // The teardown is suspended at the lock of a quota recount, and later stores nothing.
    for harness in cluster.harnesses() {
        let mut settings = im::Settings::clone(&harness.settings.load());
        settings.offline.max_messages = 0;
        harness.settings.store(settings.into());
    }
    let xml = "<message type='chat' from='romeo@localhost/orchard' to='juliet@localhost'><body>hi</body></message>";
    let unstored = router::Delivery::new(protocol::Stanza::parse(xml.as_bytes()).expect("the stanza is well-formed"));
    let mut end = Box::pin(cluster.harness(1).router.end(&phone.session, [unstored].into()));
    assert!(poll_without_budget(end.as_mut()).await.is_pending());
    assert!(phone.session.inbox.is_closed() && phone.session.accepts_messages());

    cluster.stall_next_request(1);
    holder.drop_connection().await;
    let clients = async {
        until(|| phone.session.account.in_flight_usage().rows > 0).await;
        laptop.sends("<presence/>").await;
        assert_eq!(ids(&mut laptop), [""; 0], "node 1 has locked the row");
        end.await;
    };
    tokio::join!(cluster.settle(), clients);
    cluster.settle().await;
    assert_eq!(ids(&mut laptop), ["1"]);
}

/// Polls `future` once with no cooperative scheduling budget left, so that it stops at its first Tokio lock or channel.
/// An ordinary poll need not stop at a query, because SQLite's thread can answer before the result is first polled.
async fn poll_without_budget<F: Future>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }
    poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await
}
