//! Requests that Openfire handles regardless of their address or IQ type, and that every host accepts.

use protocol::Condition;
use testkit::{stanza_errors::response_error, test_router::Harness};

const JULIET: &str = "juliet@localhost/balcony";

const ACCOUNT_REQUESTS: [(&str, &str); 7] = [
    (
        "set",
        "<query xmlns='jabber:iq:private'><note xmlns='urn:a'>secret</note></query>",
    ),
    ("get", "<query xmlns='jabber:iq:privacy'/>"),
    ("get", "<blocklist xmlns='urn:xmpp:blocking'/>"),
    ("set", "<enable xmlns='urn:xmpp:carbons:2'/>"),
    (
        "get",
        "<offline xmlns='http://jabber.org/protocol/offline'><purge/></offline>",
    ),
    (
        "get",
        "<sharedgroup xmlns='http://www.jivesoftware.org/protocol/sharedgroup'/>",
    ),
    (
        "get",
        "<query xmlns='http://jabber.org/protocol/disco#items' node='http://jabber.org/protocol/offline'/>",
    ),
];

#[tokio::test]
async fn account_request_can_be_addressed_only_to_own_host() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut outsider = harness.client("juliet@example.net/desk").await;
    for (kind, payload) in ACCOUNT_REQUESTS {
        let request = format!("<iq type='{kind}' id='q' to='localhost'>{payload}</iq>");
        assert_eq!(response_error(&mut juliet, &request).await, None, "{payload}");
        assert!(response_error(&mut outsider, &request).await.is_some(), "{payload}");
    }

    juliet
        .requests(
            "<iq type='get' id='q' to='localhost'><query xmlns='jabber:iq:private'><note xmlns='urn:a'/></query></iq>",
            &format!(
                "<iq type='result' id='q' from='localhost' to='{JULIET}'>{}</iq>",
                ACCOUNT_REQUESTS[0].1
            ),
        )
        .await;
    let server_card = "<iq type='get' id='q' to='localhost'><vCard xmlns='vcard-temp'/></iq>";
    assert_eq!(
        response_error(&mut juliet, server_card).await,
        Some(Condition::ServiceUnavailable)
    );
}

#[tokio::test]
async fn server_request_needs_no_address() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    for payload in ["<query xmlns='jabber:iq:version'/>", "<time xmlns='urn:xmpp:time'/>"] {
        let request = format!("<iq type='get' id='q'>{payload}</iq>");
        assert_eq!(response_error(&mut juliet, &request).await, None, "{payload}");
    }
}

#[tokio::test]
async fn carbons_can_be_enabled_with_iq_get() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut desk = harness.online("juliet@localhost/desk").await;
    let enable = "<iq type='get' id='q'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
    assert_eq!(response_error(&mut juliet, enable).await, None);

    desk.sends("<message type='chat' to='romeo@localhost'><body>Hello</body></message>")
        .await;
    let carbon = juliet.next_stanza().expect("a carbon");
    assert!(carbon.has("sent", protocol::ns::CARBONS), "{}", carbon.to_xml());
}

testkit::across_nodes![
    account_request_can_be_addressed_only_to_own_host,
    carbons_can_be_enabled_with_iq_get
];
