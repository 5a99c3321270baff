//! Tracks the stored messages that a client receives from the archive (XEP-0313) or as carbons (XEP-0280) before it
//! becomes available.
//!
//! These messages are also in the offline queue, so offline delivery skips them to avoid duplicates (XEP-0313 §6.1.1).
//! It only skips messages that are archived, since the client would have no way to recover any other message if its
//! carbon failed to arrive.

use std::{collections::HashSet, ops::RangeInclusive};

use storage::LogId;

use crate::Session;

/// Maximum number of messages tracked per session.
const MESSAGES_MAX: usize = 1000;

/// The messages that a client has read, or will read, from the archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReads {
    read: HashSet<LogId>,
    /// Messages that the client is expected to fetch from the archive, as it indicated during resource binding.
    promised: Option<RangeInclusive<LogId>>,
}

impl Session {
    /// Records stored messages that the client received from the archive or as carbons before becoming available.
    pub fn note_archive_read(&self, rows: impl IntoIterator<Item = LogId>) {
        let mut reads = self.archive_reads.lock();
        let space = MESSAGES_MAX.saturating_sub(reads.read.len());
        reads.read.extend(rows.into_iter().take(space));
    }

    /// Records that the client will fetch `rows` from the archive.
    pub fn leave_to_archive(&self, rows: RangeInclusive<LogId>) {
        self.archive_reads.lock().promised = Some(rows);
    }

    /// Returns whether offline delivery should skip this archived message because the client reads it from the archive.
    #[must_use]
    pub fn reads_from_archive(&self, row: LogId) -> bool {
        let reads = self.archive_reads.lock();
        reads.read.contains(&row) || reads.promised.as_ref().is_some_and(|promised| promised.contains(&row))
    }
}
