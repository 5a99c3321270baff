//! Tests that round trips longer than the heartbeat interval do not cost the leader its quorum.

use std::time::Duration;

use tokio::time::sleep;

use super::dead_leader::{LEADER, make_voters, start};
use super::network::Network;
use crate::lease::SECOND;
use crate::{NodeId, clock};

#[tokio::test(start_paused = true)]
async fn leader_keeps_quorum_on_slow_links() {
    clock::simulated::begin();
    let network = Network::new(0);
    let leader = start(&network, LEADER).await;
    start(&network, NodeId(2)).await;
    start(&network, NodeId(3)).await;
    make_voters(&leader).await;

    for latency in [20, 80, 140, 200] {
        network.set_latency(latency);
        for _ in 0..50 {
            sleep(Duration::from_millis(100)).await;
            let view = leader.view();
            assert_eq!(view.leader, Some(LEADER), "{latency} ms");
            assert!(view.quorum_acked_at > clock::now() - SECOND, "{latency} ms");
        }
    }
}
