//! Chat between accounts with two devices each. Both archives keep the messages.

use super::measure::{Measure, Target};
use super::trials::{Database, Trial, trial};
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;

/// Accounts for saturated chat, and for chat at a fixed rate.
const SATURATED_ACCOUNTS: usize = 200;
const STEADY_ACCOUNTS: usize = 500;

/// Trials in which the second devices of sender and recipient get a copy of each message (XEP-0280).
pub(super) fn trials(seconds: f64) -> Vec<Trial> {
    let saturated = Chat {
        sessions: SATURATED_ACCOUNTS,
        seconds,
        sm: true,
        store: true,
        // The other device of the recipient gets a copy only if the message was not sent to it, too.
        full: true,
        carbons: true,
        ..Chat::default()
    };
    let steady = Chat {
        sessions: STEADY_ACCOUNTS,
        rate: Some(1_000),
        ..saturated.clone()
    };
    vec![
        trial("chat with carbons, 1000/s, archived, SQLite", Scenario::Chat(steady))
            .row(Measure::Cpu, Target::Times(4.0))
            .row(Measure::P99, Target::None)
            .row(Measure::WakeUps, Target::None),
        trial(
            "chat with carbons, saturated, archived, SQLite",
            Scenario::Chat(saturated.clone()),
        )
        .row(Measure::Cpu, Target::AtMost(40.0))
        .row(Measure::P99, Target::None),
        trial(
            "chat with carbons, saturated, archived, PostgreSQL",
            Scenario::Chat(saturated),
        )
        .on(Database::Postgres)
        .row(Measure::Cpu, Target::AtMost(40.0))
        .row(Measure::P99, Target::None),
    ]
}
