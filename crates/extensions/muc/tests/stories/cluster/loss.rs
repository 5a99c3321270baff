//! Node failure, shutdown and network partitions. Occupants on live nodes are never removed.

use muc::Settings;
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
};

use crate::cluster::support::{Coven, ROOM, delivered, full_jid, join_on_node, lost, message, present};

const OCCUPANT_ID: &str = "<occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/>";

#[tokio::test]
async fn owner_failure_removes_only_its_occupants_exactly_once() {
    let Coven {
        cluster,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.kill(1).await;
    cluster.settle().await;
    bob.receives(&lost("alice", "bob", ""));
    carol.receives(&lost("alice", "carol", ""));
    bob.receives_nothing();
    carol.receives_nothing();
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&delivered("bob", name, "hi"));
        client.receives_nothing();
    }
    // Alice rejoins through another node and still has her owner affiliation.
    let mut alice = join_on_node(&cluster, 2, "alice").await;
    let first = alice.next_stanza().expect("another occupant's presence").to_xml();
    assert!(first.contains("/bob"), "{first}");
    alice.next_stanza();
    let own = alice.next_stanza().expect("own presence").to_xml();
    assert!(own.contains("affiliation='owner'"), "{own}");
}

#[tokio::test]
async fn non_owner_failure_removes_its_occupants_exactly_once() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        ..
    } = Coven::open().await;
    cluster.kill(3).await;
    cluster.settle().await;
    // The owner node survived, so it can include the occupant ID.
    bob.receives(&lost("carol", "bob", OCCUPANT_ID));
    bob.receives_nothing();
    assert!(
        alice
            .next_stanza()
            .is_some_and(|stanza| stanza.to_xml().contains("333"))
    );
    alice.receives_nothing();
}

#[tokio::test]
async fn message_unhandled_by_failed_owner_is_delivered_exactly_once() {
    let Coven {
        cluster,
        bob,
        mut carol,
        ..
    } = Coven::open().await;
    let mut bob = bob.with_acknowledgements();
    bob.sends(&message("hi")).await;
    cluster.harness(2).router.settled().await;
    assert_eq!(bob.handled(), 0, "the message is not stored yet");
    cluster.kill(1).await;
    cluster.settle().await;
    assert_eq!(bob.handled(), 1);
    for (client, name) in [(&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&lost("alice", name, ""));
        client.receives(&delivered("bob", name, "hi"));
        client.receives_nothing();
    }
}

/// The owner node fails after storing a message and sending it to only one peer. Each occupant must receive it exactly
/// once.
#[tokio::test]
async fn partially_delivered_message_reaches_remaining_occupants() {
    // With no history cache, the next owner has to read the message from the database.
    for (informed, history_bytes) in [(2, usize::MAX), (3, 0)] {
        let missing = 5 - informed;
        let settings = Settings {
            history_bytes,
            ..Settings::default()
        };
        let Coven {
            cluster,
            bob,
            mut carol,
            ..
        } = Coven::with(settings).await;
        let mut bob = bob.with_acknowledgements();
        cluster.cut(1, missing);
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        let mut users = [(2, &mut bob, "bob"), (3, &mut carol, "carol")];
        for (node, client, name) in &mut users {
            if *node == informed {
                client.receives(&delivered("bob", name, "hi"));
            }
            client.receives_nothing();
        }
        cluster.kill(1).await;
        cluster.settle().await;
        for (node, client, name) in &mut users {
            client.receives(&lost("alice", name, ""));
            if *node == missing {
                client.receives(&delivered("bob", name, "hi"));
            }
            client.receives_nothing();
        }
        assert_eq!(bob.handled(), 1);
    }
}

