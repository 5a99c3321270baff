//! XEP-0198: Stream Management. Acked stanzas are never lost, unacked ones are resent, and none arrives twice.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use jiff::Timestamp;
use protocol::{Element, Jid, ns, xep::delay::Delay};
use storage::{Clock, SystemClock};
use testkit::{
    client::Connect,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{ResumeState, SmClient, bodies, body, chat, condition, make_contacts},
};

#[tokio::test]
async fn both_sides_acknowledge_received_stanzas() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    assert_eq!(romeo.request_ack().await, 0);
    romeo.send_numbered(&juliet.jid, 1..=3).await;
    romeo.settle().await;
    assert_eq!(juliet.bodies(3).await, [1, 2, 3]);
    juliet.acknowledge().await;
    assert_eq!(juliet.request_ack().await, 0, "acks do not count as stanzas");
    juliet.send_numbered(&romeo.jid, [4]).await;
    juliet.settle().await;
    assert_eq!(romeo.bodies(1).await, [4]);
}

#[tokio::test]
async fn server_requests_acks() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    juliet.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
    let enabled = juliet.receive(|it| it.is("enabled", ns::STREAM_MANAGEMENT)).await;
    assert_eq!(enabled.get("id"), None, "resumption was not requested");
    let many: String = (0..40).map(|body| chat(&juliet.jid, body)).collect();
    romeo.send(many).await;
    juliet.receive(|it| it.is("r", ns::STREAM_MANAGEMENT)).await;
    // For a single message, the request comes after a delay.
    juliet
        .send("<a xmlns='urn:xmpp:sm:3' h='0'/><r xmlns='urn:xmpp:sm:3'/>")
        .await;
    juliet.receive(|it| it.is("a", ns::STREAM_MANAGEMENT)).await;
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(10)).await;
    tokio::time::resume();
    juliet.receive(|it| it.is("r", ns::STREAM_MANAGEMENT)).await;
}

#[tokio::test]
async fn resumption_delivers_missed_messages_once() {
    let server = Server::start().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    make_contacts(&server, &mut romeo, &mut juliet).await;
    let mut romeo = SmClient::enable(romeo).await;
    let mut juliet = SmClient::enable(juliet).await;

    romeo.send_numbered(&juliet.jid, 1..=3).await;
    assert_eq!(juliet.bodies(3).await, [1, 2, 3]);
    juliet.acknowledge_count(2).await;
    juliet.send_numbered(&romeo.jid, [100]).await;
    juliet.settle().await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 4..=6).await;
    romeo.send_numbered(&lost.jid.to_bare(), [7]).await;
    romeo.settle().await;

    let mut juliet = lost.resume(&server).await;
    assert_eq!(bodies(&juliet.receive_all().await), [4, 5, 6, 7]);
    juliet.acknowledge().await;
    let mut juliet = juliet.drop_connection().resume(&server).await;
    assert_eq!(juliet.receive_all().await, [], "no message is sent twice");
    romeo.send_numbered(&juliet.jid, [8]).await;
    romeo.settle().await;
    assert_eq!(bodies(&juliet.receive_all().await), [8]);

    let seen = romeo.receive_all().await;
    assert_eq!(bodies(&seen), [100]);
    assert!(
        seen.iter().all(|it| it.name != "presence"),
        "contacts do not see that the connection was lost"
    );
}

#[tokio::test]
async fn resumption_drops_messages_from_newly_blocked_sender() {
    let server = Server::start().await;
    let lost = SmClient::user(&server, "juliet").await.drop_connection();
    for (from, body) in [("seller@spam.example", 1), ("nurse@verona.example", 2)] {
        let message = protocol::Stanza::parse(chat(&lost.jid, body).as_bytes()).unwrap();
        server.router.route(message.from(from.parse().unwrap())).await;
    }
    server
        .router
        .blocklist()
        .set_configured_domains(vec!["spam.example".to_owned()]);
    assert_eq!(bodies(&lost.resume(&server).await.receive_all().await), [2]);
}

#[tokio::test]
async fn resumption_updates_session_socket_address() {
    let server = Server::start().await;
    let juliet = SmClient::user(&server, "juliet").await;
    let session = server
        .router
        .directory()
        .find(&juliet.jid)
        .expect("session should exist");
    let first = session.address();
    assert_eq!(first, session.client.address);
    let _juliet = juliet.drop_connection().resume(&server).await;
    assert_ne!(session.address(), first, "the new connection uses a different port");
}

