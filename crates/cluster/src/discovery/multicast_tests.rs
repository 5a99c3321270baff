//! Tests for multicast discovery on the loopback interface.
#![allow(clippy::unwrap_used)]

use tokio::sync::watch;

use super::super::{Candidates, Discovery, Method};
use super::*;
use crate::NodeId;
use storage::{Options, Storage};

/// Returns settings with an unused port, which isolates the test from others.
fn settings() -> Settings {
    let port = std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    Settings {
        method: Method::Multicast,
        multicast: SocketAddrV4::new(Ipv4Addr::new(224, 2, 2, 3), port),
        multicast_interface: Ipv4Addr::LOCALHOST,
        ..Settings::default()
    }
}

async fn local_node(addresses: &[&str], secret: &[u8]) -> LocalNode {
    let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
    LocalNode {
        node: NodeId(1),
        addresses: parse_all(addresses).into_iter().collect(),
        registry: storage.cluster().clone(),
        beacon_key: BeaconKey::derive(secret),
    }
}

fn parse_all(addresses: &[&str]) -> Candidates {
    addresses.iter().map(|address| address.parse().unwrap()).collect()
}

async fn wait_for(candidates: &mut watch::Receiver<Candidates>, expected: &[&str]) {
    let expected = parse_all(expected);
    candidates.wait_for(|found| *found == expected).await.unwrap();
}

#[tokio::test]
async fn nodes_find_each_other_and_ignore_foreign_beacons() {
    let settings = settings();
    let one = Discovery::start(&settings, local_node(&["10.0.0.1:5701"], b"ours").await).unwrap();
    let mut one = (one.candidates(), one);
    let foreign = Discovery::start(&settings, local_node(&["10.6.6.6:5701"], b"theirs").await).unwrap();
    let noise = bind_sender(Ipv4Addr::LOCALHOST, 1).unwrap();
    for junk in [&b""[..], b"HRTH", &[0xff; 1_400]] {
        noise.send_to(junk, settings.multicast).await.unwrap();
    }
    // This node listens on the wildcard address, so peers use its beacons' source address.
    let two = Discovery::start(&settings, local_node(&["0.0.0.0:5702"], b"ours").await).unwrap();
    let mut two = (two.candidates(), two);
    wait_for(&mut one.0, &["127.0.0.1:5702"]).await;
    wait_for(&mut two.0, &["10.0.0.1:5701"]).await;
    assert!(foreign.candidates().borrow().is_empty());

    let three = Discovery::start(
        &settings,
        local_node(&["10.0.0.3:5701", "[fd00::3]:5701"], b"ours").await,
    )
    .unwrap();
    wait_for(&mut one.0, &["127.0.0.1:5702", "10.0.0.3:5701", "[fd00::3]:5701"]).await;
    wait_for(&mut three.candidates(), &["10.0.0.1:5701", "127.0.0.1:5702"]).await;
}

#[tokio::test]
async fn non_multicast_group_address_is_rejected() {
    let wrong = Settings {
        multicast: SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 1), 54_327),
        ..settings()
    };
    let error = Discovery::start(&wrong, local_node(&[], b"ours").await).unwrap_err();
    assert!(
        error.to_string().contains("10.0.0.1 is not a multicast group"),
        "{error}"
    );
}

#[test]
fn silent_addresses_are_removed() {
    let start = Instant::now();
    let [a, b] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
    let mut tracker = AnnouncementTracker::default();
    assert!(tracker.record(a, start) && tracker.record(b, start));
    assert!(!tracker.record(a, start + SILENCE_TIMEOUT));
    assert!(!tracker.remove_expired(start + SILENCE_TIMEOUT));
    assert!(tracker.remove_expired(start + SILENCE_TIMEOUT + Duration::from_millis(1)));
    assert_eq!(tracker.addresses().collect::<Vec<_>>(), [a]);
}

#[test]
fn address_count_is_capped() {
    let now = Instant::now();
    let address = |port: usize| SocketAddr::from(([10, 0, 0, 1], u16::try_from(port).unwrap()));
    let mut tracker = AnnouncementTracker::default();
    assert!((1..=MAX_CANDIDATES).all(|port| tracker.record(address(port), now)));
    assert!(!tracker.record(address(MAX_CANDIDATES + 1), now));
    assert_eq!(tracker.addresses().count(), MAX_CANDIDATES);
}
