//! Stream resumption on a different node. The session moves without any effect visible in the room.

use crate::cluster::support::{Coven, enter, heard, lost, message};

#[tokio::test]
async fn a_client_that_has_moved_misses_nothing_when_its_former_node_dies() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        carol,
        ..
    } = Coven::open().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;
    // The room must no longer route through the previous node.
    cluster.cut(1, 3);
    alice.sends(&message("hi")).await;
    cluster.settle().await;
    cluster.kill(3).await;
    cluster.settle().await;
    for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&heard("alice", name, "hi"));
        client.receives_nothing();
    }
}

/// Stanzas routed through the previous node must arrive before those routed through the new one.
#[tokio::test]
async fn a_client_that_moves_while_others_talk_gets_their_messages_in_order() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 3);
    alice.sends(&message("one")).await;
    cluster.settle().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;
    alice.sends(&message("two")).await;
    cluster.settle().await;
    cluster.heal(1, 3);
    cluster.settle().await;
    for body in ["one", "two"] {
        carol.receives(&heard("alice", "carol", body));
    }
    carol.receives_nothing();
}

/// Before the move, only the failed node had a record of the client's session.
#[tokio::test]
async fn a_client_that_has_moved_stays_in_the_room_when_its_former_node_was_the_owner() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let mut dave = enter(&cluster, 1, "dave").await;
    dave.skips();
    let mut dave = cluster.resume(&dave, 1, 2).await;
    bob.skips();
    cluster.kill(1).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut dave, "dave")] {
        client.receives(&lost("alice", name, ""));
        client.receives_nothing();
    }
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut dave, "dave")] {
        client.receives(&heard("bob", name, "hi"));
        client.receives_nothing();
    }
}
