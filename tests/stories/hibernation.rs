//! Hibernation of push-enabled sessions that have lost their connection. The tests simulate the remote rooms and the
//! push service.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{Element, Jid, Stanza, ns};
use push::Devices;
use router::{ConflictPolicy, Router, Session};
use testkit::{
    client::{Client, Connect},
    fake_remote_servers::{FakeRemoteServers, enable_push},
    server::{PASSWORD, Server, Setup},
    sm_client::{ResumeState, SmClient, bodies, chat},
    test_rooms::join,
    traces::trace_summaries,
    wire::DEADLINE,
};
use tokio::time::{Instant, advance, pause, resume, sleep};

const ROOM: &str = "team@muc.example";
const OCCUPANT: &str = "team@muc.example/ben";
const HOUR: Duration = Duration::from_secs(60 * 60);
const TYPING: &str = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";

/// Ben's phone, his server and the simulated remote servers.
struct World {
    server: Server,
    remotes: FakeRemoteServers,
    phone: Jid,
    /// Stanzas sent to the room that the test has not consumed yet.
    unread: VecDeque<Stanza>,
    /// Number of messages reported to the push service since the last `expect_pushes`.
    pushed: u32,
    /// Disco features that the room advertises.
    features: &'static [&'static str],
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < DEADLINE, "timed out waiting for condition");
        sleep(Duration::from_millis(1)).await;
    }
}

impl World {
    /// Starts a server and connects the phone, with push enabled and the room joined.
    async fn open(setup: Setup) -> (Self, SmClient) {
        let server = Server::start_with(setup).await;
        let phone = server.account("ben").await.with_resource("phone").unwrap();
        let mut world = Self {
            remotes: FakeRemoteServers::attach(&server.router),
            server,
            phone,
            unread: VecDeque::new(),
            pushed: 0,
            features: &[ns::MAM],
        };
        let mut phone = world.log_in("phone").await;
        phone.send(enable_push("phone")).await;
        phone.send_initial_presence().await;
        phone.send(join(OCCUPANT)).await;
        world.expect("presence").await;
        world.self_presence("", "").await;
        (world, SmClient::enable(phone).await)
    }

    async fn hibernating() -> (Self, ResumeState) {
        let (world, phone) = Self::open(Setup::default()).await;
        let lost = world.cut(phone).await;
        (world, lost)
    }

    async fn cut(&self, phone: SmClient) -> ResumeState {
        let lost = phone.drop_connection();
        until(async || self.session().is_some_and(|session| session.is_hibernating())).await;
        lost
    }

    fn session(&self) -> Option<Arc<Session>> {
        self.server.router.directory().find(&self.phone)
    }

    async fn log_in(&self, resource: &str) -> Client {
        self.server.client(&self.phone.to_bare(), resource).await
    }

    /// Attempts a resumption that must fail, then binds `resource`.
    async fn log_in_after_failed_resume(&mut self, lost: &ResumeState, resource: &str) -> Client {
        let login = Connect::DirectTls(self.server.direct_tls);
        let mut unbound = login.log_in(&self.phone.to_bare(), PASSWORD).await.unwrap();
        let failed = lost.request_resume_on(&mut unbound.wire).await;
        assert_eq!(
            (&*failed.name, failed.get("h")),
            ("failed", Some(&*lost.sent.to_string()))
        );
        let mut phone = unbound.bind(resource).await.unwrap();
        self.phone = phone.jid.clone();
        phone.send_initial_presence().await;
        phone
    }

    /// Restarts the server on the same database and lets it adopt the hibernating sessions.
    async fn restart(&mut self) {
        self.server = self.server.restart().await;
        self.process_outgoing().await;
        self.remotes = FakeRemoteServers::attach(&self.server.router);
        tokio::spawn(adopt_sessions(self.server.router.clone()));
    }

    /// Restarts the server and replies to the adopted session's self-ping, confirming that it is still in the room.
    async fn restart_and_confirm_occupancy(&mut self) {
        self.restart().await;
        let ping = self.expect("urn:xmpp:ping").await;
        self.server.router.route(ping.result(None)).await;
    }

    /// Expects the hibernating session to leave the room, then joins with the new one.
    async fn rejoin(&mut self, phone: &mut Client, lost: &ResumeState) {
        assert_eq!(self.expect("type='unavailable'").await.from.as_ref(), Some(&lost.jid));
        phone.send(join(OCCUPANT)).await;
        self.expect(ns::MUC).await;
        self.self_presence("", "").await;
    }

