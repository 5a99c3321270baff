//! The replicated state machine, which holds the cluster's members and caches.
//!
//! A cache entry is either *owned* by a member and removed along with it, or *shared* and subject to eviction. An
//! entry's owner and `stamp` identify it among successive entries with the same key, and `seq` numbers its versions.
//! See `command` for the commands and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::contents::{CacheContents, Size};
use super::{
    CacheId, Change, Command, Entry, EntryRef, Expect, LockRequest, Member, Outcome, Put, RemovalCause, Remove,
    SizeLimits,
};
use crate::NodeId;
use crate::lease::DepartedNodes;

/// The replicated state, consisting of members and caches. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateMachine {
    pub(super) members: BTreeMap<NodeId, Member>,
    pub(super) departed: DepartedNodes,
    pub(super) caches: BTreeMap<CacheId, CacheContents>,
}

impl StateMachine {
    /// Returns the current members, keyed by node ID.
    #[must_use]
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// Returns the former members, which are barred from rejoining.
    #[must_use]
    pub fn departed(&self) -> &DepartedNodes {
        &self.departed
    }

    /// Looks up an entry, without checking whether it has expired.
    #[must_use]
    pub fn get(&self, cache: CacheId, key: &[u8]) -> Option<EntryRef<'_>> {
        self.caches.get(&cache)?.get(key)
    }

    /// Returns all entries in a cache, in arbitrary order.
    pub fn entries(&self, cache: CacheId) -> impl Iterator<Item = EntryRef<'_>> {
        self.caches.get(&cache).into_iter().flat_map(CacheContents::iter)
    }

    /// Returns the shared entries of a cache, oldest first.
    pub fn shared_entries(&self, cache: CacheId) -> impl Iterator<Item = EntryRef<'_>> {
        self.caches
            .get(&cache)
            .into_iter()
            .flat_map(CacheContents::shared_by_age)
    }

    /// Returns the size of a cache.
    #[must_use]
    pub fn size(&self, cache: CacheId) -> Size {
        self.caches.get(&cache).map_or(Size::default(), CacheContents::size)
    }

    /// Estimates the memory usage in bytes.
    pub(crate) fn memory_size(&self) -> usize {
        const ENTRY_OVERHEAD: u64 = 64;
        let sizes = self.caches.values().map(CacheContents::size);
        let bytes: u64 = sizes.map(|size| size.bytes + ENTRY_OVERHEAD * size.entries).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the number of entries in `cache` owned by `node`.
    #[must_use]
    pub fn count_owned_by(&self, cache: CacheId, node: NodeId) -> u64 {
        self.caches
            .get(&cache)
            .map_or(0, |contents| contents.count_owned_by(node))
    }

    /// Returns the size limits of a cache.
    #[must_use]
    pub fn limits(&self, cache: CacheId) -> SizeLimits {
        self.caches
            .get(&cache)
            .map_or(SizeLimits::default(), |contents| contents.limits)
    }

    /// Returns the number of entries that were evicted from a cache.
    #[must_use]
    pub fn eviction_count(&self, cache: CacheId) -> u64 {
        self.caches.get(&cache).map_or(0, |contents| contents.eviction_count)
    }

    /// Returns the earliest expiry across all caches, as Unix time in microseconds.
    #[must_use]
    pub fn next_expiry(&self) -> Option<i64> {
        let expiries = self.caches.values().filter_map(CacheContents::next_expiry);
        expiries.map(|(at, _)| *at).min()
    }

    /// Applies a command and appends the resulting changes to `changes`.
    pub fn apply(&mut self, command: Command, changes: &mut Vec<Change>) -> Outcome {
        match command {
            Command::AddMember(member) => self.add_member(member, changes),
            Command::RemoveMember(node) => {
                self.remove_member(node, RemovalCause::Exit, changes);
                Outcome::Done
            }
            Command::ExpelMember(node) => {
                self.remove_member(node, RemovalCause::Expulsion, changes);
                Outcome::Done
            }
            Command::Put(put) => self.put(put, changes),
            Command::Remove(remove) => self.remove(&remove, changes),
            Command::Expire(now) => {
                self.expire(now, changes);
                Outcome::Done
            }
            Command::SetLimits(cache, limits) => {
                self.caches.entry(cache).or_default().limits = limits;
                self.make_room(cache, None, changes);
                Outcome::Done
            }
            Command::Lock(request) => self.lock(request, changes),
        }
    }

    fn add_member(&mut self, member: Member, changes: &mut Vec<Change>) -> Outcome {
        if self.members.contains_key(&member.node) {
            return Outcome::Done;
        }
        if self.departed.contains(member.node) {
            return Outcome::Rejected;
        }
        // An installation (`ServerId`) takes a new, higher node ID only after it has stopped using the previous one. A
        // member with the same `ServerId` and a lower node ID is therefore gone and can be removed.
        let previous = self
            .members
            .values()
            .filter(|existing| existing.server == member.server);
        let previous: Vec<NodeId> = previous.map(|existing| existing.node).collect();
        if previous.iter().any(|existing| *existing > member.node) {
            return Outcome::Rejected;
        }
        for node in previous {
            self.remove_member(node, RemovalCause::Expulsion, changes);
        }
        self.members.insert(member.node, member.clone());
        changes.push(Change::MemberAdded(member));
        Outcome::Done
    }

    fn remove_member(&mut self, node: NodeId, cause: RemovalCause, changes: &mut Vec<Change>) {
        self.departed.insert(node);
        if self.members.remove(&node).is_none() {
            return;
        }
        for contents in self.caches.values_mut() {
            contents.remove_owned_by(node);
        }
        changes.push(Change::MemberRemoved(node, cause));
    }

    fn put(&mut self, put: Put, changes: &mut Vec<Change>) -> Outcome {
        if put.entry.owner.is_some_and(|owner| !self.members.contains_key(&owner)) {
            return Outcome::Rejected;
        }

        let contents = self.caches.entry(put.cache).or_default();
        let existing = contents.get(&put.key);
        match (put.expect, existing) {
            (Expect::Vacant | Expect::OlderVersion, Some(existing)) if !existing.is_same_entry(&put.entry) => {
                return Outcome::Taken(existing.to_entry());
            }
            // A duplicate, or a write that a later one has overtaken.
            (Expect::Vacant | Expect::OlderVersion, Some(existing)) if existing.seq >= put.entry.seq => {
                return Outcome::Done;
            }
            (Expect::OlderVersion | Expect::Stamp(_) | Expect::OwnedBy(..), None) => return Outcome::Stale,
            (Expect::OwnedBy(owner, stamp), Some(existing))
                if (existing.owner, existing.stamp) != (Some(owner), stamp) =>
            {
                return if existing.is_same_entry(&put.entry) {
                    Outcome::Done
                } else {
                    Outcome::Taken(existing.to_entry())
                };
            }
            (Expect::Stamp(stamp), Some(existing)) if existing.stamp != stamp => {
                return if existing.is_same_entry(&put.entry) && existing.seq == put.entry.seq {
                    Outcome::Done
                } else {
                    Outcome::Taken(existing.to_entry())
                };
            }
            _ => {}
        }

        if self.write_entry(put.cache, put.key, put.entry, changes) {
            Outcome::Done
        } else {
            Outcome::Full
        }
    }

    fn lock(&mut self, request: LockRequest, changes: &mut Vec<Change>) -> Outcome {
        if !self.members.contains_key(&request.owner) {
            return Outcome::Rejected;
        }

        let contents = self.caches.entry(request.cache).or_default();
        let value = Bytes::copy_from_slice(&request.request.to_be_bytes());
        let (stamp, seq) = match contents.get(&request.key) {
            None => (request.min_token.max(contents.max_stamp.saturating_add(1)), 0),
            Some(existing) if (existing.owner, existing.value) != (Some(request.owner), &value[..]) => {
                return Outcome::Taken(existing.to_entry());
            }
            Some(existing) if existing.expires_at_micros >= Some(request.until_micros) => {
                return Outcome::Locked(existing.stamp);
            }
            Some(existing) => (existing.stamp, existing.seq + 1),
        };

        let entry = Entry {
            owner: Some(request.owner),
            stamp,
            seq,
            expires_at_micros: Some(request.until_micros),
            value,
        };
        if self.write_entry(request.cache, request.key, entry, changes) {
            Outcome::Locked(stamp)
        } else {
            Outcome::Full
        }
    }

    /// Writes an entry, evicting shared entries if necessary. Returns `false` if there is no room.
    fn write_entry(&mut self, cache: CacheId, key: Bytes, entry: Entry, changes: &mut Vec<Change>) -> bool {
        let contents = self.caches.entry(cache).or_default();
        if !contents.has_room_for(&key, &entry) {
            return false;
        }
        contents.insert(key.clone(), &entry);
        self.make_room(cache, Some(&key), changes);
        changes.push(Change::Put(cache, key, entry));
        true
    }

    fn make_room(&mut self, cache: CacheId, except: Option<&Bytes>, changes: &mut Vec<Change>) {
        let contents = self.caches.entry(cache).or_default();
        while let Some((key, entry)) = contents.evict(except) {
            changes.push(Change::Removed(cache, key, entry));
        }
    }

    fn remove(&mut self, remove: &Remove, changes: &mut Vec<Change>) -> Outcome {
        let Some(contents) = self.caches.get_mut(&remove.cache) else {
            return Outcome::Stale;
        };
        match contents.get(&remove.key) {
            Some(existing) if (existing.owner, existing.stamp) == (remove.owner, remove.stamp) => {}
            _ => return Outcome::Stale,
        }
        if let Some(entry) = contents.remove(&remove.key) {
            changes.push(Change::Removed(remove.cache, remove.key.clone(), entry));
        }
        Outcome::Done
    }

    fn expire(&mut self, now: i64, changes: &mut Vec<Change>) {
        for (cache, contents) in &mut self.caches {
            while let Some((_, key)) = contents.next_expiry().filter(|(at, _)| *at <= now).cloned() {
                if let Some(entry) = contents.remove(&key) {
                    changes.push(Change::Removed(*cache, key, entry));
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
