//! Tests for cluster events and their order.

use cluster::Event;

use crate::engine::nodes::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_receive_membership_and_leader_events() {
    let mut world = World::standalone(2).await;
    let mut events = world.nodes[0].events();
    world.set_clustering(true).await;
    let me = world.nodes[0].id();
    let other = world.nodes[1].id();
    let own_join = Event::JoinedCluster {
        node: me,
        is_self: true,
    };
    assert_eq!(events.recv().await, Some(own_join), "own join should be reported first");
    let others = [Event::JoinedCluster {
        node: other,
        is_self: false,
    }];
    let leader = world.nodes[world.leader()].id();
    let elected = Event::BecameLeader {
        node: leader,
        is_self: leader == me,
    };
    let mut next = vec![events.recv().await.unwrap(), events.recv().await.unwrap()];
    for event in [others[0], elected] {
        let index = next.iter().position(|events| *events == event);
        next.remove(index.unwrap_or_else(|| panic!("{event:?} is not in {next:?}")));
    }
    world.kill(1);
    let gone = Event::LeftCluster {
        node: other,
        is_self: false,
    };
    assert_eq!(events.recv().await, Some(gone));
    if leader == other {
        let elected = Event::BecameLeader {
            node: me,
            is_self: true,
        };
        assert_eq!(events.recv().await, Some(elected));
    }
    // A listener that subscribes late gets the current state first.
    let mut late = world.nodes[0].events();
    assert_eq!(late.recv().await, Some(own_join));
    world.set_clustering(false).await;
    let left = Event::LeftCluster {
        node: me,
        is_self: true,
    };
    assert_eq!(events.recv().await, Some(left));
}
