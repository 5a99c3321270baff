//! A copy of the database is not enough to impersonate the domain.

use std::sync::atomic::Ordering;

use protocol::xep::dialback;
use testkit::test_router::Harness;

use crate::{
    peer::Peer,
    test_server::{SECRET, TestServer, one_server_on, plain},
};

const STORED: [u8; 32] = [1; 32];

/// Returns a harness whose database still contains the dialback secret from an earlier release.
async fn upgraded() -> Harness {
    let harness = Harness::open().await;
    let secrets = harness.router.storage().secrets();
    secrets.get_or_create("dialback", || STORED.to_vec()).await.unwrap();
    harness
}

async fn confirms(server: &TestServer, secret: &[u8]) -> bool {
    verify(server, secret).await == "valid"
}

/// Asks the server to verify a key derived from `secret`, and returns the response type.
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

#[tokio::test]
async fn key_from_legacy_database_secret_is_rejected() {
    let server = one_server_on(upgraded().await, &plain()).await;
    assert!(!confirms(&server, &STORED).await);
    assert!(confirms(&server, &SECRET).await);
}

#[tokio::test]
async fn unavailable_secret_yields_error_instead_of_invalid() {
    let server = one_server_on(Harness::open().await, &plain()).await;
    server.has_secret.store(false, Ordering::Relaxed);
    assert_eq!(verify(&server, &SECRET).await, "error");
    server.has_secret.store(true, Ordering::Relaxed);
    assert_eq!(verify(&server, &SECRET).await, "valid");
}
