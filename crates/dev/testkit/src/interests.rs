//! Clients that are interested in nodes (XEP-0163): they announce it with entity capabilities (XEP-0115), and the server
//! asks what these mean.

use protocol::{
    Kind, Stanza, ns,
    xep::disco::{Caps, Identity, Info},
};

use crate::test_router::{Client, Harness};

/// Makes a client available that is interested in these nodes, and answers the server's request for its features.
/// Returns what else it received.
///
/// # Panics
/// If a request has no id.
pub async fn appears(harness: &Harness, client: &mut Client, nodes: &[&str]) -> Vec<Stanza> {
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
        ver: info.verification().expect("each feature is there once"),
    };
    client
        .sends(&format!("<presence>{}</presence>", caps.to_element().to_xml()))
        .await;
    let mut received = Vec::new();
    for _ in 0..20 {
        while let Some(stanza) = client.next_stanza() {
            let is_question = matches!(stanza.kind, Kind::Iq(_)) && stanza.has("query", ns::DISCO_INFO);
            if !is_question {
                received.push(stanza);
                continue;
            }
            let id = stanza.id.expect("a request has an id");
            let asker = stanza.from.expect("the router stamps every stanza");
            let answer = info.to_element().to_xml();
            client
                .sends(&format!("<iq type='result' id='{id}' to='{asker}'>{answer}</iq>"))
                .await;
        }
        works(harness).await;
    }
    received
}

/// Gives all tasks of the server a turn.
pub async fn works(harness: &Harness) {
    tokio::task::yield_now().await;
    harness.settled().await;
}
