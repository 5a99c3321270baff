//! XEP-0359: a stored message keeps the same ID no matter how, or how often, it is delivered.
//!
//! In every story, the harness checks that the ID matches the message's row in the log and that no other stanza has
//! one.

use im::Settings;
use storage::LogId;
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, says};

/// Returns the next message's body and stanza ID.
fn message(client: &mut Client) -> (String, Option<LogId>) {
    loop {
        let stanza = client.next_stanza().expect("a message");
        if let Some(body) = stanza.find("body", protocol::ns::CLIENT) {
            return (body.text(), client.stanza_id());
        }
    }
}

#[tokio::test]
async fn redelivered_message_keeps_its_id() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let mut juliet = harness.online(JULIET).await;
    says(&mut romeo, "juliet@localhost", "live").await;
    let live = message(&mut juliet);
    assert!(live.1.is_some());
    juliet.drop_connection().await;
    says(&mut romeo, "juliet@localhost", "offline").await;
    let mut offline = None;
    for _ in 0..2 {
        let mut juliet = harness.client(JULIET).await;
        juliet.sends("<presence/>").await;
        assert_eq!(message(&mut juliet), live);
        let second = message(&mut juliet);
        assert!(second.1 > live.1, "IDs should increase over time");
        assert_eq!(*offline.get_or_insert_with(|| second.clone()), second);
        juliet.drop_connection().await;
    }
}

#[tokio::test]
async fn all_clients_get_same_id() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let mut balcony = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    says(&mut romeo, "juliet@localhost", "to both").await;
    assert_eq!(message(&mut balcony), message(&mut chamber));
}

#[tokio::test]
async fn unstored_message_has_no_id() {
    let mut settings = Settings::default();
    settings.archive.is_enabled = false;
    let harness = Harness::with_settings(settings).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    says(&mut romeo, "juliet@localhost", "nobody was promised anything").await;
    assert_eq!(message(&mut juliet).1, None);
    let mut romeo = romeo.with_acknowledgements();
    romeo
        .sends("<message to='juliet@localhost'><body>hi</body><no-store xmlns='urn:xmpp:hints'/></message>")
        .await;
    assert_eq!(message(&mut juliet).1, None);
}

#[tokio::test]
async fn accounts_advertise_stanza_ids() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    romeo
        .sends("<iq type='get' id='d' to='romeo@localhost'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>")
        .await;
    let response = romeo.next_stanza().expect("a response").to_xml();
    assert!(response.contains("<feature var='urn:xmpp:sid:0'/>"), "{response}");
}

// `unstored_message_has_no_id` is omitted because a storable message for another node is always logged.
testkit::across_nodes![redelivered_message_keeps_its_id, all_clients_get_same_id,];
