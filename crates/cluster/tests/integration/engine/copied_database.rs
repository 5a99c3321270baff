//! Tests that a copy of the database is not enough to join the cluster or obtain its secrets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::rpc::{Request, RpcError};
use cluster::{MemberStatus, Targets};
use serde::{Deserialize, Serialize};

use crate::engine::nodes::{World, until};

/// Requests a secret, the way a new node requests the encryption key.
#[derive(Serialize, Deserialize)]
struct GetSecret;

impl Request for GetSecret {
    const NAME: &'static str = "test.get_secret";
    type Response = String;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_copied_database_cannot_join() {
    let world = World::clustered(2).await;
    let served = Arc::new(AtomicUsize::new(0));
    for node in &world.nodes {
        let served = Arc::clone(&served);
        node.rpc.register(move |_, _: GetSecret| {
            served.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok("sesame".to_owned()))
        });
    }
    let results = world.nodes[0].cluster().call(Targets::All, &GetSecret, None).await;
    assert!(
        results.len() == 2 && results.iter().all(|(_, response)| response.is_ok()),
        "{results:?}"
    );
    let served_to_members = served.load(Ordering::Relaxed);

    // Otherwise, the intruder would wait 11 minutes in case the group is running without the database.
    world.set(|settings| settings.database_outage_grace_secs = 0);
    let copy = world.copied().await;
    let intruder = copy.nodes[0].cluster();
    let is_rejected = |problem: String| problem.contains("cannot find this node in its database");
    until(|| intruder.status().problem.is_some_and(is_rejected)).await;
    until(|| !world.nodes[1].cluster().status().rejected.is_empty()).await;

    // Once the copied lease expires, the intruder forms a single-node cluster of its own.
    until(|| intruder.status().member_status == MemberStatus::Member).await;
    assert_eq!(intruder.status().members.len(), 1);
    let results = intruder.call(Targets::All, &GetSecret, None).await;
    assert_eq!(results, [(copy.nodes[0].id(), Err(RpcError::UnsupportedRequest))]);
    assert_eq!(served.load(Ordering::Relaxed), served_to_members);
    for node in &world.nodes {
        assert_eq!(node.cluster().status().members.len(), 2);
    }
}
