//! Tests for cluster events and their order.

use cluster::{Event, NodeId};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::engine::nodes::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_receive_membership_and_leader_events() {
    let (mut world, mut events) = form_pair(Role::Leader).await;
    let leader = world.leader();
    let follower = 1 - leader;
    let me = world.nodes[leader].id();
    let gone = Event::LeftCluster {
        node: world.nodes[follower].id(),
        is_self: false,
    };
    world.kill(follower);
    assert_eq!(events.recv().await, Some(gone));

    // A listener that subscribes late gets the current state first.
    let mut late = world.nodes[leader].events();
    assert_eq!(late.recv().await, Some(own_join(me)));
    world.set_clustering(false).await;
    assert_eq!(events.recv().await, Some(own_departure(me)));
}

/// The leader of two nodes is their only voter, so its group ends with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_of_the_only_voter_leaves_and_leads_a_new_group() {
    let (mut world, mut events) = form_pair(Role::Follower).await;
    let leader = world.leader();
    let follower = 1 - leader;
    let previous_id = world.nodes[follower].id();
    world.kill(leader);
    assert_eq!(events.recv().await, Some(own_departure(previous_id)));

    let Some(Event::JoinedCluster { node, is_self: true }) = events.recv().await else {
        panic!("the survivor should join a new group");
    };
    assert!(node > previous_id);
    assert_eq!(events.recv().await, Some(Event::BecameLeader { node, is_self: true }));
}

enum Role {
    Leader,
    Follower,
}

/// Clusters two nodes, either of which may become the leader, and checks their first events. Returns the later events
/// of the node that has `role`.
async fn form_pair(role: Role) -> (World, UnboundedReceiver<Event>) {
    let world = World::standalone(2).await;
    let mut listeners = vec![world.nodes[0].events(), world.nodes[1].events()];
    world.set_clustering(true).await;
    let leader = world.leader();

    for (index, events) in listeners.iter_mut().enumerate() {
        let me = world.nodes[index].id();
        assert_eq!(
            events.recv().await,
            Some(own_join(me)),
            "own join should be reported first"
        );

        let peer_join = Event::JoinedCluster {
            node: world.nodes[1 - index].id(),
            is_self: false,
        };
        let election = Event::BecameLeader {
            node: world.nodes[leader].id(),
            is_self: index == leader,
        };
        let next = [events.recv().await.unwrap(), events.recv().await.unwrap()];
        assert!(next.contains(&peer_join) && next.contains(&election), "{next:?}");
    }

    let index = match role {
        Role::Leader => leader,
        Role::Follower => 1 - leader,
    };
    (world, listeners.swap_remove(index))
}

fn own_join(node: NodeId) -> Event {
    Event::JoinedCluster { node, is_self: true }
}

fn own_departure(node: NodeId) -> Event {
    Event::LeftCluster { node, is_self: true }
}
