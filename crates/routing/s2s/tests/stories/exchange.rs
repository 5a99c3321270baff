//! Stanza exchange between users on two federated servers.

use protocol::{Condition, Stanza, StanzaError};
use s2s::{Direction, Proof, Settings};
use testkit::test_router::Client;

use crate::test_server::{TestServer, two_servers};

const JULIET: &str = "juliet@localhost/balcony";
const ROMEO: &str = "romeo@example.net/orchard";

/// Starts two servers with one client each.
async fn two_people(settings: &Settings, has_trust: bool) -> ([TestServer; 2], Client, Client) {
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
async fn proofs(server: &TestServer) -> Vec<(Direction, Option<Proof>)> {
    let found = server.server.connections().await;
    assert!(found.unreachable_nodes.is_empty());
    let connections = found.connections.into_iter();
    connections.map(|it| (it.direction, it.proof)).collect()
}

fn condition(stanza: &Stanza) -> Option<Condition> {
    StanzaError::of(stanza).map(|error| error.condition)
}

/// Exchanges one message in each direction.
async fn talk(juliet: &mut Client, romeo: &mut Client) {
    juliet
        .sends("<message to='romeo@example.net' type='chat' id='a'><body>Art thou not Romeo?</body></message>")
        .await;
    romeo.waits().await;
    romeo.receives(
        "<message from='juliet@localhost/balcony' to='romeo@example.net' type='chat' id='a'>\
         <body>Art thou not Romeo?</body></message>",
    );
    romeo
        .sends("<message to='juliet@localhost' type='chat' id='b'><body>Neither, fair saint.</body></message>")
        .await;
    juliet.waits().await;
    juliet.receives(
        "<message from='romeo@example.net/orchard' to='juliet@localhost' type='chat' id='b'>\
         <body>Neither, fair saint.</body></message>",
    );
}

#[tokio::test]
async fn servers_with_valid_certificates_need_no_other_proof() {
    let (servers, mut juliet, mut romeo) = two_people(&Settings::default(), true).await;
    talk(&mut juliet, &mut romeo).await;
    for server in &servers {
        let by_certificate = [
            (Direction::Outgoing, Some(Proof::Certificate)),
            (Direction::Incoming, Some(Proof::Certificate)),
        ];
        let mut proofs = proofs(server).await;
        proofs.sort_by_key(|(direction, _)| *direction);
        assert_eq!(proofs, by_certificate);
    }
}

#[tokio::test]
async fn servers_without_valid_certificates_use_dialback_if_that_is_allowed() {
    let (servers, mut juliet, mut romeo) = two_people(&without_certificates(), false).await;
    talk(&mut juliet, &mut romeo).await;
    for server in &servers {
        let proofs = proofs(server).await;
        assert_eq!(proofs.len(), 2);
        assert!(
            proofs.iter().all(|(_, proof)| *proof == Some(Proof::Dialback)),
            "{proofs:?}"
        );
    }
}

#[tokio::test]
async fn without_a_valid_certificate_messages_return_and_nothing_arrives() {
    let (servers, mut juliet, mut romeo) = two_people(&Settings::default(), false).await;
    juliet.sends("<presence to='romeo@example.net'/>").await;
    juliet
        .sends("<message to='romeo@example.net' type='chat' id='a'><body>Art thou not Romeo?</body></message>")
        .await;
    juliet.waits().await;
    let answer = juliet.next_stanza().unwrap();
    assert_eq!(
        condition(&answer),
        Some(Condition::RemoteServerTimeout),
        "{}",
        answer.to_xml()
    );
    juliet.receives_nothing();
    romeo.receives_nothing();
    let listed = servers[0].server.connections().await.connections;
    let failure = listed[0].failure.as_deref().unwrap_or_default();
    assert!(failure.contains("certificate is not valid"), "{listed:?}");
}

#[tokio::test]
async fn messages_arrive_in_their_order() {
    let (_servers, mut juliet, mut romeo) = two_people(&Settings::default(), true).await;
    // Start a conversation first, since a stranger could not queue this many messages.
    talk(&mut juliet, &mut romeo).await;
    for number in 0..200 {
        let message = format!("<message to='romeo@example.net' type='chat'><body>{number}</body></message>");
        juliet.sends(&message).await;
    }
    for number in 0..200 {
        romeo.waits().await;
        romeo.receives(&format!(
            "<message from='{JULIET}' to='romeo@example.net' type='chat'><body>{number}</body></message>"
        ));
    }
}

#[tokio::test]
async fn requests_to_the_other_server_are_answered() {
    let (_servers, mut juliet, _romeo) = two_people(&Settings::default(), true).await;
    juliet
        .sends("<iq type='get' id='p' to='example.net'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await;
    juliet.waits().await;
    juliet.receives(&format!("<iq type='result' id='p' from='example.net' to='{JULIET}'/>"));
}

#[tokio::test]
async fn a_test_succeeds_if_both_servers_can_connect_to_each_other() {
    let servers = two_servers(&Settings::default(), true).await;
    let answer = servers[0].server.test_connection(&"example.net".parse().unwrap()).await;
    assert!(answer.is_ok(), "{answer:?}");
    assert_eq!(proofs(&servers[0]).await.len(), 2);
}

#[tokio::test]
async fn contacts_see_each_other_online_and_offline() {
    let (_servers, mut juliet, mut romeo) = two_people(&Settings::default(), true).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo.skips();
    juliet.waits().await;
    juliet.receives("<presence type='subscribe' from='romeo@example.net' to='juliet@localhost'/>");
    juliet
        .sends("<presence type='subscribed' to='romeo@example.net'/>")
        .await;
    let is_seen = async |romeo: &mut Client, kind: &str| loop {
        romeo.waits().await;
        let stanza = romeo.next_stanza().unwrap().to_element();
        if stanza.name == "presence" && stanza.get("from") == Some(JULIET) {
            assert_eq!(stanza.get("type").unwrap_or_default(), kind);
            return;
        }
    };
    is_seen(&mut romeo, "").await;
    juliet.leaves().await;
    is_seen(&mut romeo, "unavailable").await;
}

#[tokio::test]
async fn a_blocked_domain_is_refused_in_both_directions_also_on_open_streams() {
    let (servers, mut juliet, mut romeo) = two_people(&Settings::default(), true).await;
    talk(&mut juliet, &mut romeo).await;
    servers[0].block(&["example.net"]);
    juliet
        .sends("<message to='romeo@example.net' type='chat'><body>Art thou not Romeo?</body></message>")
        .await;
    let answer = juliet.next_stanza().unwrap();
    assert_eq!(condition(&answer), Some(Condition::NotAllowed), "{}", answer.to_xml());

    // The first message closes the existing stream with an error, and the second fails to open a new one.
    for _ in 0..2 {
        romeo
            .sends("<message to='juliet@localhost' type='chat'><body>Neither, fair saint.</body></message>")
            .await;
        romeo.waits().await;
        let answer = romeo.next_stanza().unwrap();
        assert_eq!(
            condition(&answer),
            Some(Condition::RemoteServerTimeout),
            "{}",
            answer.to_xml()
        );
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn a_closed_connection_is_opened_again_for_the_next_message() {
    let (servers, mut juliet, mut romeo) = two_people(&Settings::default(), true).await;
    talk(&mut juliet, &mut romeo).await;
    let closed = servers[0]
        .server
        .close_connections(&"example.net".parse().unwrap())
        .await;
    assert_eq!(closed, 2);
    talk(&mut juliet, &mut romeo).await;
}

#[tokio::test]
async fn both_servers_trace_a_message_and_the_error_for_it() {
    let (servers, mut juliet, _romeo) = two_people(&Settings::default(), true).await;
    let message = "<message to='example.net' type='chat' id='a'><body>Who is there?</body></message>";
    juliet.sends(message).await;
    juliet.waits().await;
    let ways = async |server: &TestServer| testkit::traces::ways(&server.harness.router, JULIET, "example.net").await;
    assert_eq!(ways(&servers[1]).await, ["from-server refused[service-unavailable]"]);
    // Stopping waits for outstanding acks.
    servers[0].server.stop(std::time::Duration::from_secs(20)).await;
    let way = ways(&servers[0]).await.concat();
    assert!(way.contains("queued-for-server sent-to-server"), "{way}");
    assert!(
        way.contains("acknowledged-by-server") && way.contains("error-returned[service-unavailable]"),
        "{way}"
    );
}
