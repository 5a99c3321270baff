//! RFC 7395: streams framed as WebSocket-style text messages, tested over an in-memory transport.

use protocol::ns;
use testkit::{
    client::authenticate,
    server::{HOST, PASSWORD, Server},
    sm_client::{SmClient, bodies},
};

#[tokio::test]
async fn client_logs_in_chats_and_resumes_over_text_messages() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;

    let mut wire = server.connect_in_memory();
    let features = wire.open(HOST).await;
    assert!(features.find("mechanisms", ns::SASL).is_some());
    assert!(
        features.find("starttls", ns::TLS).is_none(),
        "encryption is left to the transport"
    );
    let unbound = authenticate(wire, &account, PASSWORD)
        .await
        .expect("login should succeed");
    let mut juliet = unbound.bind("balcony").await.expect("bind should succeed");
    juliet.send_initial_presence().await;
    let mut juliet = SmClient::enable(juliet).await;

    juliet.send_numbered(&romeo.jid, [1]).await;
    juliet.settle().await;
    assert_eq!(romeo.bodies(1).await, [1]);
    romeo.send_numbered(&juliet.jid, [2]).await;
    assert_eq!(juliet.bodies(1).await, [2]);
    juliet.acknowledge().await;

    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, [3, 4]).await;
    romeo.settle().await;
    let mut wire = server.connect_in_memory();
    wire.open(HOST).await;
    let mut wire = authenticate(wire, &account, PASSWORD)
        .await
        .expect("login should succeed")
        .wire;
    let reply = lost.request_resume_on(&mut wire).await;
    assert!(reply.is("resumed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    let mut juliet = lost.into_client(wire);
    assert_eq!(bodies(&juliet.receive_all().await), [3, 4]);
}

#[tokio::test]
async fn stream_error_precedes_stream_close() {
    let server = Server::start().await;
    let mut wire = server.connect_in_memory();
    wire.open(HOST).await;
    wire.send("<message xmlns='jabber:client'/>").await;
    let error = wire.element().await;
    assert!(error.is("error", ns::STREAM), "{}", error.to_xml());
    assert!(error.find("not-authorized", ns::STREAM_ERRORS).is_some());
    assert_eq!(wire.next().await, testkit::wire::WireEvent::Close);
}

testkit::across_nodes![client_logs_in_chats_and_resumes_over_text_messages];