#[tokio::test]
async fn responses_generated_by_stream_are_counted() {
    let server = Server::start().await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    // Legacy clients establish a session (RFC 3921 §3) after enabling stream management.
    for to in [String::new(), format!("to='{HOST}'")] {
        let request = format!("<iq type='set' id='s' {to}><session xmlns='{}'/></iq>", ns::SESSION);
        juliet.send(&request).await;
        assert_eq!(juliet.stanza().await.get("type"), Some("result"), "{to}");
    }
    // If the server had not counted its responses, this ack would be too high and close the stream.
    juliet.acknowledge().await;
    assert_eq!(juliet.receive_all().await, []);
}

#[tokio::test]
async fn unreceived_stanzas_are_resent() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let before = juliet.received();
    romeo.send_numbered(&juliet.jid, 1..=5).await;
    assert_eq!(juliet.bodies(5).await, [1, 2, 3, 4, 5]);
    let mut lost = juliet.drop_connection();
    lost.received = before + 2;
    let mut juliet = lost.resume(&server).await;
    assert_eq!(bodies(&juliet.receive_all().await), [3, 4, 5]);
}

#[tokio::test]
async fn resent_message_keeps_its_stanza_id() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let before = juliet.received();
    romeo.send_numbered(&juliet.jid, [1]).await;
    let message = juliet.stanza().await;
    let id = message.find("stanza-id", ns::STANZA_IDS).expect("XEP-0359");
    assert_eq!(id.get("by"), Some(juliet.jid.bare_str()));
    let mut lost = juliet.drop_connection();
    lost.received = before;
    let mut juliet = lost.resume(&server).await;
    let again = juliet.receive_all().await;
    assert_eq!(bodies(&again), [1]);
    assert_eq!(again[0].find("stanza-id", ns::STANZA_IDS), Some(id));
}

/// Returns the message's delay stamp, if any.
fn sent_at(message: &Element) -> Option<Timestamp> {
    let delay = message.find("delay", ns::DELAY).and_then(Delay::parse)?;
    Some(delay.stamp)
}

#[tokio::test]
async fn messages_queued_while_disconnected_have_delay_stamps() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    for resumes in [true, false] {
        let mut juliet = SmClient::user(&server, "juliet").await;
        romeo.send_numbered(&juliet.jid, [1]).await;
        let message = juliet.stanza().await;
        assert_eq!(
            (body(&message), sent_at(&message)),
            (Some(1), None),
            "live messages have no delay stamp"
        );
        juliet.acknowledge().await;
        juliet.request_ack().await;

        let lost = juliet.drop_connection();
        let earliest = SystemClock.now();
        romeo.send_numbered(&lost.jid, [2]).await;
        let not_stored = "<body>3</body><no-store xmlns='urn:xmpp:hints'/>";
        romeo
            .send(&format!(
                "<message to='{}' type='chat'>{not_stored}</message>",
                lost.jid
            ))
            .await;
        romeo.settle().await;
        let latest = SystemClock.now();
        let session = server.router.directory().find(&lost.jid);
        let session = session.expect("stream should be resumable");
        testkit::wait::until(|| !session.stats.is_connected()).await;

        let (mut received, expected) = if resumes {
            (lost.resume(&server).await.receive_all().await, vec![2, 3])
        } else {
            let mut again = server.client(&lost.jid.to_bare(), "garden").await;
            again.send_initial_presence().await;
            (again.receive_all().await, vec![2])
        };
        received.retain(|stanza| stanza.name == "message");
        assert_eq!(bodies(&received), expected, "resumes: {resumes}");
        for message in &received {
            let sent_at = sent_at(message).expect("message should have a delay stamp");
            assert!((earliest..=latest).contains(&sent_at), "{}", message.to_xml());
        }
    }
}

