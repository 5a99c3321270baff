//! Tests that a claimed key has a single owner despite races, node failures and joins.

use std::time::Duration;

use cluster::{Claim, Claims, MemberStatus, Placed, tables};
use futures_util::future::join_all;

use crate::engine::nodes::{World, comes_to, until};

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
        Placed::Here(claim) => claim,
        Placed::AlreadyHere => panic!("key is already held by this node"),
        Placed::There(owner) => panic!("key is owned by node {owner}"),
    }
}

/// Retries claiming the test key until this node acquires it.
async fn claim_when_free(rooms: &Claims<String>) -> Claim {
    let claiming = async {
        loop {
            if let Ok(Placed::Here(claim)) = rooms.claim(&hall()).await {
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
async fn simultaneous_claims_have_one_winner_and_the_others_learn_who_it_is() {
    let world = World::together(3).await;
    let rooms = open_rooms(&world);
    let mut last_token = 0;
    for _ in 0..20 {
        let placed = join_all(rooms.iter().map(|rooms| async { rooms.claim(&hall()).await.unwrap() })).await;
        let (mut claims, mut told) = (Vec::new(), Vec::new());
        for (number, placed) in placed.into_iter().enumerate() {
            match placed {
                Placed::Here(claim) => claims.push((world.nodes[number].id(), claim)),
                Placed::There(owner) => told.push(owner),
                Placed::AlreadyHere => panic!("each node claims once"),
            }
        }
        assert_eq!(claims.len(), 1);
        let (owner, claim) = claims.remove(0);
        assert_eq!(told, [owner; 2]);
        for rooms in &rooms {
            comes_to(|| rooms.owner(&hall()), Some(owner)).await;
        }
        assert!(claim.is_valid() && claim.token() > last_token);
        last_token = claim.token();
        claim.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_free_again_when_its_node_dies() {
    let mut world = World::together(3).await;
    let rooms = open_rooms(&world);
    let dies = (world.senior() + 1) % 3;
    let first = claim(&rooms[dies]).await;
    world.kill(dies);
    let next = claim_when_free(&rooms[(dies + 1) % 3]).await;
    assert!(next.is_valid() && next.token() > first.token());
    let other = rooms[(dies + 2) % 3].claim(&hall()).await.unwrap();
    assert!(matches!(other, Placed::There(owner) if owner == world.nodes[(dies + 1) % 3].id()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_loses_its_claim_before_another_gets_it() {
    let world = World::together(3).await;
    let rooms = open_rooms(&world);
    let cut_off = (world.senior() + 1) % 3;
    let (node, other) = (&world.nodes[cut_off], (cut_off + 1) % 3);
    let number = node.id();
    let first = claim(&rooms[cut_off]).await;

    world.freeze(cut_off, Duration::from_secs(9));
    let next = claim_when_free(&rooms[other]).await;
    assert!(!first.is_valid());
    assert!(is_lost(&first).await);
    assert!(next.is_valid() && next.token() > first.token());

    until(|| node.id() != number && node.cluster().status().member_status == MemberStatus::Member).await;
    until(|| node.cluster().fence().is_open()).await;
    assert!(!first.is_valid(), "lost claim should stay invalid");
    drop(first);
    match rooms[cut_off].claim(&hall()).await.unwrap() {
        Placed::There(owner) => {
            assert_eq!(owner, world.nodes[other].id());
            next.release().await.unwrap();
            assert!(claim_when_free(&rooms[cut_off]).await.is_valid());
        }
        // A busy machine can delay the other node so much that it is cut off as well.
        Placed::Here(claim) => assert!(!next.is_valid() && claim.token() > next.token()),
        Placed::AlreadyHere => panic!("lost claim should have been dropped"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_join_with_the_same_key_keep_one_claim_and_leaving_ends_it() {
    let world = World::apart(2).await;
    let rooms = open_rooms(&world);
    let claims = [claim(&rooms[0]).await, claim(&rooms[1]).await];
    assert!(
        claims.iter().all(Claim::is_valid),
        "standalone nodes should claim independently"
    );

    world.switch(true).await;
    // Each node considers itself the owner until it has published its claim.
    until(|| rooms[0].owner(&hall()) == rooms[1].owner(&hall())).await;
    let owner = rooms[0].owner(&hall()).unwrap();
    let keeps = usize::from(owner == world.nodes[1].id());
    let loses = 1 - keeps;
    assert_eq!(owner, world.nodes[keeps].id());
    assert!(claims[keeps].is_valid());
    assert!(is_lost(&claims[loses]).await);
    let again = rooms[loses].claim(&hall()).await.unwrap();
    assert!(matches!(again, Placed::There(node) if node == owner));

    world.switch(false).await;
    assert!(is_lost(&claims[keeps]).await);
    drop(claims);
    for rooms in &rooms {
        assert!(claim(rooms).await.is_valid());
    }
}
