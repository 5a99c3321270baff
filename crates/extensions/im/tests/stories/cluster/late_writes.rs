//! A delivered message is never redelivered, even if a slow node writes it to the log after the client has received it.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use storage::StoredMessage;
use testkit::{test_cluster::ClusterHarness, test_router::Client};

use crate::cluster::offline::{disable_archive, ids, numbered, pin_sequencer, with_remote_sequencer};

#[tokio::test]
async fn expelled_node_replays_nothing_until_it_rejoins() {
    let (cluster, mut juliet) = acknowledged_and_written_late().await;
    cluster.expel(2).await;
    let router = &cluster.harness(2).router;
    router.replayer().replay_to_any(router, &juliet.session.account).await;
    assert_eq!(ids(&mut juliet), [""; 0]);
    cluster.heal(2, 1);
    cluster.join(2).await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), [""; 0]);
}

#[tokio::test]
async fn acked_messages_are_deleted_before_node_rejoins() {
    let (cluster, _juliet) = acknowledged_and_written_late().await;
    cluster.expel(2).await;
    cluster.heal(2, 1);
    cluster.fail_session_publications(2, u32::MAX);
    tokio::select! {
        biased;
        () = cluster.join(2) => panic!("the join should not complete before the sessions are published"),
        rows = unacknowledged(&cluster) => assert!(rows.is_empty()),
    }
}

#[tokio::test]
async fn messages_acked_before_node_left_are_not_redelivered() {
    let (cluster, mut juliet) = acknowledged_and_written_late().await;
    cluster.leave(2).await;
    cluster.heal(2, 1);
    cluster.join(2).await;
    cluster
        .harness(1)
        .router
        .forwarder()
        .notify_waiting(&juliet.session.account);
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), [""; 0]);
    assert!(unacknowledged(&cluster).await.is_empty());
}

#[tokio::test]
async fn acked_messages_are_not_redelivered_however_late_they_are_written() {
    for expelled in [1, 2] {
        let (cluster, mut juliet, late) = acknowledged_but_not_written().await;
        cluster.expel(expelled).await;
        cluster.settle().await;
        cluster.heal(2, 1);
        write(&cluster, late.clone()).await;
        cluster.join(expelled).await;
        cluster
            .harness(1)
            .router
            .forwarder()
            .notify_waiting(&juliet.session.account);
        cluster.settle().await;
        // Simulate an even later write.
        write(&cluster, late).await;
        cluster
            .harness(1)
            .router
            .forwarder()
            .notify_waiting(&juliet.session.account);
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), [""; 0], "{expelled} was expelled");
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(60)).await;
        tokio::time::resume();
        while !unacknowledged(&cluster).await.is_empty() {
            tokio::task::yield_now().await;
        }
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), [""; 0], "{expelled} was expelled");
    }
}

#[tokio::test]
async fn messages_received_before_node_rejoined_are_not_redelivered() {
    let (cluster, mut juliet, late) = received_but_not_written().await;
    cluster.expel(2).await;
    cluster.join(2).await;
    cluster.settle().await;
    ack_during_partition(&cluster, &mut juliet).await;
    cluster.expel(2).await;
    cluster.heal(2, 1);
    cluster.join(2).await;
    write(&cluster, late).await;
    cluster
        .harness(1)
        .router
        .forwarder()
        .notify_waiting(&juliet.session.account);
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), [""; 0]);
}

#[tokio::test]
async fn replay_overtaking_ack_after_resumption_sends_no_duplicates() {
    let (cluster, mut juliet, late) = received_but_not_written().await;
    reconnect(&cluster, 2, &juliet).await;
    ack_during_partition(&cluster, &mut juliet).await;
    write(&cluster, late).await;

    // Node 1 is reachable again, but the ack is still queued.
    cluster.heal(2, 1);
    cluster
        .harness(2)
        .router
        .replayer()
        .replay_to_any(&cluster.harness(2).router, &juliet.session.account)
        .await;
    assert_eq!(ids(&mut juliet), [""; 0]);
}

