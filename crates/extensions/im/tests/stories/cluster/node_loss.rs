//! When a node fails, its users become unavailable and their undelivered messages go to other clients.

use testkit::{test_cluster::ClusterHarness, test_router::Client};

#[tokio::test]
async fn contacts_on_failed_node_become_unavailable_once() {
    let cluster = ClusterHarness::open(3).await;
    for contact in ["romeo@localhost", "nurse@localhost"] {
        cluster.harness(1).make_contacts("juliet@localhost", contact).await;
    }
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let _romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    let _nurse = cluster.harness(3).online("nurse@localhost/kitchen").await;
    let mut stranger = cluster.harness(1).online("paris@localhost/church").await;
    cluster.settle().await;
    juliet.skips();
    cluster.kill(2).await;
    cluster.settle().await;
    juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
    juliet.receives_nothing();
    stranger.receives_nothing();
    cluster
        .harness(1)
        .router
        .on_node_gone(2, Vec::new(), std::time::Duration::ZERO)
        .await;
    juliet.receives_nothing();
    // A contact that logs in on another node is visible again.
    let _again = cluster.harness(3).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'/>");
}

#[tokio::test]
async fn lost_node_leaves_routing_before_cleanup_runs() {
    let cluster = ClusterHarness::open(2).await;
    let _romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    let router = &cluster.harness(1).router;
    let orchard = testkit::test_router::jid("romeo@localhost/orchard");
    assert!(router.session_table().is_bound(&orchard));

    let cleanup = router.on_node_gone(2, Vec::new(), std::time::Duration::ZERO);
    assert!(!router.session_table().is_bound(&orchard));
    cleanup.await;
}

#[tokio::test]
async fn node_loss_ends_directed_presence() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    let mut paris = cluster.harness(1).online("paris@localhost/church").await;
    romeo.sends("<presence to='paris@localhost/church'/>").await;
    cluster.settle().await;
    paris.receives("<presence from='romeo@localhost/orchard' to='paris@localhost/church'/>");
    cluster.kill(2).await;
    paris.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='paris@localhost/church'/>");
    paris.receives_nothing();
}

#[tokio::test]
async fn unacked_messages_on_failed_node_go_to_another_client() {
    let cluster = ClusterHarness::open(3).await;
    let mut romeo = cluster
        .harness(1)
        .online("romeo@localhost/orchard")
        .await
        .with_acknowledgements();
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    let mut other = cluster.harness(3).client("juliet@localhost/chamber").await;
    other.sends("<presence><priority>-1</priority></presence>").await;
    romeo
        .sends("<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    juliet.skips();
    other.skips();
    other.sends("<presence/>").await;
    cluster.settle().await;
    let seen: Vec<_> = std::iter::from_fn(|| other.next_stanza())
        .filter(|stanza| stanza.id.is_some())
        .collect();
    assert!(
        seen.is_empty(),
        "the first client should still hold the message: {seen:?}"
    );
    cluster.kill(2).await;
    cluster.settle().await;
    let ids: Vec<_> = std::iter::from_fn(|| other.next_stanza())
        .filter_map(|stanza| stanza.id)
        .collect();
    assert_eq!(ids, ["1"]);
}

#[tokio::test]
async fn message_in_flight_to_failed_node_is_delivered_elsewhere() {
    for has_acknowledgements in [false, true] {
        let cluster = ClusterHarness::open(3).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        if has_acknowledgements {
            romeo = romeo.with_acknowledgements();
        }
        let _juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
        romeo
            .sends("<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>")
            .await;
        cluster.kill(2).await;
        cluster.settle().await;
        let mut juliet = cluster.harness(3).online("juliet@localhost/balcony").await;
        cluster.settle().await;
        juliet.skips();
        let mut again = cluster.harness(3).client("juliet@localhost/chamber").await;
        again.sends("<presence/>").await;
        // The first client has received the message already, so no other client gets it.
        let ids: Vec<_> = std::iter::from_fn(|| again.next_stanza())
            .filter_map(|stanza| stanza.id)
            .collect();
        assert!(ids.is_empty(), "{ids:?}");
        assert!(juliet.session.has_been_available());
    }
}

#[tokio::test]
async fn late_unavailable_presence_does_not_hide_available_session() {
    let cluster = ClusterHarness::open(2).await;
    cluster
        .harness(1)
        .make_contacts("juliet@localhost", "romeo@localhost")
        .await;
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let mut romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;

    // Both directory updates overtake the frames, which stay queued until the cluster settles.
    romeo.sends("<presence type='unavailable'/>").await;
    romeo.sends("<presence/>").await;
    cluster.settle().await;
    juliet.skips();
    romeo.skips();

    // A headline is never stored, so only live routing can deliver it.
    juliet
        .sends("<message type='headline' id='1' to='romeo@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(romeo.next_stanza().and_then(|stanza| stanza.id).as_deref(), Some("1"));

    cluster.kill(2).await;
    cluster.settle().await;
    juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
}

#[tokio::test]
async fn overtaken_unavailable_presence_arrives_once_when_its_node_dies() {
    for (has_ended, is_delivered) in [(false, false), (true, false), (false, true), (true, true)] {
        let (cluster, mut juliet, mut romeo) = contacts_on_two_nodes().await;

        // The directory is updated immediately, while frames stay queued until the cluster settles.
        if has_ended {
            romeo.leaves().await;
        } else {
            romeo.sends("<presence type='unavailable'/>").await;
        }
        juliet.receives_nothing();
        if is_delivered {
            cluster.settle().await;
        }

        cluster.kill(2).await;
        cluster.settle().await;
        juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
        juliet.receives_nothing();
    }
}

#[tokio::test]
async fn overtaken_unavailable_presence_does_not_hide_successor() {
    for node in [1, 3] {
        let (cluster, mut juliet, romeo) = contacts_on_two_nodes().await;
        romeo.leaves().await;
        cluster.drop_frames(2, 1);
        let _successor = cluster.harness(node).online("romeo@localhost/orchard").await;
        cluster.settle().await;
        juliet.skips();

        cluster.kill(2).await;
        cluster.settle().await;
        juliet.receives_nothing();
    }
}

/// Starts a three-node cluster with Juliet on node 1 and her contact Romeo on node 2.
async fn contacts_on_two_nodes() -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(3).await;
    cluster
        .harness(1)
        .make_contacts("juliet@localhost", "romeo@localhost")
        .await;
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    juliet.skips();
    (cluster, juliet, romeo)
}

#[tokio::test]
async fn undelivered_end_of_archive_page_is_not_rerouted() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    juliet.skips();

    cluster.cut(1, 2);
    let addresses = "from='coven@elsewhere.example' to='juliet@localhost/balcony'";
    for payload in ["", "<fin xmlns='urn:xmpp:mam:1'/>", "<fin xmlns='urn:xmpp:mam:2'/>"] {
        let response = format!("<iq type='result' id='q' {addresses}>{payload}</iq>");
        cluster.harness(1).inject(&response).await;
    }
    let final_message = format!("<message {addresses}><fin xmlns='urn:xmpp:mam:0'/></message>");
    cluster.harness(1).inject(&final_message).await;
    cluster.expel(1).await;
    cluster.heal(1, 2);
    cluster.join(1).await;
    cluster.settle().await;

    juliet.receives(&format!("<iq type='result' id='q' {addresses}/>"));
    juliet.receives_nothing();
}
