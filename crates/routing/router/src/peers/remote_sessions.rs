//! The table of sessions on peers, keyed by bare JID. On a standalone node, a lookup costs one atomic load.
//!
//! The table may hold a million entries, so keys are borrowed from the entries instead of being stored separately.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use base::hash::RandomState;
use hashbrown::{HashTable, hash_table::Entry};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard, RwLock};
use protocol::Jid;
use smallvec::SmallVec;

use super::{SessionEntry, departures::Departures};

/// One account's remote sessions, oldest first.
pub(crate) type Entries = SmallVec<Arc<SessionEntry>, 1>;

#[derive(Default)]
struct Shard {
    entries: RwLock<HashTable<Entries>>,
    /// The `(node, generation)` of each session whose latest presence was unavailable. Locked after `entries`.
    announced_unavailable: Mutex<BTreeSet<(u64, u64)>>,
    /// For each session that has left this node but is not in the cluster's directory yet, the entry that it had here.
    /// Keyed by the new `(node, generation)`, and locked after `entries`.
    moved_from: Mutex<BTreeMap<(u64, u64), SessionEntry>>,
    /// Sessions that recently ended or became unavailable. Locked after `entries`.
    departures: Mutex<Departures>,
    /// Read-locked from looking up a session until the stanza has been sent to it.
    routing_guard: RecursiveRwLock<()>,
    /// Lookup counters. They are per shard because a lookup already writes to the adjacent lock.
    hits: AtomicU64,
    misses: AtomicU64,
}

/// Number of shards. As in the local session directory, sharding reduces lock contention.
const SHARDS: usize = 64;

/// All sessions on peers.
pub(crate) struct RemoteSessions {
    shards: Vec<Shard>,
    hasher: RandomState,
    count: AtomicUsize,
    /// The full JIDs that [`Self::take`] has removed, until their loss has been announced. Locked after a shard.
    pending_losses: Mutex<HashSet<Jid>>,
}

impl Default for RemoteSessions {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Shard::default()).collect(),
            hasher: RandomState::default(),
            count: AtomicUsize::new(0),
            pending_losses: Mutex::default(),
        }
    }
}

impl RemoteSessions {
    /// Returns the shard for a bare JID and the hash to look up in it. Shard selection and the hash table use different
    /// bits of the hash.
    fn shard(&self, bare: &str) -> (&Shard, u64) {
        let hash = self.hasher.hash_one(bare);
        let index = (hash >> u32::BITS) % SHARDS as u64;
        (
            &self.shards[usize::try_from(index).expect("index is less than SHARDS")],
            hash,
        )
    }

    pub(crate) fn len(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns the sessions for a bare JID.
    pub(crate) fn sessions(&self, bare: &str) -> Entries {
        match self.len() {
            0 => Entries::new(),
            _ => {
                let (shard, hash) = self.shard(bare);
                shard.look_up(hash, bare)
            }
        }
    }

    /// Returns the accounts at `domain` that have remote sessions, excluding guests (account ID 0).
    pub(crate) fn accounts_at(&self, domain: &str) -> Vec<Jid> {
        let mut accounts = Vec::new();
        for shard in &self.shards {
            let entries = shard.entries.read();
            let first = entries.iter().filter_map(|entries| entries.first());
            let matching = first.filter(|entry| entry.jid.domain() == domain && entry.account != 0);
            accounts.extend(matching.map(|entry| entry.jid.to_bare()));
        }
        accounts
    }

    /// Calls `visit` with each account's host and session count.
    pub(crate) fn for_each_account(&self, visit: &mut dyn FnMut(&str, usize)) {
        for shard in &self.shards {
            for sessions in shard.entries.read().iter() {
                if let Some(first) = sessions.first() {
                    visit(first.jid.domain(), sessions.len());
                }
            }
        }
    }

    /// Returns the lookup counts as `(hits, misses)`. Lookups in an empty table are not counted.
    pub(crate) fn lookups(&self) -> (u64, u64) {
        let count = |counter: fn(&Shard) -> &AtomicU64| {
            self.shards
                .iter()
                .map(|shard| counter(shard).load(Ordering::Relaxed))
                .sum()
        };
        (count(|shard| &shard.hits), count(|shard| &shard.misses))
    }

    /// Returns the session bound to a full JID.
    pub(crate) fn find(&self, full_jid: &Jid) -> Option<Arc<SessionEntry>> {
        self.sessions(full_jid.bare_str())
            .into_iter()
            .find(|entry| entry.jid == *full_jid)
    }

    /// See [`ClusterState::routing_guard`](super::ClusterState::routing_guard).
    pub(super) fn routing_guard(&self, bare: &str) -> RecursiveRwLockReadGuard<'_, ()> {
        self.shard(bare).0.routing_guard.read()
    }

    /// Waits for every sender that looked up the account's sessions before this call. Later lookups see the current
    /// entries.
    pub(super) fn wait_for_senders(&self, bare: &str) {
        drop(self.shard(bare).0.routing_guard.write());
    }

    /// Returns whether [`Self::wait_for_senders`] would block.
    pub(crate) fn has_senders(&self, bare: &str) -> bool {
        self.shard(bare).0.routing_guard.is_locked()
    }

