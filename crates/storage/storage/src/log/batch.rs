//! Content of one commit of the log.

use std::collections::{BTreeMap, HashSet};

use jiff::Timestamp;
use tokio::sync::oneshot;

use super::{LogOwner, StoredMessage};
use crate::{AccountId, LogId, NewEvent, StorageError};

/// Callback for the result of writing one row.
pub(super) type Callback = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// New rows, each with its callback.
#[derive(Default)]
pub(super) struct Appends {
    rows: Vec<StoredMessage>,
    /// With each, the number of the batch's events that must not be committed after its row.
    callbacks: Vec<(Callback, usize)>,
}

impl Appends {
    pub(super) fn push(&mut self, row: StoredMessage, callback: (Callback, usize)) {
        self.rows.push(row);
        self.callbacks.push(callback);
    }

    pub(super) fn rows(&self) -> &[StoredMessage] {
        &self.rows
    }

    /// Number of the batch's events up to those of the last row.
    pub(super) fn events_end(&self) -> usize {
        self.callbacks.last().map_or(0, |(_, end)| *end)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Size of the rows, as counted by the bound of the queue.
    pub(super) fn bytes(&self) -> usize {
        self.rows.iter().map(StoredMessage::bytes).sum()
    }

    /// Removes and returns the first `count` rows.
    pub(super) fn split_to(&mut self, count: usize) -> Self {
        let (rows, callbacks) = (self.rows.split_off(count), self.callbacks.split_off(count));
        std::mem::replace(self, Self { rows, callbacks })
    }

    /// Removes and returns the rows that match.
    fn extract(&mut self, is_wanted: impl Fn(&StoredMessage) -> bool) -> Self {
        let (mut wanted, mut others) = (Self::default(), Self::default());
        for (row, callback) in self.rows.drain(..).zip(self.callbacks.drain(..)) {
            if is_wanted(&row) { &mut wanted } else { &mut others }.push(row, callback);
        }
        *self = others;
        wanted
    }

    /// Calls all callbacks with this result.
    pub(super) fn report(self, result: &Result<(), StorageError>) {
        for (callback, _) in self.callbacks {
            callback(result.clone());
        }
    }
}

/// Events, and the callbacks that wait for them.
#[derive(Default)]
pub(super) struct Published {
    pub(super) events: Vec<NewEvent>,
    pub(super) callbacks: Vec<Callback>,
}

impl Published {
    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Lets rows that need not be written wait for the events, which may be theirs.
    pub(super) fn add_waiting(&mut self, rows: Appends) {
        self.callbacks
            .extend(rows.callbacks.into_iter().map(|(callback, _)| callback));
    }
}

/// Size of events, as counted by the bound of the queue.
pub(super) fn bytes_of(events: &[NewEvent]) -> usize {
    events.iter().map(|event| event.bytes.len()).sum()
}

/// Times of an account's last login and logout.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct Seen {
    pub(super) login: Option<Timestamp>,
    /// Time and status text.
    pub(super) logout: Option<(Timestamp, String)>,
}

impl Seen {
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

    /// Adds a later login or logout.
    pub(super) fn update(&mut self, later: Self) {
        self.login = later.login.or(self.login);
        self.logout = later.logout.or_else(|| self.logout.take());
    }
}

/// Small changes that are written after the new rows, in the order of the fields. So an acknowledgement comes after its
/// row, and the rows of a deleted account are deleted last.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) acknowledged: Vec<(LogOwner, LogId)>,
    /// Sorted by account. All servers lock accounts in this order, so there are no deadlocks.
    pub(super) seen: BTreeMap<AccountId, Seen>,
    /// Deleted accounts whose rows are deleted.
    pub(super) forgotten: Vec<AccountId>,
}

impl Notes {
    pub(super) fn is_empty(&self) -> bool {
        self.acknowledged.is_empty() && self.seen.is_empty() && self.forgotten.is_empty()
    }

    /// Whether some change rows of the log.
    pub(super) fn are_about_messages(&self) -> bool {
        !self.acknowledged.is_empty() || !self.forgotten.is_empty()
    }

    /// Removes and returns the acknowledgements of these rows.
    pub(super) fn take_acknowledgements_of(&mut self, rows: &[StoredMessage]) -> Self {
        if self.acknowledged.is_empty() {
            return Self::default();
        }
        let keys: HashSet<_> = rows.iter().map(StoredMessage::key).collect();
        let all = std::mem::take(&mut self.acknowledged);
        let (acknowledged, others) = all.into_iter().partition(|key| keys.contains(key));
        self.acknowledged = others;
        Self {
            acknowledged,
            ..Self::default()
        }
    }
}

/// Maximum number of rows in one transaction. More would not be faster, and the first row would wait for the last.
pub(super) const ROWS_PER_COMMIT: usize = 2_000;
/// Maximum size of one transaction in bytes, for the same reason and because of MySQL's `max_allowed_packet`.
pub(super) const BYTES_PER_COMMIT: usize = 4 * 1024 * 1024;
/// Maximum number of acknowledgements in one transaction. For each row that another server acknowledges at the same
/// time, PostgreSQL goes through all of them again.
const ACKNOWLEDGEMENTS_PER_COMMIT: usize = 1_000;
/// Number of acknowledgements, or of logins, that are committed without waiting for messages.
const NOTES_PER_COMMIT: usize = 500;

