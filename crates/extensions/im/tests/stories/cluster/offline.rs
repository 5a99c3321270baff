//! Offline messages are delivered exactly once, whichever node the user logs in to.

#![allow(clippy::unwrap_used)]

use im::{OfflinePolicy, Settings};
use testkit::{test_cluster::ClusterHarness, test_router::Client};

const HI: &str = "<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>";

/// Connects Romeo to node 1 with stream management acks enabled.
pub(crate) async fn romeo(cluster: &ClusterHarness) -> Client {
    let romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    romeo.with_acknowledgements()
}

/// Starts a cluster of the given size with Romeo on node 1 and Juliet on node 2, and consumes the initial presence.
pub(crate) async fn romeo_and_juliet(nodes: u64) -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(nodes).await;
    let romeo = romeo(&cluster).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    juliet.skips();
    (cluster, romeo, juliet)
}

/// Like [`romeo_and_juliet`], but node 1 stores Juliet's messages and forwards them to node 2.
pub(crate) async fn with_remote_sequencer(nodes: u64) -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(nodes).await;
    pin_sequencer(&cluster, 1).await;
    let romeo = romeo(&cluster).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    juliet.skips();
    (cluster, romeo, juliet)
}

/// Makes `node` Juliet's sequencer by binding her first session there. The session is unavailable, so it receives
/// nothing, and it stays bound if the client is dropped.
pub(crate) async fn pin_sequencer(cluster: &ClusterHarness, node: u64) -> Client {
    let client = cluster.harness(node).client("juliet@localhost/idle").await;
    cluster.settle().await;
    client
}

pub(crate) fn ids(client: &mut Client) -> Vec<String> {
    std::iter::from_fn(|| client.next_stanza())
        .filter_map(|stanza| stanza.id.map(|id| id.to_string()))
        .collect()
}

#[tokio::test]
async fn offline_messages_go_to_one_of_two_concurrent_logins() {
    for acknowledged in [false, true] {
        let cluster = ClusterHarness::open(3).await;
        let mut romeo = romeo(&cluster).await;
        cluster.harness(1).account("juliet@localhost").await;
        romeo.sends(HI).await;
        let mut one = cluster.harness(2).client("juliet@localhost/one").await;
        let mut other = cluster.harness(3).client("juliet@localhost/other").await;
        tokio::join!(one.sends("<presence/>"), other.sends("<presence/>"));
        cluster.settle().await;
        let mut numbers = ids(&mut one);
        if acknowledged {
            one.acknowledges();
            cluster.settle().await;
        }
        numbers.extend(ids(&mut other));
        assert_eq!(numbers, ["1"], "acknowledged: {acknowledged}");
    }
}

#[tokio::test]
async fn message_in_flight_to_another_node_is_not_redelivered() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(3).await;
    cluster.cut(1, 2);
    romeo.sends(HI).await;
    // A second client must not get the message while it is in transit, once it is received, or after it is acked.
    for step in 0..3 {
        let mut other = cluster.harness(3).client("juliet@localhost/chamber").await;
        other.sends("<presence/>").await;
        assert!(ids(&mut other).is_empty(), "step {step}");
        other.leaves().await;
        cluster.heal(1, 2);
        cluster.settle().await;
        if step == 1 {
            assert_eq!(ids(&mut juliet), ["1"]);
            juliet.acknowledges();
        }
    }
    cluster.settle().await;
    assert_eq!(romeo.handled(), 1);
}

#[tokio::test]
async fn lost_clients_unacked_messages_go_to_client_on_another_node() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = romeo(&cluster).await;
    let juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    let mut other = cluster.harness(3).client("juliet@localhost/chamber").await;
    other.sends("<presence><priority>0</priority></presence>").await;
    cluster.settle().await;
    other.skips();
    romeo
        .sends("<message type='chat' id='1' to='juliet@localhost/balcony'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    juliet.drop_connection().await;
    cluster.settle().await;
    assert_eq!(ids(&mut other), ["1"]);
}

#[tokio::test]
async fn unresponsive_node_keeps_its_messages_until_declared_dead() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = romeo(&cluster).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    romeo.sends(HI).await;
    cluster.settle().await;
    juliet.skips();
    for node in [1, 3] {
        cluster.cut(node, 2);
        cluster.cut(2, node);
    }
    let mut other = cluster.harness(3).client("juliet@localhost/chamber").await;
    other.sends("<presence/>").await;
    cluster.settle().await;
    assert!(ids(&mut other).is_empty());
    cluster.kill(2).await;
    cluster.settle().await;
    assert_eq!(ids(&mut other), ["1"]);
}

