//! Senders that hit limits. The operator must learn who they are.

use std::time::Instant;

use limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::Jid;

use crate::{Context, Router};

const LOG_RATE: Rate = Rate::per(1, 60, 1);

pub(crate) const LOG_LINES: Limit = Limit {
    name: "senders_log_lines",
    subject: "Log lines about a sender that hits limits",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(LOG_RATE))],
    excess: "The line is left out.",
};

/// Senders by their [origin](Router::origin).
pub(crate) struct Senders {
    logged: KeyedRate<String>,
}

impl Default for Senders {
    fn default() -> Self {
        Self {
            logged: KeyedRate::new(&LOG_LINES),
        }
    }
}

impl Router {
    /// Notes that a sender has hit a limit.
    pub fn note_excess(&self, sender: &Jid, limit: &'static Limit) {
        let origin = self.origin(sender);
        let logged = &self.senders.logged;
        if logged.try_spend(origin, LOG_RATE, Instant::now(), 1).is_ok() {
            tracing::warn!(target: "router", origin, limit = limit.name, "a sender has hit a limit");
        }
    }
}

impl Context {
    /// Notes that a sender has hit a limit: [`Router::note_excess`].
    pub fn note_excess(&self, sender: &Jid, limit: &'static Limit) {
        self.router.note_excess(sender, limit);
    }
}
