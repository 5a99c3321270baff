//! Facts that were read when a session was bound. They save queries in the rest of its login.

use std::time::Duration;

use storage::{ArchiveEnds, SessionData};
use tokio::time::Instant;

use super::Session;
use crate::Context;

/// Time after the binding in which the facts about messages and the roster count. Other nodes report their changes, but
/// programs that write to the database directly do not.
const VALID_FOR: Duration = Duration::from_secs(3);

/// The part of [`SessionData`] that a session keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    read_at: Instant,
    roster_version: i64,
    /// [`Account::waiting_events`](crate::Account::waiting_events) before the log was found empty.
    empty_log_at: Option<u32>,
    greeting: i64,
    is_new: bool,
    has_read_archive: bool,
    archive: Option<ArchiveEnds>,
}

impl Session {
    /// Keeps facts of the account. `waiting_events` is from before they were read.
    pub(crate) fn set_start(&self, data: &SessionData, waiting_events: u32) {
        *self.start.lock() = Some(Start {
            read_at: Instant::now(),
            roster_version: data.roster_version,
            empty_log_at: (!data.may_have_messages).then_some(waiting_events),
            greeting: data.greeting,
            is_new: data.is_new,
            has_read_archive: data.archive.is_some(),
            archive: data.archive.flatten(),
        });
    }

    fn recent_start(&self) -> Option<Start> {
        self.start.lock().filter(|start| start.read_at.elapsed() < VALID_FOR)
    }

    /// Whether the log had no message for the account a moment ago, and nothing has happened since that could give it one.
    /// A message for a session on another node is not reported here.
    fn has_empty_log(&self) -> bool {
        let account = &self.account;
        self.recent_start()
            .is_some_and(|start| start.empty_log_at == Some(account.waiting_events()))
            && account.in_flight().is_idle()
            && self.cluster_state.remote_sessions.of(self.jid.bare_str()).is_empty()
    }

    /// Returns whether the session needs no replay. If so, the account notes that no message waits.
    pub(crate) fn skip_replay(&self) -> bool {
        if !self.has_empty_log() {
            return false;
        }
        self.account.set_has_waiting(false);
        // A message may have begun to wait just before that.
        let is_still_empty = self.has_empty_log();
        if !is_still_empty {
            self.account.set_has_waiting(true);
        }
        is_still_empty
    }

    /// Version of the roster in the database, if it was read a moment ago.
    #[must_use]
    pub fn recent_roster_version(&self) -> Option<i64> {
        self.recent_start().map(|start| start.roster_version)
    }

    /// Whether the account is known to have got the message of the day with this number.
    #[must_use]
    pub fn has_greeting(&self, number: i64) -> bool {
        self.start.lock().is_some_and(|start| start.greeting == number)
    }

    /// Whether the account may not have got the welcome message yet.
    #[must_use]
    pub fn may_be_new(&self) -> bool {
        self.start.lock().is_none_or(|start| start.is_new)
    }
}

impl Context {
    /// Result of [`storage::Log::archive_ends`] from the binding of this session, unless another session may have written
    /// or received messages since.
    #[must_use]
    pub fn recent_archive_ends(&self, session: &Session) -> Option<Option<ArchiveEnds>> {
        let start = session.recent_start()?;
        (start.has_read_archive && self.router.session_table.is_only_session(session)).then_some(start.archive)
    }
}
