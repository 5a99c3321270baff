//! A bounded set of the JIDs that a session has recently written to, and that therefore know its full JID.

use std::collections::HashSet;

use protocol::Jid;

/// Capacity of each of the two sets. A session tracks at least this many recipients, and at most twice as many.
const SET_CAPACITY: usize = 500;
/// Maximum total size in bytes of the JIDs in one set. Only unusually long JIDs reach it.
const MAX_SET_BYTES: usize = 64 * 1024;

/// The bare JIDs that a client has written to. When `recent` fills up, it replaces `older`.
#[derive(Debug, Default)]
pub struct RecentRecipients {
    recent: HashSet<Jid>,
    /// Total size of the JIDs in `recent`.
    recent_bytes: usize,
    older: HashSet<Jid>,
}

impl RecentRecipients {
    /// Adds a recipient, evicting the older set if the recent one is full.
    pub fn add(&mut self, to: &Jid) {
        if self.recent.contains(to.bare_str()) {
            return;
        }
        if self.recent.len() >= SET_CAPACITY || self.recent_bytes >= MAX_SET_BYTES {
            self.older = std::mem::take(&mut self.recent);
            self.recent_bytes = 0;
        }
        self.recent_bytes += to.bare_str().len();
        self.recent.insert(to.to_bare());
    }

    /// Removes a recipient.
    pub fn remove(&mut self, to: &Jid) {
        if self.recent.remove(to.bare_str()) {
            self.recent_bytes -= to.bare_str().len();
        }
        self.older.remove(to.bare_str());
    }

    /// Returns whether the client has written to this JID, ignoring its resource.
    pub fn contains(&self, other: &Jid) -> bool {
        self.recent.contains(other.bare_str()) || self.older.contains(other.bare_str())
    }

    /// Iterates over all recipients, starting with the older set.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Jid> {
        self.older.iter().chain(&self.recent)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn jid(number: usize) -> Jid {
        format!("n{number}@localhost/x").parse().unwrap()
    }

    #[test]
    fn oldest_recipients_are_evicted() {
        let mut recipients = RecentRecipients::default();
        for number in 0..10 * SET_CAPACITY {
            recipients.add(&jid(number));
            assert!(recipients.contains(&jid(number)));
            assert!(
                recipients.contains(&jid(number.saturating_sub(SET_CAPACITY - 1))),
                "{number}"
            );
            assert!(recipients.iter().count() <= 2 * SET_CAPACITY);
        }
        assert!(!recipients.contains(&jid(0)));
        let last = jid(10 * SET_CAPACITY - 1);
        recipients.remove(&last);
        assert!(!recipients.contains(&last));
    }

    #[test]
    fn long_jids_reduce_capacity() {
        let mut recipients = RecentRecipients::default();
        for number in 0..2 * SET_CAPACITY {
            recipients.add(&format!("{number:01000}@localhost").parse().unwrap());
        }
        assert!((64..=130).contains(&recipients.iter().count()));
    }
}
