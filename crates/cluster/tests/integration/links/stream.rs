//! Tests that the ordered stream delivers every message exactly once and in order.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::rpc::Batching;
use bytes::Bytes;
use cluster::link::{LinkEvent, LinkSettings, MAX_PAUSE, Purpose, SendError};
use cluster::{Group, NodeId};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::links::proxy::Proxy;
use crate::links::support::{ECHO, GROUP, Node, TestGroup, deadline, introduce, number, pair, settings, with_timeout};

const CUTS: usize = 200;

/// Builds a second runtime whose worker thread is named `OTHER_THREAD`.
fn other_runtime() -> Runtime {
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(1).thread_name(OTHER_THREAD).enable_all();
    runtime.build().unwrap()
}

const OTHER_THREAD: &str = "other runtime";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_once_and_in_order_over_hundreds_of_broken_connections() {
    let group = TestGroup::new();
    let other_runtime = other_runtime();
    let one = group.node(1);
    let two = group.node_with_data_runtime(2, other_runtime.handle());
    let to_two = Proxy::start(two.address()).await;
    one.set_peers(&[(2, to_two.address)]);
    two.set_peers(&[]);
    one.wait_for_link(2, Purpose::Data).await;
    let mut sent = 0;
    while to_two.accepted.load(Ordering::Relaxed) < CUTS {
        // Send more than the proxy forwards per connection, so that every round includes a disconnect.
        for _ in 0..200 {
            let text = format!("{sent:0>200}");
            one.links.send(NodeId(2), text.clone().into()).unwrap();
            two.links.send(NodeId(1), text.into()).unwrap();
            sent += 1;
        }
        for node in [&one, &two] {
            node.received
                .until(|received| received.data_count() + 200 >= sent)
                .await;
        }
    }
    to_two.heal();
    for node in [&one, &two] {
        node.received.until(|received| received.data_count() >= sent).await;
        let data = node.received.data.lock();
        assert_eq!(data.len(), sent);
        for (index, (_, body)) in data.iter().enumerate() {
            assert_eq!(body.as_ref(), format!("{index:0>200}").as_bytes());
        }
    }
    assert!(sent > CUTS);
    // All messages were read and handled on the second runtime.
    assert_eq!(two.received.threads.lock().iter().collect::<Vec<_>>(), [OTHER_THREAD]);
    drop((one, two));
    other_runtime.shutdown_background();
}

#[tokio::test]
async fn stalled_peer_fills_window_without_blocking_other_traffic() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    two.received.data_permits.forget_permits(Semaphore::MAX_PERMITS);
    let large = Bytes::from(vec![b'x'; 1024 * 1024]);
    for _ in 0..32 {
        one.links.send(NodeId(2), large.clone()).unwrap();
    }
    assert_eq!(one.links.send(NodeId(2), large), Ok(MAX_PAUSE));
    assert!(one.links.stalled_nodes().is_empty());
    for count in 0..100 {
        let response = one.links.call(NodeId(2), ECHO, number(count), deadline()).await;
        assert_eq!(response.unwrap(), number(count));
    }
    assert_eq!(two.received.data_count(), 0);
    two.links.send(NodeId(1), number(1)).unwrap();
    one.received.until(|received| received.data_count() == 1).await;
    two.received.data_permits.add_permits(1000);
    two.received.until(|received| received.data_count() == 33).await;
}

#[tokio::test]
async fn batched_message_is_delivered_without_other_traffic_but_not_acknowledged() {
    for batching in [Batching::Ack, Batching::WriteAndAck] {
        let (one, two) = pair_without_keepalives(&TestGroup::new()).await;
        one.links.send_batched(NodeId(2), number(1), batching).unwrap();
        two.received.until(|received| received.data_count() == 3).await;

        // Far longer than a prompt ack takes.
        sleep(Duration::from_millis(200)).await;
        assert_eq!(one.links.remove_peer(NodeId(2)), [number(1)], "{batching:?}");
    }
}

#[tokio::test]
async fn batched_message_is_acknowledged_with_traffic_in_either_direction() {
    for is_reply in [false, true] {
        let (one, two) = pair_without_keepalives(&TestGroup::new()).await;
        one.links
            .send_batched(NodeId(2), number(1), Batching::WriteAndAck)
            .unwrap();
        two.received.until(|received| received.data_count() == 3).await;

        if is_reply {
            two.links.send(NodeId(1), number(2)).unwrap();
        } else {
            one.links.send(NodeId(2), number(2)).unwrap();
        }
        until_acknowledged(&one).await;
    }
}

/// Connects two nodes that write nothing unprompted, and passes two messages from the first to the second.
async fn pair_without_keepalives(group: &TestGroup) -> (Node, Node) {
    let settings = LinkSettings {
        ping_interval: Duration::from_hours(1),
        idle_timeout: Duration::from_hours(2),
        ..settings()
    };
    let one = group.node_with(group.identity(1), settings.clone());
    let two = group.node_with(group.identity(2), settings);

    // If both dialed, the surviving connection could open late, and its first keepalive would carry an ack.
    one.set_peers(&[(2, two.address())]);
    // The first keepalive may ack the first message and leave the ack timer running. The second message uses that up.
    for _ in 0..2 {
        one.links.send(NodeId(2), number(0)).unwrap();
        until_acknowledged(&one).await;
    }
    (one, two)
}

