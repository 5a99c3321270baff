//! XEP-0357: Push Notifications.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use im::{PushSettings, PushText, Settings};
use protocol::{Condition, Element, Stanza, xep::data_forms::Form};
use push::Devices;
use router::Router;
use storage::{PushDevice, PushRegistration, PushRegistrations};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    stanza_errors::send_expecting_error,
    test_rooms::{RoomHarness, join},
    test_router::{Client, Harness, jid},
};

use crate::{
    offline::{JULIET, ROMEO, says},
    push_devices::advance_time,
};

const APP: &str = "push.example";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// A fake push service on a remote server.
struct App {
    router: Arc<Router>,
    others: FakeRemoteServers,
    arrived: VecDeque<Stanza>,
}

impl App {
    fn new(harness: &Harness) -> Self {
        Self {
            router: harness.router.clone(),
            others: FakeRemoteServers::attach(&harness.router),
            arrived: VecDeque::new(),
        }
    }

    fn next_stanza(&mut self) -> Option<Stanza> {
        let stanzas = self.others.take().into_iter();
        self.arrived
            .extend(stanzas.filter(|stanza| stanza.to == Some(jid(APP))));
        self.arrived.pop_front()
    }

    async fn sends(&self, xml: &str) {
        let stanza = Stanza::parse(xml.as_bytes()).expect("stanza should be valid");
        self.router.route(stanza.from(jid(APP))).await;
        testkit::test_cluster::across_nodes::settle(&self.router).await;
    }
}

/// A notification as received by the push service.
struct Notification {
    id: String,
    node: String,
    summary: Form,
    priority: Option<String>,
    options: Option<Form>,
}

/// Creates a harness whose notifications include the message body, so that tests can distinguish them.
async fn with_texts() -> Harness {
    let push = PushSettings {
        message_text: PushText::Full,
        include_sender: true,
    };
    Harness::with_settings(Settings {
        push,
        ..Settings::default()
    })
    .await
}

pub(crate) async fn enables(client: &mut Client, node: &str, inside: &str) {
    let jid = client.session.jid.clone();
    client
        .requests(
            &format!(
                "<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='{APP}' node='{node}'>{inside}</enable></iq>"
            ),
            &format!("<iq type='result' id='e' to='{jid}'/>"),
        )
        .await;
}

/// Waits for the next notification, which is sent by a background task.
async fn notification(app: &mut App) -> Notification {
    let stanza = loop {
        match app.next_stanza() {
            Some(stanza) => break stanza,
            None => tokio::task::yield_now().await,
        }
    };
    let pubsub = stanza.find("pubsub", PUBSUB).expect("a notification").to_element();
    let publish = pubsub.find("publish", PUBSUB).expect("a notification");
    let item = publish.find("item", PUBSUB).expect("an item");
    let payload = item.find("notification", "urn:xmpp:push:0").expect("its payload");
    Notification {
        id: stanza.id.expect("a request has an id").to_string(),
        node: publish.get("node").expect("a node").to_owned(),
        summary: Form::find_in(payload).expect("a summary"),
        priority: payload
            .find("priority", "tigase:push:priority:0")
            .map(Element::own_text),
        options: pubsub.find("publish-options", PUBSUB).and_then(Form::find_in),
    }
}

impl Notification {
    fn text(&self) -> Option<&str> {
        self.summary.get("last-message-body")
    }

    async fn accept(&self, app: &App) {
        app.sends(&format!("<iq type='result' id='{}' to='localhost'/>", self.id))
            .await;
    }

    async fn reject(&self, app: &App, kind: &str, condition: &str) {
        let error = format!("<error type='{kind}'><{condition} xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>");
        app.sends(&format!(
            "<iq type='error' id='{}' to='localhost'>{error}</iq>",
            self.id
        ))
        .await;
    }
}

/// Returns Juliet's push registrations from the database.
async fn registered(harness: &Harness) -> Vec<PushRegistration> {
    let account = harness.account("juliet@localhost").await;
    let services = harness.router.storage().push_registrations();
    services.list(account.id).await.expect("database call should succeed")
}

