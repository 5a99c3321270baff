//! Tests for the server registry.

use std::time::Duration;

use crate::engine::nodes::World;

/// A heartbeat may still be in flight when a node deregisters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_servers_are_not_registered_again() {
    let world = World::clustered(3).await;
    for node in &world.nodes[1..] {
        node.cluster().stop(Duration::from_secs(30)).await;
    }
    // Keep checking until the remaining node's next heartbeat.
    let mut heartbeat_age_millis = 0;
    loop {
        let registered = world.registered().await;
        let [remaining] = &registered[..] else {
            panic!("{registered:?}");
        };
        if remaining.heartbeat_age_millis < heartbeat_age_millis {
            break;
        }
        heartbeat_age_millis = remaining.heartbeat_age_millis;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
