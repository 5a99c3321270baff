//! XEP-0160 and XEP-0203: offline messages.

use protocol::ns;
use testkit::{
    client::Connect,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{SmClient, bodies, body, chat, condition},
};

#[tokio::test]
async fn offline_messages_arrive_once_in_order_with_timestamps() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.send_numbered(&account, 0..50).await;
    romeo.settle().await;
    let mut juliet = server.client(&account, "sofa").await;
    assert_eq!(
        bodies(&juliet.receive_all().await),
        [0; 0],
        "nothing is delivered before initial presence"
    );
    juliet.send_initial_presence().await;
    for number in 0..50 {
        let message = juliet.message().await;
        assert_eq!(body(&message), Some(number));
        assert_eq!(message.get("from"), Some(romeo.jid.as_str()));
        let delay = message
            .find("delay", ns::DELAY)
            .expect("a stored message has a delay element");
        assert_eq!(delay.get("from"), Some(HOST));
        assert!(delay.get("stamp").is_some_and(|stamp| stamp.ends_with('Z')));
    }
    let mut other = server.client(&account, "balcony").await;
    other.send_initial_presence().await;
    assert_eq!(
        bodies(&other.receive_all().await),
        [0; 0],
        "the first client already drained the offline queue"
    );
    for client in [&mut juliet, &mut other] {
        client.send("</stream:stream>").await;
        assert_eq!(client.wait_for_close().await, None);
    }
    let mut again = server.client(&account, "garden").await;
    again.send_initial_presence().await;
    assert_eq!(
        bodies(&again.receive_all().await),
        [0; 0],
        "delivered messages leave the offline queue"
    );
}

#[tokio::test]
async fn client_with_small_inbox_gets_all_offline_messages() {
    let mut setup = Setup::default();
    setup.router.inbox_stanzas = 16;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.send_numbered(&account, 0..100).await;
    romeo.settle().await;
    let mut juliet = server.client(&account, "sofa").await;
    juliet.send_initial_presence().await;
    for number in 0..100 {
        assert_eq!(body(&juliet.message().await), Some(number));
    }
}

#[tokio::test]
async fn messages_over_quota_bounce() {
    let mut setup = Setup::default();
    // A single sender may use at most half of the quota.
    setup.features.offline.max_messages = 6;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.send_numbered(&account, 0..5).await;
    romeo.settle().await;
    let bounces = romeo.receive_all().await;
    assert_eq!(bounces.len(), 2, "{bounces:?}");
    for bounced in &bounces {
        let error = bounced
            .find("error", ns::CLIENT)
            .expect("bounce should have an error child");
        assert_eq!(condition(error), "service-unavailable");
    }
    let mut juliet = server.client(&account, "sofa").await;
    juliet.send_initial_presence().await;
    for number in 0..3 {
        assert_eq!(body(&juliet.message().await), Some(number));
    }
    assert_eq!(bodies(&juliet.receive_all().await), [0; 0]);
}

#[tokio::test]
async fn message_to_unavailable_resource_reaches_next_client() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let account = server.account("juliet").await;
    let gone = format!("{account}/gone").parse().expect("valid JID");
    romeo.send(chat(&gone, 1)).await;
    romeo.receive_all().await;
    let login = Connect::StartTls(server.starttls).log_in(&account, PASSWORD);
    let unbound = login.await.expect("login should succeed");
    let mut juliet = unbound.bind("sofa").await.expect("bind should succeed");
    juliet.send_initial_presence().await;
    assert_eq!(body(&juliet.message().await), Some(1));
}

testkit::across_nodes![
    client_with_small_inbox_gets_all_offline_messages,
    message_to_unavailable_resource_reaches_next_client,
    messages_over_quota_bounce,
    offline_messages_arrive_once_in_order_with_timestamps
];
