//! Tests that a departing leader's successor wins its first election.

use std::time::Duration;

use tokio::time::sleep;

use super::dead_leader::{LEADER, make_voters, start};
use super::network::Network;
use crate::lease::ServerId;
use crate::raft::LEADER_TIMEOUT;
use crate::state::{Batch, Command, Member};
use crate::{NodeId, clock};

/// Enough simulated time for several round trips, but less than an election timeout.
const PAUSE: Duration = Duration::from_millis(200);

/// The group has four members, because a successor that is the only remaining voter needs no votes.
#[tokio::test(start_paused = true)]
async fn successor_wins_first_election_after_handover() {
    clock::simulated::begin();
    let network = Network::new(0);
    let leader = start(&network, LEADER).await;
    for number in 2..=4 {
        start(&network, NodeId(number)).await;
    }
    make_voters(&leader).await;
    let commands = vec![Command::AddMember(Member {
        node: NodeId(4),
        server: ServerId(4),
        joined_at_micros: 0,
    })];
    leader.propose(Batch { commands }).await.unwrap();
    sleep(PAUSE).await;
    leader.reconcile();
    sleep(PAUSE).await;

    let successor = leader.hand_over().await.unwrap();
    sleep(LEADER_TIMEOUT / 2).await;
    assert_eq!(leader.voters().len(), 3);
    // Members keep sending proposals to the old leader until they learn of a new one.
    let _ = leader.propose(Batch::default()).await;
    sleep(LEADER_TIMEOUT / 2).await;
    network.node(successor).unwrap().elect().await;
    sleep(PAUSE).await;

    for node in network.nodes() {
        assert_eq!(node.leader(), Some(successor), "node {}", node.me());
    }
}
