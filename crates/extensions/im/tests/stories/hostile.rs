//! Invalid, oversized and unauthorized archive requests, and clients that never read.

use protocol::{Condition, Element, MessageType, Stanza, ns};
use router::{Delivery, GUARANTEED_INBOX_BYTES, SHARED_INBOX_BYTES};
use testkit::{stanza_errors::response_error, test_router::Harness};

use crate::offline::ROMEO;

fn query(attributes: &str, inside: &str) -> String {
    format!("<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2' {attributes}>{inside}</query></iq>")
}

fn page(rsm: &str) -> String {
    query("", &format!("<set xmlns='http://jabber.org/protocol/rsm'>{rsm}</set>"))
}

/// Builds a query with a single, possibly multi-valued, form field.
fn field(var: &str, values: &[&str]) -> String {
    let values: String = values.iter().map(|value| format!("<value>{value}</value>")).collect();
    let form = format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>urn:xmpp:mam:2</value></field>\
         <field var='{var}'>{values}</field></x>"
    );
    query("", &form)
}

fn preferences(attributes: &str, addresses: usize) -> String {
    let addresses: String = (0..addresses)
        .map(|number| format!("<jid>{number}@example.org</jid>"))
        .collect();
    format!(
        "<iq type='set' id='p'><prefs xmlns='urn:xmpp:mam:2' {attributes}><always>{addresses}</always><never/></prefs></iq>"
    )
}

/// Security checklist items 154 and 156: hostile query parameters and oversized preferences.
#[tokio::test]
async fn invalid_archive_requests_get_correct_error_condition() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    for (request, expected) in [
        (page("<max>1000000</max>"), None),
        (page("<max>-1</max>"), Some(Condition::BadRequest)),
        (page("<max>many</max>"), Some(Condition::BadRequest)),
        (page("<index>5</index>"), Some(Condition::FeatureNotImplemented)),
        (
            query(&format!("queryid='{}'", "x".repeat(300)), ""),
            Some(Condition::PolicyViolation),
        ),
        (field("with", &["@"]), Some(Condition::BadRequest)),
        (field("with", &["' OR 1=1--@example.org"]), Some(Condition::BadRequest)),
        (field("start", &["yesterday"]), Some(Condition::BadRequest)),
        (field("end", &["9999999-01-01T00:00:00Z"]), Some(Condition::BadRequest)),
        (field("colour", &["red"]), Some(Condition::FeatureNotImplemented)),
        (field("ids", &["x"; 51]), Some(Condition::PolicyViolation)),
        (preferences("default='always'", 1000), None),
        (preferences("default='always'", 1001), Some(Condition::NotAcceptable)),
        (preferences("default='perhaps'", 0), Some(Condition::BadRequest)),
        (preferences("", 0), Some(Condition::BadRequest)),
    ] {
        let start: String = request.chars().take(300).collect();
        assert_eq!(response_error(&mut romeo, &request).await, expected, "{start}");
    }
}

/// Security checklist item 153: users can neither read another's archive nor use the error to enumerate accounts.
#[tokio::test]
async fn foreign_archive_query_does_not_reveal_whether_account_exists() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for (kind, payload) in [
        ("set", "<query xmlns='urn:xmpp:mam:2'/>"),
        ("get", "<query xmlns='urn:xmpp:mam:2'/>"),
        ("get", "<metadata xmlns='urn:xmpp:mam:2'/>"),
        ("get", "<prefs xmlns='urn:xmpp:mam:2'/>"),
    ] {
        let request = |to: &str| format!("<iq type='{kind}' id='q' to='{to}'>{payload}</iq>");
        let rejected = response_error(&mut romeo, &request("juliet@localhost")).await;
        assert!(rejected.is_some(), "{payload}");
        assert_eq!(
            response_error(&mut romeo, &request("nobody@localhost")).await,
            rejected,
            "{payload}"
        );
    }
}

#[tokio::test]
async fn stalled_clients_of_one_account_share_memory_budget() {
    let harness = Harness::open().await;
    let body = Element::new("body", ns::CLIENT).text("x".repeat(50_000));
    let message = || Delivery::new(Stanza::message(MessageType::Chat).child(&body));
    let mut clients = Vec::new();
    let mut waiting = 0;
    for number in 0..10 {
        let client = harness.client(&format!("romeo@localhost/{number}")).await;
        while client.session.inbox.push(message()).is_ok() {}
        let bytes = client.session.inbox.queued_bytes();
        assert!(bytes >= GUARANTEED_INBOX_BYTES, "client {number} has {bytes}");
        waiting += bytes;
        clients.push(client);
    }
    // The last message of each client may exceed the limit.
    assert!(waiting < SHARED_INBOX_BYTES + 11 * GUARANTEED_INBOX_BYTES, "{waiting}");
}
