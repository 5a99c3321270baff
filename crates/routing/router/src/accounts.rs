//! Cache of local accounts.
//!
//! Accounts that are in use always stay cached. Unused ones are evicted in LRU order by a sweep that runs as the cache
//! grows.

use std::{
    cmp::{Ordering, Reverse},
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use protocol::Jid;
use storage::{AccountId, Invalidation, Storage, StorageError};

use crate::{
    Account, Hosts, NewAccountLimits, Profile, RecipientProvisioner, Resync,
    database_timeout::with_database_timeout,
    peers::{ClusterState, frame::Frame},
    shared_groups::SharedGroupState,
};

/// Minimum number of insertions between eviction sweeps, each of which scans the whole cache.
const MIN_SWEEP_INTERVAL: usize = 100;
/// A large cache is swept less often: each time it has grown by 1/20 (5%) since the last sweep.
const SWEEP_INTERVAL_DIVISOR: usize = 20;
/// Limits the memory used by the rosters, blocklists and push registrations of unused accounts. Together, these
/// accounts may hold up to `Cache::capacity` times this many list items, each of which takes about 150 bytes.
///
/// Limiting only the number of accounts would not be enough, because anyone can make the server load accounts with huge
/// rosters by sending them messages.
const LIST_ITEMS_PER_ACCOUNT: usize = 4;

/// Creates and caches [`Account`] values, ensuring a single instance per account.
pub struct Accounts {
    storage: Storage,
    hosts: Arc<Hosts>,
    cluster_state: Arc<ClusterState>,
    sharing: Arc<SharedGroupState>,
    resync: Arc<Resync>,
    cache: Mutex<Cache>,
    /// Creates accounts on demand for recipients who so far exist only in an authentication backend, such as LDAP.
    pub(crate) backends: OnceLock<Arc<dyn RecipientProvisioner>>,
}

struct Cache {
    /// Keyed by bare JID.
    accounts: HashMap<Jid, CacheEntry>,
    /// Maximum number of unused accounts that survive a sweep.
    capacity: usize,
    /// Cache size that triggers the next sweep.
    sweep_at: usize,
    /// Logical clock, incremented on every access.
    access_count: u64,
}

struct CacheEntry {
    account: Arc<Account>,
    /// Value of [`Cache::access_count`] at the last access.
    last_use: u64,
}

impl Cache {
    fn new(capacity: usize) -> Self {
        Self {
            accounts: HashMap::new(),
            capacity,
            sweep_at: MIN_SWEEP_INTERVAL,
            access_count: 0,
        }
    }

    fn get(&mut self, bare_jid: &str) -> Option<Arc<Account>> {
        let entry = self.accounts.get_mut(bare_jid)?;
        self.access_count += 1;
        entry.last_use = self.access_count;
        Some(entry.account.clone())
    }

    fn insert(&mut self, account: &Arc<Account>) {
        if self.accounts.len() >= self.sweep_at {
            self.evict_unused();
        }
        self.access_count += 1;
        let entry = CacheEntry {
            account: account.clone(),
            last_use: self.access_count,
        };
        self.accounts.insert(account.jid.clone(), entry);
    }

    /// Evicts unused accounts, least recently used first, until the remaining ones are within both `capacity` and the
    /// limit on list items.
    fn evict_unused(&mut self) {
        let unused = self.accounts.values().filter(|entry| entry.is_unused());
        let mut unused: Vec<_> = unused
            .map(|entry| (Reverse(entry.last_use), entry.list_item_count()))
            .collect();
        unused.sort_unstable();

        let mut total_items = 0;
        let newest_to_evict = unused.iter().enumerate().find(|(newer_accounts, (_, account_items))| {
            total_items += account_items;
            *newer_accounts >= self.capacity || total_items > self.capacity * LIST_ITEMS_PER_ACCOUNT
        });
        if let Some((_, (Reverse(last_use), _))) = newest_to_evict {
            self.accounts
                .retain(|_, entry| entry.last_use > *last_use || !entry.is_unused());
        }
        self.sweep_at = self.accounts.len() + MIN_SWEEP_INTERVAL.max(self.accounts.len() / SWEEP_INTERVAL_DIVISOR);
    }
}

impl CacheEntry {
    /// Returns whether the account can be evicted.
    ///
    /// Even with no other references, an account must stay cached while it tracks messages that were forwarded to
    /// sessions on other nodes. Those nodes will report back when their clients ack the messages.
    fn is_unused(&self) -> bool {
        Arc::strong_count(&self.account) == 1 && self.account.in_flight().is_idle()
    }

    fn list_item_count(&self) -> usize {
        self.account.loaded_profile().map_or(0, Profile::entry_count)
    }
}

impl Accounts {
    pub(crate) fn new(
        storage: Storage,
        hosts: Arc<Hosts>,
        cluster_state: Arc<ClusterState>,
        sharing: Arc<SharedGroupState>,
        resync: Arc<Resync>,
        capacity: usize,
    ) -> Self {
        Self {
            storage,
            hosts,
            cluster_state,
            sharing,
            resync,
            cache: Mutex::new(Cache::new(capacity)),
            backends: OnceLock::new(),
        }
    }

    /// Looks up the local account for `jid`, returning `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn find(&self, jid: &Jid) -> Result<Option<Arc<Account>>, StorageError> {
        if let Some(account) = self.get_cached(jid.bare_str()) {
            return Ok(Some(account));
        }
        // A session on a peer proves that the account exists, which saves a query. Guests have account ID 0.
        match self
            .cluster_state
            .remote_sessions
            .sessions(jid.bare_str())
            .first()
            .map(|entry| entry.account)
        {
            Some(0) => return Ok(Some(Arc::new(Account::anonymous(jid.to_bare())))),
            Some(id) => {
                let account = self.get_or_insert(AccountId::new(id), jid);
                // The account may have been deleted without the peer noticing yet.
                self.resync.request(Invalidation::Access(account.id));
                return Ok(Some(account));
            }
            None => {}
        }

        let (Some(local), Some(host)) = (jid.local(), self.hosts.id(jid.domain())) else {
            return Ok(None);
        };
        let found = with_database_timeout(self.storage.accounts().find(host, local)).await?;
        Ok(found.map(|row| self.get_or_insert(row.id, jid)))
    }

    /// Returns the cached account with this ID and JID, inserting it if necessary.
    #[must_use]
    pub fn get_or_insert(&self, id: AccountId, jid: &Jid) -> Arc<Account> {
        let mut cache = self.cache.lock();
        if let Some(account) = cache.get(jid.bare_str()) {
            // If an account is deleted and recreated under the same name, the new one has a higher ID. A login to the
            // old account that is still in progress must not replace the new one in the cache.
            match account.id.cmp(&id) {
                Ordering::Equal => return account,
                Ordering::Greater => return Arc::new(self.create(id, jid)),
                Ordering::Less => {}
            }
        }
        let account = Arc::new(self.create(id, jid));
        cache.insert(&account);
        account
    }

    fn create(&self, id: AccountId, jid: &Jid) -> Account {
        Account::new(id, jid.to_bare()).with_cluster(self.cluster_state.clone(), self.sharing.clone())
    }

    /// Evicts the accounts of every host for which `should_keep` returns `false`.
    pub(crate) fn retain_hosts(&self, should_keep: impl Fn(&str) -> bool) {
        self.cache.lock().accounts.retain(|jid, _| should_keep(jid.domain()));
    }

    /// Returns the account with this bare JID if it is cached.
    pub fn get_cached(&self, bare_jid: &str) -> Option<Arc<Account>> {
        self.cache.lock().get(bare_jid)
    }

    /// Returns all cached accounts.
    pub(crate) fn all(&self) -> Vec<Arc<Account>> {
        let cache = self.cache.lock();
        cache.accounts.values().map(|entry| entry.account.clone()).collect()
    }

    /// Evicts a deleted account, but not a newer one with the same name.
    pub(crate) fn evict(&self, deleted: &Account) {
        let accounts = &mut self.cache.lock().accounts;
        if accounts
            .get(&deleted.jid)
            .is_some_and(|entry| entry.account.id == deleted.id)
        {
            accounts.remove(&deleted.jid);
        }
    }

    /// Evicts an account from this node's cache after it was deleted or changed directly in the database.
    pub fn invalidate_local(&self, jid: &Jid) {
        self.cache.lock().accounts.remove(jid.bare_str());
    }

    /// Returns the anti-spam limits currently in force for a guest or a new (recently self-registered) account.
    pub fn new_account_limits(&self, account: &Account) -> Option<Arc<NewAccountLimits>> {
        let limits = account.new_account_limits.load();
        let limits = limits.as_ref().filter(|limits| self.storage.now() < limits.expires_at);
        limits.cloned()
    }

    /// Returns whether `sender` is a new account. No query is needed, because the sender's login cached that state.
    pub fn is_new_account_sender(&self, sender: &Jid) -> bool {
        let account = self.get_cached(sender.bare_str());
        let until = account
            .filter(|account| !account.is_anonymous)
            .and_then(|account| *account.new_account_limits_until.lock());
        until.is_some_and(|until| self.storage.now() < until)
    }

    /// Returns whether an account counts as new. Queries the database, since the user may have logged in on a peer.
    pub async fn is_new_account(&self, account: &Account) -> Result<bool, StorageError> {
        let origin = self.storage.accounts().origin(account.id).await?;
        let until = origin.and_then(|origin| origin.new_account_limits_until);
        *account.new_account_limits_until.lock() = Some(until.unwrap_or_default());
        Ok(until.is_some_and(|until| self.storage.now() < until))
    }

    /// Makes all nodes reload an account's [profile](crate::Profile) after it has changed in the database.
    pub fn reload_profile(&self, account: &str) {
        if let Some(cached) = self.get_cached(account) {
            cached.invalidate_profile();
        }
        self.cluster_state.send_all(&Frame::ProfileChanged { account });
    }

    /// Evicts an account from the caches of all nodes. Call this after committing its creation or deletion.
    pub fn invalidate_account(&self, account: &Jid) {
        self.invalidate_local(account);
        let account = account.bare_str();
        self.cluster_state.send_all(&Frame::EvictAccount { account });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use smallvec::SmallVec;
    use storage::LogId;

    use super::*;

    fn account(number: i64) -> Arc<Account> {
        let jid = format!("user{number}@localhost").parse().unwrap();
        Arc::new(Account::new(AccountId::new(number), jid))
    }

    #[test]
    fn accounts_in_use_or_with_rows_in_flight_are_not_evicted() {
        let mut cache = Cache::new(10);
        let online = account(1);
        cache.insert(&online);
        {
            let sent_to = SmallVec::from([7]);
            let awaiting_ack = account(2);
            awaiting_ack.in_flight().start(LogId::from_raw(1), &[], sent_to, 100);
            cache.insert(&awaiting_ack);
        }
        for number in 3..5_000 {
            cache.insert(&account(number));
        }
        for jid in ["user1@localhost", "user2@localhost"] {
            assert!(cache.accounts.contains_key(jid), "{jid}");
        }
        assert!(
            cache.accounts.len() < 2 * MIN_SWEEP_INTERVAL,
            "unused accounts should be evicted"
        );
    }

    #[test]
    fn sweeps_are_rare_when_all_accounts_are_in_use() {
        let mut cache = Cache::new(10);
        let online: Vec<_> = (0..5_000).map(account).collect();
        let mut sweeps = 0;
        for account in &online {
            let before = cache.sweep_at;
            cache.insert(account);
            sweeps += usize::from(cache.sweep_at != before);
        }
        assert_eq!(cache.accounts.len(), online.len());
        assert!((1..online.len() / 50).contains(&sweeps), "{sweeps}");
    }

    #[test]
    fn long_lists_reduce_number_of_cached_accounts() {
        let mut cache = Cache::new(10_000);
        let blocked: Vec<_> = (0..1_000).map(|number| format!("{number}.example")).collect();
        for number in 0..=3 * MIN_SWEEP_INTERVAL {
            let account = account(number.try_into().unwrap());
            account.set_profile(Profile::from_parts(&[], 0, &blocked, None));
            cache.insert(&account);
            assert!(
                cache.get("user0@localhost").is_some(),
                "frequently used account should stay cached"
            );
        }
        assert!(cache.accounts.len() <= 40 + MIN_SWEEP_INTERVAL);
        assert!(cache.get("user1@localhost").is_none());
        assert!(
            cache
                .get(&format!("user{}@localhost", 3 * MIN_SWEEP_INTERVAL - 1))
                .is_some()
        );
    }
}
