//! The Raft log, kept in memory.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;

use super::{Entry, LogId, StorageError, Types, Vote};
use crate::state::Command;

/// Minimum amount of log retained so that lagging followers can catch up without a snapshot.
const MIN_RETAINED_BYTES: usize = if cfg!(test) { 4 * 1024 } else { 512 * 1024 };
/// The log's target size is the size of the replicated state divided by this value. A larger state makes snapshots more
/// expensive, so it is worth retaining more log to avoid them.
const STATE_TO_LOG_RATIO: usize = 8;

/// Maximum size of the entries in one request, chosen so that they fit in a link frame along with their headers.
const MAX_REQUEST_BYTES: usize = 512 * 1024;

#[derive(Debug, Clone, Default)]
pub(super) struct Log(Arc<Mutex<LogData>>);

impl Log {
    /// Returns `true` if the log exceeds twice its target size, which depends on the size of the state.
    pub(super) fn needs_purge(&self, state_bytes: usize) -> bool {
        self.0.lock().bytes > 2 * target_size(state_bytes)
    }

    /// Returns the index up to which the log must be purged to shrink to its target size.
    pub(super) fn purge_index(&self, state_bytes: usize) -> Option<u64> {
        let data = self.0.lock();
        let mut bytes = data.bytes;
        let target = target_size(state_bytes);
        let excess = data.entries.iter().take_while(|entry| {
            let is_over_target = bytes > target;
            bytes -= memory_size(entry);
            is_over_target
        });
        excess.last().map(|entry| entry.log_id.index)
    }
}

fn target_size(state_bytes: usize) -> usize {
    MIN_RETAINED_BYTES.max(state_bytes / STATE_TO_LOG_RATIO)
}

#[derive(Debug, Default)]
struct LogData {
    entries: VecDeque<Entry>,
    /// Memory used by the entries.
    bytes: usize,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl LogData {
    /// Converts a log index to a position in `entries`, clamped to the stored range.
    fn position(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        usize::try_from(index.saturating_sub(first)).map_or(usize::MAX, |position| position.min(self.entries.len()))
    }

    fn range(&self, range: &impl RangeBounds<u64>) -> impl Iterator<Item = &Entry> {
        let from = match range.start_bound() {
            Bound::Included(index) => self.position(*index),
            Bound::Excluded(index) => self.position(index.saturating_add(1)),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => self.position(index.saturating_add(1)),
            Bound::Excluded(index) => self.position(*index),
            Bound::Unbounded => self.entries.len(),
        };
        self.entries.range(from..to.max(from))
    }
}

/// Estimates an entry's memory usage.
fn memory_size(entry: &Entry) -> usize {
    size_of::<Entry>()
        + match &entry.payload {
            EntryPayload::Normal(batch) => batch.commands.iter().map(Command::memory_size).sum::<usize>(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

/// Estimates an entry's encoded size.
fn wire_size(entry: &Entry) -> usize {
    const HEADER: usize = 256;
    match &entry.payload {
        EntryPayload::Normal(batch) => HEADER + batch.commands.iter().map(Command::wire_size).sum::<usize>(),
        EntryPayload::Blank | EntryPayload::Membership(_) => HEADER,
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.0.lock().range(&range).cloned().collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        let data = self.0.lock();
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += wire_size(entry);
            is_first || bytes <= MAX_REQUEST_BYTES
        };
        Ok(data.range(&(start..end)).take_while(fits).cloned().collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let data = self.0.lock();
        Ok(LogState {
            last_purged_log_id: data.purged,
            last_log_id: data.entries.back().map(|entry| entry.log_id).or(data.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.0.lock().vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.0.lock().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.0.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.0.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut data = self.0.lock();
        for entry in entries {
            data.bytes += memory_size(&entry);
            data.entries.push_back(entry);
        }
        drop(data);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut data = self.0.lock();
        let position = data.position(log_id.index);
        let freed: usize = data.entries.drain(position..).map(|entry| memory_size(&entry)).sum();
        data.bytes -= freed;
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut data = self.0.lock();
        let position = data.position(log_id.index.saturating_add(1));
        let freed: usize = data.entries.drain(..position).map(|entry| memory_size(&entry)).sum();
        data.bytes -= freed;
        data.purged = Some(log_id);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use bytes::Bytes;
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::state::{Batch, CacheId, Remove};

    fn log(entries: u64) -> Log {
        let entry = |index| Entry {
            log_id: LogId::new(CommittedLeaderId::new(1, 1), index),
            payload: EntryPayload::Normal(Batch {
                commands: vec![Command::Remove(Remove {
                    cache: CacheId(1),
                    key: Bytes::from_static(b"romeo@example.org/orchard"),
                    owner: None,
                    stamp: 1,
                })],
            }),
        };
        let entries: VecDeque<Entry> = (1..=entries).map(entry).collect();
        let bytes = entries.iter().map(memory_size).sum();
        Log(Arc::new(Mutex::new(LogData {
            entries,
            bytes,
            ..LogData::default()
        })))
    }

    fn entry_bytes() -> usize {
        log(1).0.lock().bytes
    }

    #[test]
    fn log_is_purged_to_target_size_once_doubled() {
        let target_entries = MIN_RETAINED_BYTES / entry_bytes();
        let check = |entries: usize, state: usize, expected: Option<u64>| {
            let log = log(entries as u64);
            assert_eq!(log.needs_purge(state), expected.is_some(), "{entries} entries");
            let purgeable = if log.needs_purge(state) {
                log.purge_index(state)
            } else {
                None
            };
            assert_eq!(purgeable, expected, "{entries} entries");
        };
        check(1, 0, None);
        check(2 * target_entries, 0, None);
        check(3 * target_entries, 0, Some(2 * target_entries as u64));
        // A larger state raises the target size.
        check(3 * target_entries, 2 * MIN_RETAINED_BYTES * STATE_TO_LOG_RATIO, None);
    }

    #[tokio::test]
    async fn purged_and_truncated_entries_are_not_counted() {
        let mut log = log(10);
        let at = |log: &Log, position: usize| log.0.lock().entries[position].log_id;
        let third = at(&log, 2);
        let ninth = at(&log, 8);
        log.purge(third).await.unwrap();
        log.truncate(ninth).await.unwrap();
        let data = log.0.lock();
        assert_eq!((data.entries.len(), data.bytes), (5, 5 * entry_bytes()));
    }
}