/// The backlog exceeds the inbox capacity, and more messages arrive during the new login.
#[tokio::test]
async fn rebinding_same_resource_delivers_all_messages_in_order() {
    const WAITING: u32 = 900;
    const ALL: u32 = 1000;
    let mut setup = Setup::default();
    setup.router.inbox_stanzas = 300;
    setup.features.offline.max_messages = 10_000;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let lost = SmClient::user(&server, "juliet").await.drop_connection();
    let account = lost.jid.to_bare();
    let resource = lost.jid.resource().expect("should be a full JID");
    let earliest = SystemClock.now();
    romeo.send_numbered(&account, 0..WAITING).await;
    romeo.settle().await;
    let latest = SystemClock.now();

    let mut again = server.client(&account, resource).await;
    let mut received = Vec::new();
    let reading = async {
        again.send_initial_presence().await;
        while received.len() < ALL as usize {
            received.push(again.message().await);
        }
    };
    let sending = async {
        romeo.send_numbered(&account, WAITING..ALL).await;
        romeo.settle().await;
    };
    tokio::join!(reading, sending);
    assert!(bodies(&received).into_iter().eq(0..ALL), "{:?}", bodies(&received));
    for message in &received[..WAITING as usize] {
        let sent_at = sent_at(message).expect("message should have a delay stamp");
        assert!((earliest..=latest).contains(&sent_at), "{}", message.to_xml());
    }
}

#[tokio::test]
async fn stream_can_be_resumed_while_old_connection_is_open() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let lost = ResumeState {
        id: juliet.id().expect("stream should be resumable").to_owned(),
        received: juliet.received(),
        sent: 0,
        jid: juliet.jid.clone(),
    };
    let mut resumed = lost.resume(&server).await;
    let error = juliet
        .wait_for_close()
        .await
        .expect("old connection should get a stream error");
    assert_eq!(condition(&error), "conflict");
    romeo.send_numbered(&resumed.jid, [1]).await;
    assert_eq!(resumed.bodies(1).await, [1]);
}

#[tokio::test]
async fn concurrent_resumptions_have_one_winner() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let juliet = SmClient::user(&server, "juliet").await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 1..=3).await;
    romeo.settle().await;
    let account = lost.jid.to_bare();
    let log_in = || Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let (one, other) = tokio::join!(log_in(), log_in());
    let mut one = one.expect("logged in").wire;
    let mut other = other.expect("logged in").wire;
    let (first, second) = tokio::join!(lost.request_resume_on(&mut one), lost.request_resume_on(&mut other));
    let mut survivors = Vec::new();
    for (reply, wire) in [(first, one), (second, other)] {
        if reply.is("resumed", ns::STREAM_MANAGEMENT) {
            survivors.push(lost.clone().into_client(wire));
        } else {
            assert_eq!(condition(&reply), "item-not-found");
        }
    }
    // If both resumptions succeeded, the later one displaced the earlier one.
    let mut survivor = match survivors.len() {
        1 => survivors.remove(0),
        2 => surviving_client(survivors).await,
        _ => panic!("at least one resumption must succeed"),
    };
    assert_eq!(bodies(&survivor.receive_all().await), [1, 2, 3]);
    survivor.acknowledge().await;
    romeo.send_numbered(&survivor.jid, [4]).await;
    assert_eq!(survivor.bodies(1).await, [4]);
}

async fn surviving_client(mut both: Vec<SmClient>) -> SmClient {
    let (left, right) = both.split_at_mut(1);
    let dead = tokio::select! {
        error = left[0].wait_for_close() => { assert_eq!(error.as_ref().map(condition), Some("conflict")); 0 }
        error = right[0].wait_for_close() => { assert_eq!(error.as_ref().map(condition), Some("conflict")); 1 }
    };
    both.remove(1 - dead)
}

