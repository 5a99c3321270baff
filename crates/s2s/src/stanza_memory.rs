//! Memory for the stanzas of all links, until they are sent or acknowledged. The links share it, so that nobody can
//! fill it by writing to many domains. One account may use only a part, so that the others can still write.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::Jid;
use stream::shrink_if_sparse;

/// Maximum size of the stanzas of all links, in bytes, without those that `LINK_MIN` allows.
const TOTAL_MAX: usize = 32 << 20;
/// One link may have this part of the free memory: an eighth. A few links can fill their queues, and after 20 full ones
/// there is still room for the largest stanzas of others.
const FREE_DIVISOR: usize = 8;
/// Size that every link may have, in bytes. Short messages can be sent while other links use all memory.
const LINK_MIN: usize = 4 << 10;
/// Only short stanzas may use this part of an account's memory: a sixth. They have at most `LINK_MIN` bytes.
const RESERVE_DIVISOR: usize = 6;

/// The limit that a stanza would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Full {
    Link,
    Account,
}

/// Memory of all links.
#[derive(Default)]
pub(crate) struct StanzaMemory(Arc<Mutex<Usage>>);

#[derive(Default)]
struct Usage {
    /// Bytes of all links.
    total: usize,
    /// Bytes of each account that has any, by bare JID.
    accounts: HashMap<Jid, usize>,
}

/// Part of one link.
pub(crate) struct LinkMemory {
    usage: Arc<Mutex<Usage>>,
    own: Mutex<LinkUsage>,
}

#[derive(Default)]
struct LinkUsage {
    bytes: usize,
    /// Oldest first.
    stanzas: VecDeque<Reservation>,
}

/// Size of a stanza in bytes, and the account that it counts for.
type Reservation = (usize, Option<Jid>);

impl StanzaMemory {
    /// Adds a link without stanzas.
    pub(crate) fn add_link(&self) -> LinkMemory {
        LinkMemory {
            usage: self.0.clone(),
            own: Mutex::default(),
        }
    }
}

impl LinkMemory {
    /// Reserves memory for a stanza. The less is free, the less a link may have: so the largest are refused first.
    /// `account` is the bare JID of the account that the stanza counts for, if any. It may have `account_max` bytes on
    /// all links, and what `LINK_MIN` allows.
    pub(crate) fn reserve(&self, bytes: usize, account: Option<&Jid>, account_max: usize) -> Result<(), Full> {
        let mut own = self.own.lock();
        let mut usage = self.usage.lock();
        let of_account = account.map(|account| usage.accounts.get(account).unwrap_or(&0) + bytes);
        if own.bytes + bytes > LINK_MIN {
            let reserve = if bytes > LINK_MIN {
                account_max / RESERVE_DIVISOR
            } else {
                0
            };
            if of_account.is_some_and(|of_account| of_account + reserve > account_max) {
                return Err(Full::Account);
            }
            if own.bytes + bytes > TOTAL_MAX.saturating_sub(usage.total) / FREE_DIVISOR {
                return Err(Full::Link);
            }
        }
        own.bytes += bytes;
        own.stanzas.push_back((bytes, account.cloned()));
        usage.total += bytes;
        usage.accounts.extend(account.cloned().zip(of_account));
        Ok(())
    }

    /// Releases the memory of the oldest stanza. A link sends or returns its stanzas in order.
    pub(crate) fn release_oldest(&self) {
        self.release(VecDeque::pop_front);
    }

    /// Releases the memory that was reserved last, because its stanza was not queued.
    pub(crate) fn release_newest(&self) {
        self.release(VecDeque::pop_back);
    }

    fn release(&self, take: fn(&mut VecDeque<Reservation>) -> Option<Reservation>) {
        let mut own = self.own.lock();
        let Some((bytes, account)) = take(&mut own.stanzas) else {
            return;
        };
        own.bytes -= bytes;
        shrink_if_sparse(&mut own.stanzas);
        let mut usage = self.usage.lock();
        usage.total -= bytes;
        if let Some(Entry::Occupied(mut of_account)) = account.map(|account| usage.accounts.entry(account)) {
            *of_account.get_mut() -= bytes;
            if *of_account.get() == 0 {
                of_account.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const ACCOUNT_MAX: usize = 6 << 20;

    /// Reserves as much as each link may have.
    fn fill(links: &[LinkMemory], bytes: usize, account: Option<&Jid>) {
        for link in links {
            while link.reserve(bytes, account, ACCOUNT_MAX).is_ok() {}
        }
    }

    fn release_all(links: &[LinkMemory]) {
        for link in links {
            while link.own.lock().bytes > 0 {
                link.release_oldest();
            }
        }
    }

    #[test]
    fn many_full_links_leave_memory_for_others() {
        let memory = StanzaMemory::default();
        let links: Vec<LinkMemory> = (0..20).map(|_| memory.add_link()).collect();
        fill(&links, 200_000, None);
        assert!(memory.0.lock().total <= TOTAL_MAX);
        let other = memory.add_link();
        assert_eq!(other.reserve(200_000, None, ACCOUNT_MAX), Ok(()));
        assert_eq!(
            links[0].reserve(1, None, ACCOUNT_MAX),
            Err(Full::Link),
            "the largest link gets nothing more"
        );

        release_all(&links);
        assert_eq!(memory.0.lock().total, 200_000);
        assert_eq!(links[0].reserve(3 << 20, None, ACCOUNT_MAX), Ok(()));
    }

    #[test]
    fn an_account_with_its_part_sends_only_short_messages_and_others_do_not_notice() {
        let [mallory, romeo] = ["mallory@localhost", "romeo@localhost"].map(|jid| jid.parse::<Jid>().unwrap());
        let memory = StanzaMemory::default();
        let links: Vec<LinkMemory> = (0..100).map(|_| memory.add_link()).collect();
        fill(&links, 100_000, Some(&mallory));
        assert_eq!(memory.0.lock().total, 5_200_000);
        let other = memory.add_link();
        other.reserve(100_000, None, ACCOUNT_MAX).unwrap();
        for (account, bytes, expected) in [
            (Some(&mallory), 100_000, Err(Full::Account)),
            (Some(&mallory), LINK_MIN, Ok(())),
            (Some(&romeo), 2 << 20, Ok(())),
            (None, 2 << 20, Ok(())),
        ] {
            assert_eq!(
                other.reserve(bytes, account, ACCOUNT_MAX),
                expected,
                "{account:?} {bytes}"
            );
            if expected.is_ok() {
                other.release_newest();
            }
        }
        fill(&links, LINK_MIN, Some(&mallory));
        assert_eq!(other.reserve(LINK_MIN, Some(&mallory), ACCOUNT_MAX), Err(Full::Account));
        release_all(&links);
        let usage = memory.0.lock();
        assert_eq!((usage.total, usage.accounts.len()), (100_000, 0));
    }

    #[test]
    fn short_messages_are_accepted_when_no_memory_is_free() {
        let memory = StanzaMemory::default();
        let links: Vec<LinkMemory> = (0..1_000).map(|_| memory.add_link()).collect();
        fill(&links, 1_000, None);
        let other = memory.add_link();
        assert_eq!(other.reserve(200_000, None, ACCOUNT_MAX), Err(Full::Link));
        assert_eq!(other.reserve(1_000, None, ACCOUNT_MAX), Ok(()));
    }
}
