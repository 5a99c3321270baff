//! A server under attack, with two bystanders whose conversation reveals any side effects.
//!
//! After each row, the fixture checks that the attacker got the expected response and no secrets, that the bystanders
//! received their messages in order and nothing else, and that rejections were counted in the metrics. After each
//! table, it checks that no server task panicked and that no tasks or sessions leaked.

mod attacker;
mod counters;
mod row;

use std::{
    io::BufRead as _,
    panic,
    sync::{
        Once,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use protocol::{Element, Jid, ns};
use storage::LogId;
use testkit::{
    client::Client,
    server::{HOST, Server, Setup},
    wire::{DEADLINE, Wire},
};
use tokio::runtime::Handle;

pub(crate) use attacker::{Attacker, authenticate, header_with};
pub(crate) use row::on_every_transport;
pub(crate) use row::{Expect, Phase, Row, Transport, row};

/// A second virtual host.
pub(crate) const OTHER_HOST: &str = "other.test";

/// Number of panics outside test code.
static PANICS: AtomicUsize = AtomicUsize::new(0);

/// A server with the attacker's account and two connected bystanders.
pub(crate) struct Fixture {
    pub(crate) server: Server,
    /// The attacker's account.
    pub(crate) mallory: Jid,
    transport: Transport,
    /// Sends canary messages to Juliet.
    pub(crate) romeo: Client,
    /// The victim.
    pub(crate) juliet: Client,
    messages_sent: u32,
    clients_started: u32,
    baseline_tasks: usize,
}

/// Runs the rows of a table that apply to this transport.
pub(crate) async fn check(transport: Transport, rows: Vec<Row>) {
    let mut fixture = Fixture::start(transport).await;
    for row in rows.iter().filter(|row| row.transports.contains(&transport)) {
        // Boxed because the future would overflow the test thread's stack in debug builds.
        Box::pin(fixture.run_row(row)).await;
    }
    fixture.expect_clean().await;
}

impl Fixture {
    /// Starts a server that accepts all transports and has lockout effectively disabled.
    pub(crate) async fn start(transport: Transport) -> Self {
        Box::pin(Self::start_with(transport, |_| {})).await
    }

    /// Like `start`, but lets `configure` adjust the configuration.
    pub(crate) async fn start_with(transport: Transport, configure: impl FnOnce(&mut Setup)) -> Self {
        count_panics();
        counters::install();
        let mut setup = Setup::default();
        setup.c2s.is_tls_required = false;
        // All rows share one account, and reconnecting does not refill its burst allowance.
        setup.c2s.rate.burst = 64 << 20;
        setup.auth.failures_per_address = 1_000_000;
        setup.auth.failures_per_account = 1_000_000;
        setup.extra_hosts = vec![OTHER_HOST.to_owned()];
        configure(&mut setup);
        let server = Box::pin(Server::start_with(setup)).await;
        let mallory = server.account("mallory").await;
        let romeo = Box::pin(server.user("romeo")).await;
        let juliet = Box::pin(server.user("juliet")).await;
        Self {
            mallory,
            transport,
            romeo,
            juliet,
            messages_sent: 0,
            clients_started: 0,
            baseline_tasks: tasks(),
            server,
        }
    }

    /// Opens a connection that is ready for a stream header.
    pub(crate) async fn connect(&self) -> Wire {
        match self.transport {
            Transport::Plain => Box::pin(Wire::plain(self.server.starttls)).await.unwrap(),
            Transport::DirectTls => Box::pin(Wire::tls(self.server.direct_tls, HOST)).await.unwrap(),
            Transport::StartTls => {
                let mut wire = Wire::plain(self.server.starttls).await.unwrap();
                Box::pin(wire.open(HOST)).await;
                wire.send(format!("<starttls xmlns='{}'/>", ns::TLS)).await;
                assert!(wire.element().await.is("proceed", ns::TLS));
                Box::pin(wire.encrypt(HOST)).await.unwrap();
                wire
            }
        }
    }

    /// Connects an attacker with a unique resource and advances it to `phase`.
    pub(crate) async fn attacker_in(&mut self, phase: Phase) -> Attacker {
        self.clients_started += 1;
        let mut attacker = Attacker::new(self.connect().await, &self.mallory, self.clients_started);
        attacker.advance(phase).await;
        attacker
    }

    /// Runs one row on a fresh connection and checks for side effects.
    pub(crate) async fn run_row(&mut self, row: &Row) {
        let title = format!(
            "item {} over {:?}, {:?}: {}",
            row.item,
            self.transport,
            row.phase,
            String::from_utf8_lossy(&row.send[..row.send.len().min(200)])
        );
        let mut attacker = Box::pin(self.attacker_in(row.phase)).await;
        let before = self.send_canary().await;
        let bytes = self.fill_placeholders(&row.send, &attacker.jid);
        let rejections = counters::rejections();
        attacker.send(&bytes, row.chunk).await;
        Box::pin(attacker.expects(&row.expect, &title)).await;
        assert!(
            !row.expect.is_rejection() || counters::rejections() > rejections,
            "{title}: no rejection counter was incremented"
        );
        let unexpected = self.check_canaries(before, &title).await;
        match (&row.expect, unexpected.as_slice()) {
            (Expect::Delivers(inside), [message]) => {
                assert_eq!(message.get("from"), Some(attacker.jid.as_str()), "{title}");
                assert_eq!(sent_children(message, self.victim()), *inside, "{title}");
            }
            (Expect::Delivers(_), other) => panic!("{title}: juliet got {other:?}"),
            (_, []) => {}
            (_, other) => panic!("{title}: juliet got {other:?}"),
        }
    }

    /// Asserts that Juliet gets Romeo's messages and nothing else.
    pub(crate) async fn expect_chat_works(&mut self, title: &str) {
        let before = self.send_canary().await;
        let unexpected = self.check_canaries(before, title).await;
        assert!(unexpected.is_empty(), "{title}: juliet got {unexpected:?}");
    }

    /// Returns Juliet's full JID, which rows refer to as `{victim}`.
    pub(crate) fn victim(&self) -> &Jid {
        &self.juliet.jid
    }

    async fn send_canary(&mut self) -> String {
        self.messages_sent += 1;
        let text = format!("canary {}", self.messages_sent);
        let to = &self.juliet.jid;
        let message = format!("<message to='{to}' type='chat'><body>{text}</body></message>");
        self.romeo.send(message).await;
        text
    }

    /// Sends a second canary, asserts that both it and `before` reach Juliet, and returns anything else she received.
    async fn check_canaries(&mut self, before: String, title: &str) -> Vec<Element> {
        let after = self.send_canary().await;
        let has_body = |message: &Element, text: &str| {
            message
                .find("body", ns::CLIENT)
                .is_some_and(|body| body.own_text() == text)
        };
        self.juliet.receive(|message| has_body(message, &after)).await;
        let mut received = self.juliet.receive_all().await;
        let count = received.len();
        received.retain(|message| !has_body(message, &before));
        assert_eq!(
            received.len() + 1,
            count,
            "{title}: romeo's message must arrive once, and before his next one"
        );
        let unexpected_at_romeo = self.romeo.receive_all().await;
        assert!(
            unexpected_at_romeo.is_empty(),
            "{title}: romeo got {unexpected_at_romeo:?}"
        );
        received
    }

    fn fill_placeholders(&self, bytes: &[u8], me: &Jid) -> Vec<u8> {
        let victim = &self.juliet.jid;
        let values = [
            ("victim}", victim.as_str()),
            ("victim_bare}", victim.bare_str()),
            ("victim_local}", victim.local().unwrap_or_default()),
            ("me}", me.as_str()),
            ("me_bare}", me.bare_str()),
            ("host}", HOST),
        ];
        let mut filled = Vec::with_capacity(bytes.len());
        let mut rest = bytes;
        // Some rows are megabytes long, and `read_until` is fast even in debug builds.
        while rest
            .read_until(b'{', &mut filled)
            .expect("reading from a slice cannot fail")
            > 0
        {
            if let Some((name, value)) = values.iter().find(|(name, _)| rest.starts_with(name.as_bytes())) {
                filled.pop();
                filled.extend_from_slice(value.as_bytes());
                rest = &rest[name.len()..];
            }
        }
        filled
    }

    /// Asserts that no server task panicked and that the attacker left no tasks or sessions behind.
    pub(crate) async fn expect_clean(&self) {
        let sessions = || self.server.router.directory().len();
        let is_clean = tokio::time::timeout(
            DEADLINE,
            poll_until(|| tasks() <= self.baseline_tasks && sessions() == 2),
        );
        assert!(
            is_clean.await.is_ok(),
            "{} tasks instead of {}, {} sessions instead of 2",
            tasks(),
            self.baseline_tasks,
            sessions()
        );
        assert_eq!(PANICS.load(Ordering::Relaxed), 0, "the server panicked");
    }
}

/// Waits until the condition is true.
pub(crate) async fn until(condition: impl Fn() -> bool) {
    tokio::time::timeout(DEADLINE, poll_until(condition))
        .await
        .expect("timed out waiting for condition");
}

async fn poll_until(condition: impl Fn() -> bool) {
    let mut ticker = tokio::time::interval(Duration::from_millis(20));
    while !condition() {
        ticker.tick().await;
    }
}

/// Returns the number of live tasks in this test's runtime.
pub(crate) fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// Serializes a delivered message's children, omitting the server-assigned stanza ID (XEP-0359). Forged stanza IDs are
/// kept so that the test notices them.
fn sent_children(message: &Element, recipient: &Jid) -> String {
    let mut children: Vec<_> = message.elements().collect();
    children.pop_if(|last| {
        last.is("stanza-id", ns::STANZA_IDS)
            && last.get("by") == Some(recipient.bare_str())
            && last.get("id").is_some_and(|id| id.parse::<LogId>().is_ok())
    });
    let mut out = Vec::new();
    for child in children {
        child.write(&mut out, ns::CLIENT);
    }
    String::from_utf8(out).unwrap()
}

/// Installs a hook that counts panics, since a panic in a spawned task does not fail the test.
fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let file = info.location().map_or("", |location| location.file());
            if !file.contains("tests/hostile") && !file.contains("testkit") {
                PANICS.fetch_add(1, Ordering::Relaxed);
            }
            previous(info);
        }));
    });
}
