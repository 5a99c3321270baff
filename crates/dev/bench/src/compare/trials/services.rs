//! Trials of chat rooms, WebSocket, and uploaded files.

use super::{Database, SATURATED_SESSIONS, Trial, trial};
use crate::client::Security;
use crate::compare::measure::{Measure, Target};
use crate::compare::nginx;
use crate::scenario::Scenario;
use crate::scenario::chat::Chat;
use crate::scenario::files::Files;
use crate::scenario::idle::Idle;
use crate::scenario::room::Room;

/// Sessions while the memory for idle rooms is measured.
const SESSIONS_BESIDE_ROOMS: usize = 10;

/// Messages that are on their way to a room in a burst.
const BURST: usize = 200;

/// Trials of all services. `idle` is the number of idle WebSockets, `most` the largest number of sessions.
pub(in crate::compare) fn with_services(seconds: f64, idle: usize, most: usize) -> Vec<Trial> {
    let mut trials = rooms(seconds);
    trials.retain(|trial| trial.scenario.sessions() <= most);
    trials.extend(idle_rooms());
    trials.extend(websocket(seconds, idle));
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
        trial("burst in 1 room of 10 people, kept", burst(10))
            .row(Measure::Rate, Target::None)
            .row(Measure::P99, Target::None),
        trial("burst in 1 room of 100 people, kept", burst(100)).row(Measure::Cpu, Target::Times(3.0)),
        trial("10 rooms of 100 people, saturated, no-store", room(10, 100, false))
            .row(Measure::Cpu, Target::Times(2.0))
            .row(Measure::P99, Target::None),
        trial("2 rooms of 500 people, saturated, no-store", room(2, 500, false))
            .row(Measure::Cpu, Target::None)
            .row(Measure::P99, Target::None),
        trial(
            "1 room of 5000 people, without presences, saturated, no-store",
            room(1, 5_000, true),
        )
        .row(Measure::Cpu, Target::None)
        .row(Measure::P99, Target::None)
        .row(Measure::Bytes, Target::None),
        trial(
            "1 room of 10000 people, without presences, saturated, no-store",
            room(1, 10_000, true),
        )
        .row(Measure::Cpu, Target::None)
        .row(Measure::LastRecipient, Target::None)
        .row(Measure::AllJoined, Target::None)
        .row(Measure::OneJoin, Target::None)
        .row(Measure::OneLeave, Target::None)
        .row(Measure::Bytes, Target::None),
    ]
}

/// The memory of the whole server, first without rooms. It differs by half from start to start, but rooms that a server
/// keeps in memory would multiply it.
fn idle_rooms() -> [Trial; 2] {
    let idle = Idle {
        sessions: SESSIONS_BESIDE_ROOMS,
        ..Idle::default()
    };
    [
        trial("idle rooms: none", Scenario::Idle(idle.clone())).row(Measure::Memory, Target::None),
        trial("idle rooms: 50000", Scenario::Idle(idle))
            .on(Database::SqliteWithRooms)
            .row(Measure::Memory, Target::None)
            .row(Measure::MemoryGrowth, Target::AtMost(2.0)),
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
        trial("idle by WebSocket", idle)
            .over(Security::WebSocket)
            .row(Measure::Bytes, Target::AtMost(18_432.0)),
        trial("WebSocket: chat over TLS alone, saturated", chat.clone()).row(Measure::Cpu, Target::None),
        trial("WebSocket: chat by WebSocket, saturated", chat)
            .over(Security::WebSocket)
            .row(Measure::Cpu, Target::None)
            .row(Measure::VersusTls, Target::AtMost(1.3)),
    ]
}

/// The baseline is nginx.
fn files() -> impl Iterator<Item = Trial> {
    let names = match nginx::is_installed() {
        true => [
            "upload of 100 MB by HTTP, each MB; baseline: nginx",
            "download of 100 MB by HTTP, each MB; baseline: nginx",
        ],
        false => [
            "upload of 100 MB by HTTP, each MB; nginx is missing",
            "download of 100 MB by HTTP, each MB; nginx is missing",
        ],
    };
    names.into_iter().zip([false, true]).map(|(name, download)| {
        let files = Files {
            download,
            ..Files::default()
        };
        trial(name, Scenario::Files(files))
            .row(Measure::Rate, Target::None)
            .row(Measure::Cpu, Target::None)
            .row(Measure::Peak, Target::None)
    })
}
