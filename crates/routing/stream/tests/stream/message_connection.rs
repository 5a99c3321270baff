//! RFC 7395 framing in both directions.

use std::{future::poll_fn, task::Poll, time::Duration};

use protocol::{
    Element, MessageType, Stanza, StreamCondition, StreamError, ns,
    stream::{Frame, Limits, StreamHeader},
};
use stream::{Connection, ConnectionError, MemoryTransport, MessageConnection, MessageTransport, memory_pair};

/// Transport buffer size per direction, in bytes.
const CAPACITY: usize = 1000;

/// Returns a connection and the client's end of its transport.
fn connection() -> (Box<dyn Connection>, MemoryTransport) {
    let (server, client) = memory_pair(CAPACITY);
    let connection = MessageConnection::new(server, Limits::before_authentication());
    (Box::new(connection), client)
}

async fn send(client: &mut MemoryTransport, messages: &[&str]) {
    for message in messages {
        client.queue(message.as_bytes().to_vec());
    }
    poll_fn(|cx| client.poll_flush(cx)).await.unwrap();
}

async fn receive(client: &mut MemoryTransport) -> Option<String> {
    let message = poll_fn(|cx| client.poll_receive(cx)).await.unwrap();
    message.map(|message| String::from_utf8(message.to_vec()).unwrap())
}

#[tokio::test]
async fn messages_become_frames() {
    let (mut connection, mut client) = connection();
    send(
        &mut client,
        &[
            "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' to='example.org' version='1.0' xml:lang='de'/>",
            "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'/>",
            "<message xmlns='jabber:client' to='juliet@example.org'><body>Hi</body></message>",
            "<message to='juliet@example.org'/>",
            "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>",
        ],
    )
    .await;
    let Frame::Open(header) = connection.next_frame().await.unwrap() else {
        panic!("expected a stream header");
    };
    let expected = StreamHeader {
        to: Some("example.org".into()),
        version: Some("1.0".into()),
        lang: Some("de".into()),
        ..StreamHeader::default()
    };
    assert_eq!(header, expected);
    let auth = connection.next_frame().await.unwrap();
    assert!(matches!(auth, Frame::Element(auth) if auth.is("auth", ns::SASL)));

    // An established stream reads all available messages in one call.
    poll_fn(|cx| connection.poll_read(cx)).await.unwrap();
    let stanza = connection.next_parsed().unwrap().unwrap();
    assert!(matches!(stanza, Frame::Stanza(stanza) if stanza.has("body", ns::CLIENT)));
    let unqualified = connection.next_parsed().unwrap().unwrap();
    assert!(matches!(unqualified, Frame::Element(element) if element.is("message", "")));
    assert!(matches!(connection.next_parsed(), Some(Ok(Frame::Close))));
    assert!(connection.next_parsed().is_none());
}

#[tokio::test]
async fn poll_closed_loses_no_messages() {
    let (mut connection, mut client) = connection();
    send(&mut client, &["<first xmlns='a'/>", "<second xmlns='a'/>"]).await;
    let poll = poll_fn(|cx| Poll::Ready(connection.poll_closed(cx))).await;
    assert!(poll.is_pending());
    for name in ["first", "second"] {
        let frame = connection.next_frame().await.unwrap();
        assert!(
            matches!(&frame, Frame::Element(element) if element.name == name),
            "{frame:?}"
        );
    }
    drop(client);
    connection.closed().await;
}