/// Waits until Juliet's cached registrations satisfy `is_stored`. The cache is updated after the database.
async fn until(harness: &Harness, is_stored: impl Fn(&[Arc<PushRegistration>]) -> bool) {
    let account = harness.account("juliet@localhost").await;
    while !account
        .loaded_profile()
        .is_some_and(|profile| is_stored(&profile.push_registrations()))
    {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn offline_message_sends_notification() {
    let harness = Harness::open().await;
    let mut app = App::new(&harness);
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.client(JULIET).await;
    let options = "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
                   <value>http://jabber.org/protocol/pubsub#publish-options</value></field>\
                   <field var='secret'><value>s3cret</value></field></x>";
    enables(&mut juliet, "n", options).await;
    juliet.leaves().await;
    says(&mut romeo, "juliet@localhost", "hi").await;
    let notification = notification(&mut app).await;
    assert_eq!(notification.node, "n");
    assert_eq!(notification.summary.get("message-count"), Some("1"));
    assert_eq!(
        notification.text(),
        Some("New message"),
        "iOS apps need a body, but the app vendor must not see the real one"
    );
    assert_eq!(notification.priority.as_deref(), Some("high"));
    assert_eq!(notification.summary.get("last-message-sender"), None);
    let options = notification.options.expect("the client's options");
    assert_eq!(options.get("secret"), Some("s3cret"));
}

#[tokio::test]
async fn only_unseen_visible_messages_send_notifications() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    enables(&mut juliet, "n", "").await;
    says(&mut romeo, "juliet@localhost", "seen").await;
    juliet.skips();
    juliet.leaves().await;
    romeo
        .sends("<message type='chat' to='juliet@localhost'><received xmlns='urn:xmpp:receipts' id='1'/></message>")
        .await;
    says(&mut romeo, "juliet@localhost", "waits").await;
    let notification = notification(&mut app).await;
    assert_eq!(notification.text(), Some("waits"));
    assert_eq!(notification.summary.get("last-message-sender"), Some(ROMEO));
    assert_eq!(notification.summary.get("message-count"), Some("1"));
}

#[tokio::test]
async fn unresponsive_service_does_not_block_next_notification() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    juliet.leaves().await;
    says(&mut romeo, "juliet@localhost", "one").await;
    assert_eq!(notification(&mut app).await.text(), Some("one"));
    says(&mut romeo, "juliet@localhost", "two").await;
    advance_time(Duration::from_secs(1)).await;
    assert_eq!(notification(&mut app).await.text(), Some("two"));
    assert!(
        !registered(&harness).await[0].is_failing,
        "the first notification should not have timed out"
    );
}

#[tokio::test]
async fn joined_remote_room_is_not_treated_as_stranger() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut juliet = harness.online(JULIET).await;
    enables(&mut juliet, "n", "").await;
    juliet.sends(&join("ball@muc.example/juliet")).await;
    harness.router.on_disconnected(&juliet.session);
    for text in ["chat"; 49].into_iter().chain(["last"]) {
        let head = format!("type='groupchat' from='ball@muc.example/romeo' to='{JULIET}'");
        harness
            .inject(&format!("<message {head}><body>{text}</body></message>"))
            .await;
    }
    assert_eq!(count_until(&mut app, "last").await, 50);
}

#[tokio::test]
async fn gateway_addresses_share_one_allowance_unless_they_are_contacts() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let gateway = Arc::new(FakeRemoteServers::default());
    let _gateway = harness.router.services().register("sms.localhost", gateway);
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    says(&mut juliet, "nurse@sms.localhost", "Hello").await;
    juliet.leaves().await;

    let spammers = (0..400).map(|number| (number.to_string(), "spam"));
    for (sender, text) in spammers.chain([("nurse".to_owned(), "last")]) {
        let head = format!("type='chat' from='{sender}@sms.localhost' to='juliet@localhost'");
        harness
            .inject(&format!("<message {head}><body>{text}</body></message>"))
            .await;
    }
    let announced = count_until(&mut app, "last").await;
    assert!((101..150).contains(&announced), "{announced}");
}

