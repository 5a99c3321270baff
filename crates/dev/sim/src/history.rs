//! The record of everything that clients, the administrator and the fault injector did and saw.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    Fault, Node, Room, User,
    cast::{Device, Entity, Revocation},
};

/// Events in chronological order, timed from the start of the run. Displays as a timeline with one event per line.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub(crate) events: Vec<(Duration, Event)>,
}

/// A message's body, which is also its `id` and `origin-id`. Unique within a run.
pub(crate) type MessageId = String;

/// A copy of replicated state, such as a roster, as key-value pairs.
pub(crate) type View = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Event {
    LoggedIn(Device, Node),
    Resumed(Device, Node),
    /// The device voluntarily dropped its connection or logged out.
    Left(Device),
    /// The stream ended or timed out, for the given reason.
    Disconnected(Device, Node, String),
    /// Informational only, since the device retries.
    LoginFailed(Device, Node, String),
    /// Informational only, since the device retries.
    RequestFailed(Device, String),

    /// Recorded again whenever the device resends the message.
    Sent {
        message: MessageId,
        from: Device,
        to: Entity,
    },
    /// The server acknowledged the message (XEP-0198 §4).
    Acknowledged(MessageId),
    /// The sender got a stanza error with the given condition.
    Bounced(MessageId, String),
    Received(Delivery),

    /// The workload has requested a lock, deletion, block or ban.
    Revoking(Revocation),
    /// The server confirmed the revocation. Absent if the outcome is unknown.
    Revoked(Revocation),
    /// The workload has started to lift the revocation.
    Restoring(Revocation),
    Restored(Revocation),

    Injected(Fault),
    Healed(Fault),
    /// All faults are healed, and every node is a cluster member.
    Recovered,
    /// The view that `observer` has of some shared state. Within a round, all views of the same subject must be equal.
    Observed {
        subject: Subject,
        observer: String,
        view: View,
    },
    /// The end of a round, and the deadline for all messages sent in it.
    Checkpoint,

    /// The next entry in the final state of an archive.
    Archived {
        archive: Entity,
        stanza_id: String,
        message: MessageId,
    },
    /// An event from the integration feed.
    Emitted {
        event_id: String,
        message: MessageId,
    },
}

/// A message as a device received it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Delivery {
    pub(crate) message: MessageId,
    pub(crate) device: Device,
    /// The originating room, or the device's own account for direct messages.
    pub(crate) archive: Entity,
    /// The ID that this archive assigned (XEP-0359).
    pub(crate) stanza_id: Option<String>,
    pub(crate) path: DeliveryPath,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeliveryPath {
    Live,
    Carbon,
    /// With a delay stamp (XEP-0203), as used for offline messages.
    Delayed,
    /// In response to an archive query (XEP-0313).
    CatchUp,
}

/// State that devices cache and the server keeps current through pushes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Presence(User),
    Roster(User),
    BlockList(User),
    Pep(User),
    Occupants(Room),
}

impl History {
    /// Counts events by kind, to show which paths a run exercised.
    #[must_use]
    pub fn coverage(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for (_, event) in &self.events {
            let name = match event {
                Event::LoggedIn(..) => "logins",
                Event::Resumed(..) => "resumptions",
                Event::Disconnected(..) => "disconnects",
                Event::Acknowledged(_) => "acknowledged messages",
                Event::Bounced(..) => "bounces",
                Event::Received(delivery) => match delivery.path {
                    DeliveryPath::Live => "live deliveries",
                    DeliveryPath::Carbon => "carbons",
                    DeliveryPath::Delayed => "delayed deliveries",
                    DeliveryPath::CatchUp => "catch-up deliveries",
                },
                Event::Revoked(_) => "revocations",
                Event::Injected(_) => "faults",
                Event::Observed { .. } => "compared views",
                _ => continue,
            };
            *counts.entry(name).or_default() += 1;
        }
        counts
    }
}

impl fmt::Display for History {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, event) in &self.events {
            writeln!(formatter, "{:9.3} {event:?}", at.as_secs_f64())?;
        }
        Ok(())
    }
}

/// A shared handle to a growing history. It outlives the run, so the timeline of an aborted run can be inspected.
#[derive(Clone)]
pub struct Recorder {
    started: Instant,
    history: Arc<Mutex<History>>,
}

impl Recorder {
    /// Starts an empty history at the current Tokio time.
    #[must_use]
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            history: Arc::default(),
        }
    }

    /// Returns a snapshot of the history so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Returns a snapshot of the history since the last checkpoint.
    pub(crate) fn current_round(&self) -> History {
        let history = self.history.lock();
        let round = history.events.rsplit(|(_, event)| *event == Event::Checkpoint).next();
        History {
            events: round.unwrap_or_default().to_vec(),
        }
    }

    pub(crate) fn record(&self, event: Event) {
        // Reading the clock under the lock keeps the timestamps sorted.
        let mut history = self.history.lock();
        history.events.push((self.started.elapsed(), event));
    }
}
