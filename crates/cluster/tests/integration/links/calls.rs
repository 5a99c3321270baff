//! Tests for requests and notifications.

use std::sync::Arc;

use bytes::Bytes;
use cluster::NodeId;
use cluster::link::{CallError, MAX_BODY_BYTES, Purpose, SendError};
use testkit::virtual_network::LocalNetwork;
use tokio::time::Instant;
use transport::VirtualNetwork;

use crate::links::support::{ECHO, FAIL, NEVER, OVERSIZED_RESPONSE, TestGroup, deadline, number, pair};

#[tokio::test]
async fn request_succeeds_fails_or_times_out() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let call = |kind, deadline| one.links.call(NodeId(2), kind, number(1), deadline);
    assert_eq!(call(ECHO, deadline()).await, Ok(number(1)));
    assert_eq!(call(FAIL, deadline()).await, Err(CallError::Failed(number(1))));
    assert_eq!(call(NEVER, Instant::now()).await, Err(CallError::Timeout));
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
async fn broken_link_fails_pending_and_new_requests_immediately() {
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
async fn body_size_limit_is_exact() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let longest = Bytes::from(vec![1; MAX_BODY_BYTES]);
    let too_long = Bytes::from(vec![1; MAX_BODY_BYTES + 1]);
    let call = |body| one.links.call(NodeId(2), ECHO, body, deadline());
    assert_eq!(call(too_long.clone()).await, Err(CallError::TooLong));
    assert_eq!(call(longest.clone()).await, Ok(longest.clone()));
    let oversized_response = one
        .links
        .call(NodeId(2), OVERSIZED_RESPONSE, Bytes::new(), deadline())
        .await;
    assert_eq!(oversized_response, Err(CallError::TooLong));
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
async fn concurrent_requests_per_peer_are_limited() {
    let group = TestGroup::new();
    let (one, _two) = pair(&group).await;
    let calls = (0..200).map(|_| one.links.call(NodeId(2), NEVER, Bytes::new(), deadline()));
    let calls = futures_util::future::join_all(calls);
    let others = async {
        let mut attempts = 0;
        // Add enough hanging requests to exceed the limit.
        for _ in 0..100 {
            let links = one.links.clone();
            tokio::spawn(async move { links.call(NodeId(2), NEVER, Bytes::new(), deadline()).await });
            tokio::task::yield_now().await;
        }
        while one.links.call(NodeId(2), ECHO, Bytes::new(), deadline()).await != Err(CallError::Busy) {
            attempts += 1;
            assert!(attempts < 10_000, "peer never reported busy");
        }
    };
    futures_util::future::select(std::pin::pin!(calls), std::pin::pin!(others)).await;
}

#[tokio::test]
async fn links_use_installed_network() {
    let network: Arc<dyn VirtualNetwork> = Arc::new(LocalNetwork::default());
    transport::substitute_network(Some(Arc::clone(&network)));
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;

    let response = one.links.call(NodeId(2), ECHO, number(1), deadline()).await;
    assert_eq!(response, Ok(number(1)));
    assert!(network.connect(two.address()).await.is_ok());
    transport::substitute_network(None);
}
