//! Rows of one account's message log that are *in flight*: sent to a session, and not acknowledged yet.
//!
//! A row is *released* when no session has it any more. Either a client acknowledged it, or its session gave it back.
//! The nodes that sent the row here are then notified. `peers::lock_message` describes how nodes agree on who may send a row.
//!
//! A session whose client has lost its connection keeps a *copy* of each message, and its rows are not in flight. So
//! another client that logs in gets them from the log at once. If the first client resumes its stream (XEP-0198 §5), it
//! gets its copies, too. Each of the two clients gets every message once. The row is deleted when one of them has
//! acknowledged it. So a client that logs in anew, instead of resuming, gets only what no other client has
//! acknowledged.

mod locks;

use std::{
    collections::{HashMap, HashSet},
    mem,
};

use parking_lot::Mutex;
use protocol::Jid;
use smallvec::SmallVec;
use storage::{LogId, LogUsage};

/// Nodes to notify when a row is released, each with the session generation it used (0: sent to the account, not with a
/// transferred session).
pub(crate) type Origins = SmallVec<[(u64, u64); 1]>;

/// Rows in flight of one account.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    state: Mutex<State>,
    /// Rows that a client has acknowledged, but that their sending node may still write. Nobody may lock them
    /// (`peers::late_acks`).
    acknowledged: Mutex<HashSet<LogId>>,
}

#[derive(Debug, Default)]
struct State {
    rows: HashMap<LogId, InFlightMessage>,
    /// Size of the messages in `rows`.
    bytes: u64,
    /// Rows of which sessions without a connection have copies, by generation. Each list is bounded like the session's
    /// inbox and its unacknowledged stanzas.
    duplicates: HashMap<u64, Vec<(LogId, Origins)>>,
    /// Rows from other nodes that were given back since the last complete replay. Those nodes may not know it yet.
    returned: HashSet<LogId>,
}

/// Sessions and nodes that have one row.
#[derive(Debug, Default)]
struct InFlightMessage {
    /// Generations of the sessions on this node that have the row.
    local: SmallVec<[u64; 2]>,
    /// Other nodes that the row was sent to.
    sent_to: SmallVec<[u64; 1]>,
    /// Sessions that moved to another node with the row: full JID, node, and generation there.
    transferred: Vec<(Jid, u64, u64)>,
    /// Nodes that sent the row here and wait for its release.
    origins: Origins,
    /// Locked while other nodes are being asked. No session has the row through this lock yet, and another node may
    /// still deliver it.
    is_locked: bool,
    /// The origins may have released the row while its session had no connection (`peers::late_acks`).
    is_orphaned: bool,
    /// Size of the message, if known.
    bytes: u64,
}

impl InFlightMessage {
    fn is_free(&self) -> bool {
        self.local.is_empty() && self.remote_holders() == 0
    }

    fn remote_holders(&self) -> usize {
        self.sent_to.len() + self.transferred.len()
    }

    fn add_local(&mut self, session: u64) {
        if !self.local.contains(&session) {
            self.local.push(session);
        }
    }

    fn add_origin(&mut self, origin: (u64, u64)) {
        if !self.origins.contains(&origin) {
            self.origins.push(origin);
        }
    }

    /// Other nodes that the row was sent to, if no session here has it.
    fn only_sent_to(&self) -> Vec<u64> {
        if !self.local.is_empty() || self.is_locked {
            return Vec::new();
        }
        let moved = self.transferred.iter().map(|(_, node, _)| *node);
        self.sent_to.iter().copied().chain(moved).collect()
    }
}

impl State {
    fn remove(&mut self, row: LogId) -> Option<InFlightMessage> {
        let entry = self.rows.remove(&row)?;
        self.bytes = self.bytes.saturating_sub(entry.bytes);
        Some(entry)
    }

    fn note_returned(&mut self, row: LogId, origins: &Origins) {
        if !origins.is_empty() {
            self.returned.insert(row);
        }
    }

    /// Notes a copy for a session without a connection. Returns false for any other session.
    fn add_copy(&mut self, session: u64, row: LogId, origins: Origins) -> bool {
        match self.duplicates.get_mut(&session) {
            Some(duplicates) => {
                duplicates.push((row, origins));
                true
            }
            None => false,
        }
    }
}

impl InFlight {
    /// Number and size of the rows in flight.
    pub(crate) fn usage(&self) -> LogUsage {
        let state = self.state.lock();
        LogUsage {
            rows: state.rows.len() as u64,
            bytes: state.bytes,
        }
    }

