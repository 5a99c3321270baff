//! Batches of pending writes to the message log, and how they are split into commits.

use std::collections::{BTreeMap, HashSet};

use jiff::Timestamp;
use tokio::sync::oneshot;

use super::fence::{Fences, RowWriter};
use super::{LogOwner, Provenance, StoredMessage};
use crate::{AccountId, LogId, NewEvent, StorageError};

/// Callback invoked with the result of writing a row.
pub(super) type CommitCallback = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// The conditions of a queued row, and the events that are written only together with it.
pub(super) struct Conditional {
    pub(super) provenance: Provenance,
    pub(super) writer: Option<RowWriter>,
    pub(super) unless_duplicate: bool,
    pub(super) events: Vec<NewEvent>,
}

/// Rows to insert, each with its completion callback.
#[derive(Default)]
pub(super) struct PendingAppends {
    rows: Vec<StoredMessage>,
    /// One entry per row.
    conditions: Vec<Option<Conditional>>,
    /// One entry per row: its callback, and the number of events that had been queued up to and including the row's
    /// own. If the batch is split, those events must not commit later than the row.
    callbacks: Vec<(CommitCallback, usize)>,
}

impl PendingAppends {
    pub(super) fn push(
        &mut self,
        row: StoredMessage,
        conditional: Option<Conditional>,
        callback: (CommitCallback, usize),
    ) {
        self.rows.push(row);
        self.conditions.push(conditional);
        self.callbacks.push(callback);
    }

    pub(super) fn rows(&self) -> &[StoredMessage] {
        &self.rows
    }

    pub(super) fn conditions(&self) -> &[Option<Conditional>] {
        &self.conditions
    }

    /// Removes and returns the rows that are conditional on a writer.
    pub(super) fn take_fenced(&mut self) -> Self {
        self.extract(|_, conditional| conditional.is_some_and(|conditional| conditional.writer.is_some()))
    }

    /// Returns how many of the batch's events must be committed no later than the last row.
    pub(super) fn events_end(&self) -> usize {
        self.callbacks.last().map_or(0, |(_, end)| *end)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the rows' total size, as counted against the queue's byte limit.
    pub(super) fn bytes(&self) -> usize {
        let events = self
            .conditions
            .iter()
            .flatten()
            .map(|conditional| event_bytes(&conditional.events));
        self.rows.iter().map(StoredMessage::bytes).chain(events).sum()
    }

    /// Removes and returns the first `count` rows.
    pub(super) fn split_to(&mut self, count: usize) -> Self {
        let rows = self.rows.split_off(count);
        let callbacks = self.callbacks.split_off(count);
        let conditions = self.conditions.split_off(count);
        std::mem::replace(
            self,
            Self {
                rows,
                conditions,
                callbacks,
            },
        )
    }

    /// Removes and returns the rows that match the predicate.
    fn extract(&mut self, predicate: impl Fn(&StoredMessage, Option<&Conditional>) -> bool) -> Self {
        let mut matching = Self::default();
        let mut others = Self::default();
        let rows = self.rows.drain(..).zip(self.conditions.drain(..));
        for ((row, conditional), callback) in rows.zip(self.callbacks.drain(..)) {
            let target = if predicate(&row, conditional.as_ref()) {
                &mut matching
            } else {
                &mut others
            };
            target.push(row, conditional, callback);
        }
        *self = others;
        matching
    }

    /// Invokes every callback with `result`.
    pub(super) fn report(self, result: &Result<(), StorageError>) {
        for (callback, _) in self.callbacks {
            callback(result.clone());
        }
    }
}

/// Integration events to write, and the callbacks waiting for their commit.
#[derive(Default)]
pub(super) struct PendingEvents {
    pub(super) events: Vec<NewEvent>,
    pub(super) callbacks: Vec<CommitCallback>,
}

impl PendingEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Takes over the callbacks of rows that no longer need to be written, and runs them once the events are committed.
    /// They cannot run earlier, because some of the events may describe those rows' messages.
    pub(super) fn defer_callbacks(&mut self, rows: PendingAppends) {
        self.callbacks
            .extend(rows.callbacks.into_iter().map(|(callback, _)| callback));
    }
}

/// Returns the total size of `events`, as counted against the queue's byte limit.
pub(super) fn event_bytes(events: &[NewEvent]) -> usize {
    events.iter().map(|event| event.bytes.len()).sum()
}

/// An account's most recent login and logout.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct LastSeen {
    pub(super) login: Option<Timestamp>,
    /// Logout time and status message.
    pub(super) logout: Option<(Timestamp, String)>,
}

