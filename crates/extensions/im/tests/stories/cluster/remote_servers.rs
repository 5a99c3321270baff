//! Contacts on remote servers, whose s2s connections can terminate on any node.

use std::time::Duration;

use protocol::{Jid, Kind, PresenceType};
use testkit::{fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness, test_router::Client};

const ROMEO: &str = "romeo@localhost/orchard";
const ROSALINE: &str = "rosaline@elsewhere.example";

/// Starts a three-node cluster with Romeo online on node 2 and Rosaline subscribed to his presence.
async fn romeo_with_remote_subscriber() -> (ClusterHarness, [FakeRemoteServers; 3], Client) {
    let cluster = ClusterHarness::open(3).await;
    let others = [1, 2, 3].map(|node| FakeRemoteServers::attach(&cluster.harness(node).router));
    let mut romeo = cluster.harness(2).online(ROMEO).await;
    cluster.settle().await;
    let request = format!("<presence type='subscribe' from='{ROSALINE}' to='romeo@localhost'/>");
    cluster.harness(2).inject(&request).await;
    romeo
        .sends(&format!("<presence type='subscribed' to='{ROSALINE}'/>"))
        .await;
    cluster.settle().await;
    others.iter().for_each(FakeRemoteServers::clear);
    (cluster, others, romeo)
}

#[tokio::test]
async fn probe_is_forwarded_to_node_that_owns_session() {
    let (cluster, others, _romeo) = romeo_with_remote_subscriber().await;
    let probe = format!("<presence type='probe' from='{ROSALINE}' to='romeo@localhost'/>");
    cluster.harness(1).inject(&probe).await;
    cluster.settle().await;
    others[1].receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    others.iter().for_each(FakeRemoteServers::receive_nothing);
}

#[tokio::test]
async fn remote_contacts_are_notified_once_of_node_loss() {
    let (cluster, others, _romeo) = romeo_with_remote_subscriber().await;
    cluster.kill(2).await;
    cluster.settle().await;
    others[0].receive(&format!(
        "<presence type='unavailable' from='{ROMEO}' to='{ROSALINE}'/>"
    ));
    others.iter().for_each(FakeRemoteServers::receive_nothing);
}

#[tokio::test]
async fn only_authorized_remote_contacts_learn_of_node_loss_after_outage() {
    for is_rebound in [false, true] {
        let (cluster, others, mut romeo) = romeo_with_remote_subscriber().await;
        let request = "<presence type='subscribe' from='tybalt@elsewhere.example' to='romeo@localhost'/>";
        cluster.harness(2).inject(request).await;
        romeo
            .sends("<presence type='subscribed' to='tybalt@elsewhere.example'/>")
            .await;
        let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@elsewhere.example'/></block>";
        romeo.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
        cluster.settle().await;
        others.iter().for_each(FakeRemoteServers::clear);

        let outage = async {
            cluster.kill(2).await;
            cluster.settle().await;
            others.iter().for_each(FakeRemoteServers::receive_nothing);
        };
        cluster.without_profiles(Box::pin(outage)).await;
        let _successor = if is_rebound {
            Some(cluster.harness(3).client(ROMEO).await)
        } else {
            None
        };

        let mut sent = Vec::new();
        let retry = async {
            while sent.is_empty() {
                tokio::time::sleep(Duration::from_millis(50)).await;
                sent = others[0].take();
            }
        };
        tokio::time::timeout(Duration::from_secs(30), retry)
            .await
            .expect("the loss should be announced");
        cluster.settle().await;

        assert_eq!(sent.len(), 1);
        assert_eq!(sent[0].kind, Kind::Presence(PresenceType::Unavailable));
        assert_eq!(sent[0].to.as_ref().map(Jid::as_str), Some(ROSALINE));
        others.iter().for_each(FakeRemoteServers::receive_nothing);
    }
}

#[tokio::test]
async fn node_leaving_cluster_sends_no_unavailable_presence() {
    let (cluster, others, _romeo) = romeo_with_remote_subscriber().await;
    cluster.leave(1).await;
    cluster.settle().await;
    others.iter().for_each(FakeRemoteServers::receive_nothing);
}
