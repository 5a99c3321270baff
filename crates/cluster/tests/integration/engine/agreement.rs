//! Tests that all nodes have the same state at the same log index, under load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::state::StateMachine;
use cluster::{Membership, Ttl};
use futures_util::future::join_all;

use crate::engine::nodes::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_match_at_same_log_index() {
    let mut world = World::clustered(3).await;
    let (stop, is_stopped) = tokio::sync::watch::channel(false);
    let sample = |membership: Arc<Membership>| {
        let is_stopped = is_stopped.clone();
        tokio::spawn(async move {
            let mut samples = BTreeMap::new();
            while !*is_stopped.borrow() {
                let (index, machine) = membership.snapshot();
                samples.insert(index, machine);
                tokio::time::sleep(Duration::from_micros(300)).await;
            }
            samples
        })
    };
    let memberships = world.nodes.iter().map(|node| node.cluster().membership().unwrap());
    let mut samplers: Vec<_> = memberships.map(sample).collect();
    write(&world, 0).await;
    // A late joiner catches up from a snapshot or from the log.
    world.add().await;
    world.set_clustering(true).await;
    samplers.push(sample(world.nodes[3].cluster().membership().unwrap()));
    write(&world, 1).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    stop.send_replace(true);
    let samples: Vec<BTreeMap<u64, StateMachine>> = join_all(samplers).await.into_iter().map(Result::unwrap).collect();
    let mut compared = 0;
    for (index, machine) in samples.iter().flatten() {
        for other in samples.iter().filter_map(|samples| samples.get(index)) {
            assert!(machine == other, "states diverge at index {index}");
            compared += 1;
        }
    }
    let last = samples.iter().map(|samples| samples.last_key_value().unwrap());
    let indexes: Vec<u64> = last.clone().map(|(index, _)| *index).collect();
    println!("compared {compared} states; final indexes: {indexes:?}");
    assert!(
        indexes.iter().all(|index| *index == indexes[0]),
        "all nodes should reach the same index"
    );
}

/// Has every node write owned entries, short-lived entries, claims and enough shared entries to force eviction.
async fn write(world: &World, round: u32) {
    let writing = world.nodes.iter().enumerate().map(|(number, node)| async move {
        for entry in 0..40 {
            node.put_own(&format!("own {number} {}", entry % 7), entry).await;
            node.put_shared(&format!("shared {round} {}", entry % 13), entry).await;
            let key = format!("short {}", entry % 5);
            let short = Ttl::For(Duration::from_millis(u64::from(entry) * 10));
            node.shared.put(&key, &entry, short).await.unwrap();
            if entry % 3 == 0 {
                node.own.remove(&format!("own {number} {}", entry % 7)).await.unwrap();
            }
            drop(node.tickets.claim(&key).await.unwrap());
        }
    });
    join_all(writing).await;
}
