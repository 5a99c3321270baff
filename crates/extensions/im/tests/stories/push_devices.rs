//! Rules for which stanzas wake which devices. See `push` for tests of the notifications themselves.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::Stanza;
use push::Devices;
use router::{Account, Alert, ClientInfo, ConflictPolicy, Context, Delivery, DisconnectedStream, Feature, Providers};
use storage::PushRegistration;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::join,
    test_router::{Client, Harness, jid},
    traces::trace_summaries,
};

use crate::{offline::ROMEO, push::enables};

const JULIET: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";
const DESK: &str = "juliet@localhost/desk";
const ROOM: &str = "ball@muc.example";
const BODY: &str = "<body>hi</body>";
const CARBONS: &str = "<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
const OCCUPANT: &str = "<x xmlns='http://jabber.org/protocol/muc#user'/>";
/// Slightly longer than the client's ack timeout.
const PAST_ACK_TIMEOUT: Duration = Duration::from_secs(11);

/// Records the push node of each woken device, once per stanza.
#[derive(Default)]
struct Woken(Mutex<Vec<String>>);

impl Feature for Woken {
    fn name(&self) -> &'static str {
        "woken"
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.push = Some(self);
    }
}

impl router::Push for Woken {
    fn wake_devices(&self, _: &Context, _: &Arc<Account>, devices: &[Arc<PushRegistration>], alert: &Alert) {
        for _ in 0..alert.count {
            self.0.lock().extend(devices.iter().map(|device| device.node.clone()));
        }
    }
}

struct Story {
    harness: Harness,
    romeo: Client,
    woken: Arc<Woken>,
}

impl Story {
    /// Sets up the story and returns Juliet's phone, which is available and has push enabled.
    async fn open() -> (Self, Client) {
        let woken = Arc::new(Woken::default());
        let harness = Harness::with_feature(woken.clone()).await;
        let _others = FakeRemoteServers::attach(&harness.router);
        let romeo = harness.online(ROMEO).await;
        let mut phone = harness.online(PHONE).await;
        enables(&mut phone, "phone", "").await;
        (Self { harness, romeo, woken }, phone)
    }

    fn woken(&self) -> Vec<String> {
        std::mem::take(&mut self.woken.0.lock())
    }

    fn disconnect(&self, client: &Client) {
        self.harness.router.on_disconnected(&client.session);
    }

    async fn chat(&mut self, to: &str) {
        let message = format!("<message type='chat' to='{to}'>{BODY}</message>");
        self.romeo.sends(&message).await;
    }

    /// Joins `client` to a remote room, which assigns Juliet the occupant ID `j`.
    async fn join_room(&self, client: &mut Client, nick: &str) {
        client.sends(&join(&format!("{ROOM}/{nick}"))).await;
        let to = &client.session.jid;
        let id = occupant_id("j");
        let x = "<x xmlns='http://jabber.org/protocol/muc#user'><status code='110'/></x>";
        let presence = format!("<presence from='{ROOM}/{nick}' to='{to}'>{x}{id}</presence>");
        self.harness.inject(&presence).await;
    }

    /// Sends the phone a groupchat message. `from` is `/nickname`, or empty for the room itself.
    async fn groupchat(&self, from: &str, inside: &str) {
        let message = format!("<message type='groupchat' from='{ROOM}{from}' to='{PHONE}'>{inside}</message>");
        self.harness.inject(&message).await;
    }
}

fn occupant_id(id: &str) -> String {
    format!("<occupant-id xmlns='urn:xmpp:occupant-id:0' id='{id}'/>")
}

/// Advances the clock and fires the timers of all tasks spawned so far.
pub(crate) async fn advance_time(time: Duration) {
    tokio::task::yield_now().await;
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
    // Timers fire in deadline order, so the expired ones run before this sleep returns.
    tokio::time::sleep(Duration::from_millis(2)).await;
}

