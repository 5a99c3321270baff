//! XEP-0352: Client State Indication. An inactive client, such as a phone in a pocket, is woken for messages but not
//! for presence.

use protocol::ns;
use testkit::{
    client::Client,
    server::Server,
    sm_client::{SmClient, body, make_contacts},
};

/// Two contacts. Juliet's client counts stanzas, so that a test can assert that nothing was sent.
async fn contacts(server: &Server) -> (Client, SmClient) {
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    make_contacts(server, &mut romeo, &mut juliet).await;
    (romeo, SmClient::enable(juliet).await)
}

async fn send_shows(romeo: &mut Client, send_shows: &[&str]) {
    for show in send_shows {
        romeo.send(format!("<presence><show>{show}</show></presence>")).await;
    }
    romeo.all().await;
}

fn show(presence: &protocol::Element) -> String {
    let show = presence
        .find("show", ns::CLIENT)
        .expect("these presences have a <show/>");
    show.own_text()
}

#[tokio::test]
async fn an_inactive_client_gets_only_the_latest_presence_once_it_is_active() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.ask_ack().await;
    let before = juliet.received();
    send_shows(&mut romeo, &["away", "dnd", "xa"]).await;
    juliet.ask_ack().await;
    assert_eq!(juliet.received(), before, "the client is inactive");
    juliet.wire.send("<active xmlns='urn:xmpp:csi:0'/>").await;
    assert_eq!(show(&juliet.stanza().await), "xa");
    assert_eq!(juliet.all().await, []);
    send_shows(&mut romeo, &["chat"]).await;
    assert_eq!(
        show(&juliet.stanza().await),
        "chat",
        "the client is active, so presence is sent at once"
    );
}

#[tokio::test]
async fn a_message_is_sent_at_once_together_with_delayed_presence() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.ask_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let to = juliet.jid.clone();
    romeo
        .send(format!(
            "<message to='{to}' type='chat'><composing xmlns='{}'/></message>\
             <message to='{to}' type='chat'><body>1</body></message>",
            ns::CHAT_STATES
        ))
        .await;
    assert_eq!(show(&juliet.stanza().await), "away", "the delayed presence comes first");
    assert_eq!(
        body(&juliet.stanza().await),
        Some(1),
        "the outdated chat state is dropped"
    );
}

#[tokio::test]
async fn a_client_is_active_after_a_resumption() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.ask_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let mut juliet = juliet.cut().resume(&server).await;
    assert_eq!(
        show(&juliet.stanza().await),
        "away",
        "the delayed presence comes at once"
    );
    send_shows(&mut romeo, &["dnd"]).await;
    assert_eq!(show(&juliet.stanza().await), "dnd", "no more presence is delayed");
    assert_eq!(juliet.all().await, []);
}

#[tokio::test]
async fn the_latest_presence_comes_last_after_a_resumption() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.ask_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let lost = juliet.cut();
    send_shows(&mut romeo, &["dnd"]).await;
    let received = lost.resume(&server).await.all().await;
    assert_eq!(received.iter().map(show).collect::<Vec<_>>(), ["dnd"]);
}

testkit::across_nodes![
    a_client_is_active_after_a_resumption,
    a_message_is_sent_at_once_together_with_delayed_presence,
    an_inactive_client_gets_only_the_latest_presence_once_it_is_active,
    the_latest_presence_comes_last_after_a_resumption
];
