//! A stanza that exceeds a remote server's size limit (XEP-0478) affects only its sender.

use protocol::{Condition, Kind, Stanza, StanzaError, stream::Frame};
use testkit::test_router::Client;
use tokio::net::TcpListener;

use crate::{
    peer::{Peer, SM_FEATURE, listener},
    test_server::{TestServer, one_server, plain, stanza},
};

async fn server_with_ann_and_ben() -> (TestServer, Client, Client, TcpListener) {
    let server = one_server(&plain()).await;
    let (listener, address) = listener().await;
    server.add_route("rome.example", address);
    let ann = server.harness.online("ann@localhost/a").await;
    let ben = server.harness.online("ben@localhost/b").await;
    (server, ann, ben, listener)
}

async fn send_message(client: &mut Client, id: &str, bytes: usize) {
    let body = "x".repeat(bytes);
    client
        .sends(&format!(
            "<message to='remy@rome.example' id='{id}'><body>{body}</body></message>"
        ))
        .await;
}

async fn next_stanza(peer: &mut Peer) -> Stanza {
    loop {
        if let Frame::Stanza(stanza) = peer.next().await.unwrap() {
            return stanza;
        }
    }
}

async fn expect_ids(peer: &mut Peer, ids: &[&str]) {
    for id in ids {
        assert_eq!(next_stanza(peer).await.id.as_deref(), Some(*id));
    }
}

async fn expect_rejection(client: &mut Client, id: &str) {
    client.waits_for_stanza().await;
    let response = client.next_stanza().unwrap();
    assert_eq!(response.id.as_deref(), Some(id));
    assert_eq!(
        StanzaError::from_stanza(&response).unwrap().condition,
        Condition::PolicyViolation
    );
}

#[tokio::test]
async fn stanza_over_advertised_limit_bounces_without_closing_stream() {
    let (_server, mut ann, mut ben, listener) = server_with_ann_and_ben().await;
    send_message(&mut ann, "fits", 130_000).await;
    send_message(&mut ann, "large", 131_050).await;
    send_message(&mut ben, "after", 10).await;
    let limits = "<limits xmlns='urn:xmpp:stream-limits:0'><max-bytes>131072</max-bytes></limits>";
    let mut peer = Peer::accept_stream(&listener, limits).await;
    expect_ids(&mut peer, &["fits", "after"]).await;
    expect_rejection(&mut ann, "large").await;
    ann.receives_nothing();
    ben.receives_nothing();
}

#[tokio::test]
async fn iq_result_over_default_limit_becomes_error() {
    let (server, _ann, mut ben, listener) = server_with_ann_and_ben().await;
    let items = format!("<a xmlns='urn:example'>{}</a>", "x".repeat(1_000_000));
    let response = format!("<iq type='result' id='items' from='ann@localhost' to='remy@rome.example/r'>{items}</iq>");
    server.harness.router.route(stanza(&response)).await;
    let mut peer = Peer::accept_stream(&listener, "").await;
    let error = next_stanza(&mut peer).await;
    assert_eq!(error.kind, Kind::Iq(protocol::IqType::Error));
    assert_eq!(error.id.as_deref(), Some("items"));
    send_message(&mut ben, "after", 10).await;
    expect_ids(&mut peer, &["after"]).await;
}

#[tokio::test]
async fn stanzas_after_oversized_one_are_resent() {
    for features in [SM_FEATURE, ""] {
        let (_server, mut ann, mut ben, listener) = server_with_ann_and_ben().await;
        send_message(&mut ben, "before", 10).await;
        send_message(&mut ann, "large", 200_000).await;
        send_message(&mut ben, "a", 10).await;
        send_message(&mut ben, "b", 20_000).await;
        let mut peer = Peer::accept_stream(&listener, features).await;
        expect_ids(&mut peer, &["before"]).await;
        if features == SM_FEATURE {
            assert_eq!(peer.element().await.name, "r");
            peer.send("<a xmlns='urn:xmpp:sm:3' h='1'/>").await;
        }
        // These are already in flight when the remote server aborts the stream.
        expect_ids(&mut peer, &["large", "a", "b"]).await;
        peer.send("<stream:error><policy-violation xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error>")
            .await;

        let mut second = Peer::accept_stream(&listener, features).await;
        send_message(&mut ben, "c", 10).await;
        expect_ids(&mut second, &["a", "b", "c"]).await;
        expect_rejection(&mut ann, "large").await;
        ben.receives_nothing();
    }
}

#[tokio::test]
async fn overly_nested_forward_bounces_without_closing_stream() {
    let (server, mut ann, mut ben, listener) = server_with_ann_and_ben().await;
    let deep = format!("<message>{}{}</message>", "<a>".repeat(63), "</a>".repeat(63));
    let head = "id='deep' from='ann@localhost/a' to='remy@rome.example'";
    let wrapped = format!("<message {head}><forwarded xmlns='urn:xmpp:forward:0'>{deep}</forwarded></message>");
    server.harness.router.route(stanza(&wrapped)).await;
    send_message(&mut ben, "after", 10).await;
    let mut peer = Peer::accept_stream(&listener, "").await;
    expect_ids(&mut peer, &["after"]).await;
    expect_rejection(&mut ann, "deep").await;
}

#[tokio::test]
async fn unacked_stanza_bounces_as_in_doubt() {
    let (_server, mut ann, _ben, listener) = server_with_ann_and_ben().await;
    send_message(&mut ann, "a", 10).await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    expect_ids(&mut peer, &["a"]).await;
    drop(peer);
    ann.waits_for_stanza().await;
    assert!(router::is_delivery_unknown(
        &StanzaError::from_stanza(&ann.next_stanza().unwrap()).unwrap()
    ));
}
