//! Sessions that become available at the same time see each other, even if a node's session directory is behind.

use std::time::Duration;

use protocol::{Kind, PresenceType, Stanza};
use testkit::{fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness, test_router::Client};
use tokio::time::{sleep, timeout};

const VIEWER: &str = "juliet@localhost/desk";

/// Why the viewer receives the sender's presence.
#[derive(Clone, Copy, Debug)]
enum Relation {
    MutualSubscription,
    OneWaySubscription,
    SameAccount,
}

/// What the viewer's node lists for the sender's full JID.
#[derive(Clone, Copy, Debug)]
enum Listing {
    Nothing,
    PredecessorOnAnotherNode,
}

/// The viewer's state when the sender's presence arrives.
#[derive(Clone, Copy, Debug)]
enum Viewer {
    NotYetAvailable,
    AboutToBecomeUnavailable,
}

#[tokio::test]
async fn initial_presence_fetches_sessions_that_the_directory_does_not_list_yet() {
    for relation in [
        Relation::MutualSubscription,
        Relation::OneWaySubscription,
        Relation::SameAccount,
    ] {
        for listing in [Listing::Nothing, Listing::PredecessorOnAnotherNode] {
            for viewer in [Viewer::NotYetAvailable, Viewer::AboutToBecomeUnavailable] {
                let received = presence_from_unlisted_sender(relation, listing, viewer).await;
                let expected = [Kind::Presence(PresenceType::Available)];
                assert_eq!(received, expected, "{relation:?}, {listing:?}, {viewer:?}");
            }
        }
    }
}

#[tokio::test]
async fn approval_reaches_a_session_that_the_directory_does_not_list_yet() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
    phone.sends("<presence type='subscribe' to='romeo@localhost'/>").await;
    phone.leaves().await;
    cluster.settle().await;

    cluster.delay_directory(1);
    let mut viewer = cluster.harness(2).online(VIEWER).await;
    romeo.sends("<presence type='subscribed' to='juliet@localhost'/>").await;
    cluster.settle().await;
    cluster.catch_up_directory(1);
    for harness in cluster.harnesses() {
        let cx = harness.router.context();
        cx.resync().run(&cx).await.expect("database call should succeed");
        cluster.settle().await;
    }

    // The resync first gives the notification some time to arrive.
    let shown = async {
        while !presence_from(&mut viewer, &romeo).contains(&Kind::Presence(PresenceType::Available)) {
            sleep(Duration::from_millis(10)).await;
            cluster.settle().await;
        }
    };
    let shown = timeout(Duration::from_secs(20), shown).await;
    shown.expect("the new contact's presence should arrive");
}

#[tokio::test]
async fn remote_contact_is_probed_for_a_session_that_missed_the_approval() {
    let cluster = ClusterHarness::open(2).await;
    let [_, remote] = [1, 2].map(|node| FakeRemoteServers::attach(&cluster.harness(node).router));
    let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
    phone.sends("<presence type='subscribe' to='romeo@example.org'/>").await;
    phone.leaves().await;
    cluster.settle().await;

    cluster.delay_directory(1);
    let _viewer = cluster.harness(2).online(VIEWER).await;
    let approval = "<presence type='subscribed' from='romeo@example.org' to='juliet@localhost'/>";
    cluster.harness(1).inject(approval).await;
    cluster.settle().await;
    cluster.catch_up_directory(1);
    remote.receive_nothing();

    let cx = cluster.harness(2).router.context();
    let is_probe = |stanza: &Stanza| stanza.kind == Kind::Presence(PresenceType::Probe);
    let probed = async {
        while !remote.take().iter().any(is_probe) {
            sleep(Duration::from_millis(10)).await;
            cx.resync().run(&cx).await.expect("database call should succeed");
            cluster.settle().await;
        }
    };
    let probed = timeout(Duration::from_secs(20), probed).await;
    probed.expect("the new contact should be probed");
}

/// Returns what the viewer on node 2 receives from the sender on node 1 after sending initial presence.
async fn presence_from_unlisted_sender(relation: Relation, listing: Listing, state: Viewer) -> Vec<Kind> {
    let cluster = ClusterHarness::open(3).await;
    let sender_jid = set_up(&cluster, relation).await;
    let predecessor = match listing {
        Listing::Nothing => None,
        Listing::PredecessorOnAnotherNode => Some(cluster.harness(3).online(sender_jid).await),
    };
    let mut viewer = match state {
        Viewer::NotYetAvailable => cluster.harness(2).client(VIEWER).await,
        Viewer::AboutToBecomeUnavailable => cluster.harness(2).online(VIEWER).await,
    };
    cluster.settle().await;

    cluster.delay_directory(2);
    if let Some(predecessor) = predecessor {
        predecessor.leaves().await;
        cluster.settle().await;
    }
    let sender = cluster.harness(1).online(sender_jid).await;
    cluster.settle().await;
    if matches!(state, Viewer::AboutToBecomeUnavailable) {
        viewer.sends("<presence type='unavailable'/>").await;
    }
    viewer.skips();

    viewer.sends("<presence/>").await;
    cluster.settle().await;
    cluster.catch_up_directory(2);
    cluster.settle().await;

    presence_from(&mut viewer, &sender)
}

fn presence_from(viewer: &mut Client, sender: &Client) -> Vec<Kind> {
    std::iter::from_fn(|| viewer.next_stanza())
        .filter(|stanza| stanza.from.as_ref() == Some(&sender.session.jid))
        .map(|stanza| stanza.kind)
        .collect()
}

/// Creates the subscriptions, and returns the sender's full JID.
async fn set_up(cluster: &ClusterHarness, relation: Relation) -> &'static str {
    if matches!(relation, Relation::SameAccount) {
        return "juliet@localhost/phone";
    }

    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    if matches!(relation, Relation::OneWaySubscription) {
        let mut romeo = harness.client("romeo@localhost/unsubscribing").await;
        romeo
            .sends("<presence type='unsubscribe' to='juliet@localhost'/>")
            .await;
        romeo.leaves().await;
    }
    cluster.settle().await;
    "romeo@localhost/orchard"
}
