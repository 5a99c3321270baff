//! Contacts on remote servers, whose s2s connections can terminate on any node.

use testkit::{other_servers::OtherServers, test_cluster::ClusterHarness, test_router::Client};

const ROMEO: &str = "romeo@localhost/orchard";
const ROSALINE: &str = "rosaline@elsewhere.example";

/// Starts a three-node cluster with Romeo online on node 2 and Rosaline subscribed to his presence.
async fn seen_romeo() -> (ClusterHarness, [OtherServers; 3], Client) {
    let cluster = ClusterHarness::open(3).await;
    let others = [1, 2, 3].map(|node| OtherServers::of(&cluster.harness(node).router));
    let mut romeo = cluster.harness(2).online(ROMEO).await;
    cluster.settle().await;
    let request = format!("<presence type='subscribe' from='{ROSALINE}' to='romeo@localhost'/>");
    cluster.harness(2).arrives(&request).await;
    romeo
        .sends(&format!("<presence type='subscribed' to='{ROSALINE}'/>"))
        .await;
    cluster.settle().await;
    others.iter().for_each(OtherServers::skip);
    (cluster, others, romeo)
}

#[tokio::test]
async fn the_node_of_a_session_answers_a_probe_that_arrived_at_another_one() {
    let (cluster, others, _romeo) = seen_romeo().await;
    let probe = format!("<presence type='probe' from='{ROSALINE}' to='romeo@localhost'/>");
    cluster.harness(1).arrives(&probe).await;
    cluster.settle().await;
    others[1].receive(&format!("<presence from='{ROMEO}' to='{ROSALINE}'/>"));
    others.iter().for_each(OtherServers::receive_nothing);
}

#[tokio::test]
async fn contacts_on_other_servers_learn_once_that_a_node_has_died() {
    let (cluster, others, _romeo) = seen_romeo().await;
    cluster.kill(2).await;
    cluster.settle().await;
    others[0].receive(&format!(
        "<presence type='unavailable' from='{ROMEO}' to='{ROSALINE}'/>"
    ));
    others.iter().for_each(OtherServers::receive_nothing);
}

#[tokio::test]
async fn a_server_that_leaves_its_cluster_declares_nobody_offline() {
    let (cluster, others, _romeo) = seen_romeo().await;
    cluster.leave(1).await;
    cluster.settle().await;
    others.iter().for_each(OtherServers::receive_nothing);
}
