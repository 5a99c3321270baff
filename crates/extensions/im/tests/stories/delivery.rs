//! RFC 6121 §8.5: stanza delivery rules, by stanza type and the recipient's resource priorities.

use testkit::{
    stanza_errors::send_expecting_error,
    test_router::{Client, Harness},
};

const ROMEO: &str = "romeo@localhost/orchard";

/// Binds Juliet's clients: an unavailable one named `silent`, then one per priority, named by its index.
async fn juliets(harness: &Harness, priorities: &[i8]) -> Vec<Client> {
    let mut clients = vec![harness.client("juliet@localhost/silent").await];
    for (index, priority) in priorities.iter().enumerate() {
        let mut client = harness.client(&format!("juliet@localhost/{index}")).await;
        client
            .sends(&format!("<presence><priority>{priority}</priority></presence>"))
            .await;
        clients.push(client);
    }
    for client in &mut clients {
        client.skips();
    }
    clients
}

/// Message types, in the column order of the table below.
const TYPES: [&str; 5] = ["normal", "chat", "groupchat", "headline", "error"];

/// Sends one message of each type to `to` and returns the outcomes. Each is a list of the receiving resources, `O`
/// (stored offline), `E` (bounced) or empty (dropped). Juliet is offline if `priorities` is `None`.
async fn deliveries(priorities: Option<&[i8]>, to: &str) -> Vec<String> {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut juliets = match priorities {
        Some(priorities) => juliets(&harness, priorities).await,
        None => Vec::new(),
    };
    let mut romeo = harness.client(ROMEO).await;
    let mut deliveries = Vec::new();
    for kind in TYPES {
        romeo
            .sends(&format!(
                "<message id='{kind}' type='{kind}' to='{to}'><body>hi</body></message>"
            ))
            .await;
        let mut delivery = Vec::new();
        for juliet in &mut juliets {
            if let Some(message) = juliet.next_stanza() {
                // The `to` address is not rewritten (§8.5.2.1.1).
                assert_eq!(message.to.as_ref().map(AsRef::as_ref), Some(to), "{kind}");
                delivery.push(juliet.session.resource().to_owned());
            }
            juliet.receives_nothing();
        }
        if let Some(response) = romeo.next_stanza().map(|stanza| stanza.to_xml()) {
            assert!(response.contains("<service-unavailable "), "{kind} to {to}: {response}");
            delivery.push("E".to_owned());
        }
        deliveries.push(delivery.join(" "));
    }
    // Stored messages reach the next client.
    let mut later = harness.client("juliet@localhost/later").await;
    later.sends("<presence/>").await;
    let stored: Vec<String> = std::iter::from_fn(|| later.next_stanza())
        .filter_map(|stanza| Some(stanza.id?.to_string()))
        .collect();
    for (kind, delivery) in TYPES.iter().zip(&mut deliveries) {
        if stored.iter().any(|id| id == kind) {
            delivery.push('O');
        }
    }
    deliveries
}

