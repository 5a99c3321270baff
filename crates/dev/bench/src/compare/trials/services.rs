//! Trials for rooms, WebSocket and file transfers.

use super::{Database, SATURATED_SESSIONS, Trial, trial};
use crate::client::Security;
use crate::compare::measure::{Metric, PerfTarget};
use crate::compare::nginx;
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;
use crate::scenario::files::Files;
use crate::scenario::idle::Idle;
use crate::scenario::room::Room;

/// Number of sessions connected while measuring idle room memory.
const IDLE_ROOM_SESSIONS: usize = 10;

/// Number of room messages in flight during a burst.
const BURST: usize = 200;

/// Builds the service trials. `idle_sessions` is the number of idle WebSocket sessions. Room trials that need more than `max_sessions`
/// sessions are omitted.
pub(in crate::compare) fn service_trials(seconds: f64, idle_sessions: usize, max_sessions: usize) -> Vec<Trial> {
    let mut trials = rooms(seconds);
    trials.retain(|trial| trial.scenario.sessions() <= max_sessions);
    trials.extend(idle_rooms());
    trials.extend(websocket(seconds, idle_sessions));
    trials.extend(files());
    trials
}

fn rooms(seconds: f64) -> Vec<Trial> {
    let room = |rooms, occupants, hidden| {
        Scenario::Room(Room {
            rooms,
            occupants,
            hidden,
            seconds,
            ..Room::default()
        })
    };
    let burst = |occupants| {
        Scenario::Room(Room {
            occupants,
            window: BURST,
            store: true,
            seconds,
            ..Room::default()
        })
    };
    vec![
        trial("burst in 1 room of 10 occupants, stored", burst(10))
            .row(Metric::Rate, PerfTarget::None)
            .row(Metric::P99, PerfTarget::None),
        trial("burst in 1 room of 100 occupants, stored", burst(100)).row(Metric::Cpu, PerfTarget::MaxRatio(3.0)),
        trial("10 rooms of 100 occupants, saturated, no-store", room(10, 100, false))
            .row(Metric::Cpu, PerfTarget::MaxRatio(2.0))
            .row(Metric::P99, PerfTarget::None),
        trial("2 rooms of 500 occupants, saturated, no-store", room(2, 500, false))
            .row(Metric::Cpu, PerfTarget::None)
            .row(Metric::P99, PerfTarget::None),
        trial(
            "1 room of 5000 occupants, no presence broadcast, saturated, no-store",
            room(1, 5_000, true),
        )
        .row(Metric::Cpu, PerfTarget::None)
        .row(Metric::P99, PerfTarget::None)
        .row(Metric::BytesPerSession, PerfTarget::None),
        trial(
            "1 room of 10000 occupants, no presence broadcast, saturated, no-store",
            room(1, 10_000, true),
        )
        .row(Metric::Cpu, PerfTarget::None)
        .row(Metric::LastRecipient, PerfTarget::None)
        .row(Metric::AllJoined, PerfTarget::None)
        .row(Metric::JoinLatency, PerfTarget::None)
        .row(Metric::LeaveLatency, PerfTarget::None)
        .row(Metric::BytesPerSession, PerfTarget::None),
    ]
}

/// Compares total server memory with and without idle rooms.
///
/// The target is generous because memory usage varies by 50% between runs. It still catches a server that keeps idle
/// rooms in memory, which would use several times as much.
fn idle_rooms() -> [Trial; 2] {
    let idle = Idle {
        sessions: IDLE_ROOM_SESSIONS,
        ..Idle::default()
    };
    [
        trial("idle rooms: none", Scenario::Idle(idle.clone())).row(Metric::Memory, PerfTarget::None),
        trial("idle rooms: 50000", Scenario::Idle(idle))
            .with_database(Database::SqliteWithRooms)
            .row(Metric::Memory, PerfTarget::None)
            .row(Metric::MemoryGrowth, PerfTarget::AtMost(2.0)),
    ]
}

fn websocket(seconds: f64, idle: usize) -> [Trial; 3] {
    let chat = Scenario::Chat(Chat {
        sessions: SATURATED_SESSIONS,
        seconds,
        ..Chat::default()
    });
    let idle = Scenario::Idle(Idle {
        sessions: idle,
        ..Idle::default()
    });
    [
        trial("idle over WebSocket", idle)
            .with_security(Security::WebSocket)
            .row(Metric::BytesPerSession, PerfTarget::AtMost(18_432.0)),
        trial("WebSocket: chat over direct TLS, saturated", chat.clone()).row(Metric::Cpu, PerfTarget::None),
        trial("WebSocket: chat over WebSocket, saturated", chat)
            .with_security(Security::WebSocket)
            .row(Metric::Cpu, PerfTarget::None)
            .row(Metric::VersusTls, PerfTarget::AtMost(1.3)),
    ]
}

/// Builds the upload and download trials, which use nginx as their baseline.
fn files() -> impl Iterator<Item = Trial> {
    let names = match nginx::is_installed() {
        true => [
            "100 MB HTTP upload, per MB; baseline: nginx",
            "100 MB HTTP download, per MB; baseline: nginx",
        ],
        false => [
            "100 MB HTTP upload, per MB; nginx not installed",
            "100 MB HTTP download, per MB; nginx not installed",
        ],
    };
    names.into_iter().zip([false, true]).map(|(name, download)| {
        let files = Files {
            download,
            ..Files::default()
        };
        trial(name, Scenario::Files(files))
            .row(Metric::Rate, PerfTarget::None)
            .row(Metric::Cpu, PerfTarget::None)
            .row(Metric::PeakMemory, PerfTarget::None)
    })
}
