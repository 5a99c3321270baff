//! Copies the nodes' logs into the timeline, and counts the recovery paths that they mention.

use std::fmt::{self, Write as _};

use sim::Recorder;
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

use crate::environment::Environment;

/// Recovery paths, as `(name, part of the log message)`.
pub(crate) const RECOVERY_PATHS: &[(&str, &str)] = &[
    ("node fenced", "this node is fenced"),
    ("node excluded", "the cluster is continuing without it"),
    ("peer departure noticed", "a peer has left the cluster"),
    ("leader elected", "this node is now the cluster leader"),
    ("group formed", "bootstrapping a new group"),
    ("new primary found", "database primary changed"),
    ("lost commits detected", "lost committed transactions"),
    ("log write retried", "keeping messages in memory"),
    ("log batch split", "writing messages individually"),
    ("resync retried", "failed to resync"),
    ("offline replay retried", "failed to read offline messages"),
    ("room load retried", "failed to load room"),
    ("stale room reloaded", "room differs from the database"),
];

pub(crate) struct ServerLog {
    pub(crate) environment: Environment,
    pub(crate) recorder: Recorder,
}

impl<S: Subscriber> Layer<S> for ServerLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut line = format!("{} {}:", metadata.level(), metadata.target());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a `String` cannot fail.
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });

        let mut state = self.environment.lock();
        for (path, message) in RECOVERY_PATHS {
            if line.contains(message) {
                state.count(path);
            }
        }
        self.recorder.record_log(state.machine, line);
    }
}