#[tokio::test]
async fn request_to_slow_node_is_retried() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = romeo(&cluster).await;
    cluster.harness(1).account("juliet@localhost").await;
    romeo.sends(HI).await;
    romeo.leaves().await;
    cluster.settle().await;
    let mut juliet = cluster.harness(3).client("juliet@localhost/chamber").await;
    cluster.settle().await;
    cluster.cut(3, 2);
    juliet.sends("<presence/>").await;
    assert!(ids(&mut juliet).is_empty());
    cluster.heal(3, 2);
    let mut arrived = std::collections::VecDeque::new();
    std::future::poll_fn(|cx| juliet.session.inbox.poll(cx, &mut arrived)).await;
    assert_eq!(arrived[0].stanza.id.as_deref(), Some("1"));
}

#[tokio::test]
async fn replay_waits_while_node_without_database_may_hold_messages() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = romeo(&cluster).await;
    cluster.harness(2).account("juliet@localhost").await;
    romeo.sends(HI).await;
    cluster.harness(3).router.storage().close().await.unwrap();
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), [""; 0]);
    cluster.kill(3).await;
    let mut arrived = std::collections::VecDeque::new();
    std::future::poll_fn(|cx| juliet.session.inbox.poll(cx, &mut arrived)).await;
    assert_eq!(arrived[0].stanza.id.as_deref(), Some("1"));
}

#[tokio::test]
async fn offline_messages_stay_in_order_when_node_times_out() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = romeo(&cluster).await;
    cluster.harness(1).account("juliet@localhost").await;
    // More messages than fit in a single request.
    let numbers: Vec<u32> = (1..=120).collect();
    for number in &numbers {
        romeo.sends(&numbered(*number)).await;
    }
    cluster.settle().await;
    cluster.time_out_requests(1, 1);
    let mut juliet = cluster.harness(2).client("juliet@localhost/balcony").await;
    juliet.sends("<presence/>").await;
    let mut arrived: Vec<u32> = Vec::new();
    while arrived.len() < numbers.len() {
        let mut batch = std::collections::VecDeque::new();
        std::future::poll_fn(|cx| juliet.session.inbox.poll(cx, &mut batch)).await;
        arrived.extend(
            batch
                .iter()
                .filter_map(|it| it.stanza.id.as_deref()?.parse::<u32>().ok()),
        );
    }
    assert_eq!(arrived, numbers);
}

pub(crate) fn numbered(number: u32) -> String {
    format!("<message type='chat' id='{number}' to='juliet@localhost/balcony'><body>{number}</body></message>")
}

/// Exceeds the inbox capacity of 4,096 stanzas.
const MANY: u32 = 5_000;

/// Disables the offline quota on all nodes.
pub(crate) fn remove_quota(cluster: &ClusterHarness) {
    for harness in cluster.harnesses() {
        let mut settings = Settings::clone(&harness.settings.load());
        settings.offline.policy = OfflinePolicy::Always;
        harness.settings.store(settings.into());
    }
}

/// Disables archiving on all nodes, so that messages are deleted once they are acked.
pub(crate) fn disable_archive(cluster: &ClusterHarness) {
    for harness in cluster.harnesses() {
        let mut settings = Settings::clone(&harness.settings.load());
        settings.archive.is_enabled = false;
        harness.settings.store(settings.into());
    }
}

/// Returns Juliet's client on node 2, with a backlog of `MANY` unread messages from Romeo on node 1.
async fn slow_reader(cluster: &ClusterHarness) -> Client {
    pin_sequencer(cluster, 1).await;
    remove_quota(cluster);
    // Messages from a stranger would overflow the inbox sooner.
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut romeo = romeo(cluster).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    juliet.skips();
    for number in 1..=MANY {
        romeo.sends(&numbered(number)).await;
    }
    cluster.settle().await;
    juliet
}

fn numbers() -> Vec<String> {
    (1..=MANY).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn slow_reader_gets_every_message_once_and_in_order() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = slow_reader(&cluster).await;
    let mut received = Vec::new();
    while received.len() < MANY as usize {
        assert!(juliet.close_error().is_none(), "after {}", received.len());
        received.extend(ids(&mut juliet));
        cluster.settle().await;
    }
    assert_eq!(received, numbers());
    juliet.acknowledges();
    cluster.settle().await;
    assert!(ids(&mut juliet).is_empty());
    juliet.leaves().await;
    let mut other = cluster.harness(1).client("juliet@localhost/orchard").await;
    other.sends("<presence/>").await;
    assert!(ids(&mut other).is_empty(), "no message is sent twice");
}

