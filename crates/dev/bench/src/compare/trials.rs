//! The trials that `bench compare` runs, and their performance targets.

mod services;

pub(super) use services::service_trials;

use super::measure::{Metric, PerfTarget, Row};
use super::table::Section;
use crate::client::Security;
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;
use crate::scenario::idle::Idle;
use crate::scenario::login::Login;

/// The database that Hearth uses in a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Database {
    Sqlite,
    Postgres,
    /// SQLite, prepopulated with many idle rooms.
    SqliteWithRooms,
}

/// A scenario and the metrics to report for it.
pub(super) struct Trial {
    pub(super) name: &'static str,
    pub(super) scenario: Scenario,
    pub(super) security: Security,
    pub(super) database: Database,
    pub(super) rows: Vec<Row>,
}

/// Session count for saturated chat, high enough that per-client rate limits do not apply.
const SATURATED_SESSIONS: usize = 1_000;
/// Session count for chat trials whose bottleneck is storing the messages.
const STORED_CHAT_SESSIONS: usize = 200;
/// The smaller session count in the two growth trials, which check that the cost per message does not rise with the
/// number of sessions.
const GROWTH_BASE_SESSIONS: usize = 1_000;
/// Messages per second in the growth trials, low enough to avoid queueing.
const GROWTH_RATE: u32 = 4_000;

/// Builds the default trials, which have performance targets.
pub(super) fn default_trials(seconds: f64, idle: usize, max_sessions: usize) -> Vec<Trial> {
    let chat = Chat {
        sessions: SATURATED_SESSIONS,
        seconds,
        ..Chat::default()
    };
    let steady = Chat {
        rate: Some(1_000),
        sm: true,
        ..chat.clone()
    };
    let steady_stored = Chat {
        store: true,
        ..steady.clone()
    };
    let stored = Chat {
        sessions: STORED_CHAT_SESSIONS,
        sm: true,
        store: true,
        ..chat.clone()
    };
    let growth_chat = |sessions| Chat {
        sessions,
        rate: Some(GROWTH_RATE),
        ..chat.clone()
    };
    let login = Login {
        seconds,
        ..Login::default()
    };
    let idle = Idle {
        sessions: idle,
        ..Idle::default()
    };
    vec![
        // Runs first so that earlier allocations cannot skew the memory measurement.
        trial("idle over TLS", Scenario::Idle(idle)).row(Metric::BytesPerSession, PerfTarget::AtMost(14_336.0)),
        trial("chat over TLS, saturated, no-store", Scenario::Chat(chat.clone()))
            .row(Metric::Cpu, PerfTarget::MaxRatio(2.5))
            .row(Metric::P99, PerfTarget::None),
        trial("chat over TLS, acknowledged, 1000/s, no-store", Scenario::Chat(steady))
            .row(Metric::Cpu, PerfTarget::MaxRatio(2.0))
            .row(Metric::P99, PerfTarget::MaxRatio(2.0))
            .row(Metric::WakeUps, PerfTarget::None),
        trial(
            "chat over TLS, acknowledged, 1000/s, stored, SQLite",
            Scenario::Chat(steady_stored),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(3.0))
        .row(Metric::P99, PerfTarget::None)
        .row(Metric::WakeUps, PerfTarget::None),
        trial(
            "chat over TLS, saturated, stored, SQLite",
            Scenario::Chat(stored.clone()),
        )
        .row(Metric::Cpu, PerfTarget::AtMost(40.0))
        .row(Metric::P99, PerfTarget::None),
        trial("chat over TLS, saturated, stored, PostgreSQL", Scenario::Chat(stored))
            .with_database(Database::Postgres)
            .row(Metric::Cpu, PerfTarget::AtMost(40.0))
            .row(Metric::P99, PerfTarget::None),
        trial(
            "login with roster and presence, over TLS",
            Scenario::Login(Login {
                available: true,
                ..login.clone()
            }),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(3.0)),
        trial("login over TLS", Scenario::Login(login))
            .row(Metric::Cpu, PerfTarget::MaxRatio(1.5))
            .row(Metric::P99, PerfTarget::None),
        trial(
            "growth: few sessions, 4000/s",
            Scenario::Chat(growth_chat(GROWTH_BASE_SESSIONS.min(max_sessions))),
        )
        .row(Metric::Cpu, PerfTarget::None),
        trial(
            "growth: max sessions, 4000/s",
            Scenario::Chat(growth_chat(max_sessions - max_sessions % 2)),
        )
        .row(Metric::Cpu, PerfTarget::None)
        .row(Metric::CpuGrowth, PerfTarget::NoGrowth),
    ]
}

