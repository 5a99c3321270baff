//! XEP-0013: Flexible Offline Message Retrieval.

use im::OfflineSettings;
use testkit::test_router::{Client, Harness};

use crate::offline::{JULIET, ROMEO, harness_with, messages, says};

const GET_COUNT: &str = "<iq type='get' id='i'><query xmlns='http://jabber.org/protocol/disco#info' \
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

fn count_result(number: usize) -> String {
    format!(
        "<iq type='result' id='i' to='{JULIET}'><query xmlns='http://jabber.org/protocol/disco#info' \
         node='http://jabber.org/protocol/offline'><identity category='automation' type='message-list'/>\
         <feature var='http://jabber.org/protocol/offline'/><x xmlns='jabber:x:data' type='result'>\
         <field var='FORM_TYPE' type='hidden'><value>http://jabber.org/protocol/offline</value></field>\
         <field var='number_of_messages' type='text-single'><value>{number}</value></field></x></query></iq>"
    )
}

/// Fetches the message headers as `(node, sender)` pairs.
async fn headers_response(client: &mut Client) -> Vec<(String, String)> {
    client
        .sends(
            "<iq type='get' id='h'><query xmlns='http://jabber.org/protocol/disco#items' \
             node='http://jabber.org/protocol/offline'/></iq>",
        )
        .await;
    let response = client.next_stanza().expect("a response");
    let items = response
        .find("query", "http://jabber.org/protocol/disco#items")
        .expect("the list")
        .to_element();
    let attribute = |item: &protocol::Element, name| item.get(name).unwrap_or_default().to_owned();
    items
        .elements()
        .map(|item| (attribute(item, "node"), attribute(item, "name")))
        .collect()
}

async fn send_command(client: &mut Client, kind: &str, inside: &str) {
    client
        .sends(&format!(
            "<iq type='{kind}' id='c'><offline xmlns='http://jabber.org/protocol/offline'>{inside}</offline></iq>"
        ))
        .await;
}

