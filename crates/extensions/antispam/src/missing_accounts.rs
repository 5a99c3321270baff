//! Quotas of accounts that do not exist. They fill like those of real accounts, so that a refusal does not tell a
//! stranger which accounts exist.

use std::collections::HashMap;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;

/// Size of all that is remembered, in bytes. Beyond it, everything is forgotten.
const BYTES_MAX: usize = 16 << 20;
/// Size of one entry without its addresses, in bytes.
const ENTRY_BYTES: usize = 300;

pub(crate) const REMEMBERED: Limit = Limit {
    name: "missing_accounts",
    subject: "Counts of the offline messages, held messages or contact requests for accounts that do not exist",
    unit: Unit::Bytes,
    bounds: &[("server", Bound::Fixed(BYTES_MAX))],
    excess: "All counts of that kind are forgotten.",
};

/// Usage of one quota, by the bare JID of the account.
#[derive(Default)]
pub struct MissingAccounts<T>(Mutex<(HashMap<Jid, T>, usize)>);

impl<T: Default> MissingAccounts<T> {
    /// Lets `take` count something of a sender for an account. Both return whether there is room.
    pub fn take(&self, account: &Jid, sender: &Jid, take: impl FnOnce(&mut T) -> bool) -> bool {
        let (accounts, bytes) = &mut *self.0.lock();
        if *bytes > BYTES_MAX {
            REMEMBERED.count_refusal();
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
