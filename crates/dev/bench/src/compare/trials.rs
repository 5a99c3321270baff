//! Trials of `bench compare`: scenarios with targets, and some more without.

mod services;

pub(super) use services::with_services;

use super::measure::{Measure, Row, Target};
use super::table::Line;
use crate::client::Security;
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;
use crate::scenario::idle::Idle;
use crate::scenario::login::Login;

/// Database of Hearth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Database {
    Sqlite,
    Postgres,
    /// SQLite, with many chat rooms that nobody uses.
    SqliteWithRooms,
}

/// A scenario with the figures to report.
pub(super) struct Trial {
    pub(super) name: &'static str,
    pub(super) scenario: Scenario,
    pub(super) security: Security,
    pub(super) database: Database,
    pub(super) rows: Vec<Row>,
}

/// Sessions for saturated chat: so many that a server's rate limit per client does not matter.
const SATURATED_SESSIONS: usize = 1_000;
/// Sessions for chat that is limited by writing the message log.
const LOG_SESSIONS: usize = 200;
/// Number of sessions that the growth is measured from.
const GROWTH_BASE_SESSIONS: usize = 1_000;
/// Messages per second for the growth trials: steady load without queues.
const GROWTH_RATE: u32 = 4_000;

/// Trials with targets.
pub(super) fn with_targets(seconds: f64, idle: usize, most: usize) -> Vec<Trial> {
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
    let steady_kept = Chat {
        store: true,
        ..steady.clone()
    };
    let kept = Chat {
        sessions: LOG_SESSIONS,
        sm: true,
        store: true,
        ..chat.clone()
    };
    let growing = |sessions| Chat {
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
        // First, because memory that a process has once allocated says nothing later.
        trial("idle over TLS", Scenario::Idle(idle)).row(Measure::Bytes, Target::AtMost(14_336.0)),
        trial("chat over TLS, saturated, no-store", Scenario::Chat(chat.clone()))
            .row(Measure::Cpu, Target::Times(2.5))
            .row(Measure::P99, Target::None),
        trial("chat over TLS, acknowledged, 1000/s, no-store", Scenario::Chat(steady))
            .row(Measure::Cpu, Target::Times(2.0))
            .row(Measure::P99, Target::Times(2.0))
            .row(Measure::WakeUps, Target::None),
        trial(
            "chat over TLS, acknowledged, 1000/s, kept, SQLite",
            Scenario::Chat(steady_kept),
        )
        .row(Measure::Cpu, Target::Times(3.0))
        .row(Measure::P99, Target::None)
        .row(Measure::WakeUps, Target::None),
        trial("chat over TLS, saturated, kept, SQLite", Scenario::Chat(kept.clone()))
            .row(Measure::Cpu, Target::AtMost(40.0))
            .row(Measure::P99, Target::None),
        trial("chat over TLS, saturated, kept, PostgreSQL", Scenario::Chat(kept))
            .on(Database::Postgres)
            .row(Measure::Cpu, Target::AtMost(40.0))
            .row(Measure::P99, Target::None),
        trial(
            "login with roster and presence, over TLS",
            Scenario::Login(Login {
                available: true,
                ..login.clone()
            }),
        )
        .row(Measure::Cpu, Target::Times(3.0)),
        trial("login over TLS", Scenario::Login(login))
            .row(Measure::Cpu, Target::Times(1.5))
            .row(Measure::P99, Target::None),
        trial(
            "growth: few sessions, 4000/s",
            Scenario::Chat(growing(GROWTH_BASE_SESSIONS.min(most))),
        )
        .row(Measure::Cpu, Target::None),
        trial(
            "growth: most sessions, 4000/s",
            Scenario::Chat(growing(most - most % 2)),
        )
        .row(Measure::Cpu, Target::None)
        .row(Measure::Growth, Target::NoGrowth),
    ]
}

/// Trials without targets: other ways to connect, other mixtures.
pub(super) fn without_targets(seconds: f64) -> Vec<Trial> {
    let chat = Chat {
        sessions: SATURATED_SESSIONS,
        seconds,
        ..Chat::default()
    };
    let with = |change: &dyn Fn(&mut Chat)| {
        let mut chat = chat.clone();
        change(&mut chat);
        Scenario::Chat(chat)
    };
    // Lower rates show the cost of a message after a pause, when the CPU caches are cold.
    let paced = |rate| {
        with(&|chat| {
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
        trial("chat without TLS, saturated", with(&|_| {})).over(Security::Plain),
        trial(
            "chat without TLS, acknowledged, saturated",
            with(&|chat| chat.sm = true),
        )
        .over(Security::Plain),
        trial("chat over TLS, acknowledged, saturated", with(&|chat| chat.sm = true)),
        trial("chat over TLS, saturated, ten in a row", with(&|chat| chat.window = 10)),
        trial("chat over TLS, saturated, full JIDs", with(&|chat| chat.full = true)),
        trial("chat over TLS, 1000/s", with(&|chat| chat.rate = Some(1_000))),
        trial("chat by WebSocket, acknowledged, 1000/s", paced(1_000)).over(Security::WebSocket),
        trial("login by STARTTLS", login.clone()).over(Security::Starttls),
        trial("login by WebSocket", login.clone()).over(Security::WebSocket),
        trial("login without TLS", login).over(Security::Plain),
    ];
    let measured = |trial: Trial| {
        trial
            .row(Measure::Cpu, Target::None)
            .row(Measure::P99, Target::None)
            .row(Measure::WakeUps, Target::None)
    };
    trials.into_iter().map(measured).collect()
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
    pub(super) fn line(&self) -> Line<'_> {
        Line {
            name: self.name,
            rows: &self.rows,
        }
    }

    /// Name up to the colon. Trials with the same family are compared with each other, and are selected together.
    pub(super) fn family(&self) -> &'static str {
        self.name.split(':').next().unwrap_or(self.name)
    }

    pub(super) fn row(mut self, measure: Measure, target: Target) -> Self {
        self.rows.push(Row { measure, target });
        self
    }

    pub(super) fn on(self, database: Database) -> Self {
        Self { database, ..self }
    }

    fn over(self, security: Security) -> Self {
        Self { security, ..self }
    }
}
