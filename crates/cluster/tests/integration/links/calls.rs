//! Tests for requests and notifications.

use std::sync::Arc;

use bytes::Bytes;
use cluster::NodeId;
use cluster::link::{CallError, MAX_BODY_BYTES, Purpose, SendError};
use testkit::virtual_network::LocalNetwork;
use tokio::time::Instant;
use transport::VirtualNetwork;

use crate::links::support::{ANSWER_TOO_LONG, ECHO, FAIL, NEVER, TestGroup, deadline, number, pair};

#[tokio::test]
async fn a_request_is_answered_or_fails_or_times_out() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let call = |kind, deadline| one.links.call(NodeId(2), kind, number(1), deadline);
    assert_eq!(call(ECHO, deadline()).await, Ok(number(1)));
    assert_eq!(call(FAIL, deadline()).await, Err(CallError::Failed(number(1))));
    assert_eq!(call(NEVER, Instant::now()).await, Err(CallError::Deadline));
    assert_eq!(
        call(ECHO, deadline()).await,
        Ok(number(1)),
        "timed-out request should not affect others"
    );
    for count in 0..50 {
        one.links.notify(NodeId(2), 0, number(count)).unwrap();
    }
    two.received
        .until(|received| received.notifications.lock().len() == 50)
        .await;
    assert_eq!(
        *two.received.notifications.lock(),
        (0..50).map(number).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn a_broken_link_ends_waiting_and_later_requests_at_once() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let links = one.links.clone();
    let waiting = tokio::spawn(async move { links.call(NodeId(2), NEVER, Bytes::new(), deadline()).await });
    // Requests are written in order, so the echo proves that the pending one has arrived.
    tokio::task::yield_now().await;
    one.links.call(NodeId(2), ECHO, Bytes::new(), deadline()).await.unwrap();
    drop(two);
    assert_eq!(waiting.await.unwrap(), Err(CallError::Unreachable));
    one.received
        .until(|_| !one.links.is_up(NodeId(2), Purpose::Control))
        .await;
    let later = one.links.call(NodeId(2), ECHO, Bytes::new(), deadline()).await;
    assert_eq!(later, Err(CallError::Unreachable));
}

#[tokio::test]
async fn a_body_over_the_limit_is_refused_and_the_longest_allowed_one_arrives() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let longest = Bytes::from(vec![1; MAX_BODY_BYTES]);
    let too_long = Bytes::from(vec![1; MAX_BODY_BYTES + 1]);
    let call = |body| one.links.call(NodeId(2), ECHO, body, deadline());
    assert_eq!(call(too_long.clone()).await, Err(CallError::TooLong));
    assert_eq!(call(longest.clone()).await, Ok(longest.clone()));
    let too_long_answer = one
        .links
        .call(NodeId(2), ANSWER_TOO_LONG, Bytes::new(), deadline())
        .await;
    assert_eq!(too_long_answer, Err(CallError::TooLong));
    assert_eq!(
        one.received.count_ups_and_downs(Purpose::Control),
        (1, 0),
        "link should stay up"
    );
    assert_eq!(
        one.links.send(NodeId(2), too_long.clone()),
        Err(SendError::TooLong(too_long))
    );
    one.links.send(NodeId(2), longest.clone()).unwrap();
    two.received.until(|received| received.data_count() == 1).await;
    assert_eq!(two.received.data.lock()[0], (NodeId(1), longest));
}

#[tokio::test]
async fn a_node_handles_a_limited_number_of_requests_of_a_peer_at_a_time() {
    let group = TestGroup::new();
    let (one, _two) = pair(&group).await;
    let calls = (0..200).map(|_| one.links.call(NodeId(2), NEVER, Bytes::new(), deadline()));
    let calls = futures_util::future::join_all(calls);
    let others = async {
        let mut busy = 0;
        // Add enough hanging requests to exceed the limit.
        for _ in 0..100 {
            let links = one.links.clone();
            tokio::spawn(async move { links.call(NodeId(2), NEVER, Bytes::new(), deadline()).await });
            tokio::task::yield_now().await;
        }
        while one.links.call(NodeId(2), ECHO, Bytes::new(), deadline()).await != Err(CallError::Busy) {
            busy += 1;
            assert!(busy < 10_000, "peer never reported busy");
        }
    };
    futures_util::future::select(std::pin::pin!(calls), std::pin::pin!(others)).await;
}

#[tokio::test]
async fn links_use_the_installed_network() {
    let network: Arc<dyn VirtualNetwork> = Arc::new(LocalNetwork::default());
    transport::substitute_network(Some(Arc::clone(&network)));
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;

    let answer = one.links.call(NodeId(2), ECHO, number(1), deadline()).await;
    assert_eq!(answer, Ok(number(1)));
    assert!(network.connect(two.address()).await.is_ok());
    transport::substitute_network(None);
}
