//! Stanza exchange between users on two federated servers.

use protocol::{Condition, Stanza, StanzaError};
use s2s::{AuthMethod, Direction, Settings};
use testkit::test_router::Client;

use crate::test_server::{TestServer, two_servers};

const JULIET: &str = "juliet@localhost/balcony";
const ROMEO: &str = "romeo@example.net/orchard";

/// Starts two servers with one client each.
async fn two_users(settings: &Settings, has_trust: bool) -> ([TestServer; 2], Client, Client) {
    let servers = two_servers(settings, has_trust).await;
    let juliet = servers[0].harness.online(JULIET).await;
    let romeo = servers[1].harness.online(ROMEO).await;
    (servers, juliet, romeo)
}

/// Returns settings that accept untrusted certificates.
fn without_certificates() -> Settings {
    Settings {
        needs_certificates: false,
        ..Settings::default()
    }
}

/// Returns the direction and authentication method for each of a server's streams.
async fn auth_methods(server: &TestServer) -> Vec<(Direction, Option<AuthMethod>)> {
    let found = server.server.connections().await;
    assert!(found.unreachable_nodes.is_empty());
    let connections = found.connections.into_iter();
    connections.map(|it| (it.direction, it.auth_method)).collect()
}

fn condition(stanza: &Stanza) -> Option<Condition> {
    StanzaError::from_stanza(stanza).map(|error| error.condition)
}

/// Exchanges one message in each direction.
async fn exchange_messages(juliet: &mut Client, romeo: &mut Client) {
    juliet
        .sends("<message to='romeo@example.net' type='chat' id='a'><body>Art thou not Romeo?</body></message>")
        .await;
    romeo.waits_for_stanza().await;
    romeo.receives(
        "<message from='juliet@localhost/balcony' to='romeo@example.net' type='chat' id='a'>\
         <body>Art thou not Romeo?</body></message>",
    );
    romeo
        .sends("<message to='juliet@localhost' type='chat' id='b'><body>Neither, fair saint.</body></message>")
        .await;
    juliet.waits_for_stanza().await;
    juliet.receives(
        "<message from='romeo@example.net/orchard' to='juliet@localhost' type='chat' id='b'>\
         <body>Neither, fair saint.</body></message>",
    );
}

#[tokio::test]
async fn valid_certificates_authenticate_without_dialback() {
    let (servers, mut juliet, mut romeo) = two_users(&Settings::default(), true).await;
    exchange_messages(&mut juliet, &mut romeo).await;
    for server in &servers {
        let by_certificate = [
            (Direction::Outgoing, Some(AuthMethod::Certificate)),
            (Direction::Incoming, Some(AuthMethod::Certificate)),
        ];
        let mut methods = auth_methods(server).await;
        methods.sort_by_key(|(direction, _)| *direction);
        assert_eq!(methods, by_certificate);
    }
}

#[tokio::test]
async fn invalid_certificates_fall_back_to_dialback_if_allowed() {
    let (servers, mut juliet, mut romeo) = two_users(&without_certificates(), false).await;
    exchange_messages(&mut juliet, &mut romeo).await;
    for server in &servers {
        let methods = auth_methods(server).await;
        assert_eq!(methods.len(), 2);
        assert!(
            methods.iter().all(|(_, method)| *method == Some(AuthMethod::Dialback)),
            "{methods:?}"
        );
    }
}

#[tokio::test]
async fn messages_bounce_if_certificate_is_invalid() {
    let (servers, mut juliet, mut romeo) = two_users(&Settings::default(), false).await;
    juliet.sends("<presence to='romeo@example.net'/>").await;
    juliet
        .sends("<message to='romeo@example.net' type='chat' id='a'><body>Art thou not Romeo?</body></message>")
        .await;
    juliet.waits_for_stanza().await;
    let response = juliet.next_stanza().unwrap();
    assert_eq!(
        condition(&response),
        Some(Condition::RemoteServerTimeout),
        "{}",
        response.to_xml()
    );
    juliet.receives_nothing();
    romeo.receives_nothing();
    let listed = servers[0].server.connections().await.connections;
    let failure = listed[0].last_error.as_deref().unwrap_or_default();
    assert!(failure.contains("certificate is not valid"), "{listed:?}");
}

