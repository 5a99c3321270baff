//! Stanzas and rows that cannot go into an inbox's queue yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map::IntoValues};

use protocol::Stanza;
use storage::LogId;

use super::Delivery;

/// Maximum number of rows that wait for one session. Each takes about 100 bytes, a stanza many times more. A session
/// with more is closed.
pub(crate) const ROWS_MAX: usize = 100_000;

/// Entry that waits for a session.
#[derive(Debug)]
pub enum Waiting {
    /// The stanza itself.
    Whole(Delivery),
    /// Number of a row that must be read from the account's message log.
    Row(LogId),
}

impl Waiting {
    /// Row in the message log, if the stanza has one.
    #[must_use]
    pub fn log_id(&self) -> Option<LogId> {
        match self {
            Self::Whole(delivery) => delivery.log_id,
            Self::Row(row) => Some(*row),
        }
    }

    /// Size of the stanza in bytes. The number of a row takes none that are worth counting.
    fn size(&self) -> usize {
        match self {
            Self::Whole(delivery) => delivery.stanza.size(),
            Self::Row(_) => 0,
        }
    }
}

/// Separates the entries that have a row in the log from the stanzas that have none.
pub(crate) fn split_rows(waiting: impl IntoIterator<Item = Waiting>) -> (Vec<LogId>, Vec<Stanza>) {
    let (mut rows, mut stanzas) = (Vec::new(), Vec::new());
    for one in waiting {
        match (one.log_id(), one) {
            (None, Waiting::Whole(delivery)) => stanzas.push(*delivery.stanza),
            (row, _) => rows.extend(row),
        }
    }
    (rows, stanzas)
}

/// Entries in their order of delivery. All operations are fast with many entries: a replay looks for each of its rows
/// here.
#[derive(Debug, Default)]
pub(super) struct DeferredQueue {
    /// Entries by their places in the queue.
    waiting: BTreeMap<u64, Waiting>,
    /// Rows with the places of their entries. Those of several nodes may be in another order than the entries.
    rows: BTreeSet<(LogId, u64)>,
    /// Places of the stanzas that have no row, in order.
    without_row: VecDeque<u64>,
    stanzas: usize,
    /// Size of the stanzas.
    bytes: usize,
}

impl DeferredQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn stanzas(&self) -> usize {
        self.stanzas
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiting> {
        self.waiting.values()
    }

    pub(super) fn push(&mut self, waiting: Waiting) {
        let place = self.waiting.last_key_value().map_or(0, |(last, _)| last + 1);
        match waiting.log_id() {
            Some(row) => _ = self.rows.insert((row, place)),
            None => self.without_row.push_back(place),
        }
        self.stanzas += usize::from(matches!(waiting, Waiting::Whole(_)));
        self.bytes += waiting.size();
        self.waiting.insert(place, waiting);
    }

    /// Removes and returns the first entry, unless it is a row that is not ready.
    pub(super) fn pop_if(&mut self, is_ready: impl Fn(LogId) -> bool) -> Option<Waiting> {
        let (place, first) = self.waiting.first_key_value()?;
        let place = *place;
        match first {
            Waiting::Row(row) if !is_ready(*row) => return None,
            _ => {}
        }
        match first.log_id() {
            Some(row) => _ = self.rows.remove(&(row, place)),
            None => _ = self.without_row.pop_front(),
        }
        self.remove(place)
    }

    /// Removes and returns the rows up to this one, and the stanzas without a row between them.
    pub(super) fn take_up_to(&mut self, row: LogId) -> VecDeque<Waiting> {
        let mut places = Vec::new();
        while let Some((_, place)) = self.rows.first().filter(|(first, _)| *first <= row) {
            places.push(*place);
            self.rows.pop_first();
        }
        let Some(last) = places.iter().max().copied() else {
            return VecDeque::new();
        };
        while let Some(place) = self.without_row.front().copied().filter(|place| *place < last) {
            places.push(place);
            self.without_row.pop_front();
        }
        places.sort_unstable();
        places.into_iter().filter_map(|place| self.remove(place)).collect()
    }

    /// Removes the entry at a place that is in neither `rows` nor `without_row` any more.
    fn remove(&mut self, place: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&place)?;
        self.stanzas -= usize::from(matches!(waiting, Waiting::Whole(_)));
        self.bytes -= waiting.size();
        Some(waiting)
    }

    /// Appends a delivery: the stanza itself while there are fewer than `stanzas_max` stanzas, else only its row.
    /// Returns the delivery if it has no row, or if there are too many rows.
    pub(super) fn put(&mut self, delivery: Delivery, stanzas_max: usize) -> Result<(), Delivery> {
        match delivery.log_id {
            _ if self.stanzas < stanzas_max => self.push(Waiting::Whole(delivery)),
            Some(row) if self.len() - self.stanzas < ROWS_MAX => self.push(Waiting::Row(row)),
            _ => return Err(delivery),
        }
        Ok(())
    }

    /// Like [`Self::put`], but keeps only the row of a stanza that is in the message log.
    pub(super) fn put_row_only(&mut self, delivery: Delivery, stanzas_max: usize) -> Result<(), Delivery> {
        let stanzas_max = delivery.log_id.map_or(stanzas_max, |_| 0);
        self.put(delivery, stanzas_max)
    }
}

impl IntoIterator for DeferredQueue {
    type Item = Waiting;
    type IntoIter = IntoValues<u64, Waiting>;

    fn into_iter(self) -> Self::IntoIter {
        self.waiting.into_values()
    }
}
