//! Interests that belong to hashes of features. Clients of one kind and version have the same hash, so each is asked
//! for once.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{Capabilities, Interests};

/// Maximum number of hashes.
const HASHES_MAX: usize = 4_096;
/// Maximum size of all hashes with their interests, in bytes. Interests of usual clients have less than 1 KiB.
const BYTES_MAX: usize = 4 << 20;

/// Interests that belong to a hash, once a client has told them.
pub(super) type Meaning = Arc<OnceCell<Arc<Interests>>>;

/// Meanings of hashes. The oldest one that no client uses is forgotten first.
#[derive(Default)]
pub(super) struct Known(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_hash: HashMap<Arc<Capabilities>, Entry>,
    order: VecDeque<Arc<Capabilities>>,
    bytes: usize,
}

struct Entry {
    meaning: Meaning,
    /// Size of the hash, and of its interests when they are known.
    bytes: usize,
    /// Whether the meaning was read since the entry was at the front of the order.
    is_used: bool,
}

impl Known {
    /// The meaning of a hash, if a client has told it.
    pub(super) fn get(&self, capabilities: &Capabilities) -> Option<Arc<Interests>> {
        let mut entries = self.0.lock();
        let entry = entries.by_hash.get_mut(capabilities)?;
        entry.is_used = true;
        entry.meaning.get().cloned()
    }

    /// The entry of a hash. Whoever fills it informs all others who wait for it, and calls [`Known::add_bytes`].
    pub(super) fn entry(&self, capabilities: &Capabilities) -> Meaning {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.by_hash.get(capabilities) {
            return entry.meaning.clone();
        }
        entries.insert(capabilities)
    }

    /// Counts the interests of a hash. If there is no room for them, other hashes are forgotten.
    pub(super) fn add_bytes(&self, capabilities: &Capabilities, interests: &Interests) {
        self.0.lock().add_bytes(capabilities, interests.bytes());
    }
}

impl Entries {
    fn insert(&mut self, capabilities: &Capabilities) -> Meaning {
        let (meaning, bytes) = (Meaning::default(), capabilities.bytes());
        self.make_room(1, bytes);
        let entry = Entry {
            meaning: meaning.clone(),
            bytes,
            is_used: false,
        };
        let capabilities = Arc::new(capabilities.clone());
        self.order.push_back(capabilities.clone());
        self.by_hash.insert(capabilities, entry);
        self.bytes += bytes;
        meaning
    }

    fn add_bytes(&mut self, capabilities: &Capabilities, bytes: usize) {
        self.make_room(0, bytes);
        if let Some(entry) = self.by_hash.get_mut(capabilities) {
            entry.bytes += bytes;
            self.bytes += bytes;
        }
    }

    /// Forgets hashes until so many more hashes and bytes are within the limits.
    fn make_room(&mut self, hashes: usize, bytes: usize) {
        while self.order.len() + hashes > HASHES_MAX || self.bytes + bytes > BYTES_MAX {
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
        Capabilities::of(&Stanza::presence(PresenceType::Available).child(&caps.to_element())).unwrap()
    }

    #[test]
    fn the_oldest_hash_is_forgotten_first() {
        let known = Known::default();
        for number in 0..=HASHES_MAX {
            known.entry(&capabilities(number)).set(Arc::default()).unwrap();
        }
        assert_eq!(known.get(&capabilities(0)), None);
        assert!(known.get(&capabilities(1)).is_some());
        assert!(known.get(&capabilities(HASHES_MAX)).is_some());
        assert_eq!(known.0.lock().order.len(), HASHES_MAX);
    }

    /// One client can send thousands of hashes with long interests.
    #[test]
    fn long_interests_displace_only_hashes_that_nobody_uses() {
        let interests = Arc::new(Interests(vec!["n".repeat(256); 16]));
        let known = Known::default();
        for number in 0..HASHES_MAX {
            known.entry(&capabilities(number)).set(interests.clone()).unwrap();
            known.add_bytes(&capabilities(number), &interests);
            assert!(known.get(&capabilities(0)).is_some(), "{number}");
        }
        let is_known = |number: &usize| known.get(&capabilities(*number)).is_some();
        assert!(is_known(&(HASHES_MAX - 1)) && !is_known(&1));
        let kept = (0..HASHES_MAX).filter(is_known).count();
        assert!(kept * interests.bytes() <= BYTES_MAX, "{kept}");
    }
}
