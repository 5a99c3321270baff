//! A holding queue for stanzas that cannot enter the main queue of a session's inbox yet.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. To save
//! memory, the queue can keep just a row's ID in place of the stanza.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map::IntoValues};

use protocol::Stanza;
use storage::LogId;

use super::Delivery;

/// Maximum number of row references queued for a session before it is closed. Each takes about 100 bytes, far less than
/// a stanza.
pub(crate) const MAX_SPILLED_MESSAGES: usize = 100_000;

/// A queued stanza, either in memory or as a reference to the message log.
#[derive(Debug)]
pub enum InboxEntry {
    /// A stanza held in memory.
    Stanza(Delivery),
    /// The ID of a row that must be read from the account's message log.
    Spilled(LogId),
}

impl InboxEntry {
    /// Returns the stanza's row in the message log, if it has one.
    #[must_use]
    pub fn log_id(&self) -> Option<LogId> {
        match self {
            Self::Stanza(delivery) => delivery.log_id,
            Self::Spilled(row) => Some(*row),
        }
    }

    /// Returns the message's place in the account's order, if it has one.
    pub(crate) fn stanza_id(&self) -> Option<LogId> {
        match self {
            Self::Stanza(delivery) if delivery.is_sequenced_carbon => Some(delivery.sent_id),
            _ => self.log_id(),
        }
    }

    /// Returns the stanza's size in bytes. Row references are negligible and count as 0.
    fn size(&self) -> usize {
        match self {
            Self::Stanza(delivery) => delivery.stanza.size(),
            Self::Spilled(_) => 0,
        }
    }
}

/// Splits entries into the row IDs of stored messages and the stanzas that have no row.
pub(crate) fn partition_stored(entries: impl IntoIterator<Item = InboxEntry>) -> (Vec<LogId>, Vec<Stanza>) {
    let mut rows = Vec::new();
    let mut stanzas = Vec::new();
    for entry in entries {
        match (entry.log_id(), entry) {
            (None, InboxEntry::Stanza(delivery)) => stanzas.push(*delivery.stanza),
            (row, _) => rows.extend(row),
        }
    }
    (rows, stanzas)
}

/// A queue in delivery order. It is also indexed by row, because the queue can be long and is searched for every stored
/// message that is delivered from the log.
#[derive(Debug, Default)]
pub(super) struct DeferredQueue {
    /// Entries keyed by queue position.
    entries: BTreeMap<u64, InboxEntry>,
    /// Index of `(row, position)` pairs. Row order can differ from queue order if rows come from several nodes.
    rows: BTreeSet<(LogId, u64)>,
    /// Positions of the stanzas that have no row, in ascending order.
    unstored_positions: VecDeque<u64>,
    /// Number of entries that hold their stanza in memory.
    stanzas: usize,
    /// Total size of the stanzas in memory.
    bytes: usize,
}

impl DeferredQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn stanzas(&self) -> usize {
        self.stanzas
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &InboxEntry> {
        self.entries.values()
    }

    pub(super) fn push(&mut self, entry: InboxEntry) {
        let position = self.entries.last_key_value().map_or(0, |(last, _)| last + 1);
        match entry.stanza_id() {
            Some(row) => _ = self.rows.insert((row, position)),
            None => self.unstored_positions.push_back(position),
        }
        self.stanzas += usize::from(matches!(entry, InboxEntry::Stanza(_)));
        self.bytes += entry.size();
        self.entries.insert(position, entry);
    }

    /// Removes and returns the first entry, unless it is a row that is not ready.
    pub(super) fn pop_if(&mut self, is_ready: impl Fn(LogId) -> bool) -> Option<InboxEntry> {
        let (position, first) = self.entries.first_key_value()?;
        let position = *position;
        match first {
            InboxEntry::Spilled(row) if !is_ready(*row) => return None,
            _ => {}
        }
        match first.stanza_id() {
            Some(row) => _ = self.rows.remove(&(row, position)),
            None => _ = self.unstored_positions.pop_front(),
        }
        self.remove(position)
    }

    /// Removes and returns all entries whose row ID is at most `row`, along with any stanzas that have no row and are
    /// queued ahead of those entries.
    pub(super) fn take_up_to(&mut self, row: LogId) -> VecDeque<InboxEntry> {
        let mut positions = Vec::new();
        while let Some((_, position)) = self.rows.first().filter(|(first, _)| *first <= row) {
            positions.push(*position);
            self.rows.pop_first();
        }
        let Some(last) = positions.iter().max().copied() else {
            return VecDeque::new();
        };
        while let Some(position) = self
            .unstored_positions
            .front()
            .copied()
            .filter(|position| *position < last)
        {
            positions.push(position);
            self.unstored_positions.pop_front();
        }
        positions.sort_unstable();
        positions
            .into_iter()
            .filter_map(|position| self.remove(position))
            .collect()
    }

    /// Removes an entry that the caller has already removed from `rows` or `unstored_positions`.
    fn remove(&mut self, position: u64) -> Option<InboxEntry> {
        let entry = self.entries.remove(&position)?;
        self.stanzas -= usize::from(matches!(entry, InboxEntry::Stanza(_)));
        self.bytes -= entry.size();
        Some(entry)
    }

    /// Appends a delivery. If `max_stanzas` stanzas are already in memory, only its row ID is kept.
    ///
    /// Returns the delivery as the error if it does not fit in memory, and either it has no row or the row limit has
    /// been reached.
    pub(super) fn try_push(&mut self, delivery: Delivery, max_stanzas: usize) -> Result<(), Delivery> {
        match delivery.log_id {
            _ if self.stanzas < max_stanzas => self.push(InboxEntry::Stanza(delivery)),
            Some(row) if self.len() - self.stanzas < MAX_SPILLED_MESSAGES => self.push(InboxEntry::Spilled(row)),
            _ => return Err(delivery),
        }
        Ok(())
    }

    /// Like [`Self::try_push`], but always reduces a stored message to its row ID.
    pub(super) fn try_push_spilling(&mut self, delivery: Delivery, max_stanzas: usize) -> Result<(), Delivery> {
        let max_stanzas = delivery.log_id.map_or(max_stanzas, |_| 0);
        self.try_push(delivery, max_stanzas)
    }
}

impl IntoIterator for DeferredQueue {
    type Item = InboxEntry;
    type IntoIter = IntoValues<u64, InboxEntry>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_values()
    }
}
