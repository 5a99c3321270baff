//! Tests that a node that cannot join the cluster reports the cause.

use cluster::Options;

use crate::engine::nodes::{Node, World, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_node_names_secret_that_its_peer_lacks() {
    let mut world = World::clustered(1).await;
    world
        .add_with(|options| options.secret = Some("swordfish".to_owned()))
        .await;

    until(|| reports(&world.nodes[1], "set the same `cluster.secret`")).await;
    assert_eq!(world.nodes[0].cluster().status().problem, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_node_names_unreachable_peer_address() {
    // One working direction is enough for a link, so both nodes must advertise a wrong address.
    fn advertise_closed_port(options: &mut Options) {
        options.advertise = Some("127.0.0.1:1".to_owned());
    }

    let mut world = World::standalone(0).await;
    world.add_with(advertise_closed_port).await;
    world.set_clustering(true).await;
    world.add_with(advertise_closed_port).await;

    until(|| reports(&world.nodes[1], "n0 is unreachable at 127.0.0.1:1")).await;
}

fn reports(node: &Node, text: &str) -> bool {
    let problem = node.cluster().status().problem;
    problem.is_some_and(|problem| problem.contains(text))
}
