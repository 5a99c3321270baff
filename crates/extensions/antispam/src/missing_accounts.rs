//! Quota tracking for nonexistent accounts.
//!
//! A real account starts to reject a stranger's messages once its quota is full. If a nonexistent account never did,
//! the difference would reveal which accounts exist. The server therefore keeps in-memory counters that make
//! nonexistent accounts fill up in the same way.

use std::collections::HashMap;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;

/// Memory limit in bytes. Exceeding it clears the whole table.
const MAX_BYTES: usize = 16 << 20;
/// Per-entry overhead in bytes, excluding the JIDs.
const ENTRY_BYTES: usize = 300;

pub(crate) const MEMORY: Limit = Limit {
    name: "missing_accounts",
    subject: "Quota counters for offline messages, held messages or contact requests to nonexistent accounts",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(MAX_BYTES))],
    when_exceeded: "All counters of that kind are reset.",
};

/// Tracks one kind of quota for nonexistent accounts. Holds the usage `T` for each bare JID, and the estimated size of
/// the table in bytes.
#[derive(Default)]
pub struct NonexistentAccounts<T>(Mutex<(HashMap<Jid, T>, usize)>);

impl<T: Default> NonexistentAccounts<T> {
    /// Charges a stanza from `sender` against the quota of `account`. The closure updates the account's usage and
    /// returns whether the quota had room, which is also this method's result.
    pub fn try_charge(&self, account: &Jid, sender: &Jid, charge: impl FnOnce(&mut T) -> bool) -> bool {
        let (accounts, bytes) = &mut *self.0.lock();
        if *bytes > MAX_BYTES {
            MEMORY.count_rejection();
            (*accounts, *bytes) = (HashMap::new(), 0);
        }
        let is_new = !accounts.contains_key(account);
        let has_room = charge(accounts.entry(account.clone()).or_default());
        if has_room || is_new {
            *bytes += ENTRY_BYTES + account.as_str().len() + sender.as_str().len();
        }
        has_room
    }
}
