//! Senders are notified when a remote server is unreachable or misbehaves.

use protocol::{Condition, Jid, StanzaError, stream::Frame};
use s2s::{ConnectionTestError, Settings};
use testkit::test_router::Client;
use tokio::net::TcpListener;

use crate::{
    peer::{HEADER, Peer, SM_FEATURE, listener},
    test_server::{TestServer, one_server, plain},
};

const MESSAGE: &str = "<message to='romeo@rome.example' type='chat' id='a'><body>Art thou not Romeo?</body></message>";

/// Starts a server that routes `rome.example` to the returned listener, and logs Juliet in.
async fn setup(settings: &Settings) -> (TestServer, Client, TcpListener) {
    let server = one_server(settings).await;
    let (listener, address) = listener().await;
    server.add_route("rome.example", address);
    let juliet = server.harness.online("juliet@localhost/balcony").await;
    (server, juliet, listener)
}

/// Waits for the message to bounce and returns the error condition.
async fn error_for(juliet: &mut Client) -> Condition {
    juliet.waits_for_stanza().await;
    let response = juliet.next_stanza().unwrap();
    assert_eq!(response.id.as_deref(), Some("a"));
    let error =
        StanzaError::from_stanza(&response).unwrap_or_else(|| panic!("expected an error: {}", response.to_xml()));
    error.condition
}

#[tokio::test]
async fn messages_bounce_if_remote_server_rejects_stream() {
    let (server, mut juliet, listener) = setup(&plain()).await;
    let features = "<stream:features/>";
    let error = |condition: &str| {
        format!(
            "<stream:error><{condition} xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error></stream:stream>"
        )
    };
    for (response, needs_tls, expected) in [
        (error("host-unknown"), false, Condition::RemoteServerNotFound),
        (error("policy-violation"), false, Condition::RemoteServerTimeout),
        ("</stream:stream>".to_owned(), false, Condition::RemoteServerTimeout),
        (features.to_owned(), true, Condition::RemoteServerTimeout),
    ] {
        server.update_settings(|settings| settings.is_tls_required = needs_tls);
        juliet.sends(MESSAGE).await;
        let mut peer = Peer::accept(&listener).await;
        peer.next().await.unwrap();
        peer.send(&format!("{HEADER} id='x' version='1.0'>{response}")).await;
        assert_eq!(error_for(&mut juliet).await, expected, "{response}");
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn messages_bounce_after_connection_timeout() {
    let settings = Settings {
        timeout_secs: 1,
        retry_secs: 3600,
        ..plain()
    };
    let (_server, mut juliet, _listener) = setup(&settings).await;
    juliet.sends(MESSAGE).await;
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerTimeout);
    // The failure is cached, so the next message bounces immediately.
    juliet.sends(MESSAGE).await;
    let response = juliet.next_stanza().unwrap();
    assert!(StanzaError::from_stanza(&response).is_some(), "{}", response.to_xml());
}

#[tokio::test]
async fn unacked_message_bounces_on_connection_loss() {
    let (_server, mut juliet, listener) = setup(&plain()).await;
    juliet.sends(MESSAGE).await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    assert!(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
    drop(peer);
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerTimeout);
    juliet.receives_nothing();
}

#[tokio::test]
async fn connection_test_reports_failing_direction() {
    let settings = Settings {
        timeout_secs: 1,
        ..plain()
    };
    let (server, mut juliet, listener) = setup(&settings).await;
    let rome: Jid = "rome.example".parse().unwrap();
    let accept = async {
        let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
        assert!(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
        peer
    };
    let (response, peer) = tokio::join!(server.server.test_connection(&rome), accept);
    assert_eq!(response, Err(ConnectionTestError::NoResponse));
    drop(peer);

    server.block(&["rome.example"]);
    let response = server.server.test_connection(&rome).await;
    assert!(
        matches!(&response, Err(ConnectionTestError::Unreachable(reason)) if reason.contains("has blocked")),
        "{response:?}"
    );
    let own = server.server.test_connection(&"localhost".parse().unwrap()).await;
    assert_eq!(own, Err(ConnectionTestError::Local));
    juliet.receives_nothing();
}

/// The remote server closes the stream after acking only some of the messages.
#[tokio::test]
async fn unacked_messages_bounce_in_order() {
    let (_server, mut juliet, listener) = setup(&plain()).await;
    for number in 0..20 {
        juliet
            .sends(&MESSAGE.replace("id='a'", &format!("id='{number}'")))
            .await;
    }
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    let mut count = 0;
    while count < 20 {
        // Ack requests are interleaved with the stanzas.
        count += usize::from(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
    }
    peer.send("<a xmlns='urn:xmpp:sm:3' h='5'/></stream:stream>").await;
    while !matches!(peer.next().await, Ok(Frame::Close) | Err(_)) {}
    drop(peer);
    for number in 5..20 {
        juliet.waits_for_stanza().await;
        let response = juliet.next_stanza().unwrap();
        assert_eq!(response.id.as_deref(), Some(number.to_string().as_str()));
        assert!(StanzaError::from_stanza(&response).is_some(), "{}", response.to_xml());
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn queued_messages_bounce_when_domain_is_blocked() {
    let settings = Settings {
        retry_secs: 3600,
        ..plain()
    };
    let (server, mut juliet, listener) = setup(&settings).await;
    juliet.sends(MESSAGE).await;
    let peer = Peer::accept(&listener).await;
    server.block(&["rome.example"]);
    drop(peer);
    assert_eq!(error_for(&mut juliet).await, Condition::NotAllowed);

    // The remote server was not at fault, so there is no retry delay once the domain is unblocked.
    server.block(&[]);
    juliet.sends(MESSAGE).await;
    Peer::accept(&listener).await;
}

#[tokio::test]
async fn disabling_federation_blocks_both_directions() {
    let settings = Settings {
        is_enabled: false,
        ..plain()
    };
    let (server, mut juliet, _listener) = setup(&settings).await;
    juliet.sends(MESSAGE).await;
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerNotFound);
    assert!(Peer::connect(server.address).await.next().await.is_err());
}