#[tokio::test]
async fn slow_reader_gets_remaining_messages_at_next_login() {
    let cluster = ClusterHarness::open(2).await;
    let juliet = slow_reader(&cluster).await;
    juliet.leaves().await;
    cluster.settle().await;
    let mut other = cluster.harness(1).client("juliet@localhost/orchard").await;
    other.sends("<presence/>").await;
    let mut received = Vec::new();
    while received.len() < MANY as usize {
        received.extend(ids(&mut other));
        other.acknowledges();
        cluster.settle().await;
    }
    assert_eq!(received, numbers());
}

#[tokio::test]
async fn missing_row_closes_stream_only_after_its_node_confirms_loss() {
    let cluster = ClusterHarness::open(2).await;
    disable_archive(&cluster);
    let mut juliet = slow_reader(&cluster).await;
    let account = juliet.session.account.id;
    let log = cluster.harness(2).router.storage().log();
    let rows = log.undelivered_messages(account.into(), None, MANY).await.unwrap();
    log.acknowledge(account, [rows[rows.len() - 1].id]);
    log.flush().await.unwrap();
    // Node 2 cannot tell whether the row is deleted or not written yet.
    cluster.cut(2, 1);
    // Overflow starts at seven eighths of the inbox capacity and is read back 100 rows at a time. The final read is one
    // row short.
    let mut received = 0;
    while received < 3_584 + 1_400 {
        received += ids(&mut juliet).len();
        cluster.settle().await;
    }
    assert!(ids(&mut juliet).is_empty());
    cluster.settle().await;
    assert!(juliet.close_error().is_none());
    cluster.heal(2, 1);
    while juliet.close_error().is_none() {
        cluster.settle().await;
    }
}

#[tokio::test]
async fn slow_reader_gets_messages_acked_by_another_client() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = slow_reader(&cluster).await;
    let account = juliet.session.account.id;
    let log = cluster.harness(2).router.storage().log();
    let rows = log.undelivered_messages(account.into(), None, MANY).await.unwrap();
    log.acknowledge(account, rows.iter().map(|row| row.id));
    let mut received = Vec::new();
    while received.len() < MANY as usize {
        assert!(juliet.close_error().is_none(), "after {}", received.len());
        received.extend(ids(&mut juliet));
        cluster.settle().await;
    }
    assert_eq!(received, numbers());
}

#[tokio::test]
async fn client_that_keeps_up_uses_no_quota() {
    const QUOTA: u64 = 10;
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    let mut settings = Settings::clone(&harness.settings.load());
    settings.offline.max_messages = QUOTA;
    harness.settings.store(settings.into());
    pin_sequencer(&cluster, 1).await;
    let mut romeo = romeo(&cluster).await;
    // This offline message forces node 1 to start tracking Juliet's quota.
    romeo.sends(HI).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    for number in 0..5 * QUOTA {
        romeo.sends(HI).await;
        cluster.settle().await;
        assert!(!ids(&mut juliet).is_empty(), "message {number} did not arrive");
        juliet.acknowledges();
        cluster.settle().await;
    }
    assert!(ids(&mut romeo).is_empty(), "no message should bounce");
}

#[tokio::test]
async fn login_on_another_node_frees_flooded_quota() {
    const QUOTA: u64 = 10;
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    let mut settings = Settings::clone(&harness.settings.load());
    settings.offline.max_messages = QUOTA;
    harness.settings.store(settings.into());
    pin_sequencer(&cluster, 1).await;
    let mut romeo = romeo(&cluster).await;
    let mut juliet = cluster.harness(2).client("juliet@localhost/balcony").await;
    for _ in 0..3 * QUOTA {
        romeo.sends(HI).await;
    }
    cluster.settle().await;
    assert!(!ids(&mut romeo).is_empty(), "the flood fills the quota");

    juliet.sends("<presence/>").await;
    cluster.settle().await;
    assert!(!ids(&mut juliet).is_empty(), "the queue is replayed");
    juliet.acknowledges();
    cluster.settle().await;

    romeo.sends(HI).await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1"]);
}