async fn until_acknowledged(sender: &Node) {
    with_timeout(async {
        while sender.links.stats()[0].unacked_messages > 0 {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn removing_peer_returns_unhandled_messages_in_order() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    two.received.data_permits.forget_permits(Semaphore::MAX_PERMITS);
    for count in 0..10 {
        one.links.send(NodeId(2), number(count)).unwrap();
    }
    let returned = one.links.remove_peer(NodeId(2));
    assert_eq!(returned, (0..10).map(number).collect::<Vec<_>>());
    assert_eq!(
        one.links.send(NodeId(2), number(0)),
        Err(SendError::UnknownPeer(number(0)))
    );
    // The removed node is still running, but its attempts to reconnect are rejected.
    two.received
        .until(|_| !two.links.is_up(NodeId(1), Purpose::Control))
        .await;
    assert!(one.links.stats().is_empty());
    let rejected = LinkEvent::RejectedAsDead { node: NodeId(1) };
    two.received
        .until(|received| received.events.lock().contains(&rejected))
        .await;
}

#[tokio::test]
async fn shutdown_returns_unhandled_messages() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    one.links.send(NodeId(2), number(0)).unwrap();
    two.received.until(|received| received.data_count() == 1).await;
    two.received.data_permits.forget_permits(Semaphore::MAX_PERMITS);
    for count in 1..10 {
        one.links.send(NodeId(2), number(count)).unwrap();
    }
    one.links.shutdown();
    let returned = one.links.take_unacked();
    let [(NodeId(2), messages)] = &returned[..] else {
        panic!("{returned:?}")
    };
    let unhandled = (1..10).map(number).collect::<Vec<_>>();
    assert!(messages.ends_with(&unhandled), "{messages:?}");
    assert!(one.links.send(NodeId(2), number(10)).is_err());
}

#[tokio::test]
async fn stream_pauses_until_nodes_share_group() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    one.links.send(NodeId(2), number(0)).unwrap();
    two.received.until(|received| received.data_count() == 1).await;
    let next = Group { epoch: 2, id: 8 };
    two.links.set_group(Some(next));
    one.received.until(|_| !one.links.is_up(NodeId(2), Purpose::Data)).await;
    for count in 1..5 {
        one.links.send(NodeId(2), number(count)).unwrap();
    }
    assert_eq!(
        one.links.call(NodeId(2), ECHO, number(0), deadline()).await,
        Err(cluster::link::CallError::OtherGroup)
    );
    assert!(
        one.links
            .call_any_group(NodeId(2), ECHO, number(0), deadline())
            .await
            .is_ok()
    );
    assert_eq!(two.received.data_count(), 1, "messages should not cross groups");
    assert_ne!(GROUP, next);
    one.links.set_group(Some(next));
    two.received.until(|received| received.data_count() == 5).await;
    let numbers: Vec<_> = two.received.data.lock().iter().map(|(_, body)| body.clone()).collect();
    assert_eq!(numbers, (0..5).map(number).collect::<Vec<_>>());
}

#[tokio::test]
async fn overflow_names_stalled_peer() {
    let one = TestGroup::new().node(1);
    one.links.add_peer(NodeId(2));
    let large = Bytes::from(vec![b'x'; 1024 * 1024]);
    for _ in 0..128 {
        one.links.send(NodeId(2), large.clone()).unwrap();
    }
    assert_eq!(one.links.send(NodeId(2), number(0)), Err(SendError::Full(number(0))));
    assert_eq!(one.links.stalled_nodes(), [NodeId(2)]);
}

#[tokio::test]
async fn message_waits_for_undiscovered_peer() {
    let group = TestGroup::new();
    let one = group.node(1);
    one.links.add_peer(NodeId(2));
    one.links.send(NodeId(2), number(0)).unwrap();

    let two = group.node(2);
    introduce(&one, &two);
    two.received.until(|received| received.data_count() == 1).await;
}

/// Sends three messages to node 2, followed by enough round trips for them to arrive.
async fn send_three(sender: &Node) {
    for count in 0..3 {
        sender.links.send(NodeId(2), number(count)).unwrap();
    }
    for count in 0..20 {
        sender
            .links
            .call(NodeId(2), ECHO, number(count), deadline())
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn stream_waits_until_receiver_is_ready() {
    let (one, two) = pair(&TestGroup::new()).await;
    two.received.is_ready.store(false, Ordering::Release);
    send_three(&one).await;
    assert_eq!(two.received.data_count(), 0);

    two.received.is_ready.store(true, Ordering::Release);
    two.received.until(|received| received.data_count() == 3).await;
}

#[tokio::test]
async fn stuck_handler_is_canceled_without_ack_when_stream_ends() {
    for lost in [Some(NodeId(1)), None] {
        let (one, two) = pair(&TestGroup::new()).await;
        two.received.data_permits.forget_permits(Semaphore::MAX_PERMITS);
        send_three(&one).await;

        match lost {
            Some(node) => drop(two.links.remove_peer(node)),
            None => two.links.stop_delivery(),
        }
        with_timeout(two.links.drained(lost)).await;

        two.received.data_permits.add_permits(3);
        assert_eq!(two.received.data_permits.available_permits(), 3, "{lost:?}");
        assert_eq!(one.links.remove_peer(NodeId(2)).len(), 3, "{lost:?}");
    }
}