#[tokio::test]
async fn resumption_requires_matching_id_and_account() {
    let server = Server::start().await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    let mallory = server.account("mallory").await;
    let valid = ResumeState {
        id: juliet.id().expect("stream should be resumable").to_owned(),
        received: 0,
        sent: 0,
        jid: juliet.jid.clone(),
    };
    let guessed = ResumeState {
        id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned(),
        ..valid.clone()
    };
    let empty = ResumeState {
        id: String::new(),
        ..valid.clone()
    };
    let own: Jid = juliet.jid.clone();
    for (account, attempt) in [
        (&mallory, &valid),
        (&own, &guessed),
        (&own, &empty),
        (&mallory, &guessed),
    ] {
        let (reply, mut wire) = attempt.request_resume(&server, account).await;
        assert!(reply.is("failed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
        assert_eq!(condition(&reply), "item-not-found");
        // After a failed resumption, the client may bind a resource instead (XEP-0198 §5).
        wire.send(format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND))
            .await;
        assert_eq!(wire.element().await.get("type"), Some("result"));
    }
    assert_eq!(juliet.receive_all().await, [], "the original stream is unaffected");
}

#[tokio::test]
async fn acking_more_than_was_sent_is_stream_error() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    romeo.send_numbered(&juliet.jid, [1, 2]).await;
    romeo.settle().await;
    juliet.bodies(2).await;
    juliet.acknowledge_count(juliet.received() + 7).await;
    let error = juliet.wait_for_close().await.expect("a stream error");
    assert_eq!(condition(&error), "undefined-condition");
    let details = error
        .find("handled-count-too-high", ns::STREAM_MANAGEMENT)
        .expect("the error has details");
    assert_eq!(details.get("h"), Some((juliet.received() + 7).to_string().as_str()));
    assert_eq!(details.get("send-count"), Some(juliet.received().to_string().as_str()));
    let account = juliet.jid.to_bare();
    let (reply, _wire) = juliet.drop_connection().request_resume(&server, &account).await;
    assert_eq!(condition(&reply), "item-not-found", "the stream has ended");
    let mut again = server.client(&account, "balcony").await;
    again.send_initial_presence().await;
    for number in [1, 2] {
        assert_eq!(body(&again.message().await), Some(number), "nothing is lost");
    }
}

#[tokio::test]
async fn resuming_with_excessive_count_fails_without_message_loss() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let juliet = SmClient::user(&server, "juliet").await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, [1, 2]).await;
    romeo.settle().await;
    let too_high = ResumeState {
        received: lost.received + 7,
        ..lost.clone()
    };
    let (error, _wire) = too_high.request_resume(&server, &lost.jid).await;
    assert_eq!(condition(&error), "undefined-condition");
    assert!(error.find("handled-count-too-high", ns::STREAM_MANAGEMENT).is_some());
    let mut again = server.client(&lost.jid.to_bare(), "balcony").await;
    again.send_initial_presence().await;
    for number in [1, 2] {
        assert_eq!(body(&again.message().await), Some(number), "nothing is lost");
    }
}

#[tokio::test]
async fn closed_stream_cannot_be_resumed_and_loses_no_messages() {
    let server = Server::start().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    romeo.send_numbered(&juliet.jid, [1]).await;
    romeo.settle().await;
    juliet.bodies(1).await;
    juliet.wire.send("</stream:stream>").await;
    assert_eq!(juliet.wait_for_close().await, None);
    let account = juliet.jid.to_bare();
    let (reply, _wire) = juliet.drop_connection().request_resume(&server, &account).await;
    assert_eq!(condition(&reply), "item-not-found");
    let mut again = server.client(&account, "balcony").await;
    again.send_initial_presence().await;
    let message = again.message().await;
    assert_eq!(body(&message), Some(1), "the unacked message is redelivered");
    assert_eq!(
        message.find("delay", ns::DELAY).and_then(|delay| delay.get("from")),
        Some(HOST)
    );
}

/// Starts a server with the minimum resumption timeout.
async fn server_with_short_resumption() -> Server {
    let mut setup = Setup::default();
    setup.c2s.resume_secs = 1;
    Server::start_with(setup).await
}

#[tokio::test]
async fn expired_stream_messages_go_to_another_client() {
    let server = server_with_short_resumption().await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let juliet = SmClient::user(&server, "juliet").await;
    let mut other = server.client(&juliet.jid.to_bare(), "balcony").await;
    other.send_initial_presence().await;
    let lost = juliet.drop_connection();
    let earliest = SystemClock.now();
    romeo.send_numbered(&lost.jid, 1..=20).await;
    romeo.settle().await;
    let latest = SystemClock.now();
    for number in 1..=20 {
        let message = other.message().await;
        assert_eq!(body(&message), Some(number));
        let sent_at = sent_at(&message).expect("message should have a delay stamp");
        assert!((earliest..=latest).contains(&sent_at), "{}", message.to_xml());
    }
    let (reply, _wire) = lost.request_resume(&server, &lost.jid).await;
    assert_eq!(condition(&reply), "item-not-found", "the stream has expired");
    assert_eq!(bodies(&other.receive_all().await), [0; 0], "no message is sent twice");
}

