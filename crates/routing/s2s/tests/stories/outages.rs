//! Room stanzas are queued while a remote server is unreachable, so that its users stay in their rooms.

use std::time::Duration;

use protocol::{Condition, Kind, PresenceType, Stanza, StanzaError, StreamCondition, ns, stream::Frame};
use s2s::Settings;
use stream::QueueLimits;
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::Client,
};
use tokio::net::TcpListener;

use crate::{
    peer::{Peer, SM_FEATURE, confirming_server, listener},
    test_server::{TestServer, one_server, one_server_on, plain},
};

const ROOM: &str = "team@conference.localhost";
const REMY: &str = "remy@far.example/a";

/// Sets up a room with Ann and the remote user Remy, whose server has acked everything and closed the stream.
async fn room(settings: &Settings) -> (TestServer, Client, TcpListener) {
    let rooms = RoomHarness::open().await;
    let mut ann = rooms.owner("ann@localhost/a", &format!("{ROOM}/ann")).await;
    let server = one_server_on(rooms.harness, settings).await;
    let (listener, address) = listener().await;
    server.add_route("far.example", address);
    let join_presence = join(&format!("{ROOM}/remy")).replacen(' ', &format!(" from='{REMY}' "), 1);
    server.harness.inject(&join_presence).await;
    server.harness.router.settled().await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    let mut count = 1;
    while !next_stanza(&mut peer).await.has("subject", ns::CLIENT) {
        count += 1;
    }
    close(peer, count).await;
    ann.skips();
    (server, ann, listener)
}

async fn close(mut peer: Peer, acknowledged: usize) {
    let end = format!("<a xmlns='urn:xmpp:sm:3' h='{acknowledged}'/></stream:stream>");
    peer.send(&end).await;
    while !matches!(peer.next().await, Ok(Frame::Close) | Err(_)) {}
}

async fn send_groupchat(ann: &mut Client, id: &str) {
    let message = format!("<message type='groupchat' to='{ROOM}' id='{id}'><body>hi</body></message>");
    ann.sends(&message).await;
    assert_eq!(ann.next_stanza().unwrap().id.as_deref(), Some(id));
}

async fn next_stanza(peer: &mut Peer) -> Stanza {
    loop {
        if let Frame::Stanza(stanza) = peer.next().await.unwrap() {
            return stanza;
        }
    }
}

async fn expect_ids(peer: &mut Peer, ids: &[&str]) {
    for id in ids {
        assert_eq!(next_stanza(peer).await.id.as_deref(), Some(*id));
    }
}

async fn fail_attempt(listener: &TcpListener) {
    drop(Peer::accept(listener).await);
}

#[tokio::test]
async fn occupant_receives_messages_in_order_after_outage() {
    let (_server, mut ann, listener) = room(&plain()).await;
    send_groupchat(&mut ann, "one").await;
    fail_attempt(&listener).await;
    send_groupchat(&mut ann, "two").await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    send_groupchat(&mut ann, "three").await;
    expect_ids(&mut peer, &["one", "two", "three"]).await;
    ann.receives_nothing();
}

#[tokio::test]
async fn unacked_room_message_is_resent_once() {
    let (_server, mut ann, listener) = room(&plain()).await;
    send_groupchat(&mut ann, "confirmed").await;
    send_groupchat(&mut ann, "doubtful").await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    expect_ids(&mut peer, &["confirmed", "doubtful"]).await;
    close(peer, 1).await;
    let mut peer = Peer::accept_stream(&listener, SM_FEATURE).await;
    expect_ids(&mut peer, &["doubtful"]).await;
    close(peer, 0).await;
    send_groupchat(&mut ann, "next").await;
    expect_ids(&mut Peer::accept_stream(&listener, SM_FEATURE).await, &["next"]).await;
}

/// Puts the room's link into an outage, with the message "first" in a queue that holds four. The returned connection
/// attempt hangs until it is dropped.
async fn outage() -> (TestServer, Client, TcpListener, Peer) {
    let settings = Settings {
        queue: QueueLimits {
            stanzas: 8,
            ..plain().queue
        },
        ..plain()
    };
    let (server, mut ann, listener) = room(&settings).await;
    send_groupchat(&mut ann, "first").await;
    fail_attempt(&listener).await;
    // Seeing the second attempt proves that the first failure has been processed.
    let attempt = Peer::accept(&listener).await;
    (server, ann, listener, attempt)
}

async fn kick_remy(ann: &mut Client) {
    let query = "<query xmlns='http://jabber.org/protocol/muc#admin'><item nick='remy' role='none'/></query>";
    ann.sends(&format!("<iq type='set' id='k' to='{ROOM}'>{query}</iq>"))
        .await;
}

#[tokio::test]
async fn private_messages_during_outage_do_not_remove_occupants() {
    let (_server, mut ann, listener, attempt) = outage().await;
    for _ in 0..10 {
        ann.sends(&format!(
            "<message type='chat' to='{ROOM}/remy'><body>psst</body></message>"
        ))
        .await;
    }
    ann.skips();
    send_groupchat(&mut ann, "second").await;
    drop(attempt);
    expect_ids(
        &mut Peer::accept_stream(&listener, SM_FEATURE).await,
        &["first", "second"],
    )
    .await;
}

