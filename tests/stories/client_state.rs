//! XEP-0352: Client State Indication. An inactive client, such as a phone in a pocket, is woken for messages but not
//! for presence.

use protocol::ns;
use testkit::{
    client::Client,
    server::Server,
    sm_client::{SmClient, body, make_contacts},
};

/// Sets up two mutual contacts. Juliet's client counts stanzas so that tests can assert that none arrived.
async fn contacts(server: &Server) -> (Client, SmClient) {
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    make_contacts(server, &mut romeo, &mut juliet).await;
    (romeo, SmClient::enable(juliet).await)
}

async fn send_shows(romeo: &mut Client, shows: &[&str]) {
    for show in shows {
        romeo.send(format!("<presence><show>{show}</show></presence>")).await;
    }
    romeo.receive_all().await;
}

fn show(presence: &protocol::Element) -> String {
    let show = presence
        .find("show", ns::CLIENT)
        .expect("presence should have a <show/>");
    show.own_text()
}

#[tokio::test]
async fn inactive_client_gets_only_latest_presence_on_activation() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.request_ack().await;
    let before = juliet.received();
    send_shows(&mut romeo, &["away", "dnd", "xa"]).await;
    juliet.request_ack().await;
    assert_eq!(juliet.received(), before, "the client is inactive");
    juliet.wire.send("<active xmlns='urn:xmpp:csi:0'/>").await;
    assert_eq!(show(&juliet.stanza().await), "xa");
    assert_eq!(juliet.receive_all().await, []);
    send_shows(&mut romeo, &["chat"]).await;
    assert_eq!(
        show(&juliet.stanza().await),
        "chat",
        "an active client gets presence immediately"
    );
}

#[tokio::test]
async fn message_flushes_deferred_presence() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.request_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let to = juliet.jid.clone();
    romeo
        .send(format!(
            "<message to='{to}' type='chat'><composing xmlns='{}'/></message>\
             <message to='{to}' type='chat'><body>1</body></message>",
            ns::CHAT_STATES
        ))
        .await;
    assert_eq!(show(&juliet.stanza().await), "away", "deferred presence comes first");
    assert_eq!(
        body(&juliet.stanza().await),
        Some(1),
        "the outdated chat state is dropped"
    );
}

#[tokio::test]
async fn client_is_active_after_resumption() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.request_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let mut juliet = juliet.drop_connection().resume(&server).await;
    assert_eq!(
        show(&juliet.stanza().await),
        "away",
        "resumption flushes deferred presence"
    );
    send_shows(&mut romeo, &["dnd"]).await;
    assert_eq!(show(&juliet.stanza().await), "dnd", "presence is no longer deferred");
    assert_eq!(juliet.receive_all().await, []);
}

#[tokio::test]
async fn latest_presence_wins_after_resumption() {
    let server = Server::start().await;
    let (mut romeo, mut juliet) = contacts(&server).await;
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.request_ack().await;
    send_shows(&mut romeo, &["away"]).await;
    let lost = juliet.drop_connection();
    send_shows(&mut romeo, &["dnd"]).await;
    let received = lost.resume(&server).await.receive_all().await;
    assert_eq!(received.iter().map(show).collect::<Vec<_>>(), ["dnd"]);
}

testkit::across_nodes![
    client_is_active_after_resumption,
    message_flushes_deferred_presence,
    inactive_client_gets_only_latest_presence_on_activation,
    latest_presence_wins_after_resumption
];