#[tokio::test]
async fn invalid_messages_end_stream() {
    let large = format!("<a xmlns='b'>{}</a>", "x".repeat(900));
    for (message, condition) in [
        ("", StreamCondition::BadFormat),
        (" <a xmlns='b'/>", StreamCondition::BadFormat),
        ("<a xmlns='b'/><a xmlns='b'/>", StreamCondition::NotWellFormed),
        ("<a xmlns='b'>", StreamCondition::NotWellFormed),
        (&large, StreamCondition::PolicyViolation),
    ] {
        let (mut connection, mut client) = connection();
        connection.set_limits(Limits {
            nodes: 1,
            ..Limits::before_authentication()
        });
        send(&mut client, &[message]).await;
        match connection.next_frame().await {
            Err(ConnectionError::Stream(error)) => assert_eq!(error.condition, condition, "{message}"),
            other => panic!("{message}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn oversized_message_ends_connection() {
    let (mut connection, mut client) = connection();
    connection.set_limits(Limits {
        stanza_bytes: 20,
        ..Limits::before_authentication()
    });
    send(&mut client, &["<a xmlns='urn:example:long'/>"]).await;
    assert!(matches!(connection.next_frame().await, Err(ConnectionError::Lost(_))));
}

#[tokio::test]
async fn oversized_stanza_is_rejected_without_ending_stream() {
    let limits = Limits {
        stanza_bytes: 70,
        nodes: 3,
        skipped_bytes: 100,
        ..Limits::before_authentication()
    };
    let long = format!("<message xmlns='jabber:client' id='1'>{}</message>", "x".repeat(90));
    let many = "<message xmlns='jabber:client' id='1'><a/><b/><c/></message>";
    for message in [long.as_str(), many] {
        let (mut connection, mut client) = connection();
        connection.set_limits(limits);
        send(&mut client, &[message, "<presence xmlns='jabber:client'/>"]).await;
        let rejected = connection.next_frame().await.unwrap();
        assert!(
            matches!(&rejected, Frame::Malformed(rejected) if rejected.stanza.id.is_some()),
            "{rejected:?}"
        );
        assert!(matches!(connection.next_frame().await.unwrap(), Frame::Stanza(_)));
    }
    // An oversized non-stanza element ends the stream, as does a message that exceeds the skip allowance.
    let element = format!("<a xmlns='urn:example'>{}</a>", "x".repeat(90));
    let longer = long.repeat(2);
    for message in [element, longer] {
        let (mut connection, mut client) = connection();
        connection.set_limits(limits);
        send(&mut client, &[message.as_str()]).await;
        connection.next_frame().await.unwrap_err();
    }
}

#[tokio::test]
async fn each_element_is_sent_as_standalone_message() {
    let (mut connection, mut client) = connection();
    connection.write_header(&StreamHeader {
        from: Some("example.org".into()),
        ..StreamHeader::default()
    });
    connection.write_features(&Element::new("features", ns::STREAM).child(Element::new("bind", ns::BIND)));
    connection.write_stanza(&Stanza::message(MessageType::Chat).id("1"));
    connection.write_element(&Element::new("proceed", ns::TLS));
    connection.write_xml(b"<r xmlns='urn:xmpp:sm:3'/>");
    connection.write_error(&StreamError::new(StreamCondition::Reset));
    connection.flush().await.unwrap();
    for expected in [
        "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' from='example.org'/>",
        "<stream:features xmlns:stream='http://etherx.jabber.org/streams'>\
         <bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></stream:features>",
        "<message xmlns='jabber:client' id='1' type='chat'/>",
        "<proceed xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>",
        "<r xmlns='urn:xmpp:sm:3'/>",
        "<stream:error xmlns:stream='http://etherx.jabber.org/streams'>\
         <reset xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error>",
    ] {
        assert_eq!(receive(&mut client).await.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn transport_closes_after_both_close_frames() {
    let (connection, mut client) = connection();
    let closing = tokio::spawn(connection.close());
    let close = "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
    assert_eq!(receive(&mut client).await.as_deref(), Some(close));
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(!closing.is_finished(), "should wait for the client's <close/>");
    send(&mut client, &[close]).await;
    assert_eq!(receive(&mut client).await, None);
    closing.await.unwrap();
}

#[tokio::test]
async fn slow_reader_applies_backpressure() {
    let (mut connection, mut client) = connection();
    let message = vec![b'x'; CAPACITY - 1];
    connection.write_xml(&message);
    connection.write_xml(&message);
    let flushed = poll_fn(|cx| Poll::Ready(connection.poll_flush(cx))).await;
    assert!(flushed.is_pending());
    assert!(!connection.is_congested(), "output is below the 64 KiB high-water mark");
    for _ in 0..100 {
        connection.write_xml(&message);
    }
    assert!(connection.is_congested());
    let reader = tokio::spawn(async move { while receive(&mut client).await.is_some() {} });
    connection.flush().await.unwrap();
    assert!(!connection.is_congested());
    drop(connection);
    reader.await.unwrap();
}

#[tokio::test]
async fn flush_can_wait_for_receiver() {
    let (server, mut client) = memory_pair(CAPACITY);
    let mut server = server.waiting_for_receiver();
    server.queue(b"<first/>".to_vec());
    server.queue(b"<second/>".to_vec());
    assert!(!is_flushed(&mut server).await, "nothing has been received yet");
    assert!(!server.take_write_progress());

    assert_eq!(receive(&mut client).await.as_deref(), Some("<first/>"));
    assert!(!is_flushed(&mut server).await, "second message is still unread");
    assert!(server.take_write_progress());
    assert!(!server.take_write_progress(), "progress should be reported only once");

    assert_eq!(receive(&mut client).await.as_deref(), Some("<second/>"));
    assert!(is_flushed(&mut server).await);

    server.queue(b"<third/>".to_vec());
    assert!(!is_flushed(&mut server).await);
    drop(client);
    poll_fn(|cx| server.poll_flush(cx)).await.unwrap_err();
}

/// Returns whether [`MessageTransport::poll_flush`] completes immediately.
async fn is_flushed(transport: &mut MemoryTransport) -> bool {
    let flush = poll_fn(|cx| Poll::Ready(transport.poll_flush(cx))).await;
    matches!(flush, Poll::Ready(Ok(())))
}