    /// Inserts a session that has left this node, before the cluster's directory reports the move. Until then, the
    /// directory may still report updates to `old_entry`, which must not displace it.
    pub(super) fn put_moved(&self, entry: SessionEntry, old_entry: SessionEntry) {
        let (shard, _) = self.shard(entry.jid.bare_str());
        shard
            .moved_from
            .lock()
            .insert((entry.node, entry.generation), old_entry);
        self.put(entry);
    }

    /// Returns the entry that a session inserted by [`Self::put_moved`] had on this node.
    pub(crate) fn moved_from(&self, entry: &SessionEntry) -> Option<SessionEntry> {
        let (shard, _) = self.shard(entry.jid.bare_str());
        shard.moved_from.lock().get(&(entry.node, entry.generation)).cloned()
    }

    /// Inserts or updates a session, and returns the previous entry for its full JID.
    pub(crate) fn put(&self, entry: SessionEntry) -> Option<Arc<SessionEntry>> {
        let (shard, hash) = self.shard(entry.jid.bare_str());
        let mut table = shard.entries.write();
        if entry.priority.is_some() {
            shard.departures.lock().remove(&entry.jid);
        }

        let occupied = table.entry(
            hash,
            |entries| belongs_to(entries, entry.jid.bare_str()),
            |entries| self.hasher.hash_one(bare_jid(entries)),
        );
        let entry = Arc::new(entry);
        match occupied {
            Entry::Occupied(mut occupied) => {
                let entries = occupied.get_mut();
                if let Some(other) = entries.iter_mut().find(|other| other.jid == entry.jid) {
                    let is_announced = shard.forget(other.node, other.generation);
                    if entry.priority.is_none() {
                        shard.departures.lock().record(other, is_announced);
                    }
                    return Some(std::mem::replace(other, entry));
                }
                entries.push(entry);
            }
            Entry::Vacant(free) => _ = free.insert(Entries::from([entry])),
        }
        self.count.fetch_add(1, Ordering::AcqRel);
        None
    }

    /// Removes and returns the entry whose full JID now belongs to this local session.
    pub(crate) fn remove_predecessor(&self, local: &SessionEntry) -> Option<Arc<SessionEntry>> {
        let full_jid = &local.jid;
        let before = self.find(full_jid)?;
        if self.moved_from(&before).is_some_and(|old| old.is_same(local)) {
            return None;
        }
        self.remove(full_jid, before.node, before.generation);
        self.shard(full_jid.bare_str()).0.departures.lock().remove(full_jid);
        Some(before)
    }

    /// Records whether the session's node has announced it as unavailable, so that the announcement is not repeated if
    /// that node fails.
    ///
    /// The mark is only consulted when the node is lost. It is kept apart from the session's entry because presence
    /// frames and session directory updates arrive in any order, and a late frame must not change the priority that
    /// routing uses.
    pub(crate) fn set_announced_unavailable(&self, full_jid: &Jid, node: u64, is_announced: bool) {
        let (shard, hash) = self.shard(full_jid.bare_str());
        let table = shard.entries.read();
        shard.departures.lock().set_announced(full_jid, node, is_announced);

        let entries = table.find(hash, |entries| belongs_to(entries, full_jid.bare_str()));
        let mut entries = entries.into_iter().flatten();
        let Some(entry) = entries.find(|entry| entry.jid == *full_jid && entry.node == node) else {
            return;
        };

        if is_announced {
            shard.announced_unavailable.lock().insert((node, entry.generation));
        } else {
            shard.clear_announced(node, entry.generation);
        }
    }

    /// Removes exactly this session, leaving any successor with the same full JID in place.
    pub(crate) fn remove(&self, full_jid: &Jid, node: u64, generation: u64) {
        let (shard, hash) = self.shard(full_jid.bare_str());
        let mut table = shard.entries.write();
        let Ok(mut occupied) = table.find_entry(hash, |entries| belongs_to(entries, full_jid.bare_str())) else {
            return;
        };
        let entries = occupied.get_mut();
        let before = entries.len();
        let is_announced = shard.forget(node, generation);
        if let Some(index) = entries
            .iter()
            .position(|entry| (entry.node, entry.generation) == (node, generation))
        {
            shard.departures.lock().record(&entries.remove(index), is_announced);
        }
        self.count.fetch_sub(before - entries.len(), Ordering::AcqRel);
        if entries.is_empty() {
            occupied.remove();
        }
    }

    /// Removes and returns the sessions that match `is_gone`. Concurrent callers never receive the same session.
    /// Sessions already announced as unavailable are returned without a priority.
    pub(crate) fn take(&self, is_gone: impl Fn(&SessionEntry) -> bool) -> Vec<Arc<SessionEntry>> {
        let mut taken = Vec::new();
        for shard in &self.shards {
            shard.entries.write().retain(|entries| {
                entries.retain_mut(|entry| {
                    let should_take = is_gone(entry);
                    if should_take {
                        if shard.forget(entry.node, entry.generation) {
                            Arc::make_mut(entry).priority = None;
                        }
                        self.pending_losses.lock().insert(entry.jid.clone());
                        taken.push(entry.clone());
                    }
                    !should_take
                });
                !entries.is_empty()
            });
        }
        self.count.fetch_sub(taken.len(), Ordering::AcqRel);
        taken
    }