#[tokio::test]
async fn messages_acked_after_transfer_and_reconnect_are_not_redelivered() {
    for moves_again in [false, true] {
        let cluster = ClusterHarness::open(4).await;
        disable_archive(&cluster);
        pin_sequencer(&cluster, 1).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;
        let late = unacknowledged(&cluster).await;
        assert_eq!(late.len(), 1);

        let mut juliet = cluster.resume(&juliet, 2, 3).await;
        reconnect(&cluster, 3, &juliet).await;
        if moves_again {
            juliet = cluster.resume(&juliet, 3, 4).await;
        }
        assert_eq!(ids(&mut juliet), ["1"]);
        juliet.acknowledges();
        cluster.settle().await;

        write(&cluster, late).await;
        cluster
            .harness(1)
            .router
            .forwarder()
            .notify_waiting(&juliet.session.account);
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), [""; 0], "moves again: {moves_again}");
    }
}

#[tokio::test]
async fn login_gets_late_row_of_disconnected_session_before_newer_message() {
    for phone_node in [1, 2] {
        let cluster = ClusterHarness::open(3).await;
        disable_archive(&cluster);
        pin_sequencer(&cluster, 1).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let phone = cluster.harness(phone_node).online("juliet@localhost/balcony").await;
        let mut tablet = cluster.harness(2).online("juliet@localhost/tablet").await;
        cluster.settle().await;
        cluster.harness(phone_node).router.on_disconnected(&phone.session);
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;

        // Hide the row from the laptop's first replay.
        let late = unacknowledged(&cluster).await;
        assert_eq!(late.len(), 1);
        let log = cluster.harness(1).router.storage().log();
        log.acknowledge(phone.session.account.id, [late[0].id]);
        cluster.settle().await;
        let mut laptop = cluster.harness(3).online("juliet@localhost/laptop").await;
        cluster.settle().await;
        write(&cluster, late).await;

        romeo.sends(&numbered(2).replace("/balcony", "")).await;
        cluster.settle().await;
        assert_eq!(ids(&mut laptop), ["1", "2"], "phone on node {phone_node}");
        assert_eq!(ids(&mut tablet), ["2"], "phone on node {phone_node}");
    }
}

/// Disconnects the client, then resumes its stream once the other nodes have released its rows.
async fn reconnect(cluster: &ClusterHarness, node: u64, client: &Client) {
    cluster.harness(node).router.on_disconnected(&client.session);
    cluster.settle().await;
    client.session.set_connected();
}

/// Sets up a message that Juliet has acked on node 2. Node 1 misses the ack and writes the message afterward.
async fn acknowledged_and_written_late() -> (ClusterHarness, Client) {
    let (cluster, juliet, late) = acknowledged_but_not_written().await;
    write(&cluster, late).await;
    (cluster, juliet)
}

/// Appends `late` to the log from node 1.
async fn write(cluster: &ClusterHarness, late: Vec<StoredMessage>) {
    for row in late {
        cluster
            .harness(1)
            .router
            .storage()
            .log()
            .append(row)
            .unwrap()
            .await
            .unwrap();
    }
}

/// Like [`acknowledged_and_written_late`], but stops before node 1 writes the message.
async fn acknowledged_but_not_written() -> (ClusterHarness, Client, Vec<StoredMessage>) {
    let (cluster, mut juliet, late) = received_but_not_written().await;
    ack_during_partition(&cluster, &mut juliet).await;
    (cluster, juliet, late)
}

/// Like [`acknowledged_but_not_written`], but stops before Juliet acks the message.
async fn received_but_not_written() -> (ClusterHarness, Client, Vec<StoredMessage>) {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
    // An archived message would stay in the log.
    disable_archive(&cluster);
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1"]);
    let late = unacknowledged(&cluster).await;
    assert_eq!(late.len(), 1);
    (cluster, juliet, late)
}

/// Makes Juliet ack the message while node 1 is unreachable.
async fn ack_during_partition(cluster: &ClusterHarness, juliet: &mut Client) {
    cluster.cut(2, 1);
    juliet.acknowledges();
    cluster.settle().await;
    assert!(unacknowledged(cluster).await.is_empty());
}

/// Returns the messages in the log that Juliet has not acked.
async fn unacknowledged(cluster: &ClusterHarness) -> Vec<StoredMessage> {
    let harness = cluster.harness(2);
    let account = harness.account("juliet@localhost").await;
    harness
        .router
        .storage()
        .log()
        .undelivered_messages(account.id.into(), None, 10)
        .await
        .unwrap()
}
