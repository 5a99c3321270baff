//! Tests that unauthenticated clients on the cluster port learn nothing and cannot disrupt links.

use std::net::SocketAddr;

use cluster::NodeId;
use cluster::link::{HandshakeError, Purpose};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::links::support::{ECHO, TestGroup, deadline, introduce, number, pair, with_timeout};

/// Sends `bytes` over plain TCP and returns everything received until the connection closes.
async fn send_raw(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    // The connection may be reset rather than closed cleanly.
    let _ = with_timeout(stream.read_to_end(&mut response)).await;
    response
}

#[tokio::test]
async fn garbage_truncated_and_idle_connections_are_closed_and_counted() {
    const ALERT: u8 = 21;
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let payloads: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x00\x00\x00\x05\x00\x00\x00",
        b"\x16\x03\x01\x02\x00\x01",
        &[0xff; 70_000],
        b"",
    ];
    for (count, bytes) in payloads.iter().enumerate() {
        let response = send_raw(two.address(), bytes).await;
        assert!(response.is_empty() || response[0] == ALERT, "{response:?}");
        let counted = u64::try_from(count + 1).unwrap();
        with_timeout(async {
            while two.links.unauthenticated_connections() < counted {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
    assert_eq!(
        one.links.call(NodeId(2), ECHO, number(1), deadline()).await,
        Ok(number(1))
    );
    assert_eq!(two.received.count_ups_and_downs(Purpose::Control).1, 0);
}

#[tokio::test]
async fn node_from_other_cluster_is_rejected() {
    let ours = TestGroup::new().node(1);
    let theirs = TestGroup::new().node(2);
    let probed = theirs.links.probe(ours.address()).await;
    assert!(matches!(probed, Err(HandshakeError::Io(_))), "{:?}", probed.err());
    introduce(&ours, &theirs);
    with_timeout(async {
        while ours.links.unauthenticated_connections() < 2 || theirs.links.unauthenticated_connections() < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(ours.received.events.lock().is_empty() && theirs.received.events.lock().is_empty());
}

#[tokio::test]
async fn idle_connection_flood_does_not_affect_existing_links() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let mut flood = Vec::new();
    for _ in 0..200 {
        flood.push(TcpStream::connect(two.address()).await.unwrap());
    }
    assert_eq!(
        one.links.call(NodeId(2), ECHO, number(1), deadline()).await,
        Ok(number(1))
    );
    with_timeout(async {
        while two.links.unauthenticated_connections() < 200 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(
        one.links.probe(two.address()).await.is_ok(),
        "handshake slots should be free again"
    );
}