#[tokio::test]
async fn offline_phone_is_woken_regardless_of_other_devices() {
    for (presence, is_connected) in [("", true), ("<show>xa</show>", true), ("", false)] {
        let (mut story, phone) = Story::open().await;
        phone.leaves().await;
        let mut desk = story.harness.client(DESK).await;
        desk.sends(&format!("<presence>{presence}</presence>")).await;
        if !is_connected {
            story.disconnect(&desk);
        }
        for to in [JULIET, DESK, PHONE] {
            story.chat(to).await;
            assert_eq!(story.woken(), ["phone"], "{presence} {is_connected} {to}");
        }
        desk.drop_connection().await;
        // The phone receives the offline messages and disconnects without acking them.
        let phone = story.harness.online(PHONE).await;
        advance_time(PAST_ACK_TIMEOUT).await;
        phone.drop_connection().await;
        assert_eq!(story.woken(), [""; 0]);
    }
}

#[tokio::test]
async fn phone_is_woken_once_unless_it_acks_message() {
    const NEGATIVE: &str = "<presence><priority>-1</priority></presence>";
    const HIGHER: &str = "<presence><priority>5</priority></presence>";
    const UNAVAILABLE: &str = "<presence type='unavailable'/>";
    for (phone_stanzas, desk_presence, to, is_delivered) in [
        (&[][..], "<presence/>", JULIET, true),
        (&[], "<presence/>", DESK, false),
        (&[CARBONS], "<presence/>", DESK, true),
        (&[], HIGHER, JULIET, false),
        (&[CARBONS], HIGHER, JULIET, true),
        (&[NEGATIVE], "<presence/>", JULIET, false),
        (&[NEGATIVE], UNAVAILABLE, JULIET, false),
        (&[NEGATIVE, CARBONS], UNAVAILABLE, JULIET, true),
        (&[UNAVAILABLE], "<presence/>", JULIET, false),
        (&[UNAVAILABLE], "<presence/>", PHONE, true),
    ] {
        let (mut story, mut phone) = Story::open().await;
        let mut desk = story.harness.client(DESK).await;
        desk.sends(desk_presence).await;
        for stanza in phone_stanzas {
            phone.sends(stanza).await;
        }
        story.chat(to).await;
        phone.skips();
        phone.acknowledges();
        advance_time(PAST_ACK_TIMEOUT).await;
        assert_eq!(
            story.woken().len(),
            usize::from(!is_delivered),
            "{phone_stanzas:?} {desk_presence} {to}"
        );
        story.disconnect(&phone);
        story.chat(to).await;
        assert_eq!(story.woken(), ["phone"], "{phone_stanzas:?} {desk_presence} {to}");
        phone.drop_connection().await;
        assert_eq!(story.woken(), [""; 0]);
    }
}

#[tokio::test]
async fn phone_that_never_acks_is_woken_once_after_timeout() {
    let (mut story, mut phone) = Story::open().await;
    story.join_room(&mut phone, "juliet").await;
    // The phone never drains its inbox, as if its socket buffer were full.
    story.chat(JULIET).await;
    story.groupchat("/romeo", BODY).await;
    assert_eq!(story.woken(), [""; 0]);
    advance_time(PAST_ACK_TIMEOUT).await;
    assert_eq!(story.woken(), ["phone"; 2]);
    story.chat(JULIET).await;
    assert_eq!(
        story.woken(),
        ["phone"],
        "a phone that is already overdue should be woken immediately"
    );
    story.disconnect(&phone);
    phone.session.set_connected();
    story.chat(JULIET).await;
    assert_eq!(story.woken(), [""; 0], "reconnecting should reset the ack timeout");
    phone.drop_connection().await;
    assert_eq!(story.woken(), ["phone"]);
    advance_time(PAST_ACK_TIMEOUT).await;
    assert_eq!(story.woken(), [""; 0]);
}

