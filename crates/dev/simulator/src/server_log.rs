//! Copies the nodes' logs into the timeline, counts the recovery paths that they mention, and tells the checker about
//! rejected messages.

use std::fmt::{self, Write as _};

use sim::Recorder;
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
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

/// The log target under which a node reports each message that it rejects.
pub(crate) const REJECTIONS_TARGET: &str = "router::rejections";

pub(crate) struct ServerLog {
    pub(crate) environment: Environment,
    pub(crate) recorder: Recorder,
}

impl<S: Subscriber> Layer<S> for ServerLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if metadata.target() == REJECTIONS_TARGET {
            let mut rejection = Rejection::default();
            event.record(&mut rejection);
            self.recorder.record_rejection(&rejection.id, &rejection.sender);
            return;
        }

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

#[derive(Default)]
struct Rejection {
    id: String,
    sender: String,
}

impl Visit for Rejection {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "id" => value.clone_into(&mut self.id),
            "sender" => value.clone_into(&mut self.sender),
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}
