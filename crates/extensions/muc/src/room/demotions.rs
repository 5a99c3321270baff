//! Keeps a rejoining node from undoing a kick or demotion that it missed.
//!
//! Unlike affiliations, roles are restored from the node's own record, which may predate the change.

use std::collections::VecDeque;

use protocol::Jid;
use storage::LogId;

use crate::wire::SessionRecord;

/// Number of demoted sessions that a room remembers.
const MAX_DEMOTIONS: usize = 256;

/// Sessions that were recently kicked or demoted, oldest first, each with the sequence number of the change.
#[derive(Default)]
pub(super) struct Demotions(VecDeque<(Jid, LogId)>);

impl Demotions {
    pub(super) fn record(&mut self, sessions: &[Jid], sequence: LogId) {
        for session in sessions {
            if self.0.len() == MAX_DEMOTIONS {
                self.0.pop_front();
            }
            self.0.push_back((session.clone(), sequence));
        }
    }

    /// Returns whether the session was kicked or demoted after its node last updated this record.
    pub(super) fn is_outdated(&self, session: &SessionRecord) -> bool {
        self.0
            .iter()
            .any(|(jid, sequence)| *jid == session.jid && session.version < sequence.raw())
    }
}
