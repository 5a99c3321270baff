//! The record of everything that clients, the administrator and the fault injector did and saw.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};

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

#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) enum Event {
    /// The run began, on a cluster of this size.
    Started {
        nodes: usize,
    },
    /// A line from a node's log. Informational only.
    Logged(Node, String),

    LoggedIn(Device, Node),
    Resumed(Device, Node),
    /// The device voluntarily dropped its connection or logged out.
    WentOffline(Device),
    /// The device queried an archive for the messages after this ID. It queries a room's after each join.
    CatchingUp(Device, Entity, Option<String>),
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
    /// A node rejected this user's message. The bounce is lost if the sender's session ends first.
    Rejected(MessageId, User),
    Received(Delivery),

    /// The workload has requested a lock, deletion, block or ban.
    Revoking(Revocation),
    /// The server confirmed the revocation. Absent if the outcome is unknown.
    Revoked(Revocation),
    /// The workload has started to lift the revocation.
    Restoring(Revocation),
    Restored(Revocation),

    /// The time from which the round's incidents are scheduled.
    RoundStarted,
    Injected(Fault),
    Healed(Fault),
    /// Nothing can commit from now until `DatabaseStarting`. A fault's own interval includes the time to inject and heal it.
    DatabaseStopped,
    DatabaseStarting,
    /// All faults are healed, and every node is a cluster member.
    Recovered,
    /// The view that `observer` has of some shared state. Within a round, all views of the same subject must be equal.
    Observed {
        subject: Subject,
        observer: Observer,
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
#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) struct Delivery {
    pub(crate) message: MessageId,
    pub(crate) device: Device,
    /// The originating room, or the device's own account for direct messages.
    pub(crate) archive: Entity,
    /// The ID that this archive assigned (XEP-0359).
    pub(crate) stanza_id: Option<String>,
    pub(crate) path: DeliveryPath,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum DeliveryPath {
    Live,
    Carbon,
    /// With a delay stamp (XEP-0203), as used for offline messages.
    Delayed,
    /// In response to an archive query (XEP-0313).
    CatchUp,
}

/// State that devices cache and the server keeps current through pushes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Subject {
    Presence(User),
    Roster(User),
    BlockList(User),
    Pep(User),
    Occupants(Room),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Observer {
    /// The workload, which knows the correct state.
    Model,
    /// The node that the device is connected to, in response to a query.
    NodeOf(Device),
    /// The device's cache.
    Device(Device),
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
                Event::Observed { .. } => "compared views",
                _ => continue,
            };
            *counts.entry(name).or_default() += 1;
        }
        counts
    }

    /// Returns the number of the round that was in progress when the history ended.
    #[must_use]
    pub fn last_round(&self) -> usize {
        self.events
            .iter()
            .filter(|(_, event)| *event == Event::Checkpoint)
            .count()
    }

    /// Returns the faults, revocations and cluster logs of one round, and all events that concern the messages and
    /// devices named in `description`.
    #[must_use]
    pub fn excerpt(&self, round: usize, description: &str) -> Self {
        let sender = self.events.iter().find_map(|(_, event)| match event {
            Event::Sent { message, from, .. } if description.contains(message) => Some(from),
            _ => None,
        });
        let is_named = |device: &Device| sender == Some(device) || description.contains(&format!("{device:?}"));
        let mut current_round = 0;
        let mut seen_lines = BTreeSet::new();
        let mut events = self.events.clone();
        events.retain(|(_, event)| {
            let is_in_round = current_round == round;
            current_round += usize::from(*event == Event::Checkpoint);
            match event {
                Event::Sent { message, .. }
                | Event::Acknowledged(message)
                | Event::Bounced(message, _)
                | Event::Rejected(message, _)
                | Event::Received(Delivery { message, .. })
                | Event::Archived { message, .. }
                | Event::Emitted { message, .. } => description.contains(message),
                // An earlier login shows which node the device is on.
                Event::LoggedIn(device, _) | Event::Resumed(device, _) => current_round <= round && is_named(device),
                _ if !is_in_round => false,
                Event::WentOffline(device) | Event::CatchingUp(device, ..) | Event::Disconnected(device, ..) => {
                    is_named(device)
                }
                Event::LoginFailed(device, ..) | Event::RequestFailed(device, _) => {
                    is_named(device) && seen_lines.insert(format!("{event:?}"))
                }
                Event::Logged(_, line) if line.starts_with("INFO") => line.starts_with("INFO cluster"),
                // Show a warning only once, whatever its fields.
                Event::Logged(_, line) => seen_lines.insert(line.chars().take_while(|next| *next != '=').collect()),
                Event::Observed { .. } | Event::DatabaseStopped | Event::DatabaseStarting => false,
                _ => true,
            }
        });
        Self { events }
    }
}

/// Ignores the logs, so that the log level does not affect the hash.
impl Hash for History {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for entry in self
            .events
            .iter()
            .filter(|(_, event)| !matches!(event, Event::Logged(..)))
        {
            entry.hash(hasher);
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, event) in &self.events {
            write!(formatter, "{:9.3} ", at.as_secs_f64())?;
            match event {
                Event::Logged(node, line) => writeln!(formatter, "    [node{node}] {line}")?,
                Event::LoggedIn(device, node) => writeln!(formatter, "{device:?} logged in on node{node}")?,
                Event::Resumed(device, node) => writeln!(formatter, "{device:?} resumed on node{node}")?,
                Event::CatchingUp(device, archive, after) => {
                    writeln!(
                        formatter,
                        "{device:?} queried {archive:?} after {}",
                        after.as_deref().unwrap_or("the start")
                    )?;
                }
                Event::Sent { message, from, to } => writeln!(formatter, "{from:?} sent {message} to {to:?}")?,
                Event::Received(delivery) => writeln!(formatter, "{delivery}")?,
                _ => writeln!(formatter, "{event:?}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            message,
            device,
            archive,
            path,
            ..
        } = self;
        let stanza_id = self.stanza_id.as_deref().unwrap_or("missing");
        write!(
            formatter,
            "{device:?} received {message} ({path:?}, ID {stanza_id} in {archive:?})"
        )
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

    /// Adds a line from a node's log to the timeline. The line starts with its level and target.
    pub fn record_log(&self, node: Node, line: String) {
        self.record(Event::Logged(node, line));
    }

    /// Records that a node rejected the message with this `id`, if the bare JID `sender` belongs to the workload.
    pub fn record_rejection(&self, id: &str, sender: &str) {
        if let Some(user) = User::from_jid(sender) {
            self.record(Event::Rejected(id.to_owned(), user));
        }
    }

    pub(crate) fn record(&self, event: Event) {
        // Reading the clock under the lock keeps the timestamps sorted.
        let mut history = self.history.lock();
        history.events.push((self.started.elapsed(), event));
    }
}
