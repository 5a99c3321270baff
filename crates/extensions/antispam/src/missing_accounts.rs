//! Quota tracking for nonexistent accounts.
//!
//! These quotas fill up just like real ones, so that strangers cannot use rejections to enumerate accounts.

use std::collections::HashMap;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;

/// Memory limit in bytes. Exceeding it clears the whole table.
const BYTES_MAX: usize = 16 << 20;
/// Per-entry overhead in bytes, excluding the JIDs.
const ENTRY_BYTES: usize = 300;

pub(crate) const MEMORY: Limit = Limit {
    name: "missing_accounts",
    subject: "Quota counters for offline messages, held messages or contact requests to nonexistent accounts",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(BYTES_MAX))],
    when_exceeded: "All counters of that kind are reset.",
};

/// Usage of one quota, keyed by the account's bare JID, along with the table's size in bytes.
#[derive(Default)]
pub struct MissingAccounts<T>(Mutex<(HashMap<Jid, T>, usize)>);

impl<T: Default> MissingAccounts<T> {
    /// Calls `take` to charge `sender` against the quota of `account`. Returns the closure's result, which is `true` if
    /// the quota had room.
    pub fn take(&self, account: &Jid, sender: &Jid, take: impl FnOnce(&mut T) -> bool) -> bool {
        let (accounts, bytes) = &mut *self.0.lock();
        if *bytes > BYTES_MAX {
            MEMORY.count_rejection();
            (*accounts, *bytes) = (HashMap::new(), 0);
        }
        let is_new = !accounts.contains_key(account);
        let has_room = take(accounts.entry(account.clone()).or_default());
        if has_room || is_new {
            *bytes += ENTRY_BYTES + account.as_str().len() + sender.as_str().len();
        }
        has_room
    }
}
