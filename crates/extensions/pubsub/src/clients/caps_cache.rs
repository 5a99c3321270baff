//! Cache from capability hashes to interests. Clients running the same software version share a hash, so only one of
//! them needs to be queried.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{Capabilities, Interests};

/// Maximum number of hashes.
const MAX_HASHES: usize = 4_096;
/// Maximum total size of the cached hashes and interests. A typical client needs less than 1 KiB.
const MAX_BYTES: usize = 4 << 20;

/// The interests for a hash, set once a client has reported them.
pub(super) type InterestsCell = Arc<OnceCell<Arc<Interests>>>;

/// A bounded cache with second-chance eviction: the oldest hash that was not recently used goes first.
#[derive(Default)]
pub(super) struct CapsCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_hash: HashMap<Arc<Capabilities>, Entry>,
    order: VecDeque<Arc<Capabilities>>,
    bytes: usize,
}

struct Entry {
    cell: InterestsCell,
    /// Size of the hash, plus its interests once they are known.
    bytes: usize,
    /// Whether the entry has been read since it was last considered for eviction.
    is_used: bool,
}

impl CapsCache {
    /// Returns the interests for a hash, if it has been resolved.
    pub(super) fn get(&self, capabilities: &Capabilities) -> Option<Arc<Interests>> {
        let mut entries = self.0.lock();
        let entry = entries.by_hash.get_mut(capabilities)?;
        entry.is_used = true;
        entry.cell.get().cloned()
    }

    /// Returns the cell for a hash, creating it if needed. Filling the cell wakes all waiters, and the caller that
    /// fills it must call [`CapsCache::add_bytes`].
    pub(super) fn entry(&self, capabilities: &Capabilities) -> InterestsCell {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.by_hash.get(capabilities) {
            return entry.cell.clone();
        }
        entries.insert(capabilities)
    }

    /// Accounts for the size of newly resolved interests, evicting other hashes if necessary.
    pub(super) fn add_bytes(&self, capabilities: &Capabilities, interests: &Interests) {
        self.0.lock().add_bytes(capabilities, interests.bytes());
    }
}

impl Entries {
    fn insert(&mut self, capabilities: &Capabilities) -> InterestsCell {
        let cell = InterestsCell::default();
        let bytes = capabilities.bytes();
        self.make_room(1, bytes);
        let entry = Entry {
            cell: cell.clone(),
            bytes,
            is_used: false,
        };
        let capabilities = Arc::new(capabilities.clone());
        self.order.push_back(capabilities.clone());
        self.by_hash.insert(capabilities, entry);
        self.bytes += bytes;
        cell
    }

    fn add_bytes(&mut self, capabilities: &Capabilities, bytes: usize) {
        self.make_room(0, bytes);
        if let Some(entry) = self.by_hash.get_mut(capabilities) {
            entry.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Evicts entries until `hashes` more entries and `bytes` more bytes fit within the limits.
    fn make_room(&mut self, hashes: usize, bytes: usize) {
        while self.order.len() + hashes > MAX_HASHES || self.bytes + bytes > MAX_BYTES {
            let Some(oldest) = self.order.pop_front() else { return };
            let entry = self.by_hash.get_mut(&oldest);
            if entry.is_some_and(|entry| mem::take(&mut entry.is_used)) {
                self.order.push_back(oldest);
            } else if let Some(entry) = self.by_hash.remove(&oldest) {
                self.bytes -= entry.bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{PresenceType, Stanza, xep::disco::Caps};

    use super::*;

    fn capabilities(number: usize) -> Capabilities {
        let caps = Caps {
            hash: Some("sha-1".to_owned()),
            node: "n".to_owned(),
            ver: number.to_string(),
        };
        Capabilities::from_presence(&Stanza::presence(PresenceType::Available).child(&caps.to_element())).unwrap()
    }

    #[test]
    fn oldest_hash_is_evicted_first() {
        let cache = CapsCache::default();
        for number in 0..=MAX_HASHES {
            cache.entry(&capabilities(number)).set(Arc::default()).unwrap();
        }
        assert_eq!(cache.get(&capabilities(0)), None);
        assert!(cache.get(&capabilities(1)).is_some());
        assert!(cache.get(&capabilities(MAX_HASHES)).is_some());
        assert_eq!(cache.0.lock().order.len(), MAX_HASHES);
    }

    /// A single client can advertise thousands of hashes with large interest lists.
    #[test]
    fn large_interests_evict_only_unused_hashes() {
        let interests = Arc::new(Interests(vec!["n".repeat(256); 16]));
        let cache = CapsCache::default();
        for number in 0..MAX_HASHES {
            cache.entry(&capabilities(number)).set(interests.clone()).unwrap();
            cache.add_bytes(&capabilities(number), &interests);
            assert!(cache.get(&capabilities(0)).is_some(), "{number}");
        }
        let is_known = |number: &usize| cache.get(&capabilities(*number)).is_some();
        assert!(is_known(&(MAX_HASHES - 1)) && !is_known(&1));
        let cached_count = (0..MAX_HASHES).filter(is_known).count();
        assert!(cached_count * interests.bytes() <= MAX_BYTES, "{cached_count}");
    }
}