#[tokio::test]
async fn notifications_to_slow_service_are_coalesced() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    juliet.leaves().await;
    for text in ["one", "two", "three", "four"] {
        says(&mut romeo, "juliet@localhost", text).await;
    }
    let mut announced = 0;
    let mut last = String::new();
    while announced < 4 {
        let notification = notification(&mut app).await;
        let count = notification.summary.get("message-count").expect("a number");
        announced += count.parse::<u32>().expect("a number");
        last = notification.text().unwrap_or_default().to_owned();
        notification.accept(&app).await;
    }
    assert_eq!((announced, last.as_str()), (4, "four"));
}

/// A temporary outage of the service must not disable notifications.
#[tokio::test]
async fn registration_is_removed_only_after_repeated_rejections() {
    let harness = Harness::open().await;
    let mut app = App::new(&harness);
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    for (kind, condition) in [
        ("cancel", "service-unavailable"),
        ("cancel", "remote-server-not-found"),
        ("cancel", "remote-server-timeout"),
        ("wait", "remote-server-timeout"),
        ("wait", "internal-server-error"),
        ("wait", "resource-constraint"),
        ("cancel", "item-not-found"),
        ("cancel", "policy-violation"),
    ] {
        says(&mut romeo, "juliet@localhost", "one").await;
        notification(&mut app).await.reject(&app, kind, condition).await;
        until(&harness, |found| found.len() == 1 && found[0].is_failing).await;
        says(&mut romeo, "juliet@localhost", "two").await;
        notification(&mut app).await.accept(&app).await;
        until(&harness, |found| found.len() == 1 && !found[0].is_failing).await;
    }
    for condition in ["item-not-found", "feature-not-implemented", "not-allowed"] {
        enables(&mut juliet, "n", "").await;
        for _ in 0..PushRegistrations::MAX_FAILURES {
            says(&mut romeo, "juliet@localhost", "three").await;
            notification(&mut app).await.reject(&app, "cancel", condition).await;
        }
        while juliet.session.has_push() {
            tokio::task::yield_now().await;
        }
        assert!(registered(&harness).await.is_empty());
    }
}

/// Notifications are sent from the host's JID, so they would bypass blocklists and stranger policies, and could publish
/// to any node on the host's PubSub service.
#[tokio::test]
async fn local_accounts_and_rooms_cannot_be_push_services() {
    let rooms = RoomHarness::open().await;
    let harness = &rooms.harness;
    let mut juliet = harness.client(JULIET).await;
    let mut romeo = harness.client(ROMEO).await;
    let account = juliet.session.account.clone();
    let services = harness.router.storage().push_registrations();
    for service in [
        ROMEO,
        "romeo@localhost",
        "example.net",
        "pubsub.localhost",
        "ball@conference.localhost/romeo",
        "rosaline@elsewhere.example/phone",
    ] {
        let enable = format!("<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='{service}' node='n'/></iq>");
        assert_eq!(
            send_expecting_error(&mut juliet, &enable).await,
            Condition::NotAllowed,
            "{service}"
        );
        // Simulate a registration stored by an earlier version.
        let device = PushDevice::default();
        let stored = services.enable(account.id, service, "n", &device, None);
        let stored = Devices::from_router(&harness.router)
            .registrations
            .apply_change(&harness.router, &account, stored)
            .await;
        stored.expect("database call should succeed");
    }
    juliet.leaves().await;
    says(&mut romeo, "juliet@localhost", "hi").await;
    until(harness, |found| found.iter().all(|found| found.is_failing)).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn notifications_are_rate_limited_per_domain() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    juliet.leaves().await;
    let spam = (0..40).map(|number| (format!("s{number}@junk.example"), "spam"));
    for (from, text) in spam.chain([("rosaline@elsewhere.example".to_owned(), "honest")]) {
        let message = format!("<message from='{from}' to='juliet@localhost'><body>{text}</body></message>");
        harness.inject(&message).await;
    }
    assert_eq!(count_until(&mut app, "honest").await, 10 + 1);
}

