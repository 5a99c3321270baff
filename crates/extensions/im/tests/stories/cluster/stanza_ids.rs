//! XEP-0359 across nodes: a message redelivered after a node failure keeps its ID, so clients can deduplicate it.

use storage::LogId;
use testkit::{test_cluster::ClusterHarness, test_router::Client};

use crate::cluster::offline::{numbered, romeo_and_juliet};

/// Reads up to the test message and returns its stanza ID.
fn id_of_message(juliet: &mut Client) -> Option<LogId> {
    let message = std::iter::from_fn(|| juliet.next_stanza()).find(|stanza| stanza.id.as_deref() == Some("1"));
    assert!(message.is_some());
    juliet.stanza_id()
}

async fn log_in(cluster: &ClusterHarness, node: u64) -> Client {
    let mut juliet = cluster.harness(node).client("juliet@localhost/balcony").await;
    juliet.sends("<presence/>").await;
    cluster.settle().await;
    juliet
}

#[tokio::test]
async fn message_keeps_its_id_when_recipients_node_fails() {
    let (cluster, mut romeo, mut juliet) = romeo_and_juliet(3).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    let id = id_of_message(&mut juliet);
    assert!(id.is_some());
    cluster.kill(2).await;
    let mut juliet = log_in(&cluster, 3).await;
    assert_eq!(id_of_message(&mut juliet), id);
}

#[tokio::test]
async fn offline_message_has_same_id_on_every_node() {
    let (cluster, mut romeo, juliet) = romeo_and_juliet(2).await;
    juliet.leaves().await;
    cluster.settle().await;
    romeo.sends(&numbered(1)).await;
    let mut known = None;
    for node in [2, 1] {
        let mut juliet = log_in(&cluster, node).await;
        let id = id_of_message(&mut juliet);
        assert!(id.is_some());
        assert_eq!(*known.get_or_insert(id), id);
        juliet.drop_connection().await;
        cluster.settle().await;
    }
}
