//! A copy of the database does not speak for the domain.

use std::sync::atomic::Ordering;

use protocol::xep::dialback;
use storage::{NewServer, NodeStatus, ServerState};
use testkit::test_router::Harness;

use crate::{
    peer::{Peer, listener},
    test_server::{SECRET, TestServer, one_server_on, plain},
};

const STORED: [u8; 32] = [1; 32];

/// A router whose database has the secret of an earlier version.
async fn upgraded() -> Harness {
    let harness = Harness::open().await;
    let secrets = harness.router.storage().secrets();
    secrets.get_or_create("dialback", || STORED.to_vec()).await.unwrap();
    harness
}

async fn confirms(server: &TestServer, secret: &[u8]) -> bool {
    verify(server, secret).await == "valid"
}

/// The type of the answer about a key that is made with this secret.
async fn verify(server: &TestServer, secret: &[u8]) -> String {
    let mut peer = Peer::connect(server.address).await;
    peer.open("rome.example", "localhost").await;
    let key = dialback::key(secret, "rome.example", "localhost", "x");
    peer.send(&format!(
        "<db:verify from='rome.example' to='localhost' id='x'>{key}</db:verify>"
    ))
    .await;
    peer.element().await.get("type").unwrap().to_owned()
}

async fn is_stored(server: &TestServer) -> bool {
    let secrets = server.harness.router.storage().secrets();
    secrets.get("dialback").await.unwrap().is_some()
}

#[tokio::test]
async fn a_key_made_from_a_copy_of_the_database_is_not_confirmed() {
    let server = one_server_on(upgraded().await, &plain()).await;
    assert!(!is_stored(&server).await);
    assert!(!confirms(&server, &STORED).await);
    assert!(confirms(&server, &SECRET).await);
}

#[tokio::test]
async fn the_stored_secret_holds_only_while_a_node_of_the_earlier_version_runs() {
    let harness = upgraded().await;
    let mut node = NewServer {
        server_key: "old".to_owned(),
        name: "old".to_owned(),
        version: "0.0.9".to_owned(),
        protocol_min: 1,
        protocol_max: 1,
        link_key: [0; 32],
        state: ServerState {
            node_status: NodeStatus::Member,
            addresses: Vec::new(),
        },
    };
    let id = harness.router.storage().cluster().register(&node).await.unwrap();
    let server = one_server_on(harness, &plain()).await;
    assert!(confirms(&server, &STORED).await);

    // The other node must be able to confirm the keys of this one.
    let (rome, address) = listener().await;
    server.add_route("rome.example", address);
    server
        .harness
        .arrives("<message from='localhost' to='rome.example'/>")
        .await;
    let mut peer = Peer::accept(&rome).await;
    peer.answer_header().await;
    let key = peer.element().await.own_text();
    assert!(dialback::is_key(&key, &STORED, "rome.example", "localhost", "x"));

    node.state.node_status = NodeStatus::Alone;
    let cluster = server.harness.router.storage().cluster();
    cluster.heartbeat(id, &node.state).await.unwrap();
    assert!(!confirms(&server, &STORED).await);
    assert!(!is_stored(&server).await);
}

#[tokio::test]
async fn a_key_is_not_called_forged_while_it_cannot_be_checked() {
    let server = one_server_on(Harness::open().await, &plain()).await;
    server.has_secret.store(false, Ordering::Relaxed);
    assert_eq!(verify(&server, &SECRET).await, "error");
    server.has_secret.store(true, Ordering::Relaxed);
    assert_eq!(verify(&server, &SECRET).await, "valid");
}