/// The owner node fails between storing an affiliation and announcing it to its peers.
#[tokio::test]
async fn next_owner_broadcasts_unannounced_affiliation() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    alice
        .sends(&format!(
            "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
             <item affiliation='admin' jid='bob@localhost'/></query></iq>"
        ))
        .await;
    cluster.settle().await;
    bob.receives_nothing();
    carol.receives_nothing();
    cluster.kill(1).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&lost("alice", name, ""));
        let shown = client.next_stanza().expect("Bob's presence").to_xml();
        for part in ["/bob'", "affiliation='admin'", "role='moderator'"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        client.receives_nothing();
    }
}

#[tokio::test]
async fn stopping_node_hands_rooms_over_transparently() {
    let Coven {
        cluster,
        rooms,
        mut alice,
        mut bob,
        mut carol,
    } = Coven::open().await;
    rooms[0].stop(&cluster.harness(1).router.context());
    cluster.settle().await;
    for client in [&mut alice, &mut bob, &mut carol] {
        client.receives_nothing();
    }
    alice.sends(&message("hi")).await;
    cluster.settle().await;
    for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&delivered("alice", name, "hi"));
        client.receives_nothing();
    }
}

/// The stanza comes from a node that the room has never heard from.
#[tokio::test]
async fn stanza_unhandled_by_stopping_node_goes_to_next_owner() {
    let cluster = ClusterHarness::standalone(2).await;
    let rooms = cluster.serve_rooms(Settings::default()).await;
    cluster.join(1).await;
    let mut alice = join_on_node(&cluster, 1, "alice").await;
    alice.sends(&accept_defaults(ROOM)).await;
    cluster.settle().await;
    cluster.join(2).await;
    let mut bob = cluster.harness(2).online(&full_jid("bob")).await;
    bob.sends(&join(&format!("{ROOM}/bob"))).await;
    cluster.harness(2).router.settled().await;
    rooms[0].stop(&cluster.harness(1).router.context());
    cluster.settle().await;
    let first = bob.next_stanza().expect("Alice's presence").to_xml();
    assert!(first.contains("/alice"), "{first}");
}

#[tokio::test]
async fn expelled_node_restores_its_occupants_on_return() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.expel(3).await;
    cluster.settle().await;
    bob.receives(&lost("carol", "bob", OCCUPANT_ID));
    // A node that was declared dead always rejoins with a new ID.
    cluster.join_router(4, &cluster.harness(3).router).await;
    cluster.settle().await;
    bob.receives(&present("carol", "bob"));
    bob.receives_nothing();
    alice.skips();
    carol.receives_nothing();
    carol.sends(&message("hi")).await;
    cluster.settle().await;
    for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&delivered("carol", name, "hi"));
    }
}

#[tokio::test]
async fn concurrent_creation_on_two_nodes_creates_one_room() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        ..
    } = Coven::open().await;
    for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob")] {
        client.sends(&join(&format!("heath@conference.localhost/{name}"))).await;
    }
    cluster.settle().await;
    let responses = [&mut alice, &mut bob].map(|client| client.next_stanza().expect("a response").to_xml());
    let created = responses
        .iter()
        .filter(|response| response.contains("<status code='201'/>"));
    assert_eq!(created.count(), 1, "{responses:?}");
    // The loser of the race finds the room locked.
    let rejected = responses.iter().filter(|response| response.contains("<item-not-found"));
    assert_eq!(rejected.count(), 1, "{responses:?}");
}

#[tokio::test]
async fn archive_query_is_run_by_the_node_that_receives_the_ack() {
    let Coven {
        cluster,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 2);
    bob.sends(&format!(
        "<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>"
    ))
    .await;
    cluster.settle().await;
    // Had the owner run the query, its result would not include this message.
    carol.sends(&message("hi")).await;
    cluster.settle().await;
    cluster.heal(1, 2);
    cluster.settle().await;

    let received: String = std::iter::from_fn(|| bob.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert_eq!(received.matches("<result ").count(), 1, "{received}");
    assert_eq!(received.matches("<fin ").count(), 1, "{received}");
}
