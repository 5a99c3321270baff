//! IQ requests initiated by the server.

use std::time::Duration;

use protocol::{Condition, Element, IqType, Stanza, StanzaError};
use router::RequestError;
use testkit::test_router::{Client, Harness, jid};

const ROMEO: &str = "romeo@localhost/orchard";
const MINUTE: Duration = Duration::from_secs(60);

fn question(to: &str) -> Stanza {
    Stanza::iq(IqType::Get)
        .from(jid("localhost"))
        .to(jid(to))
        .child(&Element::new("ping", "urn:xmpp:ping"))
}

/// Waits for the client to receive a ping, and returns its ID.
async fn asked(client: &mut Client) -> String {
    loop {
        if let Some(stanza) = client.next_stanza() {
            assert!(stanza.has("ping", "urn:xmpp:ping"), "{}", stanza.to_xml());
            return stanza.id.expect("a request has an id").to_string();
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_client_answers_the_server() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = harness.router.request(question(ROMEO), MINUTE);
    let client = async {
        let id = asked(&mut romeo).await;
        romeo
            .sends(&format!(
                "<iq type='result' id='{id}' to='localhost'><a xmlns='urn:x'/></iq>"
            ))
            .await;
    };
    let (answer, ()) = tokio::join!(request, client);
    assert!(answer.expect("the client should respond").has("a", "urn:x"));
    romeo.receives_nothing();
}

#[tokio::test]
async fn an_error_is_an_answer() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let request = harness.router.request(question(ROMEO), MINUTE);
    let client = async {
        let id = asked(&mut romeo).await;
        romeo
            .sends(&format!(
                "<iq type='error' id='{id}' to='localhost'><error type='cancel'>\
                 <feature-not-implemented xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
            ))
            .await;
    };
    let (answer, ()) = tokio::join!(request, client);
    assert_eq!(
        answer.err(),
        Some(RequestError::Refused(StanzaError::new(
            Condition::FeatureNotImplemented
        )))
    );
    for absent in ["juliet@localhost/balcony", "romeo@example.net/x"] {
        let answer = harness.router.request(question(absent), MINUTE).await;
        assert!(matches!(answer, Err(RequestError::Refused(_))), "{absent}: {answer:?}");
    }
}

#[tokio::test]
async fn only_the_one_who_was_asked_can_answer() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    let request = harness.router.request(question(ROMEO), MINUTE);
    let clients = async {
        let id = asked(&mut romeo).await;
        let answer = |child: &str| format!("<iq type='result' id='{id}' to='localhost'><{child} xmlns='urn:x'/></iq>");
        tybalt.sends(&answer("forged")).await;
        romeo.sends(&answer("real")).await;
    };
    let (answer, ()) = tokio::join!(request, clients);
    assert!(answer.expect("the client should respond").has("real", "urn:x"));
}

#[tokio::test]
async fn a_silent_client_costs_the_time_limit() {
    let harness = Harness::open().await;
    let _romeo = harness.client(ROMEO).await;
    let answer = harness.router.request(question(ROMEO), Duration::from_millis(50)).await;
    assert_eq!(answer.err(), Some(RequestError::Timeout));
}