impl LastSeen {
    /// Creates a logout record if `logout` holds a status message, and a login record otherwise.
    pub(super) fn new(at: Timestamp, logout: Option<String>) -> Self {
        match logout {
            Some(status) => Self {
                login: None,
                logout: Some((at, status)),
            },
            None => Self {
                login: Some(at),
                logout: None,
            },
        }
    }

    /// Merges in a more recent login or logout.
    pub(super) fn update(&mut self, later: Self) {
        self.login = later.login.or(self.login);
        self.logout = later.logout.or_else(|| self.logout.take());
    }
}

/// Small updates that can be delayed to batch them.
///
/// They are applied after the inserts, in field order, so that an ack never precedes its row and a deleted account's
/// rows are purged last.
#[derive(Default)]
pub(super) struct DeferredUpdates {
    pub(super) acks: Vec<(LogOwner, LogId)>,
    /// Sorted so that every node locks accounts in the same order, which prevents deadlocks.
    pub(super) last_seen: BTreeMap<AccountId, LastSeen>,
    /// Deleted accounts whose rows must be purged.
    pub(super) deleted_accounts: Vec<AccountId>,
}

impl DeferredUpdates {
    pub(super) fn is_empty(&self) -> bool {
        self.acks.is_empty() && self.last_seen.is_empty() && self.deleted_accounts.is_empty()
    }

    /// Returns whether any update modifies message rows.
    pub(super) fn affects_messages(&self) -> bool {
        !self.acks.is_empty() || !self.deleted_accounts.is_empty()
    }

    /// Removes and returns the acks for `rows`.
    pub(super) fn take_acks_for(&mut self, rows: &[StoredMessage]) -> Self {
        if self.acks.is_empty() {
            return Self::default();
        }
        let keys: HashSet<_> = rows.iter().map(StoredMessage::key).collect();
        let all = std::mem::take(&mut self.acks);
        let (acks, others) = all.into_iter().partition(|key| keys.contains(key));
        self.acks = others;
        Self {
            acks,
            ..Self::default()
        }
    }
}

/// Maximum number of rows per transaction. Larger transactions would add latency without improving throughput.
pub(super) const ROWS_PER_COMMIT: usize = 2_000;
/// Maximum transaction size in bytes, to bound latency and stay within MySQL's `max_allowed_packet`.
pub(super) const BYTES_PER_COMMIT: usize = 4 * 1024 * 1024;
/// Maximum number of acks per transaction. PostgreSQL rescans the whole list for every row that another node
/// acknowledges concurrently.
const ACKS_PER_COMMIT: usize = 1_000;
/// Number of pending acks or last-seen updates that triggers a commit even without new messages.
const UPDATES_PER_COMMIT: usize = 500;

