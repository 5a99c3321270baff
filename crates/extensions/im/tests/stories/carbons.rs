//! XEP-0280: Message Carbons. Each of an account's clients sees the whole conversation, without duplicates.

use im::{OfflinePolicy, OfflineSettings};
use protocol::ns;
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, harness_with, messages, says};

const ENABLE: &str = "<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
const DISABLE: &str = "<iq type='set' id='c'><disable xmlns='urn:xmpp:carbons:2'/></iq>";

/// Binds a client with carbons enabled. The client stays unavailable if `priority` is `None`.
async fn client(harness: &Harness, full: &str, priority: Option<i8>) -> Client {
    let mut client = harness.client(full).await;
    client.sends(ENABLE).await;
    if let Some(priority) = priority {
        let presence = format!("<presence><priority>{priority}</priority></presence>");
        client.sends(&presence).await;
    }
    client.skips();
    client
}

/// Drains the client's messages, summarizing each as `m` (original), `r` (received carbon) or `s` (sent carbon).
fn received(client: &mut Client) -> String {
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter(|stanza| stanza.kind.name() == "message")
        .map(|stanza| match () {
            () if stanza.has("received", ns::CARBONS) => 'r',
            () if stanza.has("sent", ns::CARBONS) => 's',
            () => 'm',
        })
        .collect()
}

#[tokio::test]
async fn each_client_gets_either_original_or_carbon() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliets = [
        client(&harness, "juliet@localhost/p10", Some(10)).await,
        client(&harness, "juliet@localhost/p0", Some(0)).await,
        client(&harness, "juliet@localhost/old", Some(0)).await,
        client(&harness, "juliet@localhost/negative", Some(-1)).await,
        client(&harness, "juliet@localhost/silent", None).await,
    ];
    juliets[2].sends(DISABLE).await;
    for juliet in &mut juliets {
        juliet.skips();
    }
    // The first column is the sender: `None` for Romeo, or the index of one of Juliet's clients.
    let table = [
        (
            None,
            "type='chat' to='juliet@localhost'",
            "<body>x</body>",
            ["m", "r", "", "r", "r"],
        ),
        (
            None,
            "to='juliet@localhost'",
            "<body>x</body>",
            ["m", "r", "", "r", "r"],
        ),
        (
            None,
            "type='chat' to='juliet@localhost/p0'",
            "<body>x</body>",
            ["r", "m", "", "r", "r"],
        ),
        (
            None,
            "type='chat' to='juliet@localhost/gone'",
            "<body>x</body>",
            ["m", "r", "", "r", "r"],
        ),
        (
            None,
            "type='chat' to='juliet@localhost/p0'",
            "<body>x</body><private xmlns='urn:xmpp:carbons:2'/>",
            ["", "m", "", "", ""],
        ),
        (
            None,
            "type='chat' to='juliet@localhost'",
            "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
            ["m", "r", "", "r", "r"],
        ),
        (
            None,
            "type='headline' to='juliet@localhost'",
            "<body>x</body>",
            ["m", "m", "m", "", ""],
        ),
        (
            None,
            "type='groupchat' to='juliet@localhost/p0'",
            "<body>x</body>",
            ["", "m", "", "", ""],
        ),
        (
            None,
            "type='error' id='1' to='juliet@localhost/p0'",
            "",
            ["", "m", "", "", ""],
        ),
        (
            Some(1),
            "type='chat' id='1' to='romeo@localhost'",
            "<body>x</body>",
            ["s", "", "", "s", "s"],
        ),
        // This error refers to the message that the other clients have just received as a carbon.
        (
            None,
            "type='error' id='1' to='juliet@localhost/p0'",
            "",
            ["r", "m", "", "r", "r"],
        ),
        (
            Some(1),
            "type='chat' to='romeo@localhost'",
            "<body>x</body><no-copy xmlns='urn:xmpp:hints'/>",
            ["", "", "", "", ""],
        ),
        // Sent by clients that are not eligible to receive messages.
        (
            Some(3),
            "type='chat' to='romeo@localhost'",
            "<body>x</body>",
            ["s", "s", "", "", "s"],
        ),
        (
            Some(4),
            "type='chat' to='romeo@localhost'",
            "<body>x</body>",
            ["s", "s", "", "s", ""],
        ),
        // Messages from Juliet to herself.
        (
            Some(0),
            "type='chat' to='juliet@localhost'",
            "<body>x</body>",
            ["m", "r", "", "r", "r"],
        ),
        (
            Some(1),
            "type='chat' to='juliet@localhost'",
            "<body>x</body>",
            ["m", "", "", "r", "r"],
        ),
        (Some(1), "type='chat'", "<body>x</body>", ["m", "", "", "r", "r"]),
        (
            Some(1),
            "type='chat' to='juliet@localhost/old'",
            "<body>x</body>",
            ["r", "", "m", "r", "r"],
        ),
    ];
    for (sender, header, inside, expected) in table {
        let message = format!("<message {header}>{inside}</message>");
        match sender {
            Some(index) => juliets[index].sends(&message).await,
            None => romeo.sends(&message).await,
        }
        romeo.skips();
        let found: Vec<String> = juliets.iter_mut().map(received).collect();
        assert_eq!(found, expected, "{sender:?} {message}");
    }
}

