//! Ordering of messages and joins across nodes, and the cluster traffic per message.

use std::{collections::BTreeSet, time::Duration};

use protocol::{Child, ns};
use storage::{ArchiveFilter, PageEnd};
use testkit::{test_cluster::ClusterHarness, test_rooms::join, test_router::Client};
use tokio::time::timeout;

use crate::cluster::support::{Coven, ROOM, full_jid, join_on_node, message};

/// Turns a hang into a failure.
const DEADLINE: Duration = Duration::from_secs(30);
/// Limits each wait for the cluster, which never settles while a node waits for its former peers.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Drains the client's stanzas and returns their bodies.
fn bodies(client: &mut Client) -> Vec<String> {
    let received = std::iter::from_fn(|| client.next_stanza());
    received
        .filter_map(|stanza| stanza.find("body", "jabber:client").map(Child::text))
        .collect()
}

/// Returns the bodies in the room's archive.
async fn archive(cluster: &ClusterHarness) -> Vec<String> {
    let storage = cluster.harness(2).router.storage();
    let host = cluster.harness(2).router.hosts().id("localhost").expect("host exists");
    let room = storage
        .rooms()
        .find(host, ROOM.split('@').next().unwrap_or_default())
        .await;
    let room = room.expect("query succeeds").expect("the room is stored");
    let rows = storage
        .log()
        .archived_messages(room.id.into(), &ArchiveFilter::default(), PageEnd::Newest, 100)
        .await
        .expect("query succeeds");
    let archived = rows.iter().filter_map(muc::archived_message);
    archived
        .filter_map(|stanza| stanza.find("body", "jabber:client").map(Child::text))
        .collect()
}

#[tokio::test]
async fn all_occupants_see_messages_in_archive_order() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    for number in 0..10 {
        for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob"), (&mut carol, "carol")] {
            client.sends(&message(&format!("{name} {number}"))).await;
        }
    }
    cluster.settle().await;
    let seen = [&mut alice, &mut bob, &mut carol].map(bodies);
    assert_eq!(seen[0].iter().collect::<BTreeSet<_>>().len(), 30);
    assert!(seen.iter().all(|order| *order == seen[0]), "{seen:#?}");

    assert_eq!(archive(&cluster).await, seen[0]);
}

#[tokio::test]
async fn message_in_transit_is_stored_and_reflected_once_when_clustering_is_disabled() {
    let Coven {
        cluster,
        mut alice,
        bob,
        ..
    } = Coven::open().await;
    let mut bob = bob.with_acknowledgements();
    let group = cluster.list_member(1).await;

    cluster.cut(1, 2);
    cluster.cut(2, 1);
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    // The sender's node leaves first and starts the room itself. Its request arrives before the owner notices.
    cluster.leave_unnoticed(2).await;
    let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
    cluster.heal(2, 1);
    let arrival = async {
        while bodies(&mut alice).is_empty() {
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
        }
    };
    timeout(DEADLINE, arrival).await.expect("the owner stores the message");

    let storage = cluster.harness(1).router.storage();
    assert!(storage.cluster().release(group, 1).await.expect("the database is up"));
    cluster.settle().await;

    assert_eq!(archive(&cluster).await, ["hi"]);
    assert_eq!(bob.handled(), 1);
    assert_eq!(bodies(&mut bob), ["hi"]);
}

#[tokio::test]
async fn nickname_race_across_nodes_has_one_winner() {
    let Coven { cluster, .. } = Coven::open().await;
    let mut users = [
        cluster.harness(2).online(&full_jid("dave")).await,
        cluster.harness(3).online(&full_jid("eve")).await,
    ];
    for client in &mut users {
        client.sends(&join(&format!("{ROOM}/king"))).await;
    }
    cluster.settle().await;
    let responses = users.map(|mut client| {
        let received = std::iter::from_fn(|| client.next_stanza());
        received.map(|stanza| stanza.to_xml()).collect::<String>()
    });
    let count = |text: &str| responses.iter().filter(|response| response.contains(text)).count();
    assert_eq!(
        (count("<status code='110'/>"), count("<conflict ")),
        (1, 1),
        "{responses:?}"
    );
}

#[tokio::test]
async fn removal_of_ended_session_does_not_reach_its_successor_on_another_node() {
    let kick = format!(
        "<iq type='set' id='k' to='{ROOM}'><query xmlns='{}'><item nick='carol' role='none'/></query></iq>",
        ns::MUC_ADMIN
    );
    for is_kicked in [false, true] {
        let Coven {
            cluster,
            mut alice,
            carol,
            ..
        } = Coven::open().await;
        cluster.cut(1, 3);
        if is_kicked {
            alice.sends(&kick).await;
            cluster.settle().await;
        }
        carol.leaves().await;
        cluster.settle().await;
        let mut carol = join_on_node(&cluster, 2, "carol").await;

        // The join response may wait for the previous session's node.
        cluster.heal(1, 3);
        cluster.settle().await;
        let received: String = std::iter::from_fn(|| carol.next_stanza())
            .map(|stanza| stanza.to_xml())
            .collect();
        assert_eq!(received.matches("code='110'").count(), 1, "{received}");
        assert!(!received.contains("type='unavailable'"), "{received}");

        alice.sends(&message("hi")).await;
        cluster.settle().await;
        assert_eq!(bodies(&mut carol), ["hi"]);
    }
}

#[tokio::test]
async fn new_session_does_not_receive_departure_of_its_predecessor() {
    let Coven { cluster, bob, .. } = Coven::open().await;
    cluster.cut(2, 1);
    // This session keeps the account on node 2, so that the login does not wait for the link.
    let _other_device = cluster.harness(2).client("bob@localhost/b").await;
    bob.leaves().await;
    cluster.settle().await;
    let mut bob = join_on_node(&cluster, 2, "bob").await;
    cluster.heal(2, 1);
    cluster.settle().await;

    let self_presence: Vec<String> = std::iter::from_fn(|| bob.next_stanza())
        .map(|stanza| stanza.to_xml())
        .filter(|xml| xml.contains("<status code='110'/>"))
        .collect();
    assert_eq!(self_presence.len(), 1, "{self_presence:?}");
    assert!(!self_presence[0].contains("type='unavailable'"), "{self_presence:?}");
}

/// Each node receives a message once, regardless of how many occupants it has.
#[tokio::test]
async fn message_costs_one_frame_per_node() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let mut others = Vec::new();
    for name in ["dave", "eve", "frank"] {
        others.push(join_on_node(&cluster, 3, name).await);
    }
    let before = cluster.frames_sent();
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    // One frame to the owner node, one back to the sender's node, and one to the third node.
    assert_eq!(cluster.frames_sent() - before, 3);
    for client in &mut others {
        assert_eq!(bodies(client), ["hi"]);
    }
}