/// Builds the informational trials, which cover more transports and traffic patterns.
pub(super) fn informational_trials(seconds: f64) -> Vec<Trial> {
    let chat = Chat {
        sessions: SATURATED_SESSIONS,
        seconds,
        ..Chat::default()
    };
    let chat_with = |change: &dyn Fn(&mut Chat)| {
        let mut chat = chat.clone();
        change(&mut chat);
        Scenario::Chat(chat)
    };
    // Lower rates show the cost of a message after a pause, when the CPU caches are cold.
    let paced = |rate| {
        chat_with(&|chat| {
            chat.rate = Some(rate);
            chat.sm = true;
        })
    };
    let login = Scenario::Login(Login {
        seconds,
        ..Login::default()
    });
    let trials = vec![
        trial("chat over TLS, acknowledged, 250/s", paced(250)),
        trial("chat over TLS, acknowledged, 4000/s", paced(4_000)),
        trial("chat over TLS, acknowledged, 16000/s", paced(16_000)),
        trial("chat without TLS, saturated", chat_with(&|_| {})).with_security(Security::Plain),
        trial(
            "chat without TLS, acknowledged, saturated",
            chat_with(&|chat| chat.sm = true),
        )
        .with_security(Security::Plain),
        trial(
            "chat over TLS, acknowledged, saturated",
            chat_with(&|chat| chat.sm = true),
        ),
        trial(
            "chat over TLS, saturated, 10 in flight",
            chat_with(&|chat| chat.window = 10),
        ),
        trial(
            "chat over TLS, saturated, full JIDs",
            chat_with(&|chat| chat.full = true),
        ),
        trial("chat over TLS, 1000/s", chat_with(&|chat| chat.rate = Some(1_000))),
        trial("chat over WebSocket, acknowledged, 1000/s", paced(1_000)).with_security(Security::WebSocket),
        trial("login with STARTTLS", login.clone()).with_security(Security::Starttls),
        trial("login over WebSocket", login.clone()).with_security(Security::WebSocket),
        trial("login without TLS", login).with_security(Security::Plain),
    ];
    let add_rows = |trial: Trial| {
        trial
            .row(Metric::Cpu, PerfTarget::None)
            .row(Metric::P99, PerfTarget::None)
            .row(Metric::WakeUps, PerfTarget::None)
    };
    trials.into_iter().map(add_rows).collect()
}

pub(super) fn trial(name: &'static str, scenario: Scenario) -> Trial {
    Trial {
        name,
        scenario,
        security: Security::Direct,
        database: Database::Sqlite,
        rows: Vec::new(),
    }
}

impl Trial {
    pub(super) fn section(&self) -> Section<'_> {
        Section {
            name: self.name,
            rows: &self.rows,
        }
    }

    /// Returns the name up to the first colon. Trials in a family are compared with each other, so `--only` selects
    /// them together.
    pub(super) fn family(&self) -> &'static str {
        self.name.split(':').next().unwrap_or(self.name)
    }

    pub(super) fn row(mut self, metric: Metric, target: PerfTarget) -> Self {
        self.rows.push(Row { metric, target });
        self
    }

    pub(super) fn with_database(self, database: Database) -> Self {
        Self { database, ..self }
    }

    fn with_security(self, security: Security) -> Self {
        Self { security, ..self }
    }
}