#[tokio::test]
async fn removal_notice_is_delivered_despite_full_queue() {
    let (_server, mut ann, listener, attempt) = outage().await;
    for id in ["a", "b", "c"] {
        send_groupchat(&mut ann, id).await;
    }
    kick_remy(&mut ann).await;
    drop(attempt);
    let notice = next_stanza(&mut Peer::accept_stream(&listener, SM_FEATURE).await).await;
    assert!(notice.to_xml().contains("code='307'"), "{}", notice.to_xml());
}

#[tokio::test]
async fn rejoining_occupant_receives_no_stale_stanzas() {
    let (server, mut ann, listener, attempt) = outage().await;
    kick_remy(&mut ann).await;
    let join_presence = format!(
        "<presence from='{REMY}' to='{ROOM}/remy'>\
         <x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x></presence>"
    );
    server.harness.inject(&join_presence).await;
    server.harness.router.settled().await;
    drop(attempt);
    let first = next_stanza(&mut Peer::accept_stream(&listener, SM_FEATURE).await).await;
    assert_eq!(first.from.unwrap().resource(), Some("ann"));
    assert_eq!(first.kind, Kind::Presence(PresenceType::Available));
}

#[tokio::test]
async fn queue_overflow_removes_occupant_and_notifies_after_outage() {
    let (_server, mut ann, listener, attempt) = outage().await;
    for id in ["a", "b", "c", "too many"] {
        send_groupchat(&mut ann, id).await;
    }
    ann.waits_for_stanza().await;
    assert!(ann.next_stanza().unwrap().to_xml().contains("code='333'"));
    drop(attempt);
    let notice = next_stanza(&mut Peer::accept_stream(&listener, SM_FEATURE).await)
        .await
        .to_xml();
    for part in ["type='unavailable'", REMY, "code='110'", "code='333'"] {
        assert!(notice.contains(part), "{notice}");
    }
}

#[tokio::test]
async fn iq_to_unreachable_occupant_bounces_without_removal() {
    let (_server, mut ann, listener) = room(&plain()).await;
    let ping = format!("<iq type='get' id='p' to='{ROOM}/remy'><ping xmlns='urn:xmpp:ping'/></iq>");
    ann.sends(&ping).await;
    fail_attempt(&listener).await;
    ann.waits_for_stanza().await;
    let error = StanzaError::from_stanza(&ann.next_stanza().unwrap()).unwrap();
    assert_eq!(error.condition, Condition::RemoteServerTimeout);
    send_groupchat(&mut ann, "later").await;
    expect_ids(&mut Peer::accept_stream(&listener, SM_FEATURE).await, &["later"]).await;
}

/// Returns the default settings, except that a test can act as the remote server.
fn defaults_without_tls() -> Settings {
    Settings {
        is_tls_required: false,
        needs_certificates: false,
        ..Settings::default()
    }
}

fn chat(id: &str) -> String {
    format!("<message type='chat' to='remy@far.example' id='{id}'><body>hi</body></message>")
}

#[tokio::test]
async fn user_messages_wait_out_short_outage() {
    let server = one_server(&defaults_without_tls()).await;
    let (listener, address) = listener().await;
    server.add_route("far.example", address);
    let mut ann = server.harness.online("ann@localhost/a").await;

    // The request fails at once, and must not take the messages that follow it along.
    ann.sends("<iq type='get' id='p' to='far.example'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await;
    fail_attempt(&listener).await;
    ann.waits_for_stanza().await;
    ann.skips();
    for id in ["one", "two"] {
        ann.sends(&chat(id)).await;
        ann.receives_nothing();
        fail_attempt(&listener).await;
    }
    expect_ids(&mut Peer::accept_stream(&listener, SM_FEATURE).await, &["one", "two"]).await;
    ann.receives_nothing();
}

#[tokio::test]
async fn message_in_flight_during_shutdown_is_delivered() {
    let server = one_server(&plain()).await;
    server.add_route("far.example", confirming_server().await);
    let mut ann = server.harness.online("ann@localhost/a").await;
    let mut peer = Peer::connect(server.address).await;
    peer.open("far.example", "localhost").await;
    let claim = "<db:result from='far.example' to='localhost'>key</db:result>";
    peer.send(claim).await;
    peer.element().await;
    let send_late_message = async move {
        assert_eq!(peer.stream_error().await, StreamCondition::SystemShutdown);
        let message = format!("<message from='{REMY}' to='ann@localhost/a' id='late'><body>hi</body></message>");
        peer.send(&format!("{message}</stream:stream>")).await;
        while !matches!(peer.next().await, Ok(Frame::Close) | Err(_)) {}
    };
    tokio::join!(server.server.stop(Duration::from_secs(20)), send_late_message);
    ann.waits_for_stanza().await;
    assert_eq!(ann.next_stanza().unwrap().id.as_deref(), Some("late"));
}