#[tokio::test]
async fn new_account_has_same_notification_limit_as_remote_domain() {
    let harness = with_texts().await;
    let mut app = App::new(&harness);
    let mut juliet = harness.client(JULIET).await;
    enables(&mut juliet, "n", "").await;
    juliet.leaves().await;
    let bot = harness.newly_registered_account("bot@localhost").await;
    bot.set_new_account_limits(Some(router::NewAccountLimits::for_account(jiff::Timestamp::MAX, 30)));
    for (sender, text, count) in [("bot", "spam", 15), ("paris", "hello", 15), ("nurse", "honest", 1)] {
        let mut sender = harness.client(&format!("{sender}@localhost/x")).await;
        for _ in 0..count {
            let message = format!("<message to='juliet@localhost'><body>{text}</body></message>");
            sender.sends(&message).await;
        }
    }
    assert_eq!(count_until(&mut app, "honest").await, 10 + 15 + 1);
}

/// Sums the message counts of all notifications up to and including the one with `text`.
async fn count_until(app: &mut App, text: &str) -> u32 {
    let mut announced = 0;
    loop {
        let notification = notification(app).await;
        let count = notification.summary.get("message-count").expect("a number");
        announced += count.parse::<u32>().expect("a number");
        if notification.text() == Some(text) {
            return announced;
        }
        notification.accept(app).await;
    }
}

#[tokio::test]
async fn client_can_disable_its_service() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    for node in ["a", "b", "c"] {
        enables(&mut juliet, node, "").await;
    }
    for (node, remaining) in [("node='b'", &["a", "c"][..]), ("", &[][..])] {
        juliet
            .requests(
                &format!("<iq type='set' id='d'><disable xmlns='urn:xmpp:push:0' jid='{APP}' {node}/></iq>"),
                &format!("<iq type='result' id='d' to='{JULIET}'/>"),
            )
            .await;
        let found = registered(&harness).await;
        let nodes: Vec<&str> = found.iter().map(|found| found.node.as_str()).collect();
        assert_eq!(nodes, remaining);
    }
}

#[tokio::test]
async fn invalid_and_unauthorized_requests_are_rejected() {
    let harness = Harness::open().await;
    let mut juliet = harness.client(JULIET).await;
    let mut romeo = harness.client(ROMEO).await;
    let enable = format!("<enable xmlns='urn:xmpp:push:0' jid='{APP}' node='n'/>");
    let long = enable.replace("'n'", &format!("'{}'", "n".repeat(2000)));
    for (head, payload, condition) in [
        (
            "type='set'",
            "<enable xmlns='urn:xmpp:push:0' node='n'/>",
            "bad-request",
        ),
        ("type='get'", enable.as_str(), "bad-request"),
        ("type='set'", long.as_str(), "not-acceptable"),
    ] {
        assert_eq!(
            send_expecting_error(&mut juliet, &format!("<iq id='e' {head}>{payload}</iq>"))
                .await
                .as_str(),
            condition,
            "{head} {payload}"
        );
    }
    let to_juliet = format!("<iq id='e' type='set' to='juliet@localhost'>{enable}</iq>");
    assert_eq!(send_expecting_error(&mut romeo, &to_juliet).await, Condition::Forbidden);
    assert!(registered(&harness).await.is_empty());
    let mut guest = harness.guest("guest@localhost/x").await;
    assert_eq!(
        send_expecting_error(&mut guest, &format!("<iq id='e' type='set'>{enable}</iq>")).await,
        Condition::NotAllowed
    );
}

testkit::across_nodes![
    offline_message_sends_notification,
    only_unseen_visible_messages_send_notifications,
    notifications_to_slow_service_are_coalesced,
    invalid_and_unauthorized_requests_are_rejected,
];
