//! RFC 6120 §10.1: messages arrive in order even when the sender, the log and the recipient are on different nodes.

use std::time::Duration;

use testkit::{test_cluster::ClusterHarness, test_router::Client};

use crate::cluster::offline::{ids, numbered, pin_sequencer, remove_quota, romeo, romeo_and_juliet};

/// Builds a numbered message to Juliet's bare JID.
fn to_juliet(number: usize) -> String {
    format!("<message type='chat' id='{number}' to='juliet@localhost'><body>{number}</body></message>")
}

fn numbers(last: usize) -> Vec<String> {
    (1..=last).map(|number| number.to_string()).collect()
}

/// Runs the cluster until the client has received `count` messages, and returns their IDs.
pub(crate) async fn receives(cluster: &ClusterHarness, client: &mut Client, count: usize) -> Vec<String> {
    let mut received = ids(client);
    while received.len() < count {
        cluster.settle().await;
        received.extend(ids(client));
    }
    received
}

#[tokio::test]
async fn new_messages_from_another_node_come_after_all_stored_ones() {
    const STORED: usize = 450;
    for is_sequencer_remote in [false, true] {
        let cluster = ClusterHarness::open(2).await;
        remove_quota(&cluster);
        if is_sequencer_remote {
            pin_sequencer(&cluster, 1).await;
        }
        let mut romeo = romeo(&cluster).await;
        cluster.harness(1).account("juliet@localhost").await;
        for number in 1..=STORED {
            romeo.sends(&to_juliet(number)).await;
        }
        cluster.settle().await;
        let mut juliet = cluster.harness(2).client("juliet@localhost/balcony").await;
        juliet.sends("<presence/>").await;
        let mut received = ids(&mut juliet);
        let mut sent = STORED;
        while received.len() < STORED {
            for _ in 0..20 {
                sent += 1;
                romeo.sends(&to_juliet(sent)).await;
            }
            juliet.acknowledges();
            cluster.settle().await;
            received.extend(ids(&mut juliet));
        }
        let remaining = sent - received.len();
        received.extend(receives(&cluster, &mut juliet, remaining).await);
        assert_eq!(received, numbers(sent), "remote sequencer: {is_sequencer_remote}");
    }
}

#[tokio::test]
async fn new_login_gets_unacked_messages_first_on_any_node() {
    for node in [1, 2, 3] {
        let (cluster, mut romeo, juliet) = romeo_and_juliet(3).await;
        for number in [1, 2] {
            romeo.sends(&to_juliet(number)).await;
        }
        cluster.settle().await;
        juliet.drop_connection().await;
        romeo.sends(&to_juliet(3)).await;
        let mut juliet = cluster.harness(node).client("juliet@localhost/garden").await;
        juliet.sends("<presence/>").await;
        romeo.sends(&to_juliet(4)).await;
        assert_eq!(receives(&cluster, &mut juliet, 4).await, numbers(4), "at node {node}");
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), [""; 0], "at node {node}");
    }
}

#[tokio::test]
async fn login_immediately_gets_messages_queued_for_disconnected_session() {
    let (cluster, mut romeo, mut phone) = romeo_and_juliet(3).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    assert_eq!(ids(&mut phone), ["1"]);
    cluster.harness(2).router.on_disconnected(&phone.session);
    romeo.sends(&numbered(2)).await;
    cluster.settle().await;
    let mut laptop = cluster.harness(3).client("juliet@localhost/laptop").await;
    laptop.sends("<presence/>").await;
    assert_eq!(receives(&cluster, &mut laptop, 2).await, ["1", "2"]);
    phone.session.set_connected();
    assert_eq!(receives(&cluster, &mut phone, 1).await, ["2"]);
    for client in [&mut phone, &mut laptop] {
        client.acknowledges();
        cluster.settle().await;
    }
    for client in [&mut phone, &mut laptop] {
        assert_eq!(ids(client), [""; 0]);
    }
    assert_eq!(romeo.handled(), 2);
    phone.leaves().await;
    laptop.leaves().await;
    cluster.settle().await;
    let mut tablet = cluster.harness(1).client("juliet@localhost/tablet").await;
    tablet.sends("<presence/>").await;
    cluster.settle().await;
    assert_eq!(ids(&mut tablet), [""; 0]);
}

/// The intermediate node must wait longer for the original node, which is still forwarding messages, than for other
/// peers.
#[tokio::test]
async fn messages_stay_in_order_when_session_moves_twice() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let juliet = cluster.harness(3).online("juliet@localhost/balcony").await;
    let news = |number: u32| {
        format!("<message type='headline' id='{number}' to='juliet@localhost/balcony'><body>news</body></message>")
    };
    romeo.sends(&news(1)).await;
    cluster.settle().await;
    cluster.cut(3, 2);
    let juliet = cluster.resume(&juliet, 3, 2).await;
    let mut juliet = cluster.resume(&juliet, 2, 1).await;
    romeo.sends(&news(2)).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_millis(1001)).await;
    tokio::time::resume();
    cluster.settle().await;
    cluster.heal(3, 2);
    assert_eq!(receives(&cluster, &mut juliet, 2).await, numbers(2));
}
