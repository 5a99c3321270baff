//! Cache of recent logins. Its purpose depends on the database:
//!
//! - When no other process writes to the database (SQLite), it saves a query per login.
//! - With a database server, it lets cached accounts log in during a short outage (see `logins`).
//!
//! Invariant: a login never succeeds on stale data. Every account change therefore goes through
//! [`LoginCache::with_invalidation`], which evicts the account and keeps reads that raced with the change from being cached.
//!
//! If a change's future is dropped, SQLite's writer thread may still execute it later. Caching is then suspended until
//! a subsequent change completes. That thread executes changes in order, so by then the dropped one has finished too.
//!
//! On a shared database, each change is *announced* to other processes by a row in the `login_changes` table, which the
//! change watcher (`cluster/changes`) polls every second. The announcement is committed before the change begins, so no
//! change goes unannounced.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::db::{Db, Sql, args, audit_scope};
use crate::{AccountId, HostId, Login, StorageError, Token};

/// Maximum number of cached accounts, about half a kilobyte each.
const MAX_ENTRIES: usize = 50_000;
/// Maximum number of clients per account whose tokens are cached.
const MAX_CLIENTS: usize = 4;
/// How long into a database outage cached accounts can still log in.
const MAX_OUTAGE: Duration = Duration::from_secs(600);
/// How soon after its announcement a change is expected to commit. Other processes keep evicting the account for this
/// long.
const CHANGE_WINDOW: Duration = Duration::from_secs(10);
/// How long announcements are retained.
const ANNOUNCEMENT_TTL_MILLIS: i64 = 3_600_000;

/// Cloneable handle to the login cache.
#[derive(Clone)]
pub(crate) struct LoginCache {
    /// `None` if the cache is disabled.
    state: Option<Arc<Mutex<State>>>,
    /// The database, if other processes can also modify accounts.
    shared_db: Option<Db>,
}

#[derive(Default)]
struct State {
    ids: HashMap<AccountName, AccountId>,
    entries: HashMap<AccountId, Entry>,
    /// Incremented at the start and end of every change.
    generation: u64,
    /// Number of changes in progress.
    changes_in_progress: usize,
    /// Generation at which a change was canceled or failed, leaving its outcome unknown.
    unfinished_generation: Option<u64>,
    /// When the cache last caught up with other processes' changes, by the local clock and by the database clock (in
    /// milliseconds).
    synced_at: Option<(Instant, i64)>,
    /// When a change notification may last have been missed.
    marked_stale_at: Option<Instant>,
}

/// An account's host and localpart.
type AccountName = (HostId, Arc<str>);

struct Entry {
    name: AccountName,
    login: Arc<Login>,
    /// When the entry was last read from the database.
    read_at: Instant,
    /// Tokens per client, least recently used client first.
    tokens: Vec<(Box<str>, Vec<Token>)>,
}

/// The cache generation captured before a database read, used to detect concurrent changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(u64);