/// Rows, events, notes and flush requests since the last commit.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) appends: Appends,
    pub(super) published: Published,
    pub(super) notes: Notes,
    pub(super) flushes: Vec<oneshot::Sender<Result<(), StorageError>>>,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.has_only_flushes() && self.flushes.is_empty()
    }

    /// Whether there is nothing to write, and only flushes to report.
    pub(super) fn has_only_flushes(&self) -> bool {
        !self.has_rows_or_events() && self.notes.is_empty()
    }

    pub(super) fn has_rows_or_events(&self) -> bool {
        !self.appends.is_empty() || !self.published.is_empty()
    }

    /// Whether the batch should be committed soon, because a caller waits for it or it has many notes.
    pub(super) fn is_due(&self) -> bool {
        self.has_rows_or_events() || self.must_write_notes()
    }

    /// Whether the notes should be written with the next commit.
    pub(super) fn must_write_notes(&self) -> bool {
        !self.flushes.is_empty()
            || !self.notes.forgotten.is_empty()
            || self.notes.acknowledged.len() >= NOTES_PER_COMMIT
            || self.notes.seen.len() >= NOTES_PER_COMMIT
    }

    /// Removes and returns the rows, acknowledgements and deletions, if there are logins to write too. They need
    /// separate commits: MySQL locks the account of a message until the commit, so two servers could block each other.
    pub(super) fn split_off_messages(&mut self) -> Option<Self> {
        if self.appends.is_empty() || self.notes.seen.is_empty() {
            return None;
        }
        let rest = Self {
            notes: Notes {
                seen: std::mem::take(&mut self.notes.seen),
                ..Notes::default()
            },
            flushes: std::mem::take(&mut self.flushes),
            ..Self::default()
        };
        Some(std::mem::replace(self, rest))
    }

    /// Removes and returns acknowledgements for a commit of their own, if there are too many for one.
    pub(super) fn split_off_acknowledgements(&mut self) -> Option<Self> {
        let all = &mut self.notes.acknowledged;
        let rest = all
            .len()
            .checked_sub(ACKNOWLEDGEMENTS_PER_COMMIT)
            .filter(|rest| *rest > 0)?;
        let mut part = Self::default();
        part.notes.acknowledged = all.split_off(rest);
        Some(part)
    }

    /// Marks rows as delivered that were acknowledged before they were written. Removes and returns the rows that need
    /// not be written at all.
    pub(super) fn take_unneeded(&mut self) -> Appends {
        if !self.notes.acknowledged.is_empty() {
            self.mark_delivered();
        }
        if self.appends.rows.iter().all(StoredMessage::is_needed) {
            return Appends::default();
        }
        self.appends.extract(|row| !row.is_needed())
    }

    fn mark_delivered(&mut self) {
        let mut acknowledged: HashSet<_> = self.notes.acknowledged.iter().copied().collect();
        for row in &mut self.appends.rows {
            row.is_delivered |= acknowledged.remove(&row.key());
        }
        self.notes.acknowledged.retain(|key| acknowledged.contains(key));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn row(account: i64, id: i64) -> StoredMessage {
        let (account, id) = (AccountId::new(account), LogId::from_raw(id));
        StoredMessage::received(account, id, "romeo@montague.example/orchard", "<message/>")
    }

    fn keys(keys: &[(i64, i64)]) -> Vec<(LogOwner, LogId)> {
        let key = |(account, id): &(i64, i64)| (AccountId::new(*account).into(), LogId::from_raw(*id));
        keys.iter().map(key).collect()
    }

    #[test]
    fn row_acknowledged_before_it_was_written_is_not_written_but_reported() {
        let (sender, results) = std::sync::mpsc::channel();
        let mut batch = Batch::default();
        for id in [1, 2, 3] {
            let sender = sender.clone();
            batch.appends.push(
                row(7, id),
                (Box::new(move |result| sender.send((id, result.is_ok())).unwrap()), 0),
            );
        }
        // The second of these rows was written earlier, and the third belongs to another account.
        let acknowledged = keys(&[(7, 2), (7, 9), (8, 1)]);
        batch.notes.acknowledged.extend(&acknowledged);

        batch.take_unneeded().report(&Ok(()));

        assert_eq!(results.try_iter().collect::<Vec<_>>(), [(2, true)]);
        assert_eq!(batch.appends.rows(), [row(7, 1), row(7, 3)]);
        assert_eq!(batch.notes.acknowledged, acknowledged[1..]);
    }

    #[test]
    fn archived_row_is_written_even_if_it_was_acknowledged_before() {
        let mut batch = Batch::default();
        let archived = StoredMessage {
            is_archived: true,
            ..row(7, 1)
        };
        batch.appends.push(archived.clone(), (Box::new(|_| {}), 0));
        batch.notes.acknowledged = keys(&[(7, 1)]);

        assert!(batch.take_unneeded().is_empty());

        let delivered = StoredMessage {
            is_delivered: true,
            ..archived
        };
        assert_eq!(batch.appends.rows(), [delivered]);
        assert!(batch.notes.is_empty());
    }

    #[test]
    fn many_acknowledgements_are_split_into_commits() {
        let mut batch = Batch::default();
        batch.notes.acknowledged = keys(&(0..2_001).map(|id| (7, id)).collect::<Vec<_>>());
        let parts = std::iter::from_fn(|| batch.split_off_acknowledgements());
        let sizes: Vec<_> = parts.map(|part| part.notes.acknowledged.len()).collect();
        assert_eq!(sizes, [1_000, 1_000]);
        assert_eq!(batch.notes.acknowledged, keys(&[(7, 0)]));
    }

    #[test]
    fn later_login_keeps_the_last_logout() {
        let mut seen = Seen::new(crate::time(1), None);
        seen.update(Seen::new(crate::time(2), Some("away".to_owned())));
        seen.update(Seen::new(crate::time(3), None));
        assert_eq!(
            seen,
            Seen {
                login: Some(crate::time(3)),
                logout: Some((crate::time(2), "away".to_owned()))
            }
        );
    }
}