    /// Returns whether [`Self::take`] has removed a session with this full JID whose loss is yet to be announced.
    pub(crate) fn is_loss_pending(&self, full: &Jid) -> bool {
        self.pending_losses.lock().contains(full)
    }

    /// Records that the loss of these sessions has been announced.
    pub(super) fn on_losses_announced(&self, lost: &[Arc<SessionEntry>]) {
        let mut pending = self.pending_losses.lock();
        for entry in lost {
            pending.remove(&entry.jid);
        }
        pending.shrink_to_fit();
    }

    /// See [`Departures::take_unannounced`].
    pub(super) fn take_unannounced(&self, is_gone: impl Fn(u64) -> bool + Copy) -> Vec<Arc<SessionEntry>> {
        self.shards
            .iter()
            .flat_map(|shard| shard.departures.lock().take_unannounced(is_gone))
            .collect()
    }
}

impl Shard {
    /// Drops the marks of an entry that is being replaced or removed. Returns whether it was announced as unavailable.
    fn forget(&self, node: u64, generation: u64) -> bool {
        self.moved_from.lock().remove(&(node, generation));
        self.clear_announced(node, generation)
    }

    /// Clears the session's "announced as unavailable" mark and returns whether it was set.
    fn clear_announced(&self, node: u64, generation: u64) -> bool {
        self.announced_unavailable.lock().remove(&(node, generation))
    }

    fn look_up(&self, hash: u64, bare: &str) -> Entries {
        let found = self
            .entries
            .read()
            .find(hash, |entries| belongs_to(entries, bare))
            .cloned();
        let counter = if found.is_some() { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        found.unwrap_or_default()
    }
}

/// Returns the bare JID that the entries share. The table never contains an empty list.
fn bare_jid(entries: &Entries) -> &str {
    entries.first().map_or("", |entry| entry.jid.bare_str())
}

fn belongs_to(entries: &Entries, account: &str) -> bool {
    bare_jid(entries) == account
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn entry(full_jid: &str, node: u64, generation: u64) -> SessionEntry {
        SessionEntry {
            jid: full_jid.parse().unwrap(),
            node,
            generation,
            account: 1,
            priority: None,
            has_been_available: false,
            is_interested: false,
            has_carbons: false,
            is_invisible: false,
            bound_at: storage::time(0),
        }
    }

    #[test]
    fn late_removal_keeps_successor() {
        let remote_sessions = RemoteSessions::default();
        let full_jid: Jid = "romeo@localhost/orchard".parse().unwrap();
        remote_sessions.put(entry(full_jid.as_str(), 1, 5));
        remote_sessions.put(entry(full_jid.as_str(), 2, 5));
        remote_sessions.remove(&full_jid, 1, 5);
        assert_eq!(remote_sessions.find(&full_jid).map(|entry| entry.node), Some(2));
        assert_eq!(remote_sessions.len(), 1);
        remote_sessions.remove(&full_jid, 2, 5);
        assert_eq!((remote_sessions.find(&full_jid), remote_sessions.len()), (None, 0));
    }

    #[test]
    fn wait_for_senders_blocks_until_earlier_guards_drop() {
        let remote_sessions = RemoteSessions::default();
        let events = Mutex::new(Vec::new());
        std::thread::scope(|threads| {
            let routing_guard = remote_sessions.routing_guard("romeo@localhost");
            let waiting = threads.spawn(|| {
                remote_sessions.wait_for_senders("romeo@localhost");
                events.lock().push("waited");
            });
            // The waiter does not block other lookups.
            drop(remote_sessions.routing_guard("romeo@localhost"));
            events.lock().push("sent");
            drop(routing_guard);
            waiting.join().unwrap();
        });
        assert_eq!(*events.lock(), ["sent", "waited"]);
    }

    #[test]
    fn announced_unavailability_applies_only_to_node_loss() {
        let remote_sessions = RemoteSessions::default();
        let full_jid: Jid = "romeo@localhost/orchard".parse().unwrap();
        remote_sessions.put(SessionEntry {
            priority: Some(0),
            ..entry(full_jid.as_str(), 1, 5)
        });

        remote_sessions.set_announced_unavailable(&full_jid, 1, true);
        assert_eq!(remote_sessions.find(&full_jid).unwrap().priority, Some(0));
        assert_eq!(remote_sessions.take(|_| true)[0].priority, None);
    }

    #[test]
    fn sessions_of_lost_node_are_taken_once() {
        let remote_sessions = RemoteSessions::default();
        for (resource, node) in [("a", 1), ("b", 2), ("c", 2)] {
            remote_sessions.put(entry(&format!("romeo@localhost/{resource}"), node, 1));
        }
        assert_eq!(remote_sessions.take(|entry| entry.node == 2).len(), 2);
        assert_eq!(remote_sessions.take(|entry| entry.node == 2).len(), 0);
        assert_eq!(remote_sessions.len(), 1);
    }
}