#[tokio::test]
async fn messages_arrive_in_order() {
    let (_servers, mut juliet, mut romeo) = two_users(&Settings::default(), true).await;
    // Start a conversation first, since a stranger could not queue this many messages.
    exchange_messages(&mut juliet, &mut romeo).await;
    for number in 0..200 {
        let message = format!("<message to='romeo@example.net' type='chat'><body>{number}</body></message>");
        juliet.sends(&message).await;
    }
    for number in 0..200 {
        romeo.waits_for_stanza().await;
        romeo.receives(&format!(
            "<message from='{JULIET}' to='romeo@example.net' type='chat'><body>{number}</body></message>"
        ));
    }
}

#[tokio::test]
async fn remote_server_responds_to_iq() {
    let (_servers, mut juliet, _romeo) = two_users(&Settings::default(), true).await;
    juliet
        .sends("<iq type='get' id='p' to='example.net'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await;
    juliet.waits_for_stanza().await;
    juliet.receives(&format!("<iq type='result' id='p' from='example.net' to='{JULIET}'/>"));
}

#[tokio::test]
async fn connection_test_succeeds_when_both_directions_work() {
    let servers = two_servers(&Settings::default(), true).await;
    let response = servers[0].server.test_connection(&"example.net".parse().unwrap()).await;
    assert!(response.is_ok(), "{response:?}");
    assert_eq!(auth_methods(&servers[0]).await.len(), 2);
}

#[tokio::test]
async fn contacts_see_each_other_online_and_offline() {
    let (_servers, mut juliet, mut romeo) = two_users(&Settings::default(), true).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo.skips();
    juliet.waits_for_stanza().await;
    juliet.receives("<presence type='subscribe' from='romeo@example.net' to='juliet@localhost'/>");
    juliet
        .sends("<presence type='subscribed' to='romeo@example.net'/>")
        .await;
    let expect_presence = async |romeo: &mut Client, kind: &str| loop {
        romeo.waits_for_stanza().await;
        let stanza = romeo.next_stanza().unwrap().to_element();
        if stanza.name == "presence" && stanza.get("from") == Some(JULIET) {
            assert_eq!(stanza.get("type").unwrap_or_default(), kind);
            return;
        }
    };
    expect_presence(&mut romeo, "").await;
    juliet.leaves().await;
    expect_presence(&mut romeo, "unavailable").await;
}

#[tokio::test]
async fn blocking_domain_affects_both_directions_and_open_streams() {
    let (servers, mut juliet, mut romeo) = two_users(&Settings::default(), true).await;
    exchange_messages(&mut juliet, &mut romeo).await;
    servers[0].block(&["example.net"]);
    juliet
        .sends("<message to='romeo@example.net' type='chat'><body>Art thou not Romeo?</body></message>")
        .await;
    let response = juliet.next_stanza().unwrap();
    assert_eq!(
        condition(&response),
        Some(Condition::NotAllowed),
        "{}",
        response.to_xml()
    );

    // The first message closes the existing stream with an error, and the second fails to open a new one.
    for _ in 0..2 {
        romeo
            .sends("<message to='juliet@localhost' type='chat'><body>Neither, fair saint.</body></message>")
            .await;
        romeo.waits_for_stanza().await;
        let response = romeo.next_stanza().unwrap();
        assert_eq!(
            condition(&response),
            Some(Condition::RemoteServerTimeout),
            "{}",
            response.to_xml()
        );
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn closed_connection_reopens_for_next_message() {
    let (servers, mut juliet, mut romeo) = two_users(&Settings::default(), true).await;
    exchange_messages(&mut juliet, &mut romeo).await;
    let closed = servers[0]
        .server
        .close_connections(&"example.net".parse().unwrap())
        .await;
    assert_eq!(closed, 2);
    exchange_messages(&mut juliet, &mut romeo).await;
}

#[tokio::test]
async fn both_servers_trace_message_and_bounce() {
    let (servers, mut juliet, _romeo) = two_users(&Settings::default(), true).await;
    let message = "<message to='example.net' type='chat' id='a'><body>Who is there?</body></message>";
    juliet.sends(message).await;
    juliet.waits_for_stanza().await;
    let traces = async |server: &TestServer| {
        testkit::traces::trace_summaries(&server.harness.router, JULIET, "example.net").await
    };
    assert_eq!(traces(&servers[1]).await, ["from-server refused[service-unavailable]"]);
    // Stopping waits for outstanding acks.
    servers[0].server.stop(std::time::Duration::from_secs(20)).await;
    let trace = traces(&servers[0]).await.concat();
    assert!(trace.contains("queued-for-server sent-to-server"), "{trace}");
    assert!(
        trace.contains("acknowledged-by-server") && trace.contains("error-returned[service-unavailable]"),
        "{trace}"
    );
}
