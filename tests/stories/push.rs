//! XEP-0357: Push Notifications.

use std::{sync::Arc, time::Duration};

use testkit::{
    other_servers::OtherServers,
    server::Server,
    sm_client::{SmClient, chat},
};

#[tokio::test]
async fn the_app_of_a_client_that_has_lost_its_connection_is_woken() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    let service = OtherServers::default();
    let _domain = server
        .router
        .services()
        .register("push.example", Arc::new(service.clone()));
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/>";
    let enabled = juliet.ask("set", None, enable).await;
    assert_eq!(enabled.get("type"), Some("result"));
    let juliet = SmClient::enable(juliet).await;
    let lost = juliet.cut();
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
