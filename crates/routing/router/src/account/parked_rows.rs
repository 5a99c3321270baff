//! Tracks *parked* rows, which only disconnected sessions have.
//!
//! A session that logs in is due these rows, but its first replay misses those that are uncommitted or still in flight.
//! Messages to it therefore reference the latest one (see `peers::backlog`). Sessions that were already available are
//! exempt, or each message to a disconnected device would make the others replay the log.

use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Jid;
use storage::LogId;

use crate::SessionEntry;

/// The latest parked row that each of an account's remote sessions is due.
#[derive(Debug, Default)]
pub(crate) struct ParkedRows(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    latest: Option<LogId>,
    /// The sessions that were available when a row was last parked.
    exemptions: Vec<Exemption>,
}

/// Identifies its session by JID and bind time, which survive a transfer.
#[derive(Debug)]
struct Exemption {
    jid: Jid,
    bound_at: Timestamp,
    /// The latest row that was parked before the session became available.
    due: Option<LogId>,
}

impl ParkedRows {
    /// Records a parked row. `sessions` are the account's sessions on peers.
    pub(crate) fn add(&self, row: LogId, sessions: &[Arc<SessionEntry>]) {
        let mut state = self.0.lock();
        let exemptions = sessions
            .iter()
            .filter(|session| session.priority.is_some_and(|priority| priority >= 0))
            .map(|session| Exemption {
                jid: session.jid.clone(),
                bound_at: session.bound_at,
                due: state.due_to(session),
            })
            .collect();
        state.exemptions = exemptions;
        state.latest = state.latest.max(Some(row));
    }

    /// Returns the latest row that any of `sessions` is due, even if it has since been delivered.
    pub(super) fn due_to(&self, sessions: &[Arc<SessionEntry>]) -> Option<LogId> {
        let state = self.0.lock();
        sessions.iter().filter_map(|session| state.due_to(session)).max()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().latest.is_none()
    }
}

impl State {
    fn due_to(&self, session: &SessionEntry) -> Option<LogId> {
        self.exemptions
            .iter()
            .find(|exemption| exemption.jid == session.jid && exemption.bound_at == session.bound_at)
            .map_or(self.latest, |exemption| exemption.due)
    }
}