#[tokio::test]
async fn message_burst_wakes_phone_only_if_unacked() {
    for (acknowledges, expected) in [(true, 0), (false, 200)] {
        let (story, mut phone) = Story::open().await;
        story.join_room(&mut phone, "juliet").await;
        for _ in 0..200 {
            story.groupchat("/romeo", BODY).await;
        }
        if acknowledges {
            phone.skips();
            phone.acknowledges();
        }
        advance_time(PAST_ACK_TIMEOUT).await;
        assert_eq!(story.woken().len(), expected);
    }
}

#[tokio::test]
async fn devices_are_woken_independently() {
    let (mut story, phone) = Story::open().await;
    let mut desk = story.harness.online(DESK).await;
    desk.skips();
    enables(&mut desk, "desk", "").await;
    let mut tablet = story.harness.client("juliet@localhost/tablet").await;
    enables(&mut tablet, "tablet", "").await;
    tablet.leaves().await;
    story.disconnect(&phone);
    story.chat(JULIET).await;
    desk.skips();
    desk.acknowledges();
    advance_time(PAST_ACK_TIMEOUT).await;
    assert_eq!(story.woken(), ["phone", "tablet"]);
}

#[tokio::test]
async fn registration_follows_its_device_to_new_resource() {
    // Cases: the same client ID, a different client that enables the same push node, and one that does not.
    for (id, enables_again, has_moved) in [("phone", false, true), ("other", true, true), ("other", false, false)] {
        let (mut story, old) = Story::open().await;
        let client = ClientInfo {
            id: id.into(),
            ..old.session.client.clone()
        };
        let router = story.harness.router.clone();
        let account = &old.session.account;
        let bound = router.bind(account, jid("juliet@localhost/new"), client, ConflictPolicy::Reject);
        let mut new = story.harness.client_for_session(bound.await.unwrap());
        if enables_again {
            enables(&mut new, "phone", "").await;
        }
        assert_eq!(
            [old.session.has_push(), new.session.has_push()],
            [!has_moved, has_moved]
        );
        old.leaves().await;
        new.sends("<presence/>").await;
        story.disconnect(&new);
        story.chat(JULIET).await;
        assert_eq!(story.woken(), ["phone"], "{id} {enables_again}");
    }
}

/// The manual documents the same table.
#[tokio::test]
async fn same_payloads_wake_phone_in_chats_and_rooms() {
    const EME: &str = "<encryption xmlns='urn:xmpp:eme:0' namespace='urn:x'/>";
    const RETRACT: &str = "<retract xmlns='urn:xmpp:message-retract:1' id='1'/>";
    let omemo = |ns: &str, payload: &str| format!("<encrypted xmlns='{ns}'><header/>{payload}</encrypted>{EME}");
    let old = "eu.siacs.conversations.axolotl";
    let new = "urn:xmpp:omemo:2";
    let (story, mut phone) = Story::open().await;
    story.join_room(&mut phone, "juliet").await;
    story.disconnect(&phone);
    for (inside, wakes) in [
        (BODY, true),
        ("<body/>", false),
        ("<body xmlns='urn:x'>hi</body>", false),
        (&omemo(old, "<payload>x</payload>"), true),
        (&omemo(new, "<payload>x</payload>"), true),
        (&omemo(old, ""), false),
        (&omemo(new, ""), false),
        ("<openpgp xmlns='urn:xmpp:openpgp:0'>x</openpgp>", true),
        ("<x xmlns='jabber:x:encrypted'>x</x>", true),
        (EME, true),
        ("<x xmlns='jabber:x:oob'><url>https://a</url></x>", true),
        ("<file-sharing xmlns='urn:xmpp:sfs:0'/>", true),
        (
            "<body>hi!</body><replace xmlns='urn:xmpp:message-correct:0' id='1'/>",
            true,
        ),
        ("<reactions xmlns='urn:xmpp:reactions:0' id='1'/>", false),
        (RETRACT, false),
        (&format!("{RETRACT}{BODY}"), true),
        ("<received xmlns='urn:xmpp:receipts' id='1'/>", false),
        ("<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>", false),
        ("<composing xmlns='http://jabber.org/protocol/chatstates'/>", false),
        ("<x xmlns='jabber:x:conference' jid='room@muc.example'/>", true),
        ("<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>", true),
        ("<retract xmlns='urn:xmpp:jingle-message:0' id='1'/>", false),
        ("<finish xmlns='urn:xmpp:jingle-message:0' id='1'/>", false),
        ("<subject>news</subject>", false),
        ("<subject>news</subject><body>hi</body>", true),
        ("<event xmlns='http://jabber.org/protocol/pubsub#event'/>", false),
        ("<result xmlns='urn:xmpp:mam:2' id='1'/><body>hi</body>", false),
    ] {
        for kind in ["chat", "normal", "groupchat", "headline", "error"] {
            let message = format!("<message type='{kind}' from='{ROOM}/romeo' to='{PHONE}'>{inside}</message>");
            story.harness.inject(&message).await;
            phone.skips();
            let wakes = wakes && !matches!(kind, "headline" | "error");
            assert_eq!(story.woken().len(), usize::from(wakes), "{message}");
        }
    }
}

