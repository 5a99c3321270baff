//! Tracks the stored messages that a client receives from the archive (XEP-0313) or as carbons (XEP-0280) before it
//! becomes available.
//!
//! These messages are also in the offline queue, so offline delivery skips them to avoid duplicates (XEP-0313 §6.1.1).
//! A row's carbon and its replay can reach a session in either order. Whichever claims the row first is sent.
//!
//! A carbon only proves delivery once the client has acknowledged it. A replay that gets there first *links* the row to
//! the carbon: the row stays in flight until the ack, and returns to the offline queue if the session ends without one.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    ops::RangeInclusive,
};

use storage::{LogId, StoredMessage};

use crate::{Delivery, Session};

/// Maximum number of archive results, and of claims, tracked per session.
const MAX_MESSAGES: usize = 1000;

/// The messages that a client has read, or will read, from the archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReads {
    received_ids: HashSet<LogId>,
    /// How the newest rows of the offline queue were sent to the session.
    claims: BTreeMap<LogId, Claim>,
    /// Messages that the client is expected to fetch from the archive, as it indicated during resource binding.
    expected_range: Option<RangeInclusive<LogId>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    Original,
    UnackedCarbon,
    LinkedCarbon,
    AckedCarbon,
}

/// What a replay does with a row that it has locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayAction {
    /// Send the message.
    Send,
    /// Keep the row locked, because it is now linked to an unacknowledged carbon.
    AwaitCarbon,
    /// Mark the row as delivered, because the client has its carbon or reads it from the archive.
    Acknowledge,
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

    /// Claims a row of the offline queue for a carbon that is about to be queued. Returns `false` if the session was
    /// sent the original, in which case the caller must drop the carbon.
    pub(crate) fn claim_for_carbon(&self, row: LogId) -> bool {
        self.archive_reads.lock().claim_for_carbon(row)
    }

    /// Claims a row that this session has locked for its replay, unless the client gets the message another way.
    #[must_use]
    pub fn claim_for_replay(&self, row: &StoredMessage) -> ReplayAction {
        self.archive_reads
            .lock()
            .claim_for_replay(row.id, row.is_archived, self.has_carbons())
    }

    /// Returns whether `row` is waiting for its carbon's ack.
    pub(crate) fn is_linked_to_carbon(&self, row: LogId) -> bool {
        self.archive_reads.lock().claims.get(&row) == Some(&Claim::LinkedCarbon)
    }

    /// Returns the rows that are waiting for their carbons' acks.
    pub(crate) fn rows_linked_to_carbons(&self) -> Vec<LogId> {
        let reads = self.archive_reads.lock();
        let claims = reads.claims.iter();
        claims
            .filter_map(|(row, claim)| (*claim == Claim::LinkedCarbon).then_some(*row))
            .collect()
    }

    /// Handles the client's ack of a stanza. If it is a linked carbon, its row leaves the offline queue.
    pub(crate) fn confirm_carbon(&self, delivery: &Delivery) {
        if !delivery.is_sequenced_carbon {
            return;
        }

        let row = delivery.sent_id;
        let is_linked = self.archive_reads.lock().confirm_carbon(row);
        if is_linked {
            self.cluster_state.storage.log().acknowledge(self.account.id, [row]);
            self.release_message(row);
        }
    }
}

impl ArchiveReads {
    fn claim_for_carbon(&mut self, row: LogId) -> bool {
        self.claim(row, Claim::UnackedCarbon) != Claim::Original
    }

    fn claim_for_replay(&mut self, row: LogId, is_archived: bool, has_carbons: bool) -> ReplayAction {
        match self.claims.get(&row).copied() {
            Some(Claim::UnackedCarbon | Claim::LinkedCarbon) => {
                self.claims.insert(row, Claim::LinkedCarbon);
                return ReplayAction::AwaitCarbon;
            }
            Some(Claim::AckedCarbon) => return ReplayAction::Acknowledge,
            Some(Claim::Original) | None => {}
        }

        let is_expected = self.expected_range.as_ref().is_some_and(|range| range.contains(&row));
        if is_archived && (is_expected || self.received_ids.contains(&row)) {
            return ReplayAction::Acknowledge;
        }
        if has_carbons {
            self.claim(row, Claim::Original);
        }
        ReplayAction::Send
    }

    /// Records a claim unless the row already has one, and returns the winner.
    fn claim(&mut self, row: LogId, claim: Claim) -> Claim {
        let winner = *self.claims.entry(row).or_insert(claim);
        // Evicting a linked row would leave it in flight after its ack.
        if self.claims.len() > MAX_MESSAGES
            && let Some((&oldest, _)) = self.claims.iter().find(|(_, other)| **other != Claim::LinkedCarbon)
        {
            self.claims.remove(&oldest);
        }
        winner
    }

    /// Records a carbon's ack, and returns whether its row was linked to it.
    fn confirm_carbon(&mut self, row: LogId) -> bool {
        let Some(claim) = self.claims.get_mut(&row) else {
            return false;
        };
        mem::replace(claim, Claim::AckedCarbon) == Claim::LinkedCarbon
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carbon_that_arrives_after_replay_is_dropped() {
        let mut reads = ArchiveReads::default();
        let row = LogId::from_raw(1);
        assert_eq!(reads.claim_for_replay(row, true, true), ReplayAction::Send);
        assert!(!reads.claim_for_carbon(row));
        // The session may have given the row back in the meantime.
        assert_eq!(reads.claim_for_replay(row, true, true), ReplayAction::Send);
    }

    #[test]
    fn long_backlog_evicts_neither_linked_nor_newer_carbons() {
        let mut reads = ArchiveReads::default();
        let linked = LogId::from_raw(1);
        let newest = LogId::from_raw(5000);
        assert!(reads.claim_for_carbon(linked));
        assert!(reads.claim_for_carbon(newest));
        for row in (1..5000).map(LogId::from_raw) {
            reads.claim_for_replay(row, false, true);
        }

        assert_eq!(reads.claims.len(), MAX_MESSAGES);
        assert!(reads.confirm_carbon(linked));
        assert_eq!(reads.claim_for_replay(newest, false, true), ReplayAction::AwaitCarbon);
    }
}
