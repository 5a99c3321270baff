//! XEP-0357: Push Notifications.

use std::{sync::Arc, time::Duration};

use protocol::ns;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    server::Server,
    sm_client::{SmClient, chat},
};

#[tokio::test]
async fn message_to_disconnected_client_triggers_push() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    let service = FakeRemoteServers::default();
    let _domain = server
        .router
        .services()
        .register("push.example", Arc::new(service.clone()));
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/>";
    let enabled = juliet.send_iq("set", None, enable).await;
    assert_eq!(enabled.get("type"), Some("result"));
    let juliet = SmClient::enable(juliet).await;
    let lost = juliet.drop_connection();
    romeo.send(chat(&lost.jid, 1)).await;
    let notification = loop {
        match service.take().pop() {
            Some(notification) => break notification,
            None => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    };
    let pubsub = notification.find("pubsub", "http://jabber.org/protocol/pubsub");
    assert!(pubsub.is_some(), "{}", notification.to_xml());
}

#[tokio::test]
async fn push_client_gets_immediate_ack_request() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/>";
    juliet.send_iq("set", None, enable).await;
    let session = server
        .router
        .directory()
        .find(&juliet.jid)
        .expect("session should exist");

    // Without stream management, a message counts as confirmed once it is written to the socket.
    romeo.send(chat(&juliet.jid, 1)).await;
    juliet.message().await;
    juliet.receive_all().await;
    assert!(!session.has_pending_push());

    let mut juliet = SmClient::enable(juliet).await;
    // The second ack request is sent even though the first is still outstanding.
    for number in [2, 3] {
        romeo.send(chat(&juliet.jid, number)).await;
        assert_eq!(juliet.bodies(1).await, [number]);
        juliet
            .wire
            .send(format!("<r xmlns='{}'/>", ns::STREAM_MANAGEMENT))
            .await;
        assert_eq!(juliet.wire.element().await.name, "r");
        assert_eq!(juliet.wire.element().await.name, "a");
        assert!(session.has_pending_push());
    }
    juliet.acknowledge().await;
    juliet.request_ack().await;
    assert!(!session.has_pending_push());
}
