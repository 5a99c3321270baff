//! Chat trials with two devices per account, where each message is archived for both sender and recipient.

use super::measure::{Metric, PerfTarget};
use super::trials::{Database, Trial, trial};
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;

const SATURATED_ACCOUNTS: usize = 200;
const STEADY_ACCOUNTS: usize = 500;

/// Builds trials in which the sender's and recipient's second devices receive a carbon of each message (XEP-0280).
pub(super) fn trials(seconds: f64) -> Vec<Trial> {
    let saturated = Chat {
        sessions: SATURATED_ACCOUNTS,
        seconds,
        sm: true,
        store: true,
        // Address the full JID, or the recipient's second device would get the original instead of a carbon.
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
            .row(Metric::Cpu, PerfTarget::MaxRatio(4.0))
            .row(Metric::P99, PerfTarget::None)
            .row(Metric::WakeUps, PerfTarget::None),
        trial(
            "chat with carbons, saturated, archived, SQLite",
            Scenario::Chat(saturated.clone()),
        )
        .row(Metric::Cpu, PerfTarget::AtMost(40.0))
        .row(Metric::P99, PerfTarget::None),
        trial(
            "chat with carbons, saturated, archived, PostgreSQL",
            Scenario::Chat(saturated),
        )
        .with_database(Database::Postgres)
        .row(Metric::Cpu, PerfTarget::AtMost(40.0))
        .row(Metric::P99, PerfTarget::None),
    ]
}
