//! Tracks which of an account's stored messages are being delivered, so that none is delivered twice.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. A row is
//! *in flight* from the time it is sent to a session until the client acknowledges it. The sessions and peers that it
//! was sent to are its *holders*. A *replay*, which delivers stored messages from the log, skips the rows that are in
//! flight. Sessions are identified by their *generation*, an ID that is unique on their node.
//!
//! A row is *released* once it has no holder, either because a client acknowledged it or because its session *gave it
//! back* undelivered. The row's *origins*, the peers that forwarded it here, are then notified. See
//! `peers::lock_message` for how nodes agree on which of them may deliver a row.
//!
//! A disconnected session keeps a *copy* of each message, but its rows are no longer in flight, so another client that
//! logs in receives them from the log immediately. If the first client then resumes its stream (XEP-0198 §5), it
//! receives its copies, and each client sees every message once. The first ack deletes the row, so a client that starts
//! a new session instead of resuming only receives what no other client has acknowledged.

mod locks;

use std::{
    collections::{HashMap, HashSet},
    mem,
};

use parking_lot::Mutex;
use protocol::Jid;
use smallvec::SmallVec;
use storage::{LogId, LogUsage};

/// The peers to notify when a row is released, as `(node, generation)` pairs. The generation identifies the transferred
/// session that brought the row, or is 0 if the row was simply forwarded.
pub(crate) type Origins = SmallVec<(u64, u64), 1>;

/// One account's rows in flight.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    state: Mutex<State>,
    /// Rows that a client has acknowledged, but whose insert may still be pending on their origin. They are blocked
    /// from being locked for a replay. See `peers::late_acks`.
    blocked_rows: Mutex<HashSet<LogId>>,
}

#[derive(Debug, Default)]
struct State {
    rows: HashMap<LogId, InFlightMessage>,
    /// Total size of the messages in `rows`.
    bytes: u64,
    /// The copies kept by disconnected sessions, keyed by generation. Each list is bounded by the session's limits on
    /// queued and unacknowledged stanzas.
    copies: HashMap<u64, Vec<(LogId, Origins)>>,
    /// Forwarded rows that were given back since the last complete replay. Their origins may not have been notified
    /// yet.
    returned_rows: HashSet<LogId>,
}

/// The sessions and nodes that hold one row.
#[derive(Debug, Default)]
struct InFlightMessage {
    /// Generations of the local sessions that hold the row.
    local: SmallVec<u64, 2>,
    /// Peers that the row was forwarded to.
    sent_to: SmallVec<u64, 1>,
    /// Sessions that took the row with them to a peer, as `(full JID, node, generation on that node)`.
    transferred: Vec<(Jid, u64, u64)>,
    /// Peers that sent the row here and are awaiting its release.
    origins: Origins,
    /// Whether this node has tentatively locked the row for a replay, and is waiting for its peers to agree. Until they
    /// do, one of them may still deliver the row.
    is_locked: bool,
    /// Whether the origins may have released the row while its session was disconnected. See `peers::late_acks`.
    is_orphaned: bool,
    /// Message size, or 0 if unknown.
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

    /// Returns the peers that the row was sent to, or nothing if it is held or locked locally.
    fn forwarded_only_to(&self) -> Vec<u64> {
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

    fn record_returned(&mut self, row: LogId, origins: &Origins) {
        if !origins.is_empty() {
            self.returned_rows.insert(row);
        }
    }

    /// Records a copy for a disconnected session. Returns `false` if the session is connected.
    fn add_copy(&mut self, session: u64, row: LogId, origins: Origins) -> bool {
        match self.copies.get_mut(&session) {
            Some(copies) => {
                copies.push((row, origins));
                true
            }
            None => false,
        }
    }
}

impl InFlight {
    /// Returns the number and total size of the rows in flight.
    pub(crate) fn usage(&self) -> LogUsage {
        let state = self.state.lock();
        LogUsage {
            rows: state.rows.len() as u64,
            bytes: state.bytes,
        }
    }

    /// Returns whether no rows are being tracked. If this is `false`, peers may still report that they have released
    /// rows.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.rows.is_empty() && state.copies.is_empty() && self.blocked_rows.lock().is_empty()
    }

    /// Returns whether any disconnected session may have copies of rows.
    pub(crate) fn has_copies(&self) -> bool {
        !self.state.lock().copies.is_empty()
    }