impl LoginCache {
    /// Creates a cache for a database that no other process writes to.
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self {
            state: is_enabled.then(Arc::default),
            shared_db: None,
        }
    }

    /// Creates a cache that is consulted only while the database server is unreachable.
    pub(crate) fn for_outages(db: Db) -> Self {
        Self {
            state: Some(Arc::default()),
            shared_db: Some(db),
        }
    }

    pub(crate) fn is_for_outages(&self) -> bool {
        self.shared_db.is_some()
    }

    /// Returns a cached login that can be used in place of a query. Always `None` for an outage cache.
    pub(crate) fn get(&self, host: HostId, localpart: &str) -> Option<Arc<Login>> {
        if self.is_for_outages() {
            return None;
        }
        let state = self.state.as_ref()?.lock();
        state.entry(host, localpart).map(|entry| Arc::clone(&entry.login))
    }

    /// Returns an account's pre-outage state, unless a change may have been missed. Includes the tokens of `client`, if
    /// given.
    pub(crate) fn get_during_outage(
        &self,
        host: HostId,
        localpart: &str,
        client: Option<&str>,
    ) -> Option<(Arc<Login>, Vec<Token>)> {
        let state = Some(self.state.as_ref()?.lock()).filter(|state| state.is_trusted())?;
        let entry = state.entry(host, localpart)?;
        let tokens = match client {
            Some(client) => entry.tokens.iter().find(|(id, _)| **id == *client)?.1.clone(),
            None => Vec::new(),
        };
        Some((Arc::clone(&entry.login), tokens))
    }

    /// Returns whether the cache is current enough for [`LoginCache::get_during_outage`] to serve entries.
    pub(crate) fn is_trusted(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.lock().is_trusted())
    }

    pub(crate) fn generation(&self) -> Generation {
        Generation(self.state.as_ref().map_or(0, |state| state.lock().generation))
    }

    /// Caches a login, unless any account has changed since it was read. `since` is the generation from before the
    /// read.
    pub(crate) fn insert(&self, since: Generation, host: HostId, localpart: &str, login: &Arc<Login>) {
        let Some(mut state) = self.lock_if_unchanged_since(since) else {
            return;
        };
        if let Some(entry) = state
            .entries
            .get_mut(&login.account)
            .filter(|entry| entry.login == *login)
        {
            entry.read_at = Instant::now();
            return;
        }

        if state.entries.len() >= MAX_ENTRIES {
            state.evict_oldest_half();
        }
        state.remove(Some(login.account));
        let name = (host, Arc::from(localpart));
        if let Some(former) = state.ids.insert(name.clone(), login.account) {
            state.entries.remove(&former);
        }
        state.entries.insert(
            login.account,
            Entry {
                name,
                login: Arc::clone(login),
                read_at: Instant::now(),
                tokens: Vec::new(),
            },
        );
    }

    /// Like [`LoginCache::insert`], but caches a client's tokens for use during an outage.
    pub(crate) fn insert_tokens(&self, since: Generation, account: AccountId, client: &str, tokens: &[Token]) {
        if !self.is_for_outages() {
            return;
        }
        let Some(mut state) = self.lock_if_unchanged_since(since) else {
            return;
        };
        let Some(entry) = state.entries.get_mut(&account) else {
            return;
        };
        entry.tokens.retain(|(id, _)| **id != *client);
        if !tokens.is_empty() {
            entry.tokens.drain(..entry.tokens.len().saturating_sub(MAX_CLIENTS - 1));
            entry.tokens.push((client.into(), tokens.to_vec()));
        }
    }

    fn lock_if_unchanged_since(&self, since: Generation) -> Option<parking_lot::MutexGuard<'_, State>> {
        let state = self.state.as_ref()?.lock();
        (state.generation == since.0 && state.changes_in_progress == 0 && state.unfinished_generation.is_none())
            .then_some(state)
    }

    /// Evicts an account that another process may have changed.
    pub(crate) fn evict(&self, host: HostId, localpart: &str) {
        if self.is_for_outages()
            && let Some(state) = &self.state
        {
            let mut state = state.lock();
            state.generation += 1;
            if let Some(account) = state.ids.get(&(host, Arc::from(localpart))).copied() {
                state.remove(Some(account));
            }
        }
    }

    /// Evicts all accounts.
    pub(crate) fn clear(&self) {
        self.evict_accounts([None]);
    }

    /// Evicts the given accounts. A `None` entry evicts all accounts.
    fn evict_accounts(&self, accounts: impl IntoIterator<Item = Option<AccountId>>) {
        if let Some(state) = &self.state {
            let mut state = state.lock();
            state.generation += 1;
            accounts.into_iter().for_each(|account| state.remove(account));
        }
    }

    /// Records that a change notification may have been missed. The cache is untrusted until it catches up with the
    /// database.
    pub(crate) fn mark_stale(&self) {
        if let Some(state) = &self.state {
            state.lock().marked_stale_at = Some(Instant::now());
        }
    }

    /// Evicts accounts that other processes have changed.
    ///
    /// `now` (the database time) and `last_change` (the time of the latest announcement) come from a query sent at
    /// `queried_at`.
    pub(crate) async fn catch_up(
        &self,
        db: &Db,
        queried_at: Instant,
        now: i64,
        last_change: Option<i64>,
    ) -> Result<(), StorageError> {
        const CHANGED: &str = "SELECT account_id FROM login_changes WHERE changed_at >= ?";
        if !self.is_for_outages() {
            return Ok(());
        }
        let Some(state) = &self.state else {
            return Ok(());
        };

        let synced_at = state.lock().synced_at.filter(|(at, _)| at.elapsed() < MAX_OUTAGE);
        let change_millis = i64::try_from(CHANGE_WINDOW.as_millis()).unwrap_or(i64::MAX);
        // Look back from the previous sync, or from `now` if that is earlier, because the new primary's clock may be
        // behind after a failover.
        match synced_at.map(|(_, synced_millis)| synced_millis.min(now) - change_millis) {
            None => self.clear(),
            Some(since) if last_change >= Some(since) => {
                let rows = db.rows(CHANGED, args![since]).await?;
                let changed = rows
                    .iter()
                    .map(|row| Ok(Some(row.account(0)?).filter(|account| account.get() != 0)));
                self.evict_accounts(changed.collect::<Result<Vec<_>, StorageError>>()?);
            }
            Some(_) => {}
        }
        state.lock().synced_at = Some((queried_at, now));
        Ok(())
    }

    /// Runs `work`, which modifies `account` (or any accounts if `None`), and evicts the affected entries both before
    /// and after.
    pub(crate) async fn with_invalidation<T>(
        &self,
        account: Option<AccountId>,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let Some(state) = &self.state else { return work.await };
        // During an outage, logins depend on the cache. Check that the database is back first, so that a change that is
        // bound to fail does not evict anything.
        if let Some(db) = &self.shared_db
            && db.is_unavailable()
        {
            db.row("SELECT 1", args![]).await?;
        }

        let mut change = ChangeGuard::begin(state, account);
        if let Some(db) = &self.shared_db {
            // There is no need to suspend caching if this change is canceled. Should it still commit, the change
            // watcher evicts the account, as it does for changes from other processes.
            change.is_complete = true;
            announce(db, account).await?;
        }
        let result = work.await?;
        change.complete();
        // Announce again, in case the change took longer than `CHANGE_WINDOW`. Because this row is written after the
        // change, finding it after a failover also proves that the change survived.
        if let Some(db) = &self.shared_db
            && let Err(error) = announce(db, account).await
        {
            tracing::warn!(%error, "failed to announce a completed account change");
        }
        Ok(result)
    }
}

