//! XEP-0013: Flexible Offline Message Retrieval.

use im::OfflineSettings;
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, messages, says, with};

const GET_NUMBER: &str = "<iq type='get' id='i'><query xmlns='http://jabber.org/protocol/disco#info' \
                          node='http://jabber.org/protocol/offline'/></iq>";

/// Creates a harness in which Juliet has an offline message from Romeo for each of `texts`.
async fn with_messages(texts: &[&str]) -> Harness {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for text in texts {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    harness
}

fn number(number: usize) -> String {
    format!(
        "<iq type='result' id='i' to='{JULIET}'><query xmlns='http://jabber.org/protocol/disco#info' \
         node='http://jabber.org/protocol/offline'><identity category='automation' type='message-list'/>\
         <feature var='http://jabber.org/protocol/offline'/><x xmlns='jabber:x:data' type='result'>\
         <field var='FORM_TYPE' type='hidden'><value>http://jabber.org/protocol/offline</value></field>\
         <field var='number_of_messages' type='text-single'><value>{number}</value></field></x></query></iq>"
    )
}

/// Fetches the message headers as `(node, sender)` pairs.
async fn headers(client: &mut Client) -> Vec<(String, String)> {
    client
        .sends(
            "<iq type='get' id='h'><query xmlns='http://jabber.org/protocol/disco#items' \
             node='http://jabber.org/protocol/offline'/></iq>",
        )
        .await;
    let answer = client.next_stanza().expect("a response");
    let items = answer
        .find("query", "http://jabber.org/protocol/disco#items")
        .expect("the list")
        .to_element();
    let attribute = |item: &protocol::Element, name| item.get(name).unwrap_or_default().to_owned();
    items
        .elements()
        .map(|item| (attribute(item, "node"), attribute(item, "name")))
        .collect()
}

async fn commands(client: &mut Client, kind: &str, inside: &str) {
    client
        .sends(&format!(
            "<iq type='{kind}' id='c'><offline xmlns='http://jabber.org/protocol/offline'>{inside}</offline></iq>"
        ))
        .await;
}

fn done() -> String {
    format!("<iq type='result' id='c' to='{JULIET}'/>")
}

fn viewed(text: &str, node: &str) -> String {
    format!(
        "<message type='chat' id='m' from='{ROMEO}' to='juliet@localhost'><body>{text}</body>\
         <delay xmlns='urn:xmpp:delay' from='localhost' stamp='*'>Offline Storage</delay>\
         <offline xmlns='http://jabber.org/protocol/offline'><item node='{node}'/></offline></message>"
    )
}

/// Waits for a background task to deliver messages, and returns their bodies.
async fn later_messages(client: &mut Client) -> Vec<String> {
    loop {
        let found = messages(client);
        if !found.is_empty() {
            return found;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_client_reads_and_deletes_single_messages() {
    let harness = with_messages(&["one", "two"]).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.asks(GET_NUMBER, &number(2)).await;
    let listed = headers(&mut juliet).await;
    assert!(listed.iter().all(|(_, sender)| sender == ROMEO), "{listed:?}");
    let [(one, _), (two, _)] = listed.as_slice() else {
        panic!("expected two messages: {listed:?}");
    };

    commands(&mut juliet, "get", &format!("<item action='view' node='{two}'/>")).await;
    juliet.receives(&viewed("two", two));
    juliet.receives(&done());
    commands(&mut juliet, "set", &format!("<item action='remove' node='{one}'/>")).await;
    juliet.receives(&done());
    juliet.asks(GET_NUMBER, &number(1)).await;
    commands(&mut juliet, "get", "<fetch/>").await;
    juliet.receives(&viewed("two", two));
    juliet.receives(&done());
    for gone in [one.as_str(), "unknown"] {
        commands(&mut juliet, "get", &format!("<item action='view' node='{gone}'/>")).await;
        let answer = juliet.next_stanza().expect("a response").to_xml();
        assert!(answer.contains("<item-not-found "), "{gone}: {answer}");
    }
}

#[tokio::test]
async fn listed_messages_do_not_arrive_by_themselves() {
    let harness = with_messages(&["old"]).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.asks(GET_NUMBER, &number(1)).await;
    juliet.sends("<presence/>").await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    assert!(messages(&mut juliet).is_empty());
    assert!(messages(&mut chamber).is_empty());
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    says(&mut tybalt, JULIET, "new").await;
    assert_eq!(messages(&mut juliet), ["new"]);
    juliet.asks(GET_NUMBER, &number(1)).await;

    // A message that was viewed but not removed returns to the queue.
    commands(&mut juliet, "get", "<fetch/>").await;
    assert_eq!(messages(&mut juliet), ["old"]);
    juliet.leaves().await;
    assert_eq!(later_messages(&mut chamber).await, ["old"]);
}

#[tokio::test]
async fn a_message_that_was_read_on_a_broken_stream_is_stored_once() {
    let harness = with_messages(&["once"]).await;
    let mut juliet = harness.client(JULIET).await;
    commands(&mut juliet, "get", "<fetch/>").await;
    juliet.drop_connection().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(later_messages(&mut juliet).await, ["once"]);
    juliet.leaves().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.asks(GET_NUMBER, &number(0)).await;
}

#[tokio::test]
async fn messages_use_the_quota_until_the_client_removes_them() {
    let harness = with(OfflineSettings {
        max_messages: 2,
        ..OfflineSettings::default()
    })
    .await;
    harness.account("juliet@localhost").await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    for sender in [ROMEO, "paris@localhost/church"] {
        let mut sender = harness.client(sender).await;
        says(&mut sender, "juliet@localhost", "hi").await;
        sender.receives_nothing();
    }
    let mut juliet = harness.client(JULIET).await;
    commands(&mut juliet, "get", "<fetch/>").await;
    assert_eq!(messages(&mut juliet).len(), 2);
    says(&mut tybalt, "juliet@localhost", "too many").await;
    let refused = tybalt.next_stanza().expect("the message should bounce");
    assert!(refused.kind.is_error(), "{}", refused.to_xml());
    commands(&mut juliet, "set", "<purge/>").await;
    says(&mut tybalt, "juliet@localhost", "there is room").await;
    tybalt.receives_nothing();
    juliet.skips();
    juliet.asks(GET_NUMBER, &number(1)).await;
}

#[tokio::test]
async fn a_client_deletes_all_messages() {
    let harness = with_messages(&["one", "two", "three"]).await;
    let mut juliet = harness.client(JULIET).await;
    commands(&mut juliet, "set", "<purge/>").await;
    juliet.receives(&done());
    juliet.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty());
    let account = harness.account("juliet@localhost").await;
    let log = harness.router.storage().log();
    let usage = log.usage(account.id.into()).await.expect("database call should succeed");
    assert_eq!(usage.rows, 0);
}

#[tokio::test]
async fn messages_of_blocked_senders_are_not_listed() {
    let harness = with_messages(&["from a friend"]).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    says(&mut tybalt, "juliet@localhost", "from a foe").await;
    let mut juliet = harness.client(JULIET).await;
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>")
        .await;
    juliet.skips();
    let listed = headers(&mut juliet).await;
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(listed[0].1, ROMEO);
}

#[tokio::test]
async fn nobody_else_sees_the_messages() {
    let harness = with_messages(&["secret"]).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    let of_juliet = |iq: &str| iq.replace("<iq ", "<iq to='juliet@localhost' ");
    let fetch = "<iq type='get' id='c'><offline xmlns='http://jabber.org/protocol/offline'><fetch/></offline></iq>";
    for request in [of_juliet(GET_NUMBER), of_juliet(fetch)] {
        tybalt.sends(&request).await;
        let answer = tybalt.next_stanza().expect("a response").to_xml();
        assert!(answer.contains("<service-unavailable "), "{answer}");
        tybalt.receives_nothing();
    }
    let mut guest = harness.guest("guest@localhost/x").await;
    guest.sends(GET_NUMBER).await;
    let answer = guest.next_stanza().expect("a response").to_xml();
    assert!(answer.contains("<not-allowed "), "{answer}");
}

// The quota story is not listed: a node admits messages for a connected account before its first count (`take_live`).
testkit::across_nodes![
    a_client_reads_and_deletes_single_messages,
    listed_messages_do_not_arrive_by_themselves,
    a_message_that_was_read_on_a_broken_stream_is_stored_once,
    a_client_deletes_all_messages,
    messages_of_blocked_senders_are_not_listed,
    nobody_else_sees_the_messages,
];
