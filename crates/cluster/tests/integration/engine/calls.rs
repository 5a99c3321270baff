//! Tests for RPC between nodes.

use std::time::Duration;

use base::rpc::{Request, RpcError};
use bytes::Bytes;
use cluster::{NodeId, Targets};
use i18n::Text;
use serde::{Deserialize, Serialize};

use crate::engine::nodes::World;

/// Requests a node's name. Depending on the node, the handler succeeds, fails or hangs.
#[derive(Serialize, Deserialize)]
struct GetName(String);

impl Request for GetName {
    const NAME: &'static str = "test.get_name";
    type Response = String;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_returns_one_result_per_node() {
    let mut world = World::clustered(4).await;
    for (number, node) in world.nodes.iter().enumerate().take(3) {
        node.rpc.register(move |from, GetName(name): GetName| async move {
            match number {
                1 => Err(Text::untranslated(format!("{name} refuses to answer {from}"))),
                2 => std::future::pending().await,
                _ => Ok(format!("{name} {number}")),
            }
        });
    }
    let caller = &world.nodes[0];
    let timeout = Some(Duration::from_millis(500));
    let get_name = GetName("node".to_owned());
    let mut results = caller.cluster().call(Targets::All, &get_name, timeout).await;
    results.push((NodeId(u64::MAX), Err(RpcError::Gone)));
    results.sort_by_key(|(node, _)| *node);
    let failed = RpcError::Failed(Text::untranslated(format!("node refuses to answer {}", caller.id())));
    let mut expected = vec![
        (caller.id(), Ok("node 0".to_owned())),
        (world.nodes[1].id(), Err(failed)),
        (world.nodes[2].id(), Err(RpcError::Timeout)),
        (world.nodes[3].id(), Err(RpcError::UnsupportedRequest)),
        (NodeId(u64::MAX), Err(RpcError::Gone)),
    ];
    expected.sort_by_key(|(node, _)| *node);
    assert_eq!(results, expected);

    let non_member = Targets::Nodes(vec![NodeId(u64::MAX)]);
    let results = caller.cluster().call(non_member, &get_name, None).await;
    assert_eq!(results, [(NodeId(u64::MAX), Err(RpcError::Gone))]);
    assert_eq!(
        caller.cluster().call(Targets::Others, &get_name, timeout).await.len(),
        3
    );
    let gone = world.nodes[3].id();
    world.kill(3);
    let results = world.nodes[0]
        .cluster()
        .call(Targets::Nodes(vec![gone]), &get_name, None)
        .await;
    assert_eq!(
        results,
        [(gone, Err(RpcError::Gone))],
        "death should be reported before the timeout"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_member_does_not_report_peers_as_gone() {
    let world = World::clustered(2).await;
    let membership = world.nodes[0].cluster().membership().unwrap();
    let other = world.nodes[1].id();
    world.set_clustering(false).await;
    let responses = membership.call(vec![other], Bytes::new(), Duration::from_secs(1)).await;
    assert_eq!(responses, [(other, Err(RpcError::Timeout))]);
}
