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
async fn a_server_on_a_copy_of_the_database_stays_outside() {
    let world = World::together(2).await;
    let told = Arc::new(AtomicUsize::new(0));
    for node in &world.nodes {
        let told = Arc::clone(&told);
        node.rpc.register(move |_, _: GetSecret| {
            told.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok("sesame".to_owned()))
        });
    }
    let asked = world.nodes[0].cluster().call(Targets::All, &GetSecret, None).await;
    assert!(
        asked.len() == 2 && asked.iter().all(|(_, answer)| answer.is_ok()),
        "{asked:?}"
    );
    let told_to_members = told.load(Ordering::Relaxed);

    // Otherwise, the intruder would wait 11 minutes in case the group is running without the database.
    world.set(|settings| settings.database_away_secs = 0);
    let copy = world.copied().await;
    let intruder = copy.nodes[0].cluster();
    let is_refused = |problem: String| problem.contains("cannot find this node in its database");
    until(|| intruder.status().problem.is_some_and(is_refused)).await;
    until(|| !world.nodes[1].cluster().status().refused.is_empty()).await;

    // Once the copied lease expires, the intruder forms a single-node cluster of its own.
    until(|| intruder.status().member_status == MemberStatus::Member).await;
    assert_eq!(intruder.status().members.len(), 1);
    let asked = intruder.call(Targets::All, &GetSecret, None).await;
    assert_eq!(asked, [(copy.nodes[0].id(), Err(RpcError::Unknown))]);
    assert_eq!(told.load(Ordering::Relaxed), told_to_members);
    for node in &world.nodes {
        assert_eq!(node.cluster().status().members.len(), 2);
    }
}
