//! In-memory cache of the account data that logins need. Used only if no other process writes to the database (SQLite).
//!
//! A login must never succeed with outdated data. So every change to an account goes through [`LoginCache::changing`].
//! During the change the account is not cached, and data that was read before or during the change is not stored.
//!
//! If the future of a change is dropped, SQLite's writer thread may still execute the change later. Then nothing is
//! cached until a later change has completed, because that thread executes changes in order.

use std::collections::HashMap;
use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;

use crate::{Account, AccountId, AccountOrigin, AccountSource, Accounts, Credentials, HostId, Lock, StorageError};

/// Maximum number of cached accounts, about half a kilobyte each.
const ENTRIES_MAX: usize = 20_000;

/// The account data that a login needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The account's id.
    pub account: AccountId,
    /// The lock that blocks logins, if any. It may have expired.
    pub lock: Option<Lock>,
    /// The SCRAM keys.
    pub credentials: Credentials,
    /// Number of password changes.
    pub credentials_version: i64,
    /// Whether the directory of the host knows the account: see [`Account::is_in_directory`].
    pub is_in_directory: bool,
    /// See [`AccountOrigin::young_until`].
    pub young_until: Option<Timestamp>,
    /// Creation time of an account from an import or a directory, if it has never logged in here.
    pub moving_in_since: Option<Timestamp>,
}

impl Login {
    /// Returns `true` if the account is locked at the time `now`.
    #[must_use]
    pub fn is_locked(&self, now: Timestamp) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.is_in_force(now))
    }
}

/// The cache. Clones share it.
#[derive(Clone)]
pub(crate) struct LoginCache {
    /// `None` if the cache is disabled.
    state: Option<Arc<Mutex<State>>>,
}

#[derive(Default)]
struct State {
    entries: HashMap<HostId, HashMap<Box<str>, Arc<Login>>>,
    count: usize,
    /// Grows at the start and at the end of every change.
    generation: u64,
    /// Number of changes in progress.
    changing: usize,
    /// Generation at which a change was dropped or failed. Its outcome is unknown.
    unfinished_at: Option<u64>,
}

/// Generation of the cache before a read from the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Generation(u64);

impl Accounts {
    /// Finds the data for a login. With `use_cache` it may come from memory. That is faster, so an attacker who
    /// measures the time could learn that the account exists.
    #[crate::boxed]
    pub async fn for_login(
        &self,
        host: HostId,
        localpart: &str,
        use_cache: bool,
    ) -> Result<Option<Arc<Login>>, StorageError> {
        if let Some(login) = self.logins.get(host, localpart).filter(|_| use_cache) {
            return Ok(Some(login));
        }
        let generation = self.logins.generation();
        let found = self.find_with_credentials(host, localpart).await?;
        let login = found.map(|(account, credentials, origin)| Arc::new(login(account, credentials, origin.as_ref())));
        if let Some(login) = &login {
            self.logins.insert(generation, host, localpart, login);
        }
        Ok(login)
    }

    /// Returns `true` if an earlier login is still valid: the account exists, is not locked, and has the same password.
    /// `credentials_version` is that of [`Login`].
    #[crate::boxed]
    pub async fn is_login_valid(
        &self,
        host: HostId,
        localpart: &str,
        account: AccountId,
        credentials_version: i64,
    ) -> Result<bool, StorageError> {
        let login = self.for_login(host, localpart, true).await?;
        let now = self.clock.now();
        Ok(login.is_some_and(|login| {
            login.account == account && login.credentials_version == credentials_version && !login.is_locked(now)
        }))
    }
}

fn login(account: Account, credentials: Credentials, origin: Option<&AccountOrigin>) -> Login {
    let has_moved = origin.is_some_and(|it| matches!(it.source, AccountSource::Import | AccountSource::Directory));
    Login {
        account: account.id,
        lock: account.lock,
        credentials,
        credentials_version: account.credentials_version,
        is_in_directory: account.is_in_directory,
        young_until: origin.and_then(|origin| origin.young_until),
        moving_in_since: (has_moved && account.last_login.is_none()).then_some(account.created_at),
    }
}

impl LoginCache {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self {
            state: is_enabled.then(Arc::default),
        }
    }

    fn get(&self, host: HostId, localpart: &str) -> Option<Arc<Login>> {
        self.state.as_ref()?.lock().entries.get(&host)?.get(localpart).cloned()
    }

    fn generation(&self) -> Generation {
        Generation(self.state.as_ref().map_or(0, |state| state.lock().generation))
    }

    /// Caches data that was read after `since`, unless an account has changed since then.
    fn insert(&self, since: Generation, host: HostId, localpart: &str, login: &Arc<Login>) {
        let Some(state) = &self.state else { return };
        let mut state = state.lock();
        if state.generation != since.0 || state.changing > 0 || state.unfinished_at.is_some() {
            return;
        }
        if state.count >= ENTRIES_MAX {
            state.remove_half();
        }
        let before = state
            .entries
            .entry(host)
            .or_default()
            .insert(localpart.into(), Arc::clone(login));
        state.count += usize::from(before.is_none());
    }

    /// Runs a change to one account, or with `None` to any accounts. Their cache entries are removed before and after
    /// it.
    pub(crate) async fn changing<T>(
        &self,
        account: Option<AccountId>,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let Some(state) = &self.state else { return work.await };
        let change = Change::begin(state, account);
        let result = work.await?;
        change.complete();
        Ok(result)
    }
}

impl State {
    fn remove(&mut self, account: Option<AccountId>) {
        let Some(account) = account else {
            self.entries.clear();
            self.count = 0;
            return;
        };
        self.retain(|login| login.account != account);
    }

    /// Removes every second entry, to make room.
    fn remove_half(&mut self) {
        let mut is_odd = false;
        self.retain(|_| {
            is_odd = !is_odd;
            is_odd
        });
    }

    fn retain(&mut self, mut keep: impl FnMut(&Login) -> bool) {
        for names in self.entries.values_mut() {
            names.retain(|_, login| keep(login));
        }
        self.count = self.entries.values().map(HashMap::len).sum();
    }
}

/// A change in progress. If it is dropped before [`Change::complete`], its outcome is unknown.
struct Change<'a> {
    state: &'a Mutex<State>,
    account: Option<AccountId>,
    started_at: u64,
    is_complete: bool,
}

impl<'a> Change<'a> {
    fn begin(state: &'a Mutex<State>, account: Option<AccountId>) -> Self {
        let mut locked = state.lock();
        locked.changing += 1;
        locked.generation += 1;
        locked.remove(account);
        let started_at = locked.generation;
        drop(locked);
        Self {
            state,
            account,
            started_at,
            is_complete: false,
        }
    }

    /// Marks the change as successful.
    fn complete(mut self) {
        self.is_complete = true;
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.changing -= 1;
        state.generation += 1;
        state.remove(self.account);
        if !self.is_complete {
            state.unfinished_at = Some(state.generation);
        } else if state
            .unfinished_at
            .is_some_and(|unfinished| unfinished < self.started_at)
        {
            state.unfinished_at = None;
        }
    }
}

#[cfg(test)]
mod tests;
