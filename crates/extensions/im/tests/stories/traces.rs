//! Delivery traces, which back the "Where is my message?" search.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use antispam::Antispam;
use im::Settings;
use protocol::Stanza;
use router::{GapCause, Router, TraceSettings};
use storage::{Clock, Credentials, LogId, Options, Storage, StrangerPolicy, TraceNoteKind};
use testkit::{
    databases::{Kind, TestDatabase, fresh},
    fake_remote_servers::FakeRemoteServers,
    test_router::Harness,
    traces::{find_since, trace_summaries},
};

const JULIET: &str = "juliet@localhost";
const ROMEO: &str = "romeo@localhost";
const REMOTE: &str = "paris@verona.example";
/// 2026-01-01 as Unix time in microseconds.
const START: i64 = 1_767_225_600_000_000;
const MINUTE: i64 = 60_000_000;

fn chat(from: &str, to: &str, id: &str) -> String {
    format!("<message type='chat' from='{from}' to='{to}' id='{id}'><body>Wherefore</body></message>")
}

#[tokio::test]
async fn trace_records_why_message_was_stopped() {
    let mut settings = Settings::default();
    settings.offline.max_messages = 1;
    let harness = Harness::with_settings(settings).await;
    let router = &harness.router;
    let _others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@verona.example'/></block>";
    juliet.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    let blocked = router.storage().blocklist().put("spam.example", false, "", "test", 9);
    Antispam::from_router(router)
        .blocklist
        .refresh_all_nodes(router, blocked.await.unwrap())
        .await
        .unwrap();
    let nurse = harness.account("nurse@localhost").await.id;
    let policies = router.storage().stranger_policies();
    policies
        .set_for_account(nurse, Some(StrangerPolicy::Hold))
        .await
        .unwrap();
    router.accounts().reload_profile("nurse@localhost");
    harness.make_contacts(ROMEO, JULIET).await;
    harness.inject(&chat(JULIET, ROMEO, "fills the quota")).await;

    for (from, to, expected) in [
        (
            "tybalt@verona.example",
            JULIET,
            "blocked-by-recipient refused[service-unavailable]",
        ),
        ("seller@spam.example", JULIET, "blocked-by-server refused[not-allowed]"),
        (REMOTE, "nobody@localhost", "unknown-account"),
        (REMOTE, "nurse@localhost", "held"),
        (REMOTE, ROMEO, "quota-full refused[service-unavailable]"),
        (REMOTE, "localhost", "refused[service-unavailable]"),
    ] {
        harness.inject(&chat(from, to, "1")).await;
        assert_eq!(
            trace_summaries(router, from, to).await,
            [format!("from-server {expected}")],
            "{from} {to}"
        );
    }
    let nurse = harness.account("nurse@localhost").await;
    Antispam::from_router(router)
        .quarantine
        .release_held(router, &nurse, None)
        .await
        .unwrap();
    assert_eq!(
        trace_summaries(router, REMOTE, "nurse@localhost").await,
        ["from-server held released archived stored-offline no-push-service"]
    );
}

#[tokio::test]
async fn trace_stores_no_bodies_jids_or_chat_states() {
    let harness = Harness::open().await;
    let router = &harness.router;
    let _others = FakeRemoteServers::attach(&harness.router);
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let id = format!("a&#10;b&#x202e;{}", "c".repeat(500));
    juliet.sends(&chat("juliet@localhost/balcony", REMOTE, &id)).await;
    let typing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    juliet
        .sends(&format!("<message type='chat' to='{REMOTE}' id='t'>{typing}</message>"))
        .await;
    for id in [id.as_str(), "t"] {
        let error = "<error type='cancel'><gone xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
                     <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'>Wherefore</text></error>";
        let response =
            format!("<message type='error' from='{REMOTE}' to='{JULIET}/balcony' id='{id}'>{error}</message>");
        harness.inject(&response).await;
    }

    assert_eq!(
        trace_summaries(router, REMOTE, JULIET).await,
        ["from-client(balcony) archived-for-sender error-returned[gone]"]
    );
    let found = find_since(router, [REMOTE, JULIET], storage::time(0)).await.messages;
    let shown = format!("a\u{fffd}b\u{fffd}{}", "c".repeat(34));
    assert_eq!((found[0].sender, &found[0].id), (1, &Some(shown)));
    let stored = stored(router.storage()).await;
    assert!(stored.contains("balcony"));
    assert!(["Wherefore", "juliet", "verona"].iter().all(|it| !stored.contains(it)));
}

/// Returns the contents of all stored trace blocks as one string.
async fn stored(storage: &Storage) -> String {
    let mut stored = Vec::new();
    for bucket in 0..=32 {
        let blocks = storage.traces().blocks(bucket, LogId::from_raw(0)).await.unwrap();
        stored.extend(blocks.into_iter().flat_map(|block| block.steps));
    }
    String::from_utf8_lossy(&stored).into_owned()
}

