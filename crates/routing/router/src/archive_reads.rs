//! Tracks the stored messages that a client receives from the archive (XEP-0313) or as carbons (XEP-0280) before it
//! becomes available.
//!
//! These messages are also in the offline queue, so offline delivery skips them to avoid duplicates (XEP-0313 §6.1.1).
//! It only skips messages that are archived, since the client would have no way to recover any other message if its
//! carbon failed to arrive.
//!
//! A carbon only proves delivery once the client has acknowledged it. A replay that gets there first *links* the row to
//! the carbon: the row stays in flight until the ack, and returns to the offline queue if the session ends without one.

use std::{
    collections::{BTreeMap, HashSet},
    ops::RangeInclusive,
};

use storage::LogId;

use crate::{Delivery, Session};

/// Maximum number of messages tracked per session.
const MAX_MESSAGES: usize = 1000;

/// The messages that a client has read, or will read, from the archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReads {
    received_ids: HashSet<LogId>,
    /// The subset of `received_ids` whose carbons are unacknowledged, and whether each is linked to its row.
    unacked_carbons: BTreeMap<LogId, bool>,
    /// Messages that the client is expected to fetch from the archive, as it indicated during resource binding.
    expected_range: Option<RangeInclusive<LogId>>,
}

impl Session {
    /// Records stored messages that the client received from the archive before becoming available.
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

    /// Records that a carbon is about to be queued. `row` is the original's row if it is in the offline queue.
    pub(crate) fn record_carbon(&self, row: Option<LogId>) {
        let Some(row) = row else { return };
        let mut reads = self.archive_reads.lock();
        if reads.received_ids.len() < MAX_MESSAGES && reads.received_ids.insert(row) {
            reads.unacked_carbons.insert(row, false);
        }
    }

    /// Links a row that this session has locked to its unacknowledged carbon. Returns `false` if there is none.
    #[must_use]
    pub fn link_to_carbon(&self, row: LogId) -> bool {
        let mut reads = self.archive_reads.lock();
        let Some(is_linked) = reads.unacked_carbons.get_mut(&row) else {
            return false;
        };
        *is_linked = true;
        true
    }

    /// Returns whether `row` is waiting for its carbon's ack.
    pub(crate) fn is_linked_to_carbon(&self, row: LogId) -> bool {
        self.archive_reads.lock().unacked_carbons.get(&row) == Some(&true)
    }

    /// Returns the rows that are waiting for their carbons' acks.
    pub(crate) fn rows_linked_to_carbons(&self) -> Vec<LogId> {
        let reads = self.archive_reads.lock();
        let carbons = reads.unacked_carbons.iter();
        carbons
            .filter_map(|(row, is_linked)| is_linked.then_some(*row))
            .collect()
    }

    /// Handles the client's ack of a stanza. If it is a linked carbon, its row leaves the offline queue.
    pub(crate) fn confirm_carbon(&self, delivery: &Delivery) {
        if !delivery.is_sequenced_carbon {
            return;
        }

        let row = delivery.sent_id;
        let is_linked = self.archive_reads.lock().unacked_carbons.remove(&row) == Some(true);
        if is_linked {
            self.cluster_state.storage.log().acknowledge(self.account.id, [row]);
            self.release_message(row);
        }
    }
}