#[tokio::test]
async fn invitations_calls_and_requests_wake_phone() {
    let message = |inside: &str| format!("<message from='{ROOM}' to='{PHONE}'>{inside}</message>");
    let from_room = |name: &str| message(&OCCUPANT.replace("/>", &format!("><{name} from='{ROMEO}'/></x>")));
    let form = |name: &str| {
        let field = format!("<field var='FORM_TYPE'><value>http://jabber.org/protocol/{name}</value></field>");
        message(&format!("<x xmlns='jabber:x:data' type='form'>{field}</x>"))
    };
    let iq = |payload: &str| format!("<iq type='set' id='1' from='{ROMEO}' to='{PHONE}'>{payload}</iq>");
    let presence = |kind: &str| format!("<presence type='{kind}' from='{ROMEO}' to='{JULIET}'/>");
    let (story, mut phone) = Story::open().await;
    story.join_room(&mut phone, "juliet").await;
    story.disconnect(&phone);
    for (stanza, wakes) in [
        (from_room("invite"), true),
        (from_room("decline"), false),
        (form("muc#request"), true),
        (form("other"), false),
        (
            iq("<jingle xmlns='urn:xmpp:jingle:1' action='session-initiate'/>"),
            true,
        ),
        (
            iq("<jingle xmlns='urn:xmpp:jingle:1' action='session-terminate'/>"),
            false,
        ),
        (iq("<si xmlns='http://jabber.org/protocol/si'/>"), true),
        (iq("<other xmlns='urn:x'/>"), false),
        (presence("subscribe"), true),
        // The request is already pending.
        (presence("subscribe"), false),
        (presence("unsubscribe"), false),
        (presence("unavailable"), false),
    ] {
        story.harness.inject(&stanza).await;
        assert_eq!(story.woken().len(), usize::from(wakes), "{stanza}");
    }
    phone.drop_connection().await;
    story.harness.inject(&presence("subscribe")).await;
    assert_eq!(story.woken(), ["phone"]);
    story.harness.online(PHONE).await.drop_connection().await;
    assert_eq!(
        story.woken(),
        [""; 0],
        "redelivering the request at login should not wake the phone"
    );
}