/// Follows the table in §8.5.4. Where it allows either an error or a silent drop, we return an error, except for
/// headlines.
#[tokio::test]
async fn message_delivery_matches_rfc_table() {
    type Row = (Option<&'static [i8]>, &'static str, [&'static str; 5]);
    let table: &[Row] = &[
        (None, "nobody@localhost", ["", "", "E", "", ""]),
        (None, "nobody@localhost/x", ["E", "", "E", "", ""]),
        (None, "juliet@localhost", ["O", "O", "E", "", ""]),
        (None, "juliet@localhost/x", ["E", "O", "E", "", ""]),
        // Bound, but not available.
        (Some(&[]), "juliet@localhost", ["O", "O", "E", "", ""]),
        (Some(&[]), "juliet@localhost/silent", ["silent"; 5]),
        (Some(&[]), "juliet@localhost/x", ["E", "O", "E", "", ""]),
        // Only negative priorities.
        (Some(&[-1, -128]), "juliet@localhost", ["O", "O", "E", "", ""]),
        (Some(&[-1, -128]), "juliet@localhost/0", ["0"; 5]),
        (Some(&[-1, -128]), "juliet@localhost/x", ["E", "O", "E", "", ""]),
        // A single non-negative priority.
        (Some(&[0]), "juliet@localhost", ["0", "0", "E", "0", ""]),
        (Some(&[0]), "juliet@localhost/0", ["0"; 5]),
        (Some(&[0]), "juliet@localhost/x", ["E", "0", "E", "", ""]),
        // Multiple resources: the highest priority wins, but headlines go to every non-negative one.
        (Some(&[1, 5, -1, 0]), "juliet@localhost", ["1", "1", "E", "0 1 3", ""]),
        (Some(&[2, 2, 1]), "juliet@localhost", ["0 1", "0 1", "E", "0 1 2", ""]),
        (Some(&[1, 5, -1, 0]), "juliet@localhost/2", ["2"; 5]),
        (Some(&[1, 5, -1, 0]), "juliet@localhost/x", ["E", "1", "E", "", ""]),
    ];
    for (priorities, to, expected) in table {
        let case = format!("to {to} with priorities {priorities:?}");
        assert_eq!(deliveries(*priorities, to).await, *expected, "{case}: {TYPES:?}");
    }
}

/// §8.5.2.1.2, §8.5.3.
#[tokio::test]
async fn presence_reaches_all_available_clients_or_addressed_one() {
    let harness = Harness::open().await;
    let mut juliets = juliets(&harness, &[-1, 5]).await;
    let mut romeo = harness.client(ROMEO).await;
    for (to, expected) in [
        ("juliet@localhost", &["0", "1"][..]),
        ("juliet@localhost/0", &["0"]),
        ("juliet@localhost/silent", &["silent"]),
        ("juliet@localhost/gone", &[]),
        ("nobody@localhost", &[]),
    ] {
        for kind in ["", "type='unavailable'", "type='error'"] {
            romeo.sends(&format!("<presence {kind} to='{to}'/>")).await;
            let mut recipients = Vec::new();
            for juliet in &mut juliets {
                if juliet.next_stanza().is_some() {
                    recipients.push(juliet.session.resource().to_owned());
                }
            }
            assert_eq!(recipients, expected, "{kind} to {to}");
            romeo.receives_nothing();
        }
    }
}

#[tokio::test]
async fn contacts_iq_reaches_only_addressed_client() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliets = juliets(&harness, &[-1]).await;
    let mut romeo = harness.client(ROMEO).await;
    for (to, recipient) in [
        ("juliet@localhost/silent", Some(0)),
        ("juliet@localhost/0", Some(1)),
        ("juliet@localhost/gone", None),
        ("juliet@localhost", None),
        ("nobody@localhost/x", None),
    ] {
        romeo
            .sends(&format!("<iq type='get' id='q' to='{to}'><x xmlns='urn:x'/></iq>"))
            .await;
        for (index, juliet) in juliets.iter_mut().enumerate() {
            assert_eq!(juliet.next_stanza().is_some(), recipient == Some(index), "{to}");
        }
        match recipient {
            Some(_) => romeo.receives_nothing(),
            None => romeo.receives(&format!(
                "<iq type='error' id='q' from='{to}' to='{ROMEO}'><error type='cancel'>\
                 <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
            )),
        }
    }
}

#[tokio::test]
async fn unexpected_iq_responses_are_dropped() {
    let harness = Harness::open().await;
    let mut juliets = juliets(&harness, &[0]).await;
    let mut romeo = harness.client(ROMEO).await;
    for kind in ["result", "error"] {
        for to in [
            "juliet@localhost",
            "juliet@localhost/gone",
            "localhost",
            "nobody@localhost",
        ] {
            romeo.sends(&format!("<iq type='{kind}' id='q' to='{to}'/>")).await;
        }
        romeo.sends(&format!("<iq type='{kind}' id='q'/>")).await;
    }
    romeo.receives_nothing();
    for juliet in &mut juliets {
        juliet.receives_nothing();
    }
}

#[tokio::test]
async fn message_without_recipient_goes_to_own_account() {
    let harness = Harness::open().await;
    let mut second = harness.online("romeo@localhost/street").await;
    let mut romeo = harness.client(ROMEO).await;
    romeo.sends("<message type='chat'><body>note</body></message>").await;
    second.receives("<message type='chat' from='romeo@localhost/orchard'><body>note</body></message>");
    romeo.receives_nothing();
}

#[tokio::test]
async fn messages_to_unreachable_domains_and_server_itself_bounce() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    for (to, condition) in [
        ("rosaline@elsewhere.example", "remote-server-not-found"),
        ("elsewhere.example", "remote-server-not-found"),
        ("localhost", "service-unavailable"),
    ] {
        let message = format!("<message id='m' to='{to}'><body>hi</body></message>");
        assert_eq!(
            send_expecting_error(&mut romeo, &message).await.as_str(),
            condition,
            "{to}"
        );
    }
    // The server's other virtual host is reachable.
    let mut nurse = harness.online("nurse@example.net/house").await;
    romeo
        .sends("<message to='nurse@example.net'><body>hi</body></message>")
        .await;
    nurse.receives("<message from='romeo@localhost/orchard' to='nurse@example.net'><body>hi</body></message>");
}

testkit::across_nodes![
    message_without_recipient_goes_to_own_account,
    messages_to_unreachable_domains_and_server_itself_bounce,
];
