//! IQ requests initiated by the server.

use std::time::Duration;

use protocol::{Condition, Element, IqType, Stanza, StanzaError};
use router::RequestError;
use testkit::test_router::{Client, Harness, jid};

const ROMEO: &str = "romeo@localhost/orchard";
const MINUTE: Duration = Duration::from_secs(60);

fn ping(to: &str) -> Stanza {
    Stanza::iq(IqType::Get)
        .from(jid("localhost"))
        .to(jid(to))
        .child(&Element::new("ping", "urn:xmpp:ping"))
}

/// Waits for the client to receive a ping, and returns its ID.
async fn receive_ping(client: &mut Client) -> String {
    loop {
        if let Some(stanza) = client.next_stanza() {
            assert!(stanza.has("ping", "urn:xmpp:ping"), "{}", stanza.to_xml());
            return stanza.id.expect("a request has an id").to_string();
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn client_response_completes_request() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = harness.router.request(ping(ROMEO), MINUTE);
    let client = async {
        let id = receive_ping(&mut romeo).await;
        romeo
            .sends(&format!(
                "<iq type='result' id='{id}' to='localhost'><a xmlns='urn:x'/></iq>"
            ))
            .await;
    };
    let (response, ()) = tokio::join!(request, client);
    assert!(response.expect("the client should respond").has("a", "urn:x"));
    romeo.receives_nothing();
}

#[tokio::test]
async fn error_response_completes_request() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = harness.router.request(ping(ROMEO), MINUTE);
    let client = async {
        let id = receive_ping(&mut romeo).await;
        romeo
            .sends(&format!(
                "<iq type='error' id='{id}' to='localhost'><error type='cancel'>\
                 <feature-not-implemented xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
            ))
            .await;
    };
    let (response, ()) = tokio::join!(request, client);
    assert_eq!(
        response.err(),
        Some(RequestError::Rejected(StanzaError::new(
            Condition::FeatureNotImplemented
        )))
    );
    for absent in ["juliet@localhost/balcony", "romeo@example.net/x"] {
        let response = harness.router.request(ping(absent), MINUTE).await;
        assert!(
            matches!(response, Err(RequestError::Rejected(_))),
            "{absent}: {response:?}"
        );
    }
}

#[tokio::test]
async fn only_addressee_can_respond() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    let request = harness.router.request(ping(ROMEO), MINUTE);
    let clients = async {
        let id = receive_ping(&mut romeo).await;
        let response =
            |child: &str| format!("<iq type='result' id='{id}' to='localhost'><{child} xmlns='urn:x'/></iq>");
        tybalt.sends(&response("forged")).await;
        romeo.sends(&response("real")).await;
    };
    let (response, ()) = tokio::join!(request, clients);
    assert!(response.expect("the client should respond").has("real", "urn:x"));
}

#[tokio::test]
async fn request_to_unresponsive_client_times_out() {
    let harness = Harness::open().await;
    let _romeo = harness.client(ROMEO).await;
    let response = harness.router.request(ping(ROMEO), Duration::from_millis(50)).await;
    assert_eq!(response.err(), Some(RequestError::Timeout));
}