    /// Marks a row as in flight to the given local sessions and peers, replacing any previous holders.
    pub(crate) fn start(&self, row: LogId, sessions: &[u64], sent_to: SmallVec<u64, 1>, bytes: usize) {
        let mut state = self.state.lock();
        let sessions = sessions.iter().copied();
        let local: SmallVec<u64, 2> = sessions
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

    /// Adds local sessions and peers to a row's holders.
    pub(crate) fn add_holders(&self, row: LogId, sessions: &[u64], sent_to: &[u64]) {
        let mut state = self.state.lock();
        let sessions = sessions.iter().copied();
        let local: SmallVec<u64, 2> = sessions
            .filter(|session| !state.add_copy(*session, row, Origins::new()))
            .collect();
        if local.is_empty() && sent_to.is_empty() {
            return;
        }
        let entry = state.rows.entry(row).or_default();
        local.into_iter().for_each(|session| entry.add_local(session));
        entry.sent_to.extend(sent_to.iter().copied());
    }

    /// Marks a row as in flight and then stores it. In the opposite order, a concurrent replay could read the row and
    /// deliver it twice.
    pub(crate) fn start_and_store<E>(
        &self,
        row: LogId,
        sessions: &[u64],
        sent_to: SmallVec<u64, 1>,
        bytes: usize,
        store: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        self.start(row, sessions, sent_to, bytes);
        store().inspect_err(|_| {
            let mut state = self.state.lock();
            state.remove(row);
            for copies in state.copies.values_mut() {
                copies.retain(|(copy, _)| *copy != row);
            }
        })
    }

    /// Records that a local session holds a row forwarded by the node `origin`.
    pub(crate) fn receive_forwarded(&self, row: LogId, session: u64, origin: u64) {
        let mut state = self.state.lock();
        if !state.add_copy(session, row, Origins::from([(origin, 0)])) {
            let entry = state.rows.entry(row).or_default();
            entry.add_local(session);
            entry.add_origin((origin, 0));
        }
    }

    /// Records that a local session is moving to `node` and taking the row with it. The session's generation is `local_generation`
    /// here and will be `generation` there. The row stays in flight here until that node reports its release.
    pub(crate) fn transfer(&self, row: LogId, local_generation: u64, session: &Jid, node: u64, generation: u64) {
        let mut state = self.state.lock();
        let entry = state.rows.entry(row).or_default();
        entry.local.retain(|local| *local != local_generation);
        entry.transferred.push((session.clone(), node, generation));
    }

    /// Records that a session brought the row here from `node`. `generation` is the session's local generation.
    ///
    /// Returns `true` if the row has come back: either the session previously took it from this node, or this node
    /// forwarded it and is still awaiting its release. In that case `node` is not added as an origin, since the two
    /// nodes would wait for each other forever.
    pub(crate) fn receive_transferred(&self, row: LogId, session: &Jid, node: u64, generation: u64) -> bool {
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

    /// Converts a disconnected session's rows to copies, so that other sessions can receive them. Returns the released
    /// rows and their origins.
    pub(crate) fn disconnect(&self, session: u64) -> Vec<(LogId, Origins)> {
        let mut state = self.state.lock();
        let mut copies = Vec::new();
        let mut freed = Vec::new();
        for (row, entry) in &mut state.rows {
            if !entry.local.contains(&session) {
                continue;
            }
            entry.local.retain(|local| *local != session);
            copies.push((*row, entry.origins.clone()));
            if entry.is_free() {
                freed.push((*row, mem::take(&mut entry.origins)));
            }
        }
        for (row, origins) in &freed {
            // A tentative lock survives, but without the origins, because canceling or yielding it notifies no peer.
            if state.rows.get(row).is_some_and(|entry| !entry.is_locked) {
                state.remove(*row);
            }
            state.record_returned(*row, origins);
        }
        state.copies.entry(session).or_default().append(&mut copies);
        freed
    }

    /// Drops a disconnected session's copies, and any rows that it brought from another node. Returns the released rows
    /// and their origins.
    pub(crate) fn drop_copies(&self, session: u64) -> Vec<(LogId, Origins)> {
        let freed = self.disconnect(session);
        self.state.lock().copies.insert(session, Vec::new());
        freed
    }

    /// Puts a reconnected session's copies back in flight.
    pub(crate) fn reconnect(&self, session: u64) {
        let mut state = self.state.lock();
        for (row, origins) in state.copies.remove(&session).unwrap_or_default() {
            let entry = state.rows.entry(row).or_default();
            entry.add_local(session);
            entry.is_orphaned |= !origins.is_empty();
            origins.into_iter().for_each(|origin| entry.add_origin(origin));
        }
    }

    /// Removes a session that has ended. Returns the released rows and their origins.
    pub(crate) fn end_session(&self, session: u64) -> Vec<(LogId, Origins)> {
        self.reconnect(session);
        let freed = self.disconnect(session);
        self.state.lock().copies.remove(&session);
        freed
    }

    /// Records that a local session gave the row back undelivered. Returns the origins to notify if that released the
    /// row.
    pub(crate) fn give_back(&self, row: LogId, session: u64) -> Origins {
        self.release_local(row, session, false)
    }

    /// Records that a local session's client acknowledged the row. Returns the origins to notify if that released the
    /// row. A row that came from a peer stays blocked until [`Self::unblock`].
    pub(crate) fn acknowledge(&self, row: LogId, session: u64) -> Origins {
        self.release_local(row, session, true)
    }

    fn release_local(&self, row: LogId, session: u64, is_acknowledged: bool) -> Origins {
        let mut state = self.state.lock();
        // A replay can outlast its session's connection. A leftover copy would put the row back in flight on resumption,
        // although the session does not have the message.
        if let Some(copies) = state.copies.get_mut(&session) {
            copies.retain(|(copy, _)| *copy != row);
        }

        let Some(entry) = state.rows.get_mut(&row) else {
            return Origins::new();
        };
        let before = entry.local.len();
        entry.local.retain(|local| *local != session);
        if entry.local.len() == before || !entry.is_free() {
            return Origins::new();
        }
        let origins = state.remove(row).map_or_default(|entry| entry.origins);
        if !is_acknowledged {
            state.record_returned(row, &origins);
        } else if !origins.is_empty() {
            self.block(row);
        }
        origins
    }

    /// Records that `node` released the row. `generation` identifies the session that took the row there, or is 0 if
    /// the row was forwarded. Returns the origins to notify if no holder remains.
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

    /// Removes the nodes that match `is_gone` from all rows. Returns the released rows and their origins.
    pub(crate) fn remove_nodes(&self, is_gone: impl Fn(u64) -> bool) -> Vec<(LogId, Origins)> {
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

    /// Releases a row that no session accepted.
    pub(crate) fn abandon(&self, row: LogId) {
        self.state.lock().remove(row);
    }

    /// Returns whether a local session recently gave the row back to a peer.
    pub(crate) fn is_returned(&self, row: LogId) -> bool {
        self.state.lock().returned_rows.contains(&row)
    }

    /// Clears the set of rows that were given back. Called once the whole log has been replayed.
    pub(crate) fn clear_returned(&self) {
        self.state.lock().returned_rows.clear();
    }

    /// Returns whether any session holds the row, as far as this node knows.
    pub(crate) fn contains(&self, row: LogId) -> bool {
        self.state.lock().rows.contains_key(&row)
    }

    /// Returns whether the row is in flight here although its origins may no longer track it.
    pub(crate) fn is_orphaned(&self, row: LogId) -> bool {
        self.state.lock().rows.get(&row).is_some_and(|entry| entry.is_orphaned)
    }

    /// Returns whether this session holds the row or a copy of it.
    pub(crate) fn is_held_by(&self, row: LogId, session: u64) -> bool {
        let state = self.state.lock();
        let mut copies = state.copies.get(&session).into_iter().flatten();
        state.rows.get(&row).is_some_and(|entry| entry.local.contains(&session)) || copies.any(|(copy, _)| *copy == row)
    }

    /// Returns whether a local session holds the row.
    pub(crate) fn is_held_locally(&self, row: LogId) -> bool {
        self.state
            .lock()
            .rows
            .get(&row)
            .is_some_and(|entry| !entry.local.is_empty())
    }

    /// Returns whether a local session holds the row, and its release will be reported to the forwarding node `origin`.
    pub(crate) fn is_held_for(&self, row: LogId, origin: u64) -> bool {
        let state = self.state.lock();
        let entry = state.rows.get(&row);
        entry.is_some_and(|entry| !entry.local.is_empty() && entry.origins.contains(&(origin, 0)))
    }

    /// Returns the rows forwarded to `node` that it has not released yet, in ascending order.
    pub(crate) fn sent_to(&self, node: u64) -> Vec<LogId> {
        let state = self.state.lock();
        let sent = state.rows.iter().filter(|(_, entry)| entry.sent_to.contains(&node));
        let mut rows: Vec<LogId> = sent.map(|(row, _)| *row).collect();
        rows.sort_unstable();
        rows
    }

    /// Returns the peers that the row was sent to, or nothing if the row is unknown, or held or locked locally.
    pub(crate) fn forwarded_only_to(&self, row: LogId) -> Vec<u64> {
        let state = self.state.lock();
        state.rows.get(&row).map_or_default(InFlightMessage::forwarded_only_to)
    }
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
