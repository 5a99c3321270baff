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
const MAX_MESSAGES: usize = 1000;

/// The messages that a client has read, or will read, from the archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReads {
    received_ids: HashSet<LogId>,
    /// Messages that the client is expected to fetch from the archive, as it indicated during resource binding.
    expected_range: Option<RangeInclusive<LogId>>,
}

impl Session {
    /// Records stored messages that the client received from the archive or as carbons before becoming available.
    pub fn record_archive_reads(&self, log_ids: impl IntoIterator<Item = LogId>) {
        let mut reads = self.archive_reads.lock();
        let space = MAX_MESSAGES.saturating_sub(reads.received_ids.len());
        reads.received_ids.extend(log_ids.into_iter().take(space));
    }

    /// Records that the client will fetch `log_ids` from the archive.
    pub fn expect_archive_reads(&self, log_ids: RangeInclusive<LogId>) {
        self.archive_reads.lock().expected_range = Some(log_ids);
    }

    /// Returns whether offline delivery should skip this archived message because the client reads it from the archive.
    #[must_use]
    pub fn reads_from_archive(&self, log_id: LogId) -> bool {
        let reads = self.archive_reads.lock();
        reads.received_ids.contains(&log_id)
            || reads
                .expected_range
                .as_ref()
                .is_some_and(|range| range.contains(&log_id))
    }
}
