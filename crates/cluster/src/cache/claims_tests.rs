//! Tests for claims on a standalone node. See `tests/integration/engine/claims.rs` for the clustered case.

#![allow(clippy::unwrap_used)]

use super::claims::CLEANUP_INTERVAL;
use super::lock::Lock;
use super::tables::ROOMS;
use super::value::bytes;
use super::{Claim, Claims, ClearError, ClusteredCache, Definition, Placed, Search};
use crate::NodeId;

fn rooms(caches: &ClusteredCache) -> Claims<String> {
    caches.claims(ROOMS)
}

async fn claim(rooms: &Claims<String>, room: &str) -> Option<Claim> {
    match rooms.claim(&room.to_owned()).await.unwrap() {
        Placed::Here(claim) => Some(claim),
        Placed::AlreadyHere => None,
        Placed::There(other) => panic!("unexpected peer {other} on a standalone node"),
    }
}

#[tokio::test]
async fn a_key_has_one_claim_until_it_is_released_or_dropped() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let hall = "hall".to_owned();
    assert_eq!(rooms.owner(&hall), None);
    let mut before = claim(&rooms, "hall").await.unwrap();
    for is_dropped in [true, false, true] {
        assert!(before.is_valid());
        assert_eq!(rooms.owner(&hall), Some(NodeId(0)));
        assert!(claim(&rooms, "hall").await.is_none());
        let token = before.token();
        if is_dropped {
            drop(before);
        } else {
            before.release().await.unwrap();
            assert_eq!(rooms.owner(&hall), None);
        }
        before = claim(&rooms, "hall").await.unwrap();
        assert!(before.token() > token);
    }
    let other = claim(&rooms, "garden").await.unwrap();
    assert!(other.is_valid() && before.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_a_holder_is_released() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let held = claim(&rooms, "hall").await.unwrap();
    // Simulate a claim that was committed after its caller had timed out.
    let garden = "garden".to_owned();
    let late = Lock::take(
        &caches,
        Definition::locks(ROOMS.id),
        bytes(&garden),
        CLEANUP_INTERVAL * 10,
    );
    std::mem::forget(late.await.unwrap().unwrap());
    assert_eq!(rooms.owner(&garden), Some(NodeId(0)));
    tokio::time::sleep(CLEANUP_INTERVAL * 2).await;
    assert_eq!(rooms.owner(&garden), None);
    assert!(held.is_valid());
}

#[tokio::test]
async fn the_console_lists_claims_and_cannot_remove_them() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let held = claim(&rooms, "hall").await.unwrap();
    let found = caches
        .search(
            "rooms",
            &Search {
                limit: 9,
                ..Search::default()
            },
        )
        .unwrap();
    assert_eq!((found.total, found.entries[0].key.as_str()), (1, "hall"));
    assert_eq!(caches.info()[0].size.entries, 1);
    assert!(matches!(caches.clear("rooms").await, Err(ClearError::Harmful(_))));
    assert!(held.is_valid());
}
