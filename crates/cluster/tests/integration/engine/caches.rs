//! Tests for replicated cache entries: write conflicts, visibility, expiry and eviction.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{Ttl, WriteResult};
use futures_util::future::join_all;

use crate::engine::nodes::{MAX_SHARED, World, pairs, until, until_eq};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_concurrent_compare_and_sets_wins() {
    let world = World::clustered(3).await;
    let key = "a".to_owned();
    for round in 0..20 {
        world.nodes[round % 3].put_shared(&key, 0).await;
        until(|| world.nodes.iter().all(|node| node.shared.get(&key) == Some(0))).await;
        let setting = world.nodes.iter().zip(1_u32..).map(|(node, value)| {
            let key = &key;
            async move {
                // The last attempt is the one that was committed.
                let has_won = AtomicBool::new(false);
                let set_if_zero = |cached: Option<&cluster::CachedValue<u32>>| {
                    let current = cached.unwrap().value;
                    has_won.store(current == 0, Ordering::Relaxed);
                    Some((if current == 0 { value } else { current }, Ttl::Forever))
                };
                node.shared.update(key, set_if_zero).await.unwrap();
                has_won.load(Ordering::Relaxed).then_some(value)
            }
        });
        let written = join_all(setting).await;
        let winners: Vec<u32> = written.iter().flatten().copied().collect();
        let [winner] = winners[..] else { panic!("{written:?}") };
        for node in &world.nodes {
            until_eq(|| node.shared.get(&key), Some(winner)).await;
        }
    }
    // No concurrent increment is lost.
    let counting = world.nodes.iter().map(|node| async {
        for _ in 0..30 {
            let add = |cached: Option<&cluster::CachedValue<u32>>| {
                Some((cached.map_or(0, |cached| cached.value) + 1, Ttl::Forever))
            };
            node.shared.update(&"count".to_owned(), add).await.unwrap();
        }
    });
    join_all(counting).await;
    until_eq(|| world.nodes[2].shared.get(&"count".to_owned()), Some(90)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_death_removes_owned_entries_but_not_shared() {
    let mut world = World::clustered(3).await;
    let victim = (world.leader() + 1) % 3;
    for (number, node) in world.nodes.iter().enumerate() {
        node.put_own(&format!("own {number}"), 1).await;
    }
    world.nodes[victim].put_shared("shared", 2).await;
    // Another node's entry cannot be overwritten.
    let taken = world.nodes[(victim + 1) % 3]
        .own
        .put(&format!("own {victim}"), &9, Ttl::Forever)
        .await;
    assert!(matches!(taken, Ok(WriteResult::Taken(cached)) if cached.value == 1 && !cached.is_mine));
    world.kill(victim);
    world.wait_for_members(2).await;
    let survivors = (0..3).filter(|number| *number != victim);
    let mut expected: Vec<(String, u32)> = survivors.clone().map(|number| (format!("own {number}"), 1)).collect();
    expected.push(("shared".to_owned(), 2));
    for number in survivors {
        until_eq(|| world.nodes[number].entries(), expected.clone()).await;
    }
    let next = &world.nodes[(victim + 1) % 3];
    next.put_own(&format!("own {victim}"), 3).await;
    assert_eq!(next.own.get(&format!("own {victim}")), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_entries_are_removed_everywhere_without_reads() {
    let world = World::clustered(2).await;
    let one = &world.nodes[0];
    let other = &world.nodes[1];
    let short = Ttl::For(Duration::from_millis(600));
    one.shared.put(&"short".to_owned(), &1, short).await.unwrap();
    one.put_shared("long", 2).await;
    until_eq(|| other.entries(), pairs(&[("long", 2), ("short", 1)])).await;
    for node in [one, other] {
        until_eq(|| node.caches.info()[1].size.entries, 1).await;
        assert_eq!(node.entries(), pairs(&[("long", 2)]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_evict_same_entries() {
    let world = World::clustered(3).await;
    let writing = world.nodes.iter().enumerate().map(|(number, node)| async move {
        for entry in 0..20 {
            node.put_shared(&format!("{number} {entry}"), entry).await;
        }
    });
    join_all(writing).await;
    world.nodes[1].put_shared("last", 0).await;
    let seen = world.nodes[1].entries();
    assert_eq!(u64::try_from(seen.len()).unwrap(), MAX_SHARED);
    for node in &world.nodes {
        until_eq(|| node.entries(), seen.clone()).await;
        assert_eq!(node.caches.info()[1].evictions, 61 - MAX_SHARED);
    }
}