/// A database with a manually controlled clock.
struct Fixture {
    storage: Storage,
    time: Arc<ManualClock>,
    _database: TestDatabase,
}

struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::SeqCst))
    }
}

impl Fixture {
    async fn open() -> Self {
        let database = fresh(Kind::Sqlite).await.unwrap();
        let time = Arc::new(ManualClock(AtomicI64::new(START)));
        let options = Options {
            clock: time.clone(),
            ..Options::new(database.url())
        };
        Self {
            storage: Storage::open(&options).await.unwrap(),
            time,
            _database: database,
        }
    }

    /// Starts a router with no features, which therefore rejects all messages.
    async fn start(&self, max_bytes: u64) -> Arc<Router> {
        let hosts = self.storage.hosts().seed(&["localhost"]).await.unwrap();
        let mut settings = router::Settings::default();
        settings.trace.max_bytes = max_bytes;
        im::build_router(self.storage.clone(), hosts, Vec::new(), settings)
    }

    fn set_minute(&self, minute: i64) {
        self.time.0.store(START + minute * MINUTE, Ordering::SeqCst);
    }
}

async fn send(router: &Arc<Router>, from: &str, to: &str, id: &str) {
    router
        .route(Stanza::parse(chat(from, to, id).as_bytes()).unwrap())
        .await;
}

/// Searches the traces between `from` and Juliet. Returns the message IDs, and each gap's cause and start and end
/// minute.
async fn search(router: &Arc<Router>, from: &str) -> (Vec<String>, Vec<(GapCause, i64, i64)>) {
    let found = find_since(router, [from, JULIET], storage::time(START)).await;
    let minute = |at: jiff::Timestamp| (at.as_microsecond() - START) / MINUTE;
    let gaps = found
        .gaps
        .iter()
        .map(|it| (it.cause, minute(it.since), minute(it.until)));
    (
        found.messages.into_iter().filter_map(|it| it.id).collect(),
        gaps.collect(),
    )
}

#[tokio::test]
async fn traces_survive_restart_and_report_crash_gap() {
    let fixture = Fixture::open().await;
    let router = fixture.start(1 << 30).await;
    send(&router, ROMEO, JULIET, "before the stop").await;
    fixture.set_minute(10);
    router.tracer().finish_tracing().await.unwrap();

    fixture.set_minute(20);
    let router = fixture.start(1 << 30).await;
    fixture.set_minute(30);
    let ids = vec!["before the stop".to_owned()];
    let stopped = (GapCause::NotRecorded, 10, 20);
    assert_eq!(search(&router, ROMEO).await, (ids.clone(), vec![stopped]));
    send(&router, ROMEO, JULIET, "lost in the crash").await;

    fixture.set_minute(31);
    let router = fixture.start(1 << 30).await;
    fixture.set_minute(40);
    assert_eq!(
        search(&router, ROMEO).await,
        (ids, vec![stopped, (GapCause::Crash, 30, 31)])
    );
}

#[tokio::test]
async fn floods_do_not_evict_other_traces_and_gaps_are_reported() {
    let fixture = Fixture::open().await;
    let router = fixture.start(16 << 20).await;
    send(&router, ROMEO, JULIET, "early").await;
    for number in 0..200 {
        send(&router, &format!("n{number}@a{number}.spam.example"), JULIET, "spam").await;
        send(&router, "tybalt@localhost", JULIET, &number.to_string()).await;
    }
    // Use two senders, in case one happens to hash to the same quota as the flood.
    let mut honest = Vec::new();
    for stranger in [REMOTE, "laurence@mantua.example"] {
        send(&router, stranger, JULIET, "honest").await;
        honest.extend(search(&router, stranger).await.0);
    }
    assert!(!honest.is_empty());
    let used_up = vec![(GapCause::QuotaExhausted, 0, 0)];
    assert_eq!(
        search(&router, "n199@a199.spam.example").await,
        (vec![], used_up.clone())
    );
    let (from_tybalt, gaps) = search(&router, "tybalt@localhost").await;
    assert!(
        (50..200).contains(&from_tybalt.len()) && gaps == used_up,
        "{from_tybalt:?} {gaps:?}"
    );

    // Quotas reset in the next hour. Then flood from enough domains to fill both the memory buffer and the storage for
    // strangers.
    fixture.set_minute(60);
    search(&router, REMOTE).await;
    send(&router, "tybalt@localhost", JULIET, "again").await;
    assert_eq!(search(&router, "tybalt@localhost").await.0.last().unwrap(), "again");
    let error = protocol::StanzaError::with_text(protocol::Condition::Gone, "x".repeat(200));
    for number in 0..2_000 {
        let message = chat(&format!("a@d{number}.example"), JULIET, "spam");
        let message = Stanza::parse(message.as_bytes()).unwrap();
        (0..20).for_each(|_| router.tracer().trace_rejection(&message, &error));
    }
    send(&router, ROMEO, JULIET, "late").await;
    let (ids, gaps) = search(&router, ROMEO).await;
    assert_eq!(ids, ["early", "late"]);
    assert!(gaps.contains(&(GapCause::StrangersOverflow, 60, 60)), "{gaps:?}");
    router.tracer().set_settings(TraceSettings {
        max_bytes: 1 << 20,
        ..TraceSettings::default()
    });
    router.tracer().trim_traces().await.unwrap();
    assert_eq!(search(&router, ROMEO).await.0, ids);
    let (ids, gaps) = search(&router, REMOTE).await;
    assert!(
        ids.is_empty() && gaps.contains(&(GapCause::StrangersEvicted, 0, 60)),
        "{gaps:?}"
    );
    assert!(stored(&fixture.storage).await.len() < 1 << 20);
}

