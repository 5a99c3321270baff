//! XEP-0033: Extended Stanza Addressing.

use im::{MulticastSettings, Settings};
use testkit::{stanza_errors::send_expecting_error, test_router::Harness};

use crate::offline::messages;

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";
const NURSE: &str = "nurse@localhost/kitchen";
const TYBALT: &str = "tybalt@localhost/street";

/// Builds a multicast stanza addressed to the server.
fn to_server(kind: &str, addresses: &str, body: &str) -> String {
    format!("<{kind} to='localhost'>{}{body}</{kind}>", list(addresses))
}

fn list(addresses: &str) -> String {
    format!("<addresses xmlns='http://jabber.org/protocol/address'>{addresses}</addresses>")
}

#[tokio::test]
async fn message_reaches_every_listed_recipient() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let mut nurse = harness.online(NURSE).await;
    let mut tybalt = harness.online(TYBALT).await;
    let mut paris = harness.online("paris@localhost/church").await;
    let addresses = "<address type='to' jid='juliet@localhost'/><address type='bcc' jid='nurse@localhost'/>\
                     <address type='cc' jid='tybalt@localhost/street'/>\
                     <address type='to' jid='paris@localhost' delivered='true'/>";
    let body = "<body>come to the ball</body>";
    romeo.sends(&to_server("message", addresses, body)).await;

    let visible = "<address type='to' jid='juliet@localhost' delivered='true'/>\
                   <address type='cc' jid='tybalt@localhost/street' delivered='true'/>\
                   <address type='to' jid='paris@localhost' delivered='true'/>";
    let blind = format!("{visible}<address type='bcc' jid='nurse@localhost'/>");
    for (client, to, shown) in [
        (&mut juliet, "juliet@localhost", visible),
        (&mut tybalt, TYBALT, visible),
        (&mut nurse, "nurse@localhost", blind.as_str()),
    ] {
        client.receives(&format!(
            "<message from='{ROMEO}' to='{to}'>{body}{}</message>",
            list(shown)
        ));
        client.receives_nothing();
    }
    paris.receives_nothing();
    romeo.receives_nothing();
}

#[tokio::test]
async fn rejection_by_one_recipient_does_not_affect_others() {
    let harness = Harness::open().await;
    harness.account("nurse@localhost").await;
    let mut tybalt = harness.online(TYBALT).await;
    tybalt
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>")
        .await;
    tybalt.skips();
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let addresses = "<address type='to' jid='nurse@localhost'/><address type='to' jid='tybalt@localhost'/>";
    romeo.sends(&to_server("message", addresses, "<body>hi</body>")).await;
    romeo.receives(&format!(
        "<message type='error' from='tybalt@localhost' to='{ROMEO}'><error type='cancel'>*</error></message>"
    ));
    romeo.receives_nothing();
    tybalt.receives_nothing();
    romeo.session.pending_acks.all_settled().await;
    assert_eq!(romeo.handled(), 1);
    let mut nurse = harness.client(NURSE).await;
    nurse.sends("<presence/>").await;
    assert_eq!(messages(&mut nurse), ["hi"]);
}

#[tokio::test]
async fn presence_recipients_are_notified_when_client_leaves() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let address = "<address type='bcc' jid='juliet@localhost/balcony'/>";
    romeo.sends(&to_server("presence", address, "")).await;
    juliet.receives(&format!(
        "<presence from='{ROMEO}' to='{JULIET}'>{}</presence>",
        list(address)
    ));
    romeo.leaves().await;
    juliet.receives(&format!("<presence type='unavailable' from='{ROMEO}' to='{JULIET}'/>"));
}

#[tokio::test]
async fn invalid_recipient_rejects_whole_stanza() {
    let max_recipients = 2;
    let harness = Harness::with_settings(Settings {
        multicast: MulticastSettings { max_recipients },
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    for (others, condition) in [
        ("<address type='to' uri='sip:nurse@localhost'/>", "jid-malformed"),
        ("<address type='to' jid='localhost'/>", "not-acceptable"),
        ("<address type='to' jid='example.net'/>", "not-acceptable"),
        (
            "<address type='to' jid='a@localhost'/><address type='bcc' jid='b@localhost'/>",
            "not-acceptable",
        ),
    ] {
        let addresses = format!("<address type='to' jid='juliet@localhost'/>{others}");
        let message = to_server("message", &addresses, "<body>hi</body>");
        assert_eq!(
            send_expecting_error(&mut romeo, &message).await.as_str(),
            condition,
            "{others}"
        );
        romeo.receives_nothing();
        juliet.receives_nothing();
    }
}

#[tokio::test]
async fn remote_servers_cannot_discover_or_use_multicast() {
    let harness = Harness::open().await;
    let others = testkit::fake_remote_servers::FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online(JULIET).await;
    let head = "from='rosaline@elsewhere.example/x' to='localhost'";
    let addresses = list("<address type='to' jid='juliet@localhost'/>");
    harness
        .inject(&format!("<message {head}>{addresses}<body>hi</body></message>"))
        .await;
    let query = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
    harness
        .inject(&format!("<iq type='get' id='1' {head}>{query}</iq>"))
        .await;
    juliet.receives_nothing();
    let responses: Vec<String> = others.take().iter().map(protocol::Stanza::to_xml).collect();
    assert!(responses[0].contains("<forbidden "), "{responses:?}");
    assert!(responses[1].contains("<feature ") && !responses[1].contains(protocol::ns::ADDRESSES));
}

#[tokio::test]
async fn multicast_can_be_disabled() {
    let harness = Harness::with_settings(Settings {
        multicast: MulticastSettings { max_recipients: 0 },
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let address = "<address type='to' jid='juliet@localhost'/>";
    romeo.sends(&to_server("message", address, "<body>hi</body>")).await;
    let error = romeo.next_stanza().expect("an error").to_xml();
    assert!(error.contains("<service-unavailable "), "{error}");
    juliet.receives_nothing();
    let features = harness.router.features().host_features();
    assert!(!features.contains(&"http://jabber.org/protocol/address"));
}

testkit::across_nodes![
    message_reaches_every_listed_recipient,
    rejection_by_one_recipient_does_not_affect_others,
    presence_recipients_are_notified_when_client_leaves,
    invalid_recipient_rejects_whole_stanza,
];
