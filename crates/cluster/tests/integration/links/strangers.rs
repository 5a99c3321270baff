//! Tests that unauthenticated clients on the cluster port learn nothing and cannot disrupt links.

use std::net::SocketAddr;

use cluster::NodeId;
use cluster::link::{HandshakeError, Purpose};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::links::support::{ECHO, TestGroup, deadline, in_time, introduce, number, pair};

/// Sends `bytes` over plain TCP and returns everything received until the connection closes.
async fn stranger(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    // The connection may be reset rather than closed cleanly.
    let _ = in_time(stream.read_to_end(&mut answer)).await;
    answer
}

#[tokio::test]
async fn connections_with_garbage_or_incomplete_frames_or_silence_are_closed_and_counted() {
    const ALERT: u8 = 21;
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let strangers: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x00\x00\x00\x05\x00\x00\x00",
        b"\x16\x03\x01\x02\x00\x01",
        &[0xff; 70_000],
        b"",
    ];
    for (count, bytes) in strangers.iter().enumerate() {
        let answer = stranger(two.address(), bytes).await;
        assert!(answer.is_empty() || answer[0] == ALERT, "{answer:?}");
        let counted = u64::try_from(count + 1).unwrap();
        in_time(async {
            while two.links.strangers() < counted {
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
async fn a_node_of_another_cluster_gets_nothing() {
    let (ours, theirs) = (TestGroup::new().node(1), TestGroup::new().node(2));
    let probed = theirs.links.probe(ours.address()).await;
    assert!(matches!(probed, Err(HandshakeError::Failed(_))), "{:?}", probed.err());
    introduce(&ours, &theirs);
    in_time(async {
        while ours.links.strangers() < 2 || theirs.links.strangers() < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(ours.received.events.lock().is_empty() && theirs.received.events.lock().is_empty());
}

#[tokio::test]
async fn many_silent_strangers_do_not_affect_existing_links() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let mut crowd = Vec::new();
    for _ in 0..200 {
        crowd.push(TcpStream::connect(two.address()).await.unwrap());
    }
    assert_eq!(
        one.links.call(NodeId(2), ECHO, number(1), deadline()).await,
        Ok(number(1))
    );
    in_time(async {
        while two.links.strangers() < 200 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(
        one.links.probe(two.address()).await.is_ok(),
        "handshake slots should be free again"
    );
}