/// Notifies other processes of an account change and prunes old announcements. A change to all accounts (`None`) is
/// stored as account ID 0.
#[crate::boxed]
async fn announce(db: &Db, account: Option<AccountId>) -> Result<(), StorageError> {
    const ANNOUNCE: Sql = Sql::with_mysql(
        "INSERT INTO login_changes (account_id, changed_at) VALUES (?, ?) \
         ON CONFLICT (account_id) DO UPDATE SET changed_at = excluded.changed_at",
        "INSERT INTO login_changes (account_id, changed_at) VALUES (?, ?) \
         ON DUPLICATE KEY UPDATE changed_at = VALUES(changed_at)",
    );
    const TIMES: Sql = crate::db::timed!("SELECT " now ", MIN(changed_at) FROM login_changes");
    let announcing = async {
        let times = db.row(TIMES, args![]).await?;
        let times = times.ok_or_else(|| StorageError::corrupt("query for the current time returned no rows"))?;
        let now = times.int(0)?;
        let oldest = times.maybe_int(1)?;
        if oldest.is_some_and(|oldest| oldest < now - 2 * ANNOUNCEMENT_TTL_MILLIS) {
            db.execute(
                "DELETE FROM login_changes WHERE changed_at < ?",
                args![now - ANNOUNCEMENT_TTL_MILLIS],
            )
            .await?;
        }
        let account = account.map_or(0, AccountId::get);
        db.execute(ANNOUNCE, args![account, now]).await?;
        if let Some(primary) = db.primary() {
            primary.commit_marks.set_login_change(account, now);
        }
        Ok::<_, StorageError>(())
    };
    audit_scope::without_entry(announcing).await?;
    db.notify().await;
    Ok(())
}

impl State {
    fn is_trusted(&self) -> bool {
        self.synced_at
            .is_some_and(|(at, _)| at.elapsed() < MAX_OUTAGE && self.marked_stale_at < Some(at))
    }

    fn entry(&self, host: HostId, localpart: &str) -> Option<&Entry> {
        self.entries.get(self.ids.get(&(host, Arc::from(localpart)))?)
    }

    fn remove(&mut self, account: Option<AccountId>) {
        let Some(account) = account else {
            self.entries.clear();
            self.ids.clear();
            return;
        };
        if let Some(entry) = self.entries.remove(&account) {
            self.ids.remove(&entry.name);
        }
    }

    /// Evicts the oldest half of the entries.
    fn evict_oldest_half(&mut self) {
        let mut by_age: Vec<_> = self
            .entries
            .iter()
            .map(|(account, entry)| (entry.read_at, *account))
            .collect();
        let (older, ..) = by_age.select_nth_unstable(self.entries.len() / 2);
        older.iter().for_each(|(_, account)| self.remove(Some(*account)));
    }
}

/// Guard for a change in progress. Dropping it without calling [`ChangeGuard::complete`] marks the outcome as unknown.
struct ChangeGuard<'a> {
    state: &'a Mutex<State>,
    account: Option<AccountId>,
    /// Generation at which the change began.
    start_generation: u64,
    is_complete: bool,
}

impl<'a> ChangeGuard<'a> {
    fn begin(state: &'a Mutex<State>, account: Option<AccountId>) -> Self {
        let mut locked = state.lock();
        locked.changes_in_progress += 1;
        locked.generation += 1;
        locked.remove(account);
        let start_generation = locked.generation;
        drop(locked);
        Self {
            state,
            account,
            start_generation,
            is_complete: false,
        }
    }

    /// Marks the change as successful.
    fn complete(mut self) {
        self.is_complete = true;
    }
}

impl Drop for ChangeGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.changes_in_progress -= 1;
        state.generation += 1;
        state.remove(self.account);
        if !self.is_complete {
            state.unfinished_generation = Some(state.generation);
        } else if state
            .unfinished_generation
            .is_some_and(|unfinished| unfinished < self.start_generation)
        {
            state.unfinished_generation = None;
        }
    }
}

#[cfg(test)]
mod tests;