fn empty_result() -> String {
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
async fn wait_for_messages(client: &mut Client) -> Vec<String> {
    loop {
        let found = messages(client);
        if !found.is_empty() {
            return found;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn client_views_and_removes_individual_messages() {
    let harness = with_messages(&["one", "two"]).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.requests(GET_COUNT, &count_result(2)).await;
    let listed = headers_response(&mut juliet).await;
    assert!(listed.iter().all(|(_, sender)| sender == ROMEO), "{listed:?}");
    let [(one, _), (two, _)] = listed.as_slice() else {
        panic!("expected two messages: {listed:?}");
    };

    send_command(&mut juliet, "get", &format!("<item action='view' node='{two}'/>")).await;
    juliet.receives(&viewed("two", two));
    juliet.receives(&empty_result());
    send_command(&mut juliet, "set", &format!("<item action='remove' node='{one}'/>")).await;
    juliet.receives(&empty_result());
    juliet.requests(GET_COUNT, &count_result(1)).await;
    send_command(&mut juliet, "get", "<fetch/>").await;
    juliet.receives(&viewed("two", two));
    juliet.receives(&empty_result());
    for gone in [one.as_str(), "unknown"] {
        send_command(&mut juliet, "get", &format!("<item action='view' node='{gone}'/>")).await;
        let response = juliet.next_stanza().expect("a response").to_xml();
        assert!(response.contains("<item-not-found "), "{gone}: {response}");
    }
}

#[tokio::test]
async fn listed_messages_are_not_delivered_automatically() {
    let harness = with_messages(&["old"]).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.requests(GET_COUNT, &count_result(1)).await;
    juliet.sends("<presence/>").await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    assert!(messages(&mut juliet).is_empty());
    assert!(messages(&mut chamber).is_empty());
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    says(&mut tybalt, JULIET, "new").await;
    assert_eq!(messages(&mut juliet), ["new"]);
    juliet.requests(GET_COUNT, &count_result(1)).await;

    // A message that was viewed but not removed returns to the queue.
    send_command(&mut juliet, "get", "<fetch/>").await;
    assert_eq!(messages(&mut juliet), ["old"]);
    juliet.leaves().await;
    assert_eq!(wait_for_messages(&mut chamber).await, ["old"]);
}

#[tokio::test]
async fn message_viewed_on_broken_stream_is_not_duplicated() {
    let harness = with_messages(&["once"]).await;
    let mut juliet = harness.client(JULIET).await;
    send_command(&mut juliet, "get", "<fetch/>").await;
    juliet.drop_connection().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert_eq!(wait_for_messages(&mut juliet).await, ["once"]);
    juliet.leaves().await;
    let mut juliet = harness.client(JULIET).await;
    juliet.requests(GET_COUNT, &count_result(0)).await;
}

#[tokio::test]
async fn messages_count_against_quota_until_removed() {
    let harness = harness_with(OfflineSettings {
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
    send_command(&mut juliet, "get", "<fetch/>").await;
    assert_eq!(messages(&mut juliet).len(), 2);
    says(&mut tybalt, "juliet@localhost", "too many").await;
    let rejected = tybalt.next_stanza().expect("the message should bounce");
    assert!(rejected.kind.is_error(), "{}", rejected.to_xml());
    send_command(&mut juliet, "set", "<purge/>").await;
    says(&mut tybalt, "juliet@localhost", "there is room").await;
    tybalt.receives_nothing();
    juliet.skips();
    juliet.requests(GET_COUNT, &count_result(1)).await;
}

#[tokio::test]
async fn client_purges_all_messages() {
    let harness = with_messages(&["one", "two", "three"]).await;
    let mut juliet = harness.client(JULIET).await;
    send_command(&mut juliet, "set", "<purge/>").await;
    juliet.receives(&empty_result());
    juliet.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty());
    let account = harness.account("juliet@localhost").await;
    let log = harness.router.storage().log();
    let usage = log
        .usage(account.id.into())
        .await
        .expect("database call should succeed");
    assert_eq!(usage.rows, 0);
}

/// Smack 3.2 and 4.0 delete messages in an IQ get.
#[tokio::test]
async fn commands_work_in_either_iq_type() {
    for kind in ["get", "set"] {
        let harness = with_messages(&["one", "two", "three"]).await;
        let mut juliet = harness.client(JULIET).await;
        let (node, _) = headers_response(&mut juliet).await.remove(0);

        send_command(&mut juliet, kind, &format!("<item action='view' node='{node}'/>")).await;
        assert_eq!(messages(&mut juliet), ["one"], "{kind}");
        send_command(&mut juliet, kind, &format!("<item action='remove' node='{node}'/>")).await;
        juliet.receives(&empty_result());
        send_command(&mut juliet, kind, "<fetch/>").await;
        assert_eq!(messages(&mut juliet), ["two", "three"], "{kind}");
        send_command(&mut juliet, kind, "<purge/>").await;
        juliet.receives(&empty_result());
        juliet.requests(GET_COUNT, &count_result(0)).await;
    }
}

#[tokio::test]
async fn messages_from_blocked_senders_are_not_listed() {
    let harness = with_messages(&["from a friend"]).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    says(&mut tybalt, "juliet@localhost", "from a foe").await;
    let mut juliet = harness.client(JULIET).await;
    juliet
        .sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block></iq>")
        .await;
    juliet.skips();
    let listed = headers_response(&mut juliet).await;
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(listed[0].1, ROMEO);
}

#[tokio::test]
async fn other_users_cannot_retrieve_messages() {
    let harness = with_messages(&["secret"]).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    let to_juliet = |iq: &str| iq.replace("<iq ", "<iq to='juliet@localhost' ");
    let fetch = "<iq type='get' id='c'><offline xmlns='http://jabber.org/protocol/offline'><fetch/></offline></iq>";
    for request in [to_juliet(GET_COUNT), to_juliet(fetch)] {
        tybalt.sends(&request).await;
        let response = tybalt.next_stanza().expect("a response").to_xml();
        assert!(response.contains("<service-unavailable "), "{response}");
        tybalt.receives_nothing();
    }
    let mut guest = harness.guest("guest@localhost/x").await;
    guest.sends(GET_COUNT).await;
    let response = guest.next_stanza().expect("a response").to_xml();
    assert!(response.contains("<not-allowed "), "{response}");
}

// The quota story is not listed: a node admits messages for a connected account before its first count (`reserve_live`).
testkit::across_nodes![
    client_views_and_removes_individual_messages,
    listed_messages_are_not_delivered_automatically,
    message_viewed_on_broken_stream_is_not_duplicated,
    client_purges_all_messages,
    messages_from_blocked_senders_are_not_listed,
    other_users_cannot_retrieve_messages,
];
