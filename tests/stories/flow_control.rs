//! Backpressure on clients that send requests faster than they read, and handling of oversized stanzas. In both cases,
//! server memory stays bounded and the client loses nothing.

use protocol::{Element, ns};
use testkit::{
    client::Client,
    server::{Server, Setup},
    sm_client::{SmClient, body, chat, condition},
};

/// Number of requests sent before reading, enough for the responses to overflow all socket buffers.
const REQUESTS: u32 = 150;
/// Approximate size of each response.
const VCARD_BYTES: usize = 150_000;

/// Connects a new user and stores a large vCard.
async fn user_with_large_vcard(server: &Server, name: &str) -> Client {
    let mut client = server.user(name).await;
    let photo = "A".repeat(VCARD_BYTES);
    let card = format!("<vCard xmlns='vcard-temp'><PHOTO><BINVAL>{photo}</BINVAL></PHOTO></vCard>");
    let stored = client.send_iq("set", None, &card).await;
    assert_eq!(stored.get("type"), Some("result"));
    client
}

fn request(number: u32) -> String {
    format!("<iq type='get' id='r{number}'><vCard xmlns='vcard-temp'/></iq>")
}

/// Asserts that the element is the result for request `number`.
fn assert_response(response: &Element, number: u32) {
    let ids = (response.get("id"), response.get("type"));
    assert_eq!(ids, (Some(format!("r{number}").as_str()), Some("result")));
}

#[tokio::test]
async fn requests_are_paused_until_client_reads() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = user_with_large_vcard(&server, "juliet").await;
    let session = server
        .router
        .directory()
        .find(&juliet.jid)
        .expect("session should exist");
    let requests: String = (0..REQUESTS).map(request).collect();
    juliet.send(requests + &chat(&romeo.jid, 1)).await;
    for _ in 0..100 {
        let others = romeo.receive_all().await;
        assert!(
            others.is_empty(),
            "the message must wait for the earlier requests: {others:?}"
        );
        let waiting = session.inbox.queued_bytes();
        assert!(waiting < 1 << 20, "{waiting} bytes are queued for the client");
    }
    for number in 0..REQUESTS {
        assert_response(&juliet.wire.element().await, number);
    }
    assert_eq!(body(&romeo.message().await), Some(1));
}

#[tokio::test]
async fn ack_is_processed_while_earlier_requests_are_paused() {
    let server = Server::start().await;
    let client = user_with_large_vcard(&server, "juliet").await;
    let mut juliet = SmClient::enable(client).await;
    for number in 0..REQUESTS {
        juliet.send(&request(number)).await;
    }
    for number in 0..REQUESTS {
        assert_response(&juliet.stanza().await, number);
        if number % 5 == 0 {
            juliet.acknowledge().await;
        }
    }
    juliet.settle().await;
}

#[tokio::test]
async fn stanzas_before_stream_close_are_handled_despite_backpressure() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let client = user_with_large_vcard(&server, "juliet").await;
    let mut juliet = SmClient::enable(client).await;
    let requests: String = (0..REQUESTS).map(request).collect();
    let last = chat(&romeo.jid, 1) + "</stream:stream>";
    juliet.wire.send(requests + &last).await;
    // Juliet sends no further acks.
    let (error, message) = tokio::join!(juliet.wait_for_close(), romeo.message());
    assert_eq!((error, body(&message)), (None, Some(1)));
}

#[tokio::test]
async fn oversized_stanza_is_rejected_without_closing_stream() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let long = "x".repeat(c2s::Settings::default().limits.stanza_bytes);
    let to = juliet.jid.clone();
    romeo
        .send(&format!(
            "<message to='{to}' type='chat' id='long'><body>{long}</body></message>"
        ))
        .await;
    romeo.send_numbered(&to, [1]).await;
    let rejection = romeo.stanza().await;
    let header = ["id", "type", "from"].map(|name| rejection.get(name));
    assert_eq!(header, [Some("long"), Some("error"), Some(to.as_str())]);
    let error = rejection
        .find("error", ns::CLIENT)
        .expect("bounce should have an error child");
    assert_eq!(condition(error), "policy-violation");
    // Both stanzas are acked, or the client would resend the oversized one forever.
    romeo.settle().await;
    assert_eq!(juliet.bodies(1).await, [1]);
    let mut romeo = romeo.drop_connection().resume(&server).await;
    romeo.send_numbered(&to, [2]).await;
    assert_eq!(juliet.bodies(1).await, [2]);
}

#[tokio::test]
async fn stream_closed_by_oversized_element_can_be_resumed() {
    let mut setup = Setup::default();
    setup.c2s.limits.stanza_bytes = 10_000;
    setup.c2s.limits.skipped_bytes = 20_000;
    let server = Server::start_with(setup).await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let to = juliet.jid.clone();
    let long = "x".repeat(50_000);
    for element in [
        format!("<message to='{to}'><body>{long}"),
        format!("<unknown xmlns='urn:example'>{long}</unknown>"),
    ] {
        let mut romeo = SmClient::user(&server, "romeo").await;
        romeo.send_numbered(&to, [1]).await;
        romeo.settle().await;
        if element.starts_with("<message") {
            romeo.send(&element).await;
        } else {
            romeo.wire.send(&element).await;
        }
        let error = romeo.wait_for_close().await.expect("a stream error");
        assert_eq!(condition(&error), "policy-violation");
        // The server counted every stanza, including the rejected one.
        let mut romeo = romeo.drop_connection().resume(&server).await;
        romeo.send_numbered(&to, [2]).await;
        assert_eq!(juliet.bodies(2).await, [1, 2]);
    }
}

#[tokio::test]
async fn reconnecting_does_not_refill_burst() {
    let mut setup = Setup::default();
    setup.c2s.rate.amount = 100;
    setup.c2s.rate.burst = 1_000_000;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let long = "x".repeat(100_000);
    let long = format!("<message to='{}' type='chat'><body>{long}</body></message>", romeo.jid);
    for _ in 0..6 {
        juliet.send(&long).await;
        assert_eq!(romeo.stanza().await.name, "message");
    }
    let mut juliet = juliet.drop_connection().resume(&server).await;
    // The server reads the start of this batch and then throttles Juliet, who can still receive.
    for _ in 0..8 {
        juliet.send(&long).await;
    }
    juliet
        .send("<iq type='get' id='late'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await;
    assert_eq!(romeo.stanza().await.name, "message");
    romeo.send_numbered(&juliet.jid, [1]).await;
    assert_eq!(body(&juliet.stanza().await), Some(1));
}

testkit::across_nodes![
    oversized_stanza_is_rejected_without_closing_stream,
    stream_closed_by_oversized_element_can_be_resumed,
    stanzas_before_stream_close_are_handled_despite_backpressure
];
