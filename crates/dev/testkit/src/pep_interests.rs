//! Simulates clients that request PEP notifications (XEP-0163). A client advertises its interests through entity
//! capabilities (XEP-0115), which the server resolves with a disco query.

use protocol::{
    Kind, Stanza, ns,
    xep::disco::{Caps, Identity, Info},
};

use crate::test_router::{Client, Harness};

/// Sends available presence with `+notify` features for the given PubSub nodes and responds to the server's disco
/// query. Returns all other stanzas that the client received.
///
/// # Panics
/// If a disco query has no ID.
pub async fn announce_interests(harness: &Harness, client: &mut Client, nodes: &[&str]) -> Vec<Stanza> {
    let mut features: Vec<String> = nodes.iter().map(|node| format!("{node}+notify")).collect();
    features.push(ns::DISCO_INFO.to_owned());
    let info = Info {
        identities: vec![Identity::new("client", "pc", "Test")],
        features,
        ..Info::default()
    };
    let caps = Caps {
        hash: Some("sha-1".to_owned()),
        node: "urn:test".to_owned(),
        ver: info.verification_string().expect("features should be unique"),
    };
    client
        .sends(&format!("<presence>{}</presence>", caps.to_element().to_xml()))
        .await;

    let mut received = Vec::new();
    for _ in 0..20 {
        while let Some(stanza) = client.next_stanza() {
            let is_disco_query = matches!(stanza.kind, Kind::Iq(_)) && stanza.has("query", ns::DISCO_INFO);
            if !is_disco_query {
                received.push(stanza);
                continue;
            }
            let id = stanza.id.expect("disco query should have an ID");
            let requester = stanza.from.expect("router should stamp `from` on every stanza");
            let response = info.to_element().to_xml();
            client
                .sends(&format!("<iq type='result' id='{id}' to='{requester}'>{response}</iq>"))
                .await;
        }
        yield_and_settle(harness).await;
    }
    received
}

/// Yields to the server's tasks and waits for background work to finish.
pub async fn yield_and_settle(harness: &Harness) {
    tokio::task::yield_now().await;
    harness.settled().await;
}