    async fn route(&self, xml: &str) {
        let stanza = Stanza::parse(xml.as_bytes()).unwrap();
        self.server.router.route(stanza.to(self.phone.clone())).await;
    }

    async fn self_presence(&self, attribute: &str, code: &str) {
        let x = format!(
            "<x xmlns='{}'><status code='110'/><status code='{code}'/></x>",
            ns::MUC_USER
        );
        self.route(&format!("<presence from='{OCCUPANT}' {attribute}>{x}</presence>"))
            .await;
    }

    async fn room_sends(&self, payload: &str) {
        self.route(&format!(
            "<message from='{ROOM}/ann' type='groupchat'>{payload}</message>"
        ))
        .await;
    }

    /// Delivers a numbered room message from Ann, with `extra` appended by the room.
    async fn ann_sends(&self, number: u32, extra: &str) {
        let attributes = format!("from='{ROOM}/ann' type='groupchat' id='m{number}'");
        self.route(&format!("<message {attributes}><body>{number}</body>{extra}</message>"))
            .await;
    }

    /// Like [`Self::ann_sends`], with a room-assigned stanza ID.
    async fn ann_sends_with_id(&self, number: u32) {
        let id = format!("<stanza-id xmlns='{}' by='{ROOM}' id='{number}'/>", ns::STANZA_IDS);
        self.ann_sends(number, &id).await;
    }

    /// Replies to push notifications and disco requests, and queues all other outgoing stanzas in `unread`.
    async fn process_outgoing(&mut self) {
        for stanza in self.remotes.take() {
            if let Some(notification) = stanza.find("pubsub", ns::PUBSUB) {
                let xml = notification.to_element().to_xml();
                let count = xml
                    .split("message-count")
                    .nth(1)
                    .and_then(|rest| rest.split(['<', '>']).nth(3));
                self.pushed += count.unwrap().parse::<u32>().unwrap();
                self.server.router.route(stanza.result(None)).await;
            } else if stanza.has("query", ns::DISCO_INFO) {
                let feature = |var: &&str| Element::new("feature", ns::DISCO_INFO).attr("var", var);
                let query = Element::new("query", ns::DISCO_INFO).children_from(self.features.iter().map(feature));
                self.server.router.route(stanza.result(Some(&query))).await;
            } else {
                self.unread.push_back(stanza);
            }
        }
    }

    /// Waits for the next stanza sent to the room and asserts that it contains `text`.
    async fn expect(&mut self, text: &str) -> Stanza {
        until(async || {
            self.process_outgoing().await;
            !self.unread.is_empty()
        })
        .await;
        let stanza = self.unread.pop_front().unwrap();
        assert!(stanza.to_xml().contains(text), "{text}: {}", stanza.to_xml());
        stanza
    }

    /// Waits for push notifications covering exactly `count` messages.
    async fn expect_pushes(&mut self, count: u32) {
        until(async || {
            self.process_outgoing().await;
            self.pushed >= count
        })
        .await;
        assert_eq!(std::mem::take(&mut self.pushed), count);
    }

    /// Pings the hibernating session from the room to ensure that it has handled all earlier stanzas.
    async fn settle(&mut self) {
        let ping = format!(
            "<iq from='{OCCUPANT}' type='get' id='settle'><ping xmlns='{}'/></iq>",
            ns::PING
        );
        self.route(&ping).await;
        self.expect("id='settle'").await;
    }

    /// Overflows the session's backlog with presence.
    async fn fill_backlog(&mut self) {
        let status = "x".repeat(10_000);
        for number in 0..120 {
            let presence = format!("<presence from='{ROOM}/n{number}'><status>{status}</status></presence>");
            self.route(&presence).await;
            self.settle().await;
        }
    }

    /// Returns the number of room messages stored for the phone.
    async fn stored_count(&self) -> usize {
        let router = &self.server.router;
        let account = self.session().unwrap().account.id;
        router.hibernation().flush_records(router).await;
        router
            .storage()
            .hibernation()
            .buffered_messages(account, "phone")
            .await
            .unwrap()
            .len()
    }
}

/// Advances the Tokio clock. Only call this while no client is connected.
async fn advance_time(time: Duration) {
    pause();
    advance(time).await;
    resume();
}