/// Carbons ignore priority (§6.1). The originals go to the next client that becomes eligible (RFC 6121 §8.5.2.1.1),
/// except for those it has already received as carbons.
#[tokio::test]
async fn ineligible_clients_get_carbons_of_offline_messages() {
    for (next, expected) in [(0, "m"), (1, "m"), (2, "mmm")] {
        let harness = Harness::open().await;
        let mut romeo = harness.online(ROMEO).await;
        let mut juliets = [
            client(&harness, "juliet@localhost/negative", Some(-1)).await,
            client(&harness, "juliet@localhost/silent", None).await,
            harness.client("juliet@localhost/old").await,
        ];
        for (to, inside, copy) in [
            ("juliet@localhost", "<body>x</body>", "r"),
            ("juliet@localhost/gone", "<body>x</body>", "r"),
            (
                "juliet@localhost",
                "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
                "r",
            ),
            (
                "juliet@localhost",
                "<body>x</body><private xmlns='urn:xmpp:carbons:2'/>",
                "",
            ),
        ] {
            let message = format!("<message type='chat' to='{to}'>{inside}</message>");
            romeo.sends(&message).await;
            romeo.receives_nothing();
            assert_eq!(juliets.each_mut().map(received), [copy, copy, ""], "{message}");
        }
        juliets.iter_mut().for_each(Client::acknowledges);
        juliets[next].sends("<presence/>").await;
        assert_eq!(received(&mut juliets[next]), expected, "{next}");
    }
}

#[tokio::test]
async fn offline_message_stays_queued_until_its_carbon_is_acknowledged() {
    for (acks_before_presence, acks_after_presence, expected) in
        [(true, false, ""), (false, true, ""), (false, false, "m")]
    {
        let harness = Harness::open().await;
        let mut romeo = harness.online(ROMEO).await;
        let mut juliet = client(&harness, JULIET, None).await;
        says(&mut romeo, "juliet@localhost", "hi").await;
        assert_eq!(received(&mut juliet), "r");

        if acks_before_presence {
            juliet.acknowledges();
        }
        juliet.sends("<presence/>").await;
        assert_eq!(received(&mut juliet), "");
        if acks_after_presence {
            juliet.acknowledges();
        }
        juliet.drop_connection().await;

        let mut juliet = harness.client(JULIET).await;
        juliet.sends("<presence/>").await;
        assert_eq!(
            received(&mut juliet),
            expected,
            "{acks_before_presence} {acks_after_presence}"
        );
    }
}

#[tokio::test]
async fn bounced_message_produces_no_carbon() {
    let bouncing = OfflineSettings {
        policy: OfflinePolicy::Bounce,
        ..OfflineSettings::default()
    };
    let harness = harness_with(bouncing).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut negative = client(&harness, JULIET, Some(-1)).await;
    says(&mut romeo, "juliet@localhost", "hi").await;
    assert!(romeo.next_stanza().is_some_and(|response| response.kind.is_error()));
    assert_eq!(received(&mut negative), "");
}

#[tokio::test]
async fn carbon_wraps_whole_message_and_comes_from_own_account() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut balcony = client(&harness, JULIET, Some(0)).await;
    let mut phone = client(&harness, "juliet@localhost/phone", Some(0)).await;
    balcony.skips();
    romeo
        .sends("<message type='chat' id='1' to='juliet@localhost/balcony'><body>hi</body></message>")
        .await;
    let id = balcony.next_stanza().and_then(|_| balcony.stanza_id());
    let copy = |name: &str, from: &str, to: &str| {
        format!(
            "<message type='chat' from='juliet@localhost' to='juliet@localhost/phone'>\
             <{name} xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'>\
             <message xmlns='jabber:client' type='chat' id='1' from='{from}' \
             to='{to}'><body>hi</body></message></forwarded></{name}></message>"
        )
    };
    phone.receives(&copy("received", ROMEO, JULIET));
    assert!(id.is_some());
    assert_eq!(phone.stanza_id(), id, "the carbon should have the original's ID");
    balcony
        .sends("<message type='chat' id='1' to='romeo@localhost'><body>hi</body></message>")
        .await;
    phone.receives(&copy("sent", JULIET, "romeo@localhost"));
    assert!(
        phone.stanza_id() > id,
        "the carbon should have an ID from Juliet's archive"
    );
}

