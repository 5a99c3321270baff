//! Maps full and bare JIDs to connections.

use foldhash::fast::FixedState;
use std::collections::HashMap;

/// Connection slots by JID. A bare JID maps to the account's newest session.
#[derive(Debug, Default)]
pub(super) struct Directory(HashMap<Vec<u8>, usize, FixedState>);

impl Directory {
    pub(super) fn find(&self, jid: &[u8]) -> Option<usize> {
        self.0.get(jid).copied()
    }

    pub(super) fn insert(&mut self, slot: usize, full_jid: &[u8]) {
        self.0.insert(bare_jid(full_jid).to_vec(), slot);
        self.0.insert(full_jid.to_vec(), slot);
    }

    /// Removes the full and bare JID entries that still point to `slot`.
    pub(super) fn remove(&mut self, slot: usize, full_jid: &[u8]) {
        for jid in [full_jid, bare_jid(full_jid)] {
            if self.find(jid) == Some(slot) {
                self.0.remove(jid);
            }
        }
    }
}

pub(super) fn bare_jid(full_jid: &[u8]) -> &[u8] {
    memchr::memchr(b'/', full_jid).map_or(full_jid, |slash| &full_jid[..slash])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_jid_maps_to_newest_session() {
        let mut directory = Directory::default();
        directory.insert(1, b"a@b/old");
        directory.insert(2, b"a@b/new");
        assert_eq!(directory.find(b"a@b"), Some(2));
        directory.remove(1, b"a@b/old");
        assert_eq!(directory.find(b"a@b/old"), None);
        assert_eq!(directory.find(b"a@b"), Some(2));
        directory.remove(2, b"a@b/new");
        assert_eq!(directory.find(b"a@b"), None);
    }
}