    /// Whether nothing is known about any row. Otherwise other nodes may still report releases of rows.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.rows.is_empty() && state.duplicates.is_empty() && self.acknowledged.lock().is_empty()
    }

    /// Whether a session without a connection may have copies of rows.
    pub(crate) fn has_duplicates(&self) -> bool {
        !self.state.lock().duplicates.is_empty()
    }

    /// Records that these local sessions, and sessions on these nodes, have the row.
    pub(crate) fn start(&self, row: LogId, sessions: &[u64], sent_to: SmallVec<[u64; 1]>, bytes: usize) {
        let mut state = self.state.lock();
        let sessions = sessions.iter().copied();
        let local: SmallVec<[u64; 2]> = sessions
            .filter(|session| !state.add_copy(*session, row, Origins::new()))
            .collect();
        state.remove(row);
        if local.is_empty() && sent_to.is_empty() {
            return;
        }
        let entry = InFlightMessage {
            local,
            sent_to,
            bytes: bytes as u64,
            ..InFlightMessage::default()
        };
        state.bytes += entry.bytes;
        state.rows.insert(row, entry);
    }

    /// Records that more sessions get a row that others have already.
    pub(crate) fn add(&self, row: LogId, sessions: &[u64], sent_to: &[u64]) {
        let mut state = self.state.lock();
        let sessions = sessions.iter().copied();
        let local: SmallVec<[u64; 2]> = sessions
            .filter(|session| !state.add_copy(*session, row, Origins::new()))
            .collect();
        if local.is_empty() && sent_to.is_empty() {
            return;
        }
        let entry = state.rows.entry(row).or_default();
        local.into_iter().for_each(|session| entry.add_local(session));
        entry.sent_to.extend(sent_to.iter().copied());
    }

    /// Records which sessions get the row, and stores it after that. Otherwise a replay could read the row first, and
    /// send it a second time.
    pub(crate) fn start_and_store<E>(
        &self,
        row: LogId,
        sessions: &[u64],
        sent_to: SmallVec<[u64; 1]>,
        bytes: usize,
        store: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        self.start(row, sessions, sent_to, bytes);
        store().inspect_err(|_| {
            let mut state = self.state.lock();
            state.remove(row);
            for duplicates in state.duplicates.values_mut() {
                duplicates.retain(|(copy, _)| *copy != row);
            }
        })
    }

    /// Records that a local session has the row, which came from the node `origin`.
    pub(crate) fn arrive(&self, row: LogId, session: u64, origin: u64) {
        let mut state = self.state.lock();
        if !state.add_copy(session, row, Origins::from_elem((origin, 0), 1)) {
            let entry = state.rows.entry(row).or_default();
            entry.add_local(session);
            entry.add_origin((origin, 0));
        }
    }

    /// Records that the local session `from` moves to another node and takes the row with it. `generation` is that of
    /// the session there. The row stays in flight here until that node reports its release.
    pub(crate) fn transfer(&self, row: LogId, from: u64, session: &Jid, node: u64, generation: u64) {
        let mut state = self.state.lock();
        let entry = state.rows.entry(row).or_default();
        entry.local.retain(|local| *local != from);
        entry.transferred.push((session.clone(), node, generation));
    }

    /// Records that a session moved here from `node` and brought the row. `generation` is that of the session here.
    ///
    /// Returns true if the session left this node with the same row before, or if this node sent the row out and
    /// still awaits its release. Then `node` is not an origin of the row: each node would wait for the other.
    pub(crate) fn arrive_transferred(&self, row: LogId, session: &Jid, node: u64, generation: u64) -> bool {
        let mut state = self.state.lock();
        let entry = state.rows.entry(row).or_default();
        entry.add_local(generation);
        let before = entry.transferred.len();
        entry.transferred.retain(|(jid, _, _)| jid != session);
        let is_back = entry.transferred.len() < before || !entry.sent_to.is_empty();
        if !is_back {
            entry.add_origin((node, generation));
        }
        is_back
    }

    /// Records that a session has lost its connection. From now on it has copies, and other sessions may get the rows.
    /// Returns the rows that no session keeps now, with the nodes to notify.
    pub(crate) fn disconnect(&self, session: u64) -> Vec<(LogId, Origins)> {
        let mut state = self.state.lock();
        let (mut duplicates, mut freed) = (Vec::new(), Vec::new());
        for (row, entry) in &mut state.rows {
            if !entry.local.contains(&session) {
                continue;
            }
            entry.local.retain(|local| *local != session);
            duplicates.push((*row, entry.origins.clone()));
            if entry.is_free() && !entry.is_locked {
                freed.push((*row, mem::take(&mut entry.origins)));
            }
        }
        for (row, origins) in &freed {
            state.remove(*row);
            state.note_returned(*row, origins);
        }
        state.duplicates.entry(session).or_default().append(&mut duplicates);
        freed
    }

    /// Records that a session without a connection has dropped its copies, and all rows that came with it from another
    /// node. Returns the rows that no session has now, with the nodes to notify.
    pub(crate) fn drop_duplicates(&self, session: u64) -> Vec<(LogId, Origins)> {
        let freed = self.disconnect(session);
        self.state.lock().duplicates.insert(session, Vec::new());
        freed
    }

    /// Records that a session has a connection again. Its copies are in flight again.
    pub(crate) fn reconnect(&self, session: u64) {
        let mut state = self.state.lock();
        for (row, origins) in state.duplicates.remove(&session).unwrap_or_default() {
            let entry = state.rows.entry(row).or_default();
            entry.add_local(session);
            entry.is_orphaned |= !origins.is_empty();
            origins.into_iter().for_each(|origin| entry.add_origin(origin));
        }
    }

    /// Records that a session has ended. Returns the rows that no session has now, with the nodes to notify.
    pub(crate) fn end(&self, session: u64) -> Vec<(LogId, Origins)> {
        self.reconnect(session);
        let freed = self.disconnect(session);
        self.state.lock().duplicates.remove(&session);
        freed
    }

    /// Records that a local session gave the row back. Returns the nodes to notify if no session has the row now.
    pub(crate) fn give_back(&self, row: LogId, session: u64) -> Origins {
        self.release_local(row, session, false)
    }

    /// Records that a local session's client has acknowledged the row. Returns the nodes to notify if no session has it
    /// now. A row from other nodes is blocked until [`Self::unblock`].
    pub(crate) fn acknowledge(&self, row: LogId, session: u64) -> Origins {
        self.release_local(row, session, true)
    }

    fn release_local(&self, row: LogId, session: u64, is_acknowledged: bool) -> Origins {
        let mut state = self.state.lock();
        let Some(entry) = state.rows.get_mut(&row) else {
            return Origins::new();
        };
        let before = entry.local.len();
        entry.local.retain(|local| *local != session);
        if entry.local.len() == before || !entry.is_free() {
            return Origins::new();
        }
        let origins = state.remove(row).map(|entry| entry.origins).unwrap_or_default();
        if !is_acknowledged {
            state.note_returned(row, &origins);
        } else if !origins.is_empty() {
            self.block(row);
        }
        origins
    }

    /// Records that another node has released the row. `generation` is that of the session which took the row there; 0
    /// if the row was sent there. Returns the nodes to notify if no session has the row now.
    pub(crate) fn release_remote(&self, row: LogId, node: u64, generation: u64) -> Option<Origins> {
        let mut state = self.state.lock();
        let entry = state.rows.get_mut(&row)?;
        let before = entry.remote_holders();
        match generation {
            0 => entry.sent_to.retain(|sent_to| *sent_to != node),
            _ => entry
                .transferred
                .retain(|(_, to, generation_there)| (*to, *generation_there) != (node, generation)),
        }
        if entry.remote_holders() == before || !entry.is_free() {
            return None;
        }
        state.remove(row).map(|entry| entry.origins)
    }

    /// Removes the nodes for which `is_gone` is true. Returns the rows that are released by that, with the nodes to
    /// notify.
    pub(crate) fn forget(&self, is_gone: impl Fn(u64) -> bool) -> Vec<(LogId, Origins)> {
        let mut state = self.state.lock();
        let mut freed = Vec::new();
        for (row, entry) in &mut state.rows {
            let before = entry.remote_holders();
            entry.sent_to.retain(|node| !is_gone(*node));
            entry.transferred.retain(|(_, node, _)| !is_gone(*node));
            if entry.remote_holders() < before && entry.is_free() {
                freed.push((*row, mem::take(&mut entry.origins)));
            }
        }
        for (row, _) in &freed {
            state.remove(*row);
        }
        freed
    }

    /// Releases a row that no session could take.
    pub(crate) fn abandon(&self, row: LogId) {
        self.state.lock().remove(row);
    }

    /// Whether a session of this node has just given the row back to another node.
    pub(crate) fn is_returned(&self, row: LogId) -> bool {
        self.state.lock().returned.contains(&row)
    }

    /// Notes that the whole log was replayed.
    pub(crate) fn forget_returned(&self) {
        self.state.lock().returned.clear();
    }

    /// Whether any session has the row, as far as this node knows.
    pub(crate) fn is_known(&self, row: LogId) -> bool {
        self.state.lock().rows.contains_key(&row)
    }

    /// Whether the row is in flight here although the nodes that sent it may no longer track it.
    pub(crate) fn is_orphaned(&self, row: LogId) -> bool {
        self.state.lock().rows.get(&row).is_some_and(|entry| entry.is_orphaned)
    }

    /// Whether a session of this node has the row.
    pub(crate) fn is_here(&self, row: LogId) -> bool {
        self.state
            .lock()
            .rows
            .get(&row)
            .is_some_and(|entry| !entry.local.is_empty())
    }

    /// Rows that were sent to a node and that it has not released, in order.
    pub(crate) fn sent_to(&self, node: u64) -> Vec<LogId> {
        let state = self.state.lock();
        let sent = state.rows.iter().filter(|(_, entry)| entry.sent_to.contains(&node));
        let mut rows: Vec<LogId> = sent.map(|(row, _)| *row).collect();
        rows.sort_unstable();
        rows
    }

    /// Other nodes that the row was sent to, if no session here has it. Empty for any other row.
    pub(crate) fn only_sent_to(&self, row: LogId) -> Vec<u64> {
        let state = self.state.lock();
        state
            .rows
            .get(&row)
            .map(InFlightMessage::only_sent_to)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