/// Rows, events, updates and flush requests accumulated since the last commit.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) fences: Fences,
    pub(super) appends: PendingAppends,
    pub(super) pending_events: PendingEvents,
    pub(super) updates: DeferredUpdates,
    pub(super) flushes: Vec<oneshot::Sender<Result<(), StorageError>>>,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.has_only_flushes() && self.flushes.is_empty()
    }

    /// Returns whether there is nothing to write, although flush requests may be pending.
    pub(super) fn has_only_flushes(&self) -> bool {
        !self.has_rows_or_events() && self.updates.is_empty() && self.fences.is_empty()
    }

    pub(super) fn has_rows_or_events(&self) -> bool {
        !self.appends.is_empty() || !self.pending_events.is_empty()
    }

    /// Returns whether the batch should be committed soon, because a caller is waiting or many updates have built up.
    pub(super) fn is_due(&self) -> bool {
        self.has_rows_or_events() || self.must_write_updates()
    }

    /// Returns whether the next commit must include the pending updates.
    pub(super) fn must_write_updates(&self) -> bool {
        !self.flushes.is_empty()
            || !self.fences.is_empty()
            || !self.updates.deleted_accounts.is_empty()
            || self.updates.acks.len() >= UPDATES_PER_COMMIT
            || self.updates.last_seen.len() >= UPDATES_PER_COMMIT
    }

    /// Splits off the rows, acks and deletions if the batch also contains last-seen updates.
    ///
    /// The two need separate commits. On MySQL, writing a message locks its account's row until the commit, and
    /// last-seen updates write to account rows. Two nodes doing both in one transaction could block each other.
    pub(super) fn split_off_messages(&mut self) -> Option<Self> {
        if self.appends.is_empty() || self.updates.last_seen.is_empty() {
            return None;
        }
        let rest = Self {
            updates: DeferredUpdates {
                last_seen: std::mem::take(&mut self.updates.last_seen),
                ..DeferredUpdates::default()
            },
            flushes: std::mem::take(&mut self.flushes),
            ..Self::default()
        };
        Some(std::mem::replace(self, rest))
    }

    /// Splits off one commit's worth of acks if there are too many for a single commit.
    pub(super) fn split_off_acks(&mut self) -> Option<Self> {
        let all = &mut self.updates.acks;
        let rest = all.len().checked_sub(ACKS_PER_COMMIT).filter(|rest| *rest > 0)?;
        let mut part = Self::default();
        part.updates.acks = all.split_off(rest);
        Some(part)
    }

    /// Applies acks to rows that are still unwritten, then removes and returns the rows that no longer need storing
    /// because they are delivered and not archived.
    pub(super) fn take_skippable(&mut self) -> PendingAppends {
        if !self.updates.acks.is_empty() {
            self.mark_delivered();
        }
        if self.appends.rows.iter().all(StoredMessage::needs_storage) {
            return PendingAppends::default();
        }
        // A row with conditional events stays in the batch, which writes only its events.
        self.appends.extract(|row, conditional| {
            !row.needs_storage() && conditional.is_none_or(|conditional| conditional.events.is_empty())
        })
    }

    fn mark_delivered(&mut self) {
        let mut acknowledged: HashSet<_> = self.updates.acks.iter().copied().collect();
        for row in &mut self.appends.rows {
            row.is_delivered |= acknowledged.remove(&row.key());
        }
        self.updates.acks.retain(|key| acknowledged.contains(key));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn row(account: i64, id: i64) -> StoredMessage {
        let account = AccountId::new(account);
        let id = LogId::from_raw(id);
        StoredMessage::received(account, id, "romeo@montague.example/orchard", "<message/>")
    }

    fn keys(keys: &[(i64, i64)]) -> Vec<(LogOwner, LogId)> {
        let key = |(account, id): &(i64, i64)| (AccountId::new(*account).into(), LogId::from_raw(*id));
        keys.iter().map(key).collect()
    }

    #[test]
    fn row_acked_before_write_is_skipped_but_reported() {
        let (sender, results) = std::sync::mpsc::channel();
        let mut batch = Batch::default();
        for id in [1, 2, 3] {
            let sender = sender.clone();
            batch.appends.push(
                row(7, id),
                None,
                (Box::new(move |result| sender.send((id, result.is_ok())).unwrap()), 0),
            );
        }
        // The second ack is for a row written earlier, and the third is for another account.
        let acknowledged = keys(&[(7, 2), (7, 9), (8, 1)]);
        batch.updates.acks.extend(&acknowledged);

        batch.take_skippable().report(&Ok(()));

        assert_eq!(results.try_iter().collect::<Vec<_>>(), [(2, true)]);
        assert_eq!(batch.appends.rows(), [row(7, 1), row(7, 3)]);
        assert_eq!(batch.updates.acks, acknowledged[1..]);
    }

    #[test]
    fn archived_row_is_written_even_if_already_acked() {
        let mut batch = Batch::default();
        let archived = StoredMessage {
            is_archived: true,
            ..row(7, 1)
        };
        batch.appends.push(archived.clone(), None, (Box::new(|_| {}), 0));
        batch.updates.acks = keys(&[(7, 1)]);

        assert!(batch.take_skippable().is_empty());

        let delivered = StoredMessage {
            is_delivered: true,
            ..archived
        };
        assert_eq!(batch.appends.rows(), [delivered]);
        assert!(batch.updates.is_empty());
    }

    #[test]
    fn many_acknowledgements_are_split_into_commits() {
        let mut batch = Batch::default();
        batch.updates.acks = keys(&(0..2_001).map(|id| (7, id)).collect::<Vec<_>>());
        let parts = std::iter::from_fn(|| batch.split_off_acks());
        let sizes: Vec<_> = parts.map(|part| part.updates.acks.len()).collect();
        assert_eq!(sizes, [1_000, 1_000]);
        assert_eq!(batch.updates.acks, keys(&[(7, 0)]));
    }

    #[test]
    fn later_login_keeps_last_logout() {
        let mut seen = LastSeen::new(crate::time(1), None);
        seen.update(LastSeen::new(crate::time(2), Some("away".to_owned())));
        seen.update(LastSeen::new(crate::time(3), None));
        assert_eq!(
            seen,
            LastSeen {
                login: Some(crate::time(3)),
                logout: Some((crate::time(2), "away".to_owned()))
            }
        );
    }
}
