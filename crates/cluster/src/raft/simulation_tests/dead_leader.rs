//! Tests that a leader known to be dead can be replaced without waiting for the election timeout.
//!
//! A follower that has recently heard from its leader rejects candidates, unless it has become a candidate itself. If
//! the followers start elections one after another, the last one therefore wins immediately.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::network::Network;
use crate::clock::simulated;
use crate::lease::ServerId;
use crate::raft::Consensus;
use crate::state::{Batch, Command, Member};
use crate::{Group, NodeId};

/// Enough simulated time for a round trip, but far less than the period in which followers reject candidates.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout for three nodes to become voters.
const START_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const LEADER: NodeId = NodeId(1);

#[tokio::test(start_paused = true)]
async fn last_candidate_replaces_dead_leader_immediately() {
    simulated::begin();
    let network = Network::new(0);
    let leader = start(&network, LEADER).await;
    let followers = [start(&network, NodeId(2)).await, start(&network, NodeId(3)).await];
    timeout(START_TIMEOUT, make_voters(&leader)).await.unwrap();
    network.remove(LEADER);
    leader.shutdown().await;
    for follower in &followers {
        assert_eq!(follower.leader(), Some(LEADER));
        follower.elect().await;
        sleep(PAUSE).await;
    }
    assert_eq!(followers.map(|follower| follower.leader()), [Some(NodeId(3)); 2]);
}

pub(super) async fn start(network: &Arc<Network>, me: NodeId) -> Arc<Consensus> {
    let endpoint = network.endpoint(me);
    let watcher = Arc::new(|_: &_, _: &[_]| {});
    let group = Group { epoch: 1, id: 1 };
    let node = match me {
        LEADER => Consensus::bootstrap(endpoint, group, watcher).await.unwrap(),
        _ => Consensus::join(endpoint, group, watcher).await.unwrap(),
    };
    network.add(Arc::clone(&node));
    node
}

/// Admits nodes 1 to 3, promotes them to voters and waits for the change to propagate.
pub(super) async fn make_voters(leader: &Arc<Consensus>) {
    while leader.leader() != Some(LEADER) {
        sleep(PAUSE).await;
    }
    let up = |number| {
        Command::AddMember(Member {
            node: NodeId(number),
            server: ServerId(number),
            joined_at_micros: 0,
        })
    };
    let commands = (1..=3).map(up).collect();
    leader.propose(Batch { commands }).await.unwrap();
    while leader.voters().len() < 3 || leader.is_reconfiguring.load(Ordering::Acquire) {
        leader.reconcile();
        sleep(PAUSE).await;
    }
    sleep(10 * PAUSE).await;
}
