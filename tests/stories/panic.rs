//! A panic only takes down the stream in which it occurs.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use testkit::{
    client::authenticate,
    server::{HOST, PASSWORD, Server},
    sm_client::{SmClient, body},
};

#[tokio::test]
async fn messages_for_panicked_stream_reach_next_session() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    let has_fault = Arc::new(AtomicBool::new(false));
    let mut wire = server.connect_with_fault(&has_fault);
    wire.open(HOST).await;
    let unbound = authenticate(wire, &account, PASSWORD)
        .await
        .expect("login should succeed");
    let mut juliet = unbound.bind("balcony").await.expect("bind should succeed");
    juliet.send_initial_presence().await;
    juliet.receive_all().await;
    let session = server
        .router
        .directory()
        .find(&juliet.jid)
        .expect("session should exist");

    has_fault.store(true, Ordering::Relaxed);
    romeo.send_numbered(&account, 1..=2).await;
    session.ended().await;
    let mut juliet = server.client(&account, "garden").await;
    juliet.send_initial_presence().await;
    for number in 1..=2 {
        assert_eq!(body(&juliet.message().await), Some(number));
    }
}
