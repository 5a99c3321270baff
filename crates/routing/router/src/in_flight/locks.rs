//! Locks of rows for this node, before one of its sessions gets them (`peers::lock_message`).

use std::mem;

use storage::LogId;

use super::{InFlight, InFlightMessage, Origins};

impl InFlight {
    /// Locks a row for this node. Returns false if a session has it, or if it is blocked.
    pub(crate) fn lock_message(&self, row: LogId) -> bool {
        let mut state = self.state.lock();
        let is_free = !state.rows.contains_key(&row) && !self.acknowledged.lock().contains(&row);
        if is_free {
            let entry = InFlightMessage {
                is_locked: true,
                ..InFlightMessage::default()
            };
            state.rows.insert(row, entry);
        }
        is_free
    }

    /// Turns a lock into a row in flight to a local session, after the other nodes have agreed. Returns false if the
    /// lock was yielded, if the row has arrived from another node meanwhile, or if the session has lost its connection
    /// and has a copy of the row.
    pub(crate) fn settle_lock(&self, row: LogId, session: u64, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let Some(entry) = state.rows.get_mut(&row) else {
            return false;
        };
        let is_mine = mem::take(&mut entry.is_locked) && entry.is_free();
        if !is_mine {
            return false;
        }
        let duplicates = state.duplicates.get(&session);
        if duplicates.is_some_and(|duplicates| duplicates.iter().any(|(copy, _)| *copy == row)) {
            state.remove(row);
            return false;
        }
        let entry = state.rows.entry(row).or_default();
        entry.local.push(session);
        entry.bytes = bytes as u64;
        state.bytes += bytes as u64;
        if state.add_copy(session, row, Origins::new()) {
            state.remove(row);
        }
        true
    }

    /// Cancels a lock.
    pub(crate) fn cancel_lock(&self, row: LogId) {
        let mut state = self.state.lock();
        if let Some(entry) = state.rows.get_mut(&row)
            && mem::take(&mut entry.is_locked)
            && entry.is_free()
        {
            state.remove(row);
        }
    }

    /// Answers another node that wants to lock the row. `None` allows it. Otherwise this node keeps the row: for one of
    /// its sessions, or, if the list is not empty, because it was sent to those nodes. With `may_yield`, a lock that is
    /// not settled yet is given up.
    pub(crate) fn hold_or_yield(&self, row: LogId, may_yield: bool) -> Option<Vec<u64>> {
        let mut state = self.state.lock();
        match state.rows.get(&row) {
            Some(entry) if entry.is_locked && entry.is_free() && may_yield => {
                state.remove(row);
                None
            }
            Some(entry) => Some(entry.only_sent_to()),
            None => self.acknowledged.lock().contains(&row).then(Vec::new),
        }
    }

    /// Forbids locks of a row that another node may still write.
    pub(crate) fn block(&self, row: LogId) {
        self.acknowledged.lock().insert(row);
    }

    /// Allows locks again: the row is not written any more.
    pub(crate) fn unblock(&self, row: LogId) {
        self.acknowledged.lock().remove(&row);
    }
}