#[tokio::test]
async fn phone_stays_joined_for_three_days_and_only_messages_wake_it() {
    let (mut world, _) = World::hibernating().await;
    for hour in 1..72 {
        advance_time(HOUR).await;
        let ping = world.expect("urn:xmpp:ping").await;
        world.server.router.route(ping.result(None)).await;
        for _ in 0..1410 {
            world.room_sends(TYPING).await;
        }
        world.ann_sends_with_id(hour).await;
        world.expect_pushes(1).await;
        world.settle().await;
    }
    assert_eq!(
        world.stored_count().await,
        0,
        "messages in the room's archive are not stored again"
    );
    advance_time(HOUR).await;
    world.expect("type='unavailable'").await;
    until(async || world.session().is_none()).await;
    world
        .server
        .router
        .hibernation()
        .flush_records(&world.server.router)
        .await;
    assert!(
        world
            .server
            .router
            .storage()
            .hibernation()
            .nodes()
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test]
async fn record_has_handled_count_only_once_stream_is_unresumable() {
    let (mut world, lost) = World::hibernating().await;
    let router = world.server.router.clone();
    let account = world.session().unwrap().account.clone();
    let hibernation = router.hibernation();
    let found = hibernation.find_hibernated(&router, &account, &lost.id, 0).await;
    assert_eq!(found.unwrap().handled, None);

    world.fill_backlog().await;
    let found = hibernation.find_hibernated(&router, &account, &lost.id, 0).await;
    assert_eq!(found.unwrap().handled, Some(lost.sent));
}

#[tokio::test]
async fn resumption_after_hours_skips_stale_stanzas() {
    let (mut world, lost) = World::hibernating().await;
    advance_time(5 * HOUR).await;
    let ping = world.expect("urn:xmpp:ping").await;
    world.server.router.route(ping.result(None)).await;
    for number in 0..1200 {
        world.room_sends(TYPING).await;
        let marker = format!("<displayed xmlns='{}' id='{number}'/>", ns::MARKERS);
        world.room_sends(&marker).await;
        let presence = format!("<presence from='{ROOM}/cleo'><status>{number}</status></presence>");
        world.route(&presence).await;
        if number % 100 == 0 {
            world.settle().await;
        }
    }
    world.ann_sends(1, "").await;
    world.server.user("ann").await.send(chat(&world.phone, 2)).await;
    world.expect_pushes(2).await;
    // The push goes out before the session stores the message.
    world.settle().await;
    assert_eq!(world.stored_count().await, 1);

    let mut phone = lost.resume(&world.server).await;
    let received = phone.receive_all().await;
    let xml: Vec<String> = received.iter().map(Element::to_xml).collect();
    assert!(
        xml.len() == 4 && xml[0].contains("id='1199'") && xml[1].contains(">1199<"),
        "{xml:#?}"
    );
    assert_eq!(bodies(&received), [1, 2]);
    assert_eq!(
        world.stored_count().await,
        0,
        "a later login must not receive the message again"
    );
}

#[tokio::test]
async fn backlog_overflow_still_pushes_and_next_login_gets_each_message_once() {
    let (mut world, mut phone) = World::open(Setup::default()).await;
    let mut ann = world.server.user("ann").await;
    // The phone receives these but never acks them.
    ann.send(chat(&world.phone, 1)).await;
    assert_eq!(phone.bodies(1).await, [1]);
    world.ann_sends(2, "").await;
    assert_eq!(phone.bodies(1).await, [2]);
    let lost = world.cut(phone).await;
    world.expect_pushes(2).await;
    world.ann_sends(3, "").await;
    world.fill_backlog().await;
    world.ann_sends(4, "").await;
    ann.send(chat(&world.phone, 5)).await;
    world.expect_pushes(3).await;

    let mut phone = world.log_in_after_failed_resume(&lost, "phone").await;
    world.rejoin(&mut phone, &lost).await;
    let delay = format!(
        "<delay xmlns='{}' from='{ROOM}' stamp='2026-01-01T00:00:00Z'/>",
        ns::DELAY
    );
    for number in [4, 6] {
        world.ann_sends(number, &delay).await;
    }
    let mut received = phone.receive_all().await;
    received.retain(|stanza| stanza.find("delay", ns::DELAY).is_some());
    assert_eq!(bodies(&received), [5, 3, 4, 6], "each must have a delay stamp");
    assert_eq!(world.stored_count().await, 0);
}

#[tokio::test]
async fn messages_with_ids_are_stored_if_room_lacks_persistent_archive() {
    for features in [&[][..], &[ns::MAM, "muc_temporary"]] {
        let (mut world, _) = World::hibernating().await;
        world.features = features;
        for number in 1..=3 {
            world.ann_sends_with_id(number).await;
            world.expect_pushes(1).await;
            world.settle().await;
        }
        world
            .room_sends(&format!("<retract xmlns='{}' id='3'/>", ns::RETRACT))
            .await;
        // Messages from rooms that the user never joined are not stored, even if they are on the same service.
        let other = "<message from='other@muc.example/x' type='groupchat'><body>buy</body></message>";
        world.route(other).await;
        world.settle().await;
        assert_eq!(world.stored_count().await, 4);
    }
}

#[tokio::test]
async fn stored_messages_survive_login_without_join_or_ack() {
    let (mut world, _) = World::hibernating().await;
    world.ann_sends(1, "").await;
    world.settle().await;
    for joins in [false, true, true] {
        let mut phone = SmClient::enable(world.log_in("phone").await).await;
        phone.send("<presence/>").await;
        phone.stanza().await;
        world.process_outgoing().await;
        world.unread.clear();
        if joins {
            phone.send(&join(OCCUPANT)).await;
            world.expect("presence").await;
            world.self_presence("", "").await;
        }
        assert_eq!(bodies(&phone.receive_all().await), [1].repeat(joins.into()));
        world.cut(phone).await;
        assert_eq!(world.stored_count().await, 1);
    }
}

#[tokio::test]
async fn message_exceeding_write_budget_wakes_phone_and_is_traced() {
    let (mut world, _) = World::hibernating().await;
    let router = world.server.router.clone();
    let _permit = Devices::from_router(&router).hibernator.exhaust_write_budget_for_test();
    world.ann_sends(1, "").await;
    world.expect_pushes(1).await;
    world.settle().await;

    assert_eq!(world.stored_count().await, 0);
    let traces = trace_summaries(&router, ROOM, world.phone.bare_str()).await;
    assert!(traces.concat().contains("quota-full(phone)"), "{traces:?}");
}

#[tokio::test]
async fn hibernating_again_does_not_reset_storage_quota() {
    let (mut world, _) = World::hibernating().await;
    let text = "x".repeat(100_000);
    for _ in 0..10 {
        world.restart_and_confirm_occupancy().await;
        for _ in 0..10 {
            world.room_sends(&format!("<body>{text}</body>")).await;
            world.settle().await;
        }
    }
    assert_eq!(world.stored_count().await, (8 << 20) / 100_200);
}

#[tokio::test]
async fn phone_rejoins_after_being_dropped_but_not_after_kick() {
    let (mut world, lost) = World::hibernating().await;
    world.self_presence("type='unavailable'", "333").await;
    world.expect("<history since=").await;
    world.self_presence("", "").await;
    let delay = format!(
        "<delay xmlns='{}' from='{ROOM}' stamp='2026-01-01T00:00:00Z'/>",
        ns::DELAY
    );
    world.ann_sends(1, &delay).await;
    world.expect_pushes(1).await;

    world.self_presence("type='unavailable'", "307").await;
    advance_time(2 * HOUR).await;
    let mut phone = world.log_in_after_failed_resume(&lost, "phone").await;
    world.rejoin(&mut phone, &lost).await;
    assert_eq!(bodies(&phone.receive_all().await), [1]);
}

#[tokio::test]
async fn returning_phone_replaces_hibernating_session_under_any_resource() {
    for resource in ["phone", "other"] {
        let mut setup = Setup::default();
        setup.c2s.conflict_policy = ConflictPolicy::Reject;
        let (mut world, phone) = World::open(setup).await;
        let lost = world.cut(phone).await;
        world.fill_backlog().await;
        world.ann_sends(1, "").await;
        world.settle().await;
        let mut phone = world.log_in_after_failed_resume(&lost, resource).await;
        world.rejoin(&mut phone, &lost).await;
        assert_eq!(bodies([&phone.message().await]), [1]);
        assert!(world.session().unwrap().has_push());
    }
}

#[tokio::test]
async fn desktop_without_carbons_gets_messages_during_hibernation() {
    let (mut world, lost) = World::hibernating().await;
    let mut desktop = world.log_in("desktop").await;
    desktop.send_initial_presence().await;
    let mut ann = world.server.user("ann").await;
    for number in 1..=2 {
        ann.send(chat(&world.phone, number)).await;
        assert_eq!(bodies([&desktop.message().await]), [number]);
        world.expect_pushes(1).await;
    }
    world.settle().await;
    // The desktop's login made a replay due, which the phone's backlog waits for.
    let mut phone = lost.resume(&world.server).await;
    assert_eq!(phone.bodies(2).await, [1, 2]);
    assert_eq!(bodies(&phone.receive_all().await), [0; 0]);
    assert_eq!(bodies(&desktop.receive_all().await), [0; 0]);
}

#[tokio::test]
async fn chat_state_flood_on_dead_connection_keeps_phone_in_room() {
    let (mut world, phone) = World::open(Setup::default()).await;
    for _ in 0..6000 {
        world.room_sends(TYPING).await;
        tokio::task::yield_now().await;
    }
    world.ann_sends_with_id(1).await;
    let lost = world.cut(phone).await;
    world.expect_pushes(1).await;
    world.settle().await;
    let mut phone = lost.resume(&world.server).await;
    assert_eq!(phone.bodies(1).await, [1]);
}

#[tokio::test]
async fn hibernating_phone_does_not_count_as_connection() {
    let mut setup = Setup::default();
    setup.connections.connections = 1;
    let (world, phone) = World::open(setup).await;
    world.cut(phone).await.resume(&world.server).await;
}

#[tokio::test]
async fn phone_hibernates_after_restart_even_if_previously_connected() {
    for has_connection in [false, true] {
        let (mut world, mut phone) = World::open(Setup::default()).await;
        phone.receive_all().await;
        let lost = if has_connection {
            world.restart().await;
            phone.drop_connection()
        } else {
            let lost = world.cut(phone).await;
            world.restart().await;
            lost
        };
        // The room was never sent a leave, but has dropped the occupant anyway.
        let ping = world.expect("urn:xmpp:ping").await;
        let rejection = ping.bounce(&protocol::Condition::NotAcceptable.into());
        world.server.router.route(rejection.unwrap()).await;
        world.expect("<history since=").await;
        world.self_presence("", "").await;
        world.ann_sends(1, "").await;
        world.expect_pushes(1).await;
        world.settle().await;
        let mut phone = world.log_in_after_failed_resume(&lost, "phone").await;
        world.rejoin(&mut phone, &lost).await;
        assert_eq!(bodies(&phone.receive_all().await), [1]);
    }
}

#[tokio::test]
async fn pending_rejoin_keeps_history_position_across_restart() {
    let (mut world, _) = World::hibernating().await;
    world.self_presence("type='unavailable'", "332").await;
    let rejoin = world.expect("<history since=").await;
    world.restart().await;
    world.unread.clear();
    assert_eq!(world.expect("<history since=").await.to_xml(), rejoin.to_xml());
}

#[tokio::test]
async fn locked_account_session_is_not_adopted() {
    let (mut world, _) = World::hibernating().await;
    let account = world.session().unwrap().account.id;
    world.server = world.server.restart().await;
    let storage = world.server.router.storage().clone();
    assert_eq!(storage.hibernation().nodes().await.unwrap().len(), 1);
    let lock = storage::Lock {
        reason: None,
        until: None,
    };
    storage.accounts().set_lock(account, Some(&lock)).await.unwrap();
    tokio::spawn(adopt_sessions(world.server.router.clone()));
    until(async || storage.hibernation().nodes().await.unwrap().is_empty()).await;
    assert!(world.session().is_none());
}

#[tokio::test]
async fn session_expires_in_minutes_without_push_or_hibernation() {
    for sleep_secs in [0, 100_000] {
        let mut setup = Setup::default();
        setup.c2s.hibernation_secs = sleep_secs;
        let (mut world, mut phone) = World::open(setup).await;
        if sleep_secs > 0 {
            let disable = format!("<disable xmlns='{}' jid='push.example'/>", ns::PUSH);
            phone.send(&format!("<iq type='set' id='d'>{disable}</iq>")).await;
            phone.stanza().await;
        }
        phone.drop_connection();
        until(async || !world.session().unwrap().stats.is_connected()).await;
        advance_time(HOUR / 10).await;
        world.expect("type='unavailable'").await;
    }
}

async fn adopt_sessions(router: Arc<Router>) {
    Devices::from_router(&router).hibernator.adopt_sessions(&router).await;
}
