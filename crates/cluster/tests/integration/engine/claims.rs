//! Tests that a claimed key has a single owner despite races, node failures and joins.

use std::time::Duration;

use cluster::{Claim, ClaimOutcome, Claims, MemberStatus, tables};
use futures_util::future::join_all;

use crate::engine::nodes::{World, until, until_eq};

fn open_rooms(world: &World) -> Vec<Claims<String>> {
    let nodes = world.nodes.iter();
    nodes.map(|node| node.caches.claims(tables::ROOMS)).collect()
}

fn hall() -> String {
    "hall".to_owned()
}

/// Claims the test key, which must be unowned.
async fn claim(rooms: &Claims<String>) -> Claim {
    match rooms.claim(&hall()).await.unwrap() {
        ClaimOutcome::Acquired(claim) => claim,
        ClaimOutcome::AlreadyHeld => panic!("key is already held by this node"),
        ClaimOutcome::OwnedBy(owner) => panic!("key is owned by node {owner}"),
    }
}

/// Retries claiming the test key until this node acquires it.
async fn claim_when_free(rooms: &Claims<String>) -> Claim {
    let claiming = async {
        loop {
            if let Ok(ClaimOutcome::Acquired(claim)) = rooms.claim(&hall()).await {
                return claim;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), claiming).await.unwrap()
}

async fn is_lost(claim: &Claim) -> bool {
    let lost = tokio::time::timeout(Duration::from_secs(30), claim.lost());
    lost.await.is_ok() && !claim.is_valid()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_claims_have_one_winner_known_to_all() {
    let world = World::clustered(3).await;
    let rooms = open_rooms(&world);
    let mut last_token = 0;
    for _ in 0..20 {
        let outcome = join_all(rooms.iter().map(|rooms| async { rooms.claim(&hall()).await.unwrap() })).await;
        let mut claims = Vec::new();
        let mut reported_owners = Vec::new();
        for (number, outcome) in outcome.into_iter().enumerate() {
            match outcome {
                ClaimOutcome::Acquired(claim) => claims.push((world.nodes[number].id(), claim)),
                ClaimOutcome::OwnedBy(owner) => reported_owners.push(owner),
                ClaimOutcome::AlreadyHeld => panic!("each node claims once"),
            }
        }
        assert_eq!(claims.len(), 1);
        let (owner, claim) = claims.remove(0);
        assert_eq!(reported_owners, [owner; 2]);
        for rooms in &rooms {
            until_eq(|| rooms.owner(&hall()), Some(owner)).await;
        }
        assert!(claim.is_valid() && claim.token() > last_token);
        last_token = claim.token();
        claim.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_is_released_when_owner_dies() {
    let mut world = World::clustered(3).await;
    let rooms = open_rooms(&world);
    let victim = (world.leader() + 1) % 3;
    let first = claim(&rooms[victim]).await;
    world.kill(victim);
    let next = claim_when_free(&rooms[(victim + 1) % 3]).await;
    assert!(next.is_valid() && next.token() > first.token());
    let other = rooms[(victim + 2) % 3].claim(&hall()).await.unwrap();
    assert!(matches!(other, ClaimOutcome::OwnedBy(owner) if owner == world.nodes[(victim + 1) % 3].id()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fenced_node_loses_claim_before_another_acquires_it() {
    let world = World::clustered(3).await;
    let rooms = open_rooms(&world);
    let cut_off = (world.leader() + 1) % 3;
    let node = &world.nodes[cut_off];
    let other = (cut_off + 1) % 3;
    let old_id = node.id();
    let first = claim(&rooms[cut_off]).await;

    world.freeze(cut_off, Duration::from_secs(9));
    let next = claim_when_free(&rooms[other]).await;
    assert!(!first.is_valid());
    assert!(is_lost(&first).await);
    assert!(next.is_valid() && next.token() > first.token());

    until(|| node.id() != old_id && node.cluster().status().member_status == MemberStatus::Member).await;
    until(|| node.cluster().fence().is_open()).await;
    assert!(!first.is_valid(), "lost claim should stay invalid");
    drop(first);
    match rooms[cut_off].claim(&hall()).await.unwrap() {
        ClaimOutcome::OwnedBy(owner) => {
            assert_eq!(owner, world.nodes[other].id());
            next.release().await.unwrap();
            assert!(claim_when_free(&rooms[cut_off]).await.is_valid());
        }
        // A busy machine can delay the other node so much that it is cut off as well.
        ClaimOutcome::Acquired(claim) => assert!(!next.is_valid() && claim.token() > next.token()),
        ClaimOutcome::AlreadyHeld => panic!("lost claim should have been dropped"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_resolves_duplicate_claims_and_leaving_ends_them() {
    let world = World::standalone(2).await;
    let rooms = open_rooms(&world);
    let claims = [claim(&rooms[0]).await, claim(&rooms[1]).await];
    assert!(
        claims.iter().all(Claim::is_valid),
        "standalone nodes should claim independently"
    );

    world.set_clustering(true).await;
    // Each node considers itself the owner until it has published its claim.
    until(|| rooms[0].owner(&hall()) == rooms[1].owner(&hall())).await;
    let owner = rooms[0].owner(&hall()).unwrap();
    let winner = usize::from(owner == world.nodes[1].id());
    let loser = 1 - winner;
    assert_eq!(owner, world.nodes[winner].id());
    assert!(claims[winner].is_valid());
    assert!(is_lost(&claims[loser]).await);
    let again = rooms[loser].claim(&hall()).await.unwrap();
    assert!(matches!(again, ClaimOutcome::OwnedBy(node) if node == owner));

    world.set_clustering(false).await;
    assert!(is_lost(&claims[winner]).await);
    drop(claims);
    for rooms in &rooms {
        assert!(claim(rooms).await.is_valid());
    }
}