#[tokio::test]
async fn own_messages_history_and_moderation_do_not_wake_phone() {
    let delay = |from: &str| format!("{BODY}<delay xmlns='urn:xmpp:delay' {from} stamp='2020-01-01T00:00:00Z'/>");
    let (story, mut phone) = Story::open().await;
    phone.sends(CARBONS).await;
    story.join_room(&mut phone, "juliet").await;
    story.disconnect(&phone);
    let mut desk = story.harness.online(DESK).await;
    for to in [ROMEO, JULIET, PHONE] {
        desk.sends(&format!("<message type='chat' to='{to}'>{BODY}</message>"))
            .await;
    }
    assert_eq!(story.woken(), [""; 0]);
    for (from, inside, wakes, wakes_if_missed) in [
        ("/juliet", BODY.to_owned(), false, false),
        ("/at her desk", occupant_id("j") + BODY, false, false),
        ("/romeo", occupant_id("r") + BODY, true, false),
        ("/romeo", delay(&format!("from='{ROOM}'")), false, true),
        ("/juliet", delay(&format!("from='{ROOM}'")), false, false),
        // Delayed by the sender's client, so this is not room history.
        ("/romeo", delay(""), true, false),
        (
            "",
            format!("<retract xmlns='urn:xmpp:message-retract:1' id='1'/>{BODY}"),
            false,
            false,
        ),
    ] {
        story.groupchat(from, &inside).await;
        assert_eq!(story.woken().len(), usize::from(wakes), "{from} {inside}");
        let missed = format!("<message type='groupchat' from='{ROOM}{from}'>{inside}</message>");
        let missed = Stanza::parse(missed.as_bytes()).unwrap();
        Devices::from_router(&story.harness.router).waker.wake_for_history(
            &story.harness.router,
            &phone.session,
            &missed,
        );
        assert_eq!(story.woken().len(), usize::from(wakes_if_missed), "{from} {inside}");
    }
}

#[tokio::test]
async fn private_room_message_wakes_each_device_once() {
    let (story, mut phone) = Story::open().await;
    let mut tablet = story.harness.client("juliet@localhost/tablet").await;
    enables(&mut tablet, "tablet", "").await;
    tablet.leaves().await;
    let mut desk = story.harness.online(DESK).await;
    story.join_room(&mut desk, "juliet").await;
    story.join_room(&mut phone, "juliet").await;
    story.disconnect(&phone);
    for to in [DESK, PHONE] {
        let message = format!("<message type='chat' id='1' from='{ROOM}/romeo' to='{to}'>{BODY}{OCCUPANT}</message>");
        story.harness.inject(&message).await;
    }
    assert_eq!(story.woken(), ["tablet", "phone"]);
}

#[tokio::test]
async fn blocked_sender_does_not_wake_phone() {
    let (mut story, phone) = Story::open().await;
    story.chat(JULIET).await;
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block>";
    let mut desk = story.harness.client(DESK).await;
    desk.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    phone.drop_connection().await;
    story.chat(JULIET).await;
    assert_eq!(story.woken(), [""; 0]);
}

#[tokio::test]
async fn password_change_disables_push_for_other_devices() {
    let (mut story, phone) = Story::open().await;
    phone.leaves().await;
    let mut desk = story.harness.client(DESK).await;
    enables(&mut desk, "desk", "").await;
    let query =
        "<query xmlns='jabber:iq:register'><username>juliet</username><password>deny thy father</password></query>";
    desk.sends(&format!("<iq type='set' id='r'>{query}</iq>")).await;
    desk.leaves().await;
    story.chat(JULIET).await;
    assert_eq!(story.woken(), ["desk"]);
}

#[tokio::test]
async fn trace_shows_message_left_for_hibernating_phone() {
    let (story, mut phone) = Story::open().await;
    let router = &story.harness.router;
    story.join_room(&mut phone, "juliet").await;
    story.disconnect(&phone);
    let delay = format!("<delay xmlns='urn:xmpp:delay' from='{ROOM}' stamp='2026-01-01T00:00:00Z'/>");
    story.groupchat("/romeo", &format!("{BODY}{delay}")).await;
    let message = std::iter::from_fn(|| phone.next_stanza()).last().unwrap();
    let stream = DisconnectedStream {
        handled: Some(0),
        acked: 0,
        unacked: Vec::new(),
        resume_timeout: Duration::ZERO,
    };
    let sleeper = router.hibernation().hibernate(router, &phone.session, stream).await;
    sleeper.run([Delivery::new(message)].into()).await;
    assert_eq!(
        trace_summaries(router, ROOM, JULIET).await,
        ["from-server waiting(phone) left-for-login(phone)"]
    );
}
