//! Senders are notified when a remote server is unreachable or misbehaves.

use protocol::{Condition, Jid, StanzaError, stream::Frame};
use s2s::{NoAnswer, Settings};
use testkit::test_router::Client;
use tokio::net::TcpListener;

use crate::{
    peer::{ACKS, HEADER, Peer, listener},
    test_server::{TestServer, one_server, plain},
};

const MESSAGE: &str = "<message to='romeo@rome.example' type='chat' id='a'><body>Art thou not Romeo?</body></message>";

/// Starts a server that routes `rome.example` to the returned listener, and logs Juliet in.
async fn juliet(settings: &Settings) -> (TestServer, Client, TcpListener) {
    let server = one_server(settings).await;
    let (listener, address) = listener().await;
    server.add_route("rome.example", address);
    let juliet = server.harness.online("juliet@localhost/balcony").await;
    (server, juliet, listener)
}

/// Waits for the message to bounce and returns the error condition.
async fn error_for(juliet: &mut Client) -> Condition {
    juliet.waits().await;
    let answer = juliet.next_stanza().unwrap();
    assert_eq!(answer.id.as_deref(), Some("a"));
    let error = StanzaError::of(&answer).unwrap_or_else(|| panic!("expected an error: {}", answer.to_xml()));
    error.condition
}

#[tokio::test]
async fn messages_return_if_the_other_server_refuses_the_stream() {
    let (server, mut juliet, listener) = juliet(&plain()).await;
    let features = "<stream:features/>";
    let error = |condition: &str| {
        format!(
            "<stream:error><{condition} xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error></stream:stream>"
        )
    };
    for (answer, needs_tls, expected) in [
        (error("host-unknown"), false, Condition::RemoteServerNotFound),
        (error("policy-violation"), false, Condition::RemoteServerTimeout),
        ("</stream:stream>".to_owned(), false, Condition::RemoteServerTimeout),
        (features.to_owned(), true, Condition::RemoteServerTimeout),
    ] {
        server.change(|settings| settings.is_tls_required = needs_tls);
        juliet.sends(MESSAGE).await;
        let mut peer = Peer::accept(&listener).await;
        peer.next().await.unwrap();
        peer.send(&format!("{HEADER} id='x' version='1.0'>{answer}")).await;
        assert_eq!(error_for(&mut juliet).await, expected, "{answer}");
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn messages_return_within_the_time_limit_if_the_other_server_says_nothing() {
    let settings = Settings {
        timeout_secs: 1,
        retry_secs: 3600,
        ..plain()
    };
    let (_server, mut juliet, _listener) = juliet(&settings).await;
    juliet.sends(MESSAGE).await;
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerTimeout);
    // The failure is cached, so the next message bounces immediately.
    juliet.sends(MESSAGE).await;
    let answer = juliet.next_stanza().unwrap();
    assert!(StanzaError::of(&answer).is_some(), "{}", answer.to_xml());
}

#[tokio::test]
async fn a_message_returns_if_the_connection_breaks_before_it_is_acknowledged() {
    let (_server, mut juliet, listener) = juliet(&plain()).await;
    juliet.sends(MESSAGE).await;
    let mut peer = Peer::accept_stream(&listener, ACKS).await;
    assert!(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
    drop(peer);
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerTimeout);
    juliet.receives_nothing();
}

#[tokio::test]
async fn a_test_says_in_which_direction_there_is_no_connection() {
    let settings = Settings {
        timeout_secs: 1,
        ..plain()
    };
    let (server, mut juliet, listener) = juliet(&settings).await;
    let rome: Jid = "rome.example".parse().unwrap();
    let accept = async {
        let mut peer = Peer::accept_stream(&listener, ACKS).await;
        assert!(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
        peer
    };
    let (answer, peer) = tokio::join!(server.server.test_connection(&rome), accept);
    assert_eq!(answer, Err(NoAnswer::Silent));
    drop(peer);

    server.block(&["rome.example"]);
    let answer = server.server.test_connection(&rome).await;
    assert!(
        matches!(&answer, Err(NoAnswer::Unreachable(why)) if why.contains("has blocked")),
        "{answer:?}"
    );
    let own = server.server.test_connection(&"localhost".parse().unwrap()).await;
    assert_eq!(own, Err(NoAnswer::Local));
    juliet.receives_nothing();
}

/// The remote server closes the stream after acking only some of the messages.
#[tokio::test]
async fn each_message_is_confirmed_or_returns_in_order() {
    let (_server, mut juliet, listener) = juliet(&plain()).await;
    for number in 0..20 {
        juliet
            .sends(&MESSAGE.replace("id='a'", &format!("id='{number}'")))
            .await;
    }
    let mut peer = Peer::accept_stream(&listener, ACKS).await;
    let mut count = 0;
    while count < 20 {
        // Ack requests are interleaved with the stanzas.
        count += usize::from(matches!(peer.next().await.unwrap(), Frame::Stanza(_)));
    }
    peer.send("<a xmlns='urn:xmpp:sm:3' h='5'/></stream:stream>").await;
    while !matches!(peer.next().await, Ok(Frame::Close) | Err(_)) {}
    drop(peer);
    for number in 5..20 {
        juliet.waits().await;
        let answer = juliet.next_stanza().unwrap();
        assert_eq!(answer.id.as_deref(), Some(number.to_string().as_str()));
        assert!(StanzaError::of(&answer).is_some(), "{}", answer.to_xml());
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn waiting_messages_return_when_their_domain_is_blocked() {
    let settings = Settings {
        retry_secs: 3600,
        ..plain()
    };
    let (server, mut juliet, listener) = juliet(&settings).await;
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
async fn nobody_reaches_other_domains_while_that_is_disabled() {
    let settings = Settings {
        is_enabled: false,
        ..plain()
    };
    let (server, mut juliet, _listener) = juliet(&settings).await;
    juliet.sends(MESSAGE).await;
    assert_eq!(error_for(&mut juliet).await, Condition::RemoteServerNotFound);
    assert!(Peer::connect(server.address).await.next().await.is_err());
}