#[tokio::test]
async fn forged_carbons_are_stripped() {
    let harness = Harness::open().await;
    let mut juliet = client(&harness, JULIET, Some(0)).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let forged = |header: &str| {
        format!(
            "<message type='chat' {header} to='juliet@localhost'><body>x</body><sent xmlns='urn:xmpp:carbons:2'>\
             <forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client'><body>forged</body></message>\
             </forwarded></sent></message>"
        )
    };
    tybalt.sends(&forged("")).await;
    harness.inject(&forged("from='tybalt@elsewhere.example/x'")).await;
    for _ in 0..2 {
        let message = juliet.next_stanza().expect("the rest of the message arrives");
        assert!(!message.to_xml().contains("forged"), "{}", message.to_xml());
    }
}

#[tokio::test]
async fn lost_sessions_message_is_not_redelivered_to_client_with_carbon() {
    for is_acknowledged in [false, true] {
        let harness = Harness::open().await;
        let mut romeo = harness.online(ROMEO).await;
        let mut laptop = client(&harness, "juliet@localhost/laptop", Some(0)).await;
        let mut phone = client(&harness, "juliet@localhost/phone", Some(5)).await;
        says(&mut romeo, "juliet@localhost", "hi").await;
        assert_eq!(received(&mut phone), "m");
        assert_eq!(received(&mut laptop), "r");
        if is_acknowledged {
            laptop.acknowledges();
        }
        phone.drop_connection().await;
        harness.settled().await;
        assert_eq!(received(&mut laptop), "", "{is_acknowledged}");
        laptop.drop_connection().await;
        let mut tablet = harness.client("juliet@localhost/tablet").await;
        tablet.sends("<presence/>").await;
        let waiting = messages(&mut tablet).len();
        assert_eq!(
            waiting,
            usize::from(!is_acknowledged),
            "the message should stay queued only if unacked (acked: {is_acknowledged})"
        );
    }
}

#[tokio::test]
async fn carbons_are_queued_for_disconnected_client() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut laptop = client(&harness, "juliet@localhost/laptop", Some(5)).await;
    let mut phone = client(&harness, "juliet@localhost/phone", Some(0)).await;
    harness.router.on_disconnected(&phone.session);
    says(&mut romeo, "juliet@localhost", "hi").await;
    says(&mut laptop, "romeo@localhost", "ho").await;
    assert_eq!(received(&mut laptop), "m");
    laptop.acknowledges();
    phone.session.set_connected();
    assert_eq!(received(&mut phone), "rs");
    phone.drop_connection().await;
    harness.settled().await;
    assert_eq!(received(&mut laptop), "", "carbons should not be redelivered");
}

#[tokio::test]
async fn carbons_can_be_toggled_repeatedly() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut laptop = client(&harness, "juliet@localhost/laptop", Some(5)).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    let done = "<iq type='result' id='c' to='juliet@localhost/phone'/>";
    for (request, expected) in [
        (ENABLE, "r"),
        (ENABLE, "r"),
        (DISABLE, ""),
        (DISABLE, ""),
        (ENABLE, "r"),
    ] {
        phone.requests(request, done).await;
        says(&mut romeo, "juliet@localhost", "hi").await;
        assert_eq!(received(&mut laptop), "m");
        assert_eq!(received(&mut phone), expected, "{request}");
    }
    // One user cannot toggle carbons for another.
    romeo.skips();
    romeo
        .sends("<iq type='set' id='c' to='juliet@localhost'><disable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    let response = romeo.next_stanza().map_or_default(|stanza| stanza.to_xml());
    assert!(response.contains("<forbidden "), "{response}");
    says(&mut romeo, "juliet@localhost", "hi").await;
    assert_eq!(received(&mut phone), "r");
}

testkit::across_nodes![
    each_client_gets_either_original_or_carbon,
    ineligible_clients_get_carbons_of_offline_messages,
    bounced_message_produces_no_carbon,
    carbon_wraps_whole_message_and_comes_from_own_account,
    forged_carbons_are_stripped,
    lost_sessions_message_is_not_redelivered_to_client_with_carbon,
    carbons_can_be_toggled_repeatedly,
];