#[tokio::test]
async fn traces_are_deleted_on_account_removal_expiry_and_disabling() {
    let fixture = Fixture::open().await;
    let router = fixture.start(1 << 30).await;
    let accounts = fixture.storage.accounts();
    let host = router.hosts().id("localhost").unwrap();
    let romeo = accounts.create(host, "romeo", &Credentials::default()).await.unwrap();
    send(&router, ROMEO, JULIET, "of Romeo").await;
    send(&router, JULIET, ROMEO, "for Romeo").await;
    send(&router, REMOTE, JULIET, "of Paris").await;
    assert_eq!(search(&router, ROMEO).await.0.len(), 2);

    accounts.delete(romeo.unwrap()).await.unwrap();
    assert_eq!(search(&router, ROMEO).await, (vec![], vec![]));
    fixture.set_minute(61);
    router.tracer().trim_traces().await.unwrap();
    let remaining = stored(&fixture.storage).await;
    assert!(remaining.contains("of Paris") && !remaining.contains("Romeo"));
    assert_eq!(
        fixture
            .storage
            .traces()
            .notes(TraceNoteKind::Erased, storage::time(0))
            .await
            .unwrap(),
        []
    );

    send(&router, REMOTE, JULIET, "later").await;
    search(&router, REMOTE).await;
    fixture.set_minute(3 * 24 * 60 + 1);
    router.tracer().trim_traces().await.unwrap();
    assert_eq!(
        search(&router, REMOTE).await,
        (vec!["later".to_owned()], vec![(GapCause::TooOld, 0, 1)])
    );
    assert!(!stored(&fixture.storage).await.contains("of Paris"));

    router.tracer().set_settings(TraceSettings {
        retention_days: 0,
        ..TraceSettings::default()
    });
    router.tracer().trim_traces().await.unwrap();
    send(&router, REMOTE, JULIET, "unrecorded").await;
    router.tracer().finish_tracing().await.unwrap();
    assert_eq!(stored(&fixture.storage).await, "");
}

#[tokio::test]
async fn trace_records_push_notifications_and_service_responses() {
    let harness = Harness::open().await;
    let router = &harness.router;
    let others = FakeRemoteServers::attach(&harness.router);
    harness.make_contacts(ROMEO, JULIET).await;
    let mut phone = harness.online("juliet@localhost/phone").await;
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/>";
    phone.sends(&format!("<iq type='set' id='e'>{enable}</iq>")).await;
    router.on_disconnected(&phone.session);

    let rejection = "<error type='cancel'><item-not-found xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let before = "from-service archived waiting(phone) pushed(phone)[push.example]";
    for (kind, inside, response) in [
        ("result", "", "push-accepted(phone)[push.example]"),
        ("error", rejection, "push-failed(phone)[item-not-found (push.example)]"),
    ] {
        harness.inject(&chat(ROMEO, JULIET, kind)).await;
        let id = loop {
            match others.take().pop() {
                Some(request) => break request.id.unwrap(),
                None => tokio::task::yield_now().await,
            }
        };
        let iq = format!("<iq type='{kind}' id='{id}' from='push.example' to='localhost'>{inside}</iq>");
        harness.inject(&iq).await;
        let trace = loop {
            let trace = trace_summaries(router, ROMEO, JULIET).await.pop().unwrap();
            if trace != before {
                break trace;
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(trace, format!("{before} {response}"));
    }
}

#[tokio::test]
async fn crash_gap_ends_at_next_start() {
    let fixture = Fixture::open().await;
    search(&fixture.start(1 << 30).await, ROMEO).await;
    let restart = START + 2_000_000;
    fixture.time.0.store(restart, Ordering::SeqCst);
    let router = fixture.start(1 << 30).await;
    fixture.set_minute(5);
    let gaps = find_since(&router, [ROMEO, JULIET], storage::time(START)).await.gaps;
    let gaps: Vec<_> = gaps.iter().map(|it| (it.cause, it.since, it.until)).collect();
    assert_eq!(gaps, [(GapCause::Crash, storage::time(START), storage::time(restart))]);
}
