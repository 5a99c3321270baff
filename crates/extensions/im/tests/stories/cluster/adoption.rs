//! A node adopts stored sessions only while their owner is missing from the cluster, and keeps them in their rooms.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::time::Duration;

use protocol::Stanza;
use push::Devices;
use router::{Hibernation as _, Service as _};
use storage::{HeartbeatState, HibernationChange, NodeRegistration, NodeStatus, PersistedSession};
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::Client,
    wait::until,
    wire::DEADLINE,
};
use tokio::time::{sleep, timeout};

use crate::cluster::{offline::pin_sequencer, order::receives};

const ROOM: &str = "coven@conference.localhost";
const ENABLE: &str = "<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/></iq>";

#[tokio::test]
async fn stalled_scan_leaves_records_of_rejoined_node_alone() {
    let cluster = ClusterHarness::open(3).await;
    let router = cluster.harness(1).router.clone();
    let store = router.storage().hibernation().clone();

    // A scan visits the owners in key order. The first record has the empty key, which is also node 1's.
    let mut phone = cluster.harness(3).online("juliet@localhost/phone").await;
    phone.sends(ENABLE).await;
    cluster.settle().await;
    let lost = &cluster.harness(3).router;
    Devices::from_router(lost).set_resumable(lost, &phone.session, "stream", 3600);
    Devices::from_router(lost).flush_records(lost).await;

    // Node 2 has enough sessions for some to fall into node 1's shard.
    let mut clients = Vec::new();
    for user in 0..8 {
        let client = cluster.harness(2).client(&format!("user{user}@localhost/phone")).await;
        store.apply("node2", &[placeholder_record(&client)]).await.unwrap();
        clients.push(client);
    }

    // A newer session has replaced the last record, whose deletion therefore marks the end of a scan.
    let romeo = cluster.harness(1).client("romeo@localhost/phone").await;
    store.apply("unknown", &[placeholder_record(&romeo)]).await.unwrap();

    register(&cluster, "node2", 2).await;
    cluster.settle().await;
    cluster.kill(3).await;
    cluster.expel(2).await;
    cluster.settle().await;

    // The scan stalls in its first adoption, after it has read the registry.
    cluster.fail_session_publications(1, u32::MAX);
    let adopter = router.clone();
    tokio::spawn(async move { Devices::from_router(&adopter).hibernator.adopt_sessions(&adopter).await });
    until(|| router.directory().find(&phone.session.jid).is_some()).await;

    register(&cluster, "node2", 4).await;
    cluster.join_router(4, &cluster.harness(2).router).await;
    cluster.fail_session_publications(1, 0);
    cluster.settle().await;

    let scan = async {
        while !store.sessions("unknown").await.unwrap().is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(DEADLINE, scan).await.unwrap();
    assert_eq!(store.sessions("node2").await.unwrap().len(), clients.len());
}

#[tokio::test]
async fn adopted_session_accepts_room_messages_if_its_record_predates_the_join_confirmation() {
    let cluster = ClusterHarness::open(3).await;
    let _rooms = cluster.serve_rooms(muc::Settings::default()).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/phone").await;
    romeo.sends(&join(&format!("{ROOM}/romeo"))).await;
    cluster.settle().await;
    romeo.sends(&accept_defaults(ROOM)).await;
    let mut phone = cluster.harness(3).online("juliet@localhost/phone").await;
    phone.sends(ENABLE).await;
    cluster.settle().await;

    cluster.cut(1, 3);
    phone.sends(&join(&format!("{ROOM}/juliet"))).await;
    cluster.settle().await;
    let lost = &cluster.harness(3).router;
    Devices::from_router(lost).set_resumable(lost, &phone.session, "stream", 3600);
    Devices::from_router(lost).flush_records(lost).await;
    cluster.kill(3).await;
    cluster.settle().await;

    let router = cluster.harness(1).router.clone();
    let adopter = router.clone();
    tokio::spawn(async move { Devices::from_router(&adopter).hibernator.adopt_sessions(&adopter).await });
    until(|| router.directory().find(&phone.session.jid).is_some()).await;

    let adopted = router.directory().find(&phone.session.jid).unwrap();
    let xml = format!(
        "<message type='groupchat' from='{ROOM}/romeo'><body>hi</body>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='1' by='{ROOM}'/></message>"
    );
    let message = Stanza::parse(xml.as_bytes()).unwrap();
    assert!(router.device_hooks().should_deliver(&adopted, &message));
}

#[tokio::test]
async fn session_that_outlives_its_copy_is_told_to_rejoin_before_any_newer_room_message() {
    let cluster = ClusterHarness::open(3).await;
    let rooms = cluster.serve_rooms(muc::Settings::default()).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/phone").await;
    romeo.sends(&join(&format!("{ROOM}/romeo"))).await;
    cluster.settle().await;
    romeo.sends(&accept_defaults(ROOM)).await;
    let mut say = async |body: &str| {
        let message = format!("<message type='groupchat' to='{ROOM}'><body>{body}</body></message>");
        romeo.sends(&message).await;
        cluster.settle().await;
    };

    // The harness binds all sessions at the same time, which makes the second one a copy of the first.
    let mut original = cluster.harness(3).online("juliet@localhost/phone").await;
    original.sends(&join(&format!("{ROOM}/juliet"))).await;
    cluster.settle().await;
    cluster.expel(3).await;
    let copy = stored_occupant(&cluster, 2).await;
    say("missed").await;
    cluster.expel(2).await;
    cluster.settle().await;
    original.skips();

    // The copy's node reports to the room first, but the original's node is the first to publish its session.
    cluster.fail_session_publications(4, u32::MAX);
    let router = &cluster.harness(2).router;
    let overtake = Box::pin(async {
        let cx = router.context();
        until(|| cx.node() == 4 && cx.is_active()).await;
        rooms[1].nodes_changed(&cx).await;
        cluster.settle().await;
        cluster.join_router(5, &cluster.harness(3).router).await;
        cluster.settle().await;
        cluster.fail_session_publications(4, 0);
    });
    tokio::join!(cluster.join_router(4, router), overtake);
    copy.leaves().await;
    say("newer").await;

    let received: Vec<String> = std::iter::from_fn(|| original.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    let is_removal = |xml: &&String| xml.contains("code='110'") && xml.contains("code='333'");
    assert!(!received.iter().any(|xml| xml.contains("newer")), "{received:#?}");
    assert_eq!(received.iter().filter(is_removal).count(), 1, "{received:#?}");
}

/// The original session ends silently when its node rejoins, but its unacknowledged messages must not be stranded.
#[tokio::test]
async fn login_receives_messages_of_session_that_yields_to_its_copy() {
    let message = |id: u32| format!("<message type='chat' id='{id}' to='juliet@localhost'><body>hi</body></message>");
    for is_hibernating in [false, true] {
        for login_node in [1, 2] {
            let case = format!("hibernating: {is_hibernating}, login on node {login_node}");
            let cluster = ClusterHarness::open(3).await;
            pin_sequencer(&cluster, 1).await;
            let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
            let mut original = cluster.harness(3).online("juliet@localhost/phone").await;
            original.sends(ENABLE).await;
            cluster.settle().await;
            let owner = &cluster.harness(3).router;
            Devices::from_router(owner).set_resumable(owner, &original.session, "stream", 3600);
            Devices::from_router(owner).flush_records(owner).await;
            romeo.sends(&message(1)).await;
            cluster.settle().await;
            if is_hibernating {
                owner.on_disconnected(&original.session);
            }
            cluster.expel(3).await;
            cluster.settle().await;

            let adopter = cluster.harness(1).router.clone();
            tokio::spawn(async move { Devices::from_router(&adopter).hibernator.adopt_sessions(&adopter).await });
            let directory = cluster.harness(1).router.directory();
            until(|| directory.find(&original.session.jid).is_some()).await;
            cluster.settle().await;

            cluster.fail_session_publications(3, u32::MAX);
            let log_in = async {
                until(|| owner.is_active()).await;
                let mut tablet = cluster.harness(login_node).client("juliet@localhost/tablet").await;
                tablet.sends("<presence/>").await;
                cluster.settle().await;
                romeo.sends(&message(2)).await;
                cluster.settle().await;
                cluster.fail_session_publications(3, 0);
                tablet
            };
            let ((), mut tablet) = tokio::join!(cluster.join(3), Box::pin(log_in));
            cluster.settle().await;
            assert!(original.session.inbox.is_closed(), "it should yield; {case}");
            original.drop_connection().await;

            assert_eq!(receives(&cluster, &mut tablet, 2).await, ["1", "2"], "{case}");
        }
    }
}

/// Joins the room with a session that is stored in the database.
async fn stored_occupant(cluster: &ClusterHarness, node: u64) -> Client {
    cluster.settle().await;
    let mut phone = cluster.harness(node).online("juliet@localhost/phone").await;
    phone.sends(ENABLE).await;
    phone.sends(&join(&format!("{ROOM}/juliet"))).await;
    cluster.settle().await;

    let router = &cluster.harness(node).router;
    Devices::from_router(router).set_resumable(router, &phone.session, "stream", 3600);
    Devices::from_router(router).flush_records(router).await;
    cluster.settle().await;
    phone
}

/// Returns a record that a scan can delete, but not restore.
fn placeholder_record(client: &Client) -> HibernationChange {
    let session = PersistedSession {
        account: client.session.account.id,
        resource: client.session.resource().to_owned(),
        jid: client.session.jid.to_string(),
        stream_id: "stream".to_owned(),
    };
    HibernationChange::Save(session, vec![u8::MAX])
}

/// Registers the server `key` as a cluster member with the node ID `id`.
async fn register(cluster: &ClusterHarness, key: &str, id: u64) {
    let node = NodeRegistration {
        node_key: key.to_owned(),
        name: key.to_owned(),
        version: "0.2.0".to_owned(),
        protocol_min: 1,
        protocol_max: 1,
        link_key: [7; 32],
        state: HeartbeatState {
            node_status: NodeStatus::Member,
            addresses: Vec::new(),
        },
    };
    let storage = cluster.harness(1).router.storage();
    storage.cluster().register_as(id, &node).await.unwrap();
}
