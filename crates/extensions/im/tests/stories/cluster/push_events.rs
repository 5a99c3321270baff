//! A device that registered its token with the host gets one `push.requested` event per wake-up, whichever nodes are
//! involved, and within the same limits as a push service.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use storage::{
    EventBlock,
    events::{EventTypes, Filter},
};
use testkit::{
    fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness, test_rooms::offline_delivery_registration,
    test_router::Client,
};

const JULIET: &str = "juliet@localhost";
const ROOM: &str = "team@muc.example";

#[derive(Debug, Clone, Copy)]
enum Phone {
    Offline,
    Disconnected,
}

fn subscription() -> Filter {
    Filter {
        types: EventTypes::matching("push.*"),
        ..Filter::default()
    }
}

/// Starts three nodes, and returns Juliet's phone on node 2. It has also registered for an absent member's messages.
async fn open() -> (ClusterHarness, Client) {
    let cluster = ClusterHarness::open(3).await;
    for number in 1..=3 {
        let node = cluster.harness(number);
        node.router.storage().events().set_filters(vec![subscription()]);
        let _remote = FakeRemoteServers::attach(&node.router);
    }
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='localhost' node='token'/></iq>")
        .await;
    phone.sends(&offline_delivery_registration(ROOM, "juliet", true)).await;
    cluster.settle().await;
    (cluster, phone)
}

/// Waits until the cluster is idle, and returns the message count of every event so far.
async fn message_counts(cluster: &ClusterHarness) -> Vec<u32> {
    for _ in 0..10 {
        cluster.settle().await;
        tokio::task::yield_now().await;
    }
    let node = cluster.harness(1);
    let storage = node.router.storage();
    if let Some(newest) = storage.events().newest_unsequenced().await.unwrap() {
        assert!(storage.events().sequence(newest, storage.now()).await.unwrap());
    }

    let blocks = storage.events().read(0).await.unwrap();
    let events = blocks.iter().flat_map(EventBlock::events);
    events
        .map(|(position, record)| {
            let json = record.to_json(position, &subscription(), storage.clock()).unwrap();
            let (_, rest) = json.split_once(r#""message_count":"#).unwrap();
            rest.split(',').next().unwrap().parse().unwrap()
        })
        .collect()
}

#[tokio::test]
async fn each_wake_up_emits_one_event_from_any_node() {
    for state in [Phone::Offline, Phone::Disconnected] {
        let (cluster, phone) = open().await;
        let _desk = cluster.harness(1).online("juliet@localhost/desk").await;
        match state {
            Phone::Offline => phone.leaves().await,
            Phone::Disconnected => cluster.harness(2).router.on_disconnected(&phone.session),
        }
        cluster.settle().await;

        let mut expected = Vec::new();
        for node in 1..=3 {
            for head in [
                "type='chat' from='romeo@montague.example/orchard'".to_owned(),
                format!("type='groupchat' from='{ROOM}/romeo'"),
            ] {
                let message = format!("<message {head} to='{JULIET}'><body>hi</body></message>");
                cluster.harness(node).inject(&message).await;
                expected.push(1);
                assert_eq!(message_counts(&cluster).await, expected, "{state:?} {node} {head}");
            }
        }
    }
}

#[tokio::test]
async fn strangers_cause_no_more_events_than_notifications() {
    let (cluster, phone) = open().await;
    phone.leaves().await;
    cluster.settle().await;
    for number in 0..40 {
        let message = format!("<message from='s{number}@junk.example' to='{JULIET}'><body>spam</body></message>");
        cluster.harness(1).inject(&message).await;
    }
    assert_eq!(message_counts(&cluster).await.iter().sum::<u32>(), 10);
}
