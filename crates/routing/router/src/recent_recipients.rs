//! Recipients of a session's stanzas. They have learned its full JID from it.

use std::collections::HashSet;

use protocol::Jid;

/// Recipients in one of the two sets. So a session remembers at least this many, and at most twice as many.
const SET_MAX: usize = 500;
/// Maximum size of their addresses in bytes. Only unusually long ones reach it.
const SET_BYTES_MAX: usize = 64 * 1024;

/// Bare JIDs that a client has written to. When `recent` is full, it becomes `older`.
#[derive(Debug, Default)]
pub struct RecentRecipients {
    recent: HashSet<Jid>,
    /// Size of the addresses in `recent`.
    recent_bytes: usize,
    older: HashSet<Jid>,
}

impl RecentRecipients {
    /// Adds a recipient, and forgets the oldest ones if there are too many.
    pub fn add(&mut self, to: &Jid) {
        if self.recent.contains(to.bare_str()) {
            return;
        }
        if self.recent.len() >= SET_MAX || self.recent_bytes >= SET_BYTES_MAX {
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

    /// Whether the client has written to this address, with any resource.
    pub fn contains(&self, other: &Jid) -> bool {
        self.recent.contains(other.bare_str()) || self.older.contains(other.bare_str())
    }

    /// All recipients, those of `older` first.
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
    fn the_last_recipients_are_remembered_and_the_first_ones_forgotten() {
        let mut recipients = RecentRecipients::default();
        for number in 0..10 * SET_MAX {
            recipients.add(&jid(number));
            assert!(recipients.contains(&jid(number)));
            assert!(
                recipients.contains(&jid(number.saturating_sub(SET_MAX - 1))),
                "{number}"
            );
            assert!(recipients.iter().count() <= 2 * SET_MAX);
        }
        assert!(!recipients.contains(&jid(0)));
        let last = jid(10 * SET_MAX - 1);
        recipients.remove(&last);
        assert!(!recipients.contains(&last));
    }

    #[test]
    fn fewer_long_addresses_are_remembered() {
        let mut recipients = RecentRecipients::default();
        for number in 0..2 * SET_MAX {
            recipients.add(&format!("{number:01000}@localhost").parse().unwrap());
        }
        assert!((64..=130).contains(&recipients.iter().count()));
    }
}
