//! Tests for claims on a standalone node. See `tests/integration/engine/claims.rs` for the clustered case.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use super::claims::CLEANUP_INTERVAL;
use super::lock::Lock;
use super::tables::ROOMS;
use super::value::encode;
use super::{CacheQuery, Claim, ClaimOutcome, Claims, ClearError, ClusteredCache, Definition};
use crate::NodeId;

fn rooms(caches: &ClusteredCache) -> Claims<String> {
    caches.claims(ROOMS)
}

async fn claim(rooms: &Claims<String>, room: &str) -> Option<Claim> {
    match rooms.claim(&room.to_owned()).await.unwrap() {
        ClaimOutcome::Acquired(claim) => Some(claim),
        ClaimOutcome::AlreadyHeld => None,
        ClaimOutcome::OwnedBy(other) => panic!("unexpected peer {other} on a standalone node"),
    }
}

#[tokio::test]
async fn claim_is_exclusive_until_released_or_dropped() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let hall = "hall".to_owned();
    assert_eq!(rooms.owner(&hall), None);
    let mut held = claim(&rooms, "hall").await.unwrap();
    for is_dropped in [true, false, true] {
        assert!(held.is_valid());
        assert_eq!(rooms.owner(&hall), Some(NodeId(0)));
        assert!(claim(&rooms, "hall").await.is_none());
        let token = held.token();
        if is_dropped {
            drop(held);
        } else {
            held.release().await.unwrap();
            assert_eq!(rooms.owner(&hall), None);
        }
        held = claim(&rooms, "hall").await.unwrap();
        assert!(held.token() > token);
    }
    let other = claim(&rooms, "garden").await.unwrap();
    assert!(other.is_valid() && held.is_valid());
}

#[tokio::test(start_paused = true)]
async fn orphaned_claim_is_released() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let held = claim(&rooms, "hall").await.unwrap();
    // Simulate a claim that was committed after its caller had timed out.
    let garden = "garden".to_owned();
    let late = Lock::try_acquire(
        &caches,
        Definition::lock_table_id(ROOMS.id),
        encode(&garden),
        CLEANUP_INTERVAL * 10,
    );
    std::mem::forget(late.await.unwrap().unwrap());
    assert_eq!(rooms.owner(&garden), Some(NodeId(0)));
    tokio::time::sleep(CLEANUP_INTERVAL * 2).await;
    assert_eq!(rooms.owner(&garden), None);
    assert!(held.is_valid());
}

#[tokio::test(start_paused = true)]
async fn late_commit_of_abandoned_claim_is_released_promptly() {
    for delay_secs in [1, 5, 10] {
        let caches = ClusteredCache::new();
        let rooms = rooms(&caches);
        let hall = "hall".to_owned();
        drop(claim(&rooms, "hall").await.unwrap());
        tokio::time::sleep(Duration::from_secs(delay_secs)).await;

        let table = Definition::lock_table_id(ROOMS.id);
        let late = Lock::try_acquire(&caches, table, encode(&hall), CLEANUP_INTERVAL * 10);
        std::mem::forget(late.await.unwrap().unwrap());
        assert_eq!(rooms.owner(&hall), Some(NodeId(0)));

        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(rooms.owner(&hall), None, "committed after {delay_secs} s");
    }
}

#[tokio::test]
async fn claims_can_be_listed_but_not_cleared() {
    let caches = ClusteredCache::new();
    let rooms = rooms(&caches);
    let held = claim(&rooms, "hall").await.unwrap();
    let found = caches
        .search(
            "rooms",
            &CacheQuery {
                limit: 9,
                ..CacheQuery::default()
            },
        )
        .unwrap();
    assert_eq!((found.total, found.entries[0].key.as_str()), (1, "hall"));
    assert_eq!(caches.info()[0].size.entries, 1);
    assert!(matches!(caches.clear("rooms").await, Err(ClearError::Protected(_))));
    assert!(held.is_valid());
}
