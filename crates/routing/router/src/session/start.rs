//! Account data that is prefetched when a session is bound, to save queries during the rest of the login.
//!
//! For example, if the account's message log had no undelivered messages, the session can skip the initial *replay*,
//! which would read its offline messages from the log.

use std::time::Duration;

use storage::{ArchiveEnds, SessionData};
use tokio::time::Instant;

use super::Session;
use crate::Context;

/// Lifetime of the prefetched message and roster data. It is short because tools that write directly to the database,
/// unlike peers, do not report their changes.
const PREFETCH_TTL: Duration = Duration::from_secs(3);

/// The subset of [`SessionData`] that a session retains.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrefetchedData {
    read_at: Instant,
    roster_version: i64,
    /// If the log had no undelivered messages, the value of
    /// [`Account::offline_generation`](crate::Account::offline_generation) before the query. That counter changes
    /// whenever an offline message may have been stored.
    empty_log_version: Option<u32>,
    /// Sequence number of the latest message of the day (MOTD) that the account has received.
    last_motd: i64,
    /// Whether the account has yet to receive its welcome message.
    is_new: bool,
    /// Whether the query included the archive. If so, `None` in the next field means that the archive is empty.
    has_read_archive: bool,
    archive: Option<ArchiveEnds>,
}

impl Session {
    /// Caches the prefetched data. `offline_generation` must have been sampled before the query.
    pub(crate) fn set_prefetched(&self, data: &SessionData, offline_generation: u32) {
        *self.prefetched.lock() = Some(PrefetchedData {
            read_at: Instant::now(),
            roster_version: data.roster_version,
            empty_log_version: (!data.may_have_messages).then_some(offline_generation),
            last_motd: data.last_motd,
            is_new: data.is_new,
            has_read_archive: data.archive.is_some(),
            archive: data.archive.flatten(),
        });
    }

    fn fresh_prefetched(&self) -> Option<PrefetchedData> {
        self.prefetched
            .lock()
            .filter(|data| data.read_at.elapsed() < PREFETCH_TTL)
    }

    /// Returns whether the account's log was empty at bind time and cannot have gained a message since. Always `false`
    /// if the account has remote sessions, because this node is not notified of their messages.
    fn has_empty_log(&self) -> bool {
        let account = &self.account;
        self.fresh_prefetched()
            .is_some_and(|data| data.empty_log_version == Some(account.offline_generation()))
            && account.in_flight().is_idle()
            && self
                .cluster_state
                .remote_sessions
                .sessions(self.jid.bare_str())
                .is_empty()
    }

    /// Returns whether the initial replay can be skipped, and if so clears the account's flag for waiting messages.
    pub(crate) fn skip_replay(&self) -> bool {
        if !self.has_empty_log() {
            return false;
        }
        self.account.set_has_offline_messages(false);
        // Check again, in case a message was stored just before the flag was cleared.
        let is_still_empty = self.has_empty_log();
        if !is_still_empty {
            self.account.set_has_offline_messages(true);
        }
        is_still_empty
    }

    /// Returns the roster version that was read at bind time, if it is still fresh.
    #[must_use]
    pub fn recent_roster_version(&self) -> Option<i64> {
        self.fresh_prefetched().map(|data| data.roster_version)
    }

    /// Returns whether the account is known to have received the message of the day with this sequence number.
    #[must_use]
    pub fn has_received_motd(&self, number: i64) -> bool {
        self.prefetched.lock().is_some_and(|data| data.last_motd == number)
    }

    /// Returns whether the account may not have received its welcome message yet.
    #[must_use]
    pub fn may_be_new(&self) -> bool {
        self.prefetched.lock().is_none_or(|data| data.is_new)
    }
}

impl Context {
    /// Returns the archive's first and last message as of bind time (see [`storage::Log::archive_ends`]), or
    /// `Some(None)` if the archive was empty.
    ///
    /// Returns `None` if they were not prefetched, the data has expired, or another session may have sent or received
    /// messages since.
    #[must_use]
    pub fn recent_archive_ends(&self, session: &Session) -> Option<Option<ArchiveEnds>> {
        let data = session.fresh_prefetched()?;
        (data.has_read_archive && self.router.session_table.is_only_session(session)).then_some(data.archive)
    }
}
