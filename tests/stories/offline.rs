//! XEP-0160 and XEP-0203: messages to users who are offline.

use protocol::ns;
use testkit::{
    client::Connect,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{SmClient, bodies, body, chat, condition},
};

#[tokio::test]
async fn stored_messages_arrive_once_in_order_and_with_their_time() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.say(&account, 0..50).await;
    romeo.settle().await;
    let mut juliet = server.client(&account, "sofa").await;
    assert_eq!(bodies(&juliet.all().await), [0; 0], "she has not sent presence yet");
    juliet.available().await;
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
    other.available().await;
    assert_eq!(bodies(&other.all().await), [0; 0], "the first client has received them");
    for client in [&mut juliet, &mut other] {
        client.send("</stream:stream>").await;
        assert_eq!(client.end().await, None);
    }
    let mut again = server.client(&account, "garden").await;
    again.available().await;
    assert_eq!(
        bodies(&again.all().await),
        [0; 0],
        "delivered messages are not stored any more"
    );
}

#[tokio::test]
async fn a_client_with_a_small_inbox_gets_all_stored_messages() {
    let mut setup = Setup::default();
    setup.router.inbox_stanzas = 16;
    let server = Server::with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.say(&account, 0..100).await;
    romeo.settle().await;
    let mut juliet = server.client(&account, "sofa").await;
    juliet.available().await;
    for number in 0..100 {
        assert_eq!(body(&juliet.message().await), Some(number));
    }
}

#[tokio::test]
async fn messages_beyond_the_quota_are_returned() {
    let mut setup = Setup::default();
    // One sender may use half of it.
    setup.features.offline.max_messages = 6;
    let server = Server::with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    romeo.say(&account, 0..5).await;
    romeo.settle().await;
    let returned = romeo.all().await;
    assert_eq!(returned.len(), 2, "{returned:?}");
    for bounced in &returned {
        let error = bounced
            .find("error", ns::CLIENT)
            .expect("a returned message has an error element");
        assert_eq!(condition(error), "service-unavailable");
    }
    let mut juliet = server.client(&account, "sofa").await;
    juliet.available().await;
    for number in 0..3 {
        assert_eq!(body(&juliet.message().await), Some(number));
    }
    assert_eq!(bodies(&juliet.all().await), [0; 0]);
}

#[tokio::test]
async fn a_message_for_an_absent_resource_reaches_the_next_client() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let account = server.account("juliet").await;
    let gone = format!("{account}/gone").parse().expect("an address");
    romeo.send(chat(&gone, 1)).await;
    romeo.all().await;
    let login = Connect::StartTls(server.starttls).log_in(&account, PASSWORD);
    let unbound = login.await.expect("the password is right");
    let mut juliet = unbound.bind("sofa").await.expect("the resource is free");
    juliet.available().await;
    assert_eq!(body(&juliet.message().await), Some(1));
}

testkit::across_nodes![
    a_client_with_a_small_inbox_gets_all_stored_messages,
    a_message_for_an_absent_resource_reaches_the_next_client,
    messages_beyond_the_quota_are_returned,
    stored_messages_arrive_once_in_order_and_with_their_time
];
