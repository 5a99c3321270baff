//! This node's side of the cluster-wide locks on stored messages.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. Before a
//! node delivers a row from the log, it must make sure that no other session is receiving that row. It locks the row
//! *tentatively*, queries its peers, and then either confirms or cancels the lock. If two nodes lock the same row
//! concurrently, one *yields* to the other.
//!
//! See `peers::lock_message` for the protocol, and `in_flight` for the terms *in flight* and *copy*.

use std::mem;

use storage::LogId;

use super::{InFlight, InFlightMessage, Origins};

impl InFlight {
    /// Tentatively locks a row for this node. Returns `false` if the row is already in flight, locked or blocked.
    pub(crate) fn lock_message(&self, row: LogId) -> bool {
        let mut state = self.state.lock();
        let is_free = !state.rows.contains_key(&row) && !self.blocked_rows.lock().contains(&row);
        if is_free {
            let entry = InFlightMessage {
                is_locked: true,
                ..InFlightMessage::default()
            };
            state.rows.insert(row, entry);
        }
        is_free
    }

    /// Confirms a lock that all peers have agreed to, marking the row as in flight to a local session.
    ///
    /// Returns `false` if the lock was yielded, if a peer delivered the row in the meantime, or if the session is
    /// disconnected and already has a copy.
    pub(crate) fn confirm_lock(&self, row: LogId, session: u64, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let Some(entry) = state.rows.get_mut(&row) else {
            return false;
        };
        let is_lock_held = mem::take(&mut entry.is_locked) && entry.is_free();
        if !is_lock_held {
            return false;
        }
        let copies = state.copies.get(&session);
        if copies.is_some_and(|copies| copies.iter().any(|(copy, _)| *copy == row)) {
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

    /// Releases a tentative lock.
    pub(crate) fn cancel_lock(&self, row: LogId) {
        let mut state = self.state.lock();
        if let Some(entry) = state.rows.get_mut(&row)
            && mem::take(&mut entry.is_locked)
            && entry.is_free()
        {
            state.remove(row);
        }
    }

    /// Handles a peer's request to lock the row, returning `None` to grant it.
    ///
    /// `Some` denies the request and lists the nodes that the row was sent to. The list is empty if this node holds the
    /// row itself. If `may_yield` is set, a tentative local lock is given up in favor of the peer.
    pub(crate) fn handle_lock_request(&self, row: LogId, may_yield: bool) -> Option<Vec<u64>> {
        let mut state = self.state.lock();
        match state.rows.get(&row) {
            Some(entry) if entry.is_locked && entry.is_free() && may_yield => {
                state.remove(row);
                None
            }
            Some(entry) => Some(entry.forwarded_only_to()),
            None => self.blocked_rows.lock().contains(&row).then(Vec::new),
        }
    }

    /// Prevents locking a row that a client has acknowledged, but whose insert may still be pending on a peer. The late
    /// insert would make the message look undelivered (see `peers::late_acks`).
    pub(crate) fn block(&self, row: LogId) {
        self.blocked_rows.lock().insert(row);
    }

    /// Allows locking a row again, once no peer can write it anymore.
    pub(crate) fn unblock(&self, row: LogId) {
        self.blocked_rows.lock().remove(&row);
    }
}
