//! Tests for which probe results count as proof of death.

use cluster::NodeId;
use cluster::link::{ExitProof, LinkSettings, Purpose};
use tokio::net::TcpListener;

use crate::links::support::{TestGroup, pair, settings};

#[tokio::test]
async fn closed_port_proves_death_but_live_process_does_not() {
    let group = TestGroup::new();
    let (one, two) = pair(&group).await;
    let address = two.address();
    assert_eq!(one.links.prove_dead(address, NodeId(2)).await, ExitProof::Inconclusive);
    drop(two);
    one.received
        .until(|_| !one.links.is_up(NodeId(2), Purpose::Control))
        .await;
    // The port closes when the listening task ends, which may take another turn of the runtime.
    while one.links.prove_dead(address, NodeId(2)).await != ExitProof::Refused {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn different_node_on_port_proves_death() {
    let group = TestGroup::new();
    let one = group.node(1);
    let three = group.node(3);
    let proof = one.links.prove_dead(three.address(), NodeId(2)).await;
    assert_eq!(proof, ExitProof::AnotherProcess(NodeId(3)));
}

#[tokio::test]
async fn foreign_node_silence_and_untrusted_reset_are_inconclusive() {
    let group = TestGroup::new();
    let one = group.node(1);
    let foreign = TestGroup::new().node(3);
    assert_eq!(
        one.links.prove_dead(foreign.address(), NodeId(2)).await,
        ExitProof::Inconclusive
    );

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    assert_eq!(one.links.prove_dead(address, NodeId(2)).await, ExitProof::Inconclusive);
    drop(silent);
    assert_eq!(one.links.prove_dead(address, NodeId(2)).await, ExitProof::Refused);

    let trust_refused = false;
    let wary = group.node_with(
        group.identity(4),
        LinkSettings {
            trust_refused,
            ..settings()
        },
    );
    assert_eq!(wary.links.prove_dead(address, NodeId(2)).await, ExitProof::Inconclusive);
}