#[tokio::test]
async fn expired_stream_messages_go_to_offline_queue() {
    let server = server_with_short_resumption().await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    make_contacts(&server, &mut romeo, &mut juliet).await;
    let mut juliet = SmClient::enable(juliet).await;
    let before = juliet.received();
    romeo.send(chat(&juliet.jid, 1)).await;
    romeo.send(chat(&juliet.jid, 2)).await;
    juliet.bodies(2).await;
    juliet.acknowledge_count(before + 1).await;
    juliet.request_ack().await;
    let full = juliet.jid.clone();
    let lost = juliet.drop_connection();
    romeo.send(chat(&lost.jid, 3)).await;
    romeo
        .receive(|it| it.get("type") == Some("unavailable") && it.get("from") == Some(full.as_str()))
        .await;
    romeo.send(chat(&lost.jid, 4)).await;
    romeo.receive_all().await;
    let mut again = server.client(&full.to_bare(), "balcony").await;
    again.send_initial_presence().await;
    let mut got = Vec::new();
    while got.len() < 3 {
        got.extend(body(&again.message().await));
    }
    assert_eq!(got, [2, 3, 4]);
    assert_eq!(bodies(&again.receive_all().await), [0; 0], "no message is sent twice");
}

#[tokio::test]
async fn client_that_never_acks_is_disconnected_without_message_loss() {
    const SENT: u32 = 900;
    let mut setup = Setup::default();
    setup.c2s.max_unacked_stanzas = 10;
    setup.router.inbox_stanzas = 300;
    setup.c2s.slow_client_timeout_secs = 1;
    setup.features.offline.max_messages = 10_000;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let mut juliet = SmClient::user(&server, "juliet").await;
    // Keep reading Juliet's stream until it closes, while Romeo sends.
    let account = juliet.jid.to_bare();
    let to = account.clone();
    let sending = async {
        romeo.send_numbered(&to, 0..SENT).await;
        romeo.settle().await;
    };
    let (error, ()) = tokio::join!(juliet.wait_for_close(), sending);
    assert_eq!(error.as_ref().map(condition), Some("resource-constraint"));
    assert!(
        juliet.received() <= 10 + 300,
        "the client received {} stanzas",
        juliet.received()
    );
    let mut again = server.client(&account, "balcony").await;
    again.send_initial_presence().await;
    let mut got = Vec::new();
    while got.len() < SENT as usize {
        got.extend(body(&again.message().await));
    }
    assert!(got.into_iter().eq(0..SENT), "each message arrives once and in order");
    assert_eq!(bodies(&again.receive_all().await), [0; 0], "no message is sent twice");
}

#[tokio::test]
async fn stream_management_is_enabled_once_and_only_after_binding() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let mut unbound = login.await.expect("login should succeed");
    assert!(unbound.features.find("sm", ns::STREAM_MANAGEMENT).is_some());
    unbound.wire.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
    assert_eq!(condition(&unbound.wire.element().await), "unexpected-request");
    let mut client = unbound.bind("sofa").await.expect("bind should succeed");
    for expected in ["enabled", "failed"] {
        client.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await;
        let reply = client.receive(|it| it.ns == ns::STREAM_MANAGEMENT).await;
        assert_eq!(reply.name, expected);
    }
}

#[tokio::test]
async fn guest_is_not_offered_resumption() {
    let mut setup = Setup::default();
    setup.auth.anonymous_hosts = vec![HOST.to_owned()];
    let server = Server::start_with(setup).await;
    let (mut guest, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    guest
        .send(format!("<auth xmlns='{}' mechanism='ANONYMOUS'/>", ns::SASL))
        .await;
    assert!(guest.element().await.is("success", ns::SASL));
    guest.open(HOST).await;
    guest
        .send(format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND))
        .await;
    assert_eq!(guest.element().await.get("type"), Some("result"));
    guest.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await;
    assert_eq!(guest.element().await, Element::new("enabled", ns::STREAM_MANAGEMENT));
}

testkit::across_nodes![
    resumption_delivers_missed_messages_once,
    closed_stream_cannot_be_resumed_and_loses_no_messages,
    resent_message_keeps_its_stanza_id,
    stream_can_be_resumed_while_old_connection_is_open,
    acking_more_than_was_sent_is_stream_error,
    both_sides_acknowledge_received_stanzas,
    resuming_with_excessive_count_fails_without_message_loss,
    unreceived_stanzas_are_resent,
    expired_stream_messages_go_to_offline_queue,
    expired_stream_messages_go_to_another_client
];
