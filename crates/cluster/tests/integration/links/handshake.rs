//! Tests for the handshake: simultaneous dials, version negotiation and certificates.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster::NodeId;
use cluster::link::{ClusterCa, HandshakeError, IdentityError, LinkEvent, Purpose, Rejection};
use parking_lot::Mutex;

use crate::links::support::{ECHO, Node, TestGroup, deadline, introduce, number, pair};

#[tokio::test]
async fn simultaneous_dials_leave_one_connection_per_purpose() {
    let group = TestGroup::new();
    for _ in 0..20 {
        let (one, two) = pair(&group).await;
        for purpose in [Purpose::Control, Purpose::Data] {
            for node in [&one, &two] {
                node.received
                    .until(|received| {
                        let (ups, downs) = received.count_ups_and_downs(purpose);
                        ups == downs + 1
                    })
                    .await;
            }
        }
        assert_eq!(
            one.links.call(NodeId(2), ECHO, number(1), deadline()).await,
            Ok(number(1))
        );
        assert_eq!(
            two.links.call(NodeId(1), ECHO, number(2), deadline()).await,
            Ok(number(2))
        );
    }
}

#[tokio::test]
async fn probe_identifies_node_without_adding_peer() {
    let group = TestGroup::new();
    let one = group.node(1);
    let two = group.node(2);
    let hello = one.links.probe(two.address()).await.unwrap();
    assert_eq!(
        (hello.node, hello.group),
        (NodeId(2), Some(crate::links::support::GROUP))
    );
    assert!(two.links.stats().is_empty());
    let own = one.links.probe(one.address()).await;
    assert!(
        matches!(own, Err(HandshakeError::Rejected(Rejection::SelfConnection))),
        "{:?}",
        own.err()
    );
}

fn version(node: &Node) -> Option<u16> {
    let events = node.received.events.lock();
    events.iter().rev().find_map(|event| match event {
        LinkEvent::Up { version, .. } => Some(*version),
        LinkEvent::Down { .. } | LinkEvent::RejectedAsDead { .. } => None,
    })
}

#[tokio::test]
async fn nodes_connect_only_with_overlapping_protocol_versions() {
    let group = TestGroup::new();
    let old = group.node_with_protocol(1, 1, 1);
    let new = group.node_with_protocol(2, 1, 2);
    introduce(&old, &new);
    old.wait_for_link(2, Purpose::Control).await;
    new.wait_for_link(1, Purpose::Control).await;
    assert_eq!(
        old.links.call(NodeId(2), ECHO, number(1), deadline()).await,
        Ok(number(1))
    );
    assert_eq!((version(&old), version(&new)), (Some(1), Some(1)));

    let newest = group.node_with_protocol(3, 2, 3);
    introduce(&new, &newest);
    newest.wait_for_link(2, Purpose::Control).await;
    assert_eq!(version(&newest), Some(2));
    let rejected = old.links.probe(newest.address()).await;
    assert!(
        matches!(rejected, Err(HandshakeError::Rejected(Rejection::Protocol))),
        "{:?}",
        rejected.err()
    );
}

#[tokio::test]
async fn certificate_renewal_keeps_links_up() {
    let group = TestGroup::new();
    let ahead = Arc::new(Mutex::new(Duration::ZERO));
    let shift = Arc::clone(&ahead);
    let identity = group.identity_with_clock(1, Arc::new(move || SystemTime::now() + *shift.lock()));
    let first = identity.certificate();
    *ahead.lock() = Duration::from_secs(11 * 60 * 60);
    assert_eq!(
        identity.certificate(),
        first,
        "certificate should not be renewed before 12 hours"
    );
    *ahead.lock() = Duration::ZERO;
    let one = group.node_with(identity, crate::links::support::settings());
    let two = group.node(2);
    let three = group.node(3);
    introduce(&one, &two);
    one.wait_for_link(2, Purpose::Control).await;
    *ahead.lock() = Duration::from_secs(13 * 60 * 60);
    one.set_peers(&[(2, two.address()), (3, three.address())]);
    one.wait_for_link(3, Purpose::Control).await;
    assert_eq!(
        one.links.call(NodeId(2), ECHO, number(1), deadline()).await,
        Ok(number(1))
    );
    assert_eq!(one.received.count_ups_and_downs(Purpose::Control), (2, 0));
}

#[test]
fn encrypted_ca_requires_correct_secret() {
    let sealed = ClusterCa::generate().unwrap().to_bytes(Some("swordfish")).unwrap();
    assert!(ClusterCa::from_bytes(&sealed, Some("swordfish")).is_ok());
    assert!(matches!(
        ClusterCa::from_bytes(&sealed, Some("marlin")),
        Err(IdentityError::SecretWrong)
    ));
    assert!(matches!(
        ClusterCa::from_bytes(&sealed, None),
        Err(IdentityError::SecretMissing)
    ));
    for cut in [0, 1, 20, sealed.len() - 1] {
        assert!(
            ClusterCa::from_bytes(&sealed[..cut], Some("swordfish")).is_err(),
            "{cut} bytes"
        );
    }
}
