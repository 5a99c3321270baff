//! Memory of the accounts that have logged in lately. It has one of two uses:
//!
//! - If no other process writes to the database (SQLite), it saves the query.
//! - With a database server, it lets these accounts log in during a short outage: see `logins`.
//!
//! A login must never succeed with outdated data. So every change to an account goes through [`LoginCache::changing`].
//! During the change the account is not cached, and data that was read before or during the change is not stored.
//!
//! If the future of a change is dropped, SQLite's writer thread may still execute the change later. Then nothing is
//! cached until a later change has completed, because that thread executes changes in order.
//!
//! Other processes learn of a change from the table `login_changes`. Its row is committed before the change begins, so
//! it is never missing. The watcher of changes reads the table every second (`cluster/changes`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::db::{Db, Sql, args, audit_scope};
use crate::{AccountId, HostId, Login, StorageError, Token};

/// Maximum number of cached accounts, about half a kilobyte each.
const ENTRIES_MAX: usize = 50_000;
/// Maximum number of clients of one account whose tokens are remembered.
const CLIENTS_MAX: usize = 4;
/// Longest outage of the database in which accounts can log in.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
/// Time after its announcement in which a change is expected to be committed. Until then, other processes do not keep
/// the account.
const CHANGE_TIME: Duration = Duration::from_secs(10);
/// Time after which an announcement is deleted, in milliseconds.
const ANNOUNCEMENT_MILLIS: i64 = 3_600_000;

/// The cache. Clones share it.
#[derive(Clone)]
pub(crate) struct LoginCache {
    /// `None` if the cache is disabled.
    state: Option<Arc<Mutex<State>>>,
    /// The database, if other processes change accounts, too.
    shared: Option<Db>,
}

#[derive(Default)]
struct State {
    ids: HashMap<Name, AccountId>,
    entries: HashMap<AccountId, Entry>,
    /// Grows at the start and at the end of every change.
    generation: u64,
    /// Number of changes in progress.
    changing: usize,
    /// Generation at which a change was dropped or failed. Its outcome is unknown.
    unfinished_at: Option<u64>,
    /// Last time at which all changes of others were known: by this process's clock, and by the database's in
    /// milliseconds.
    known_at: Option<(Instant, i64)>,
    /// Last time at which news of a change may have been lost.
    gap_at: Option<Instant>,
}

type Name = (HostId, Arc<str>);

struct Entry {
    name: Name,
    login: Arc<Login>,
    /// Time at which it was last read from the database.
    read_at: Instant,
    /// Tokens by client, the last used one last.
    tokens: Vec<(Box<str>, Vec<Token>)>,
}

/// Generation of the cache before a read from the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(u64);

impl LoginCache {
    /// The cache of a database that no other process writes to.
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self {
            state: is_enabled.then(Arc::default),
            shared: None,
        }
    }

    /// The cache of a database server, for its outages.
    pub(crate) fn for_outages(db: Db) -> Self {
        Self {
            state: Some(Arc::default()),
            shared: Some(db),
        }
    }

    pub(crate) fn is_for_outages(&self) -> bool {
        self.shared.is_some()
    }

    /// An account that needs no query.
    pub(crate) fn get(&self, host: HostId, localpart: &str) -> Option<Arc<Login>> {
        let state = self.state.as_ref().filter(|_| !self.is_for_outages())?.lock();
        state.entry(host, localpart).map(|entry| Arc::clone(&entry.login))
    }

    /// An account as it was before the outage, unless a change of it may have been missed. With a `client`, also that
    /// client's tokens.
    pub(crate) fn remembered(
        &self,
        host: HostId,
        localpart: &str,
        client: Option<&str>,
    ) -> Option<(Arc<Login>, Vec<Token>)> {
        let state = Some(self.state.as_ref()?.lock()).filter(|state| state.is_trusted())?;
        let entry = state.entry(host, localpart)?;
        let tokens = match client {
            Some(client) => entry.tokens.iter().find(|(of, _)| **of == *client)?.1.clone(),
            None => Vec::new(),
        };
        Some((Arc::clone(&entry.login), tokens))
    }

    /// Whether [`LoginCache::remembered`] gives out the accounts that it has.
    pub(crate) fn is_trusted(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.lock().is_trusted())
    }

    pub(crate) fn generation(&self) -> Generation {
        Generation(self.state.as_ref().map_or(0, |state| state.lock().generation))
    }

    /// Caches data that was read after `since`, unless an account has changed since then.
    pub(crate) fn insert(&self, since: Generation, host: HostId, localpart: &str, login: &Arc<Login>) {
        let Some(mut state) = self.unchanged_since(since) else {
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
        if state.entries.len() >= ENTRIES_MAX {
            state.remove_half();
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

    /// Remembers the tokens of a client for an outage, like [`LoginCache::insert`].
    pub(crate) fn insert_tokens(&self, since: Generation, account: AccountId, client: &str, tokens: &[Token]) {
        let Some(mut state) = self.unchanged_since(since).filter(|_| self.is_for_outages()) else {
            return;
        };
        let Some(entry) = state.entries.get_mut(&account) else {
            return;
        };
        entry.tokens.retain(|(of, _)| **of != *client);
        if !tokens.is_empty() {
            entry.tokens.drain(..entry.tokens.len().saturating_sub(CLIENTS_MAX - 1));
            entry.tokens.push((client.into(), tokens.to_vec()));
        }
    }

    fn unchanged_since(&self, since: Generation) -> Option<parking_lot::MutexGuard<'_, State>> {
        let state = self.state.as_ref()?.lock();
        (state.generation == since.0 && state.changing == 0 && state.unfinished_at.is_none()).then_some(state)
    }

    /// Removes an account that another process has changed, or may have.
    pub(crate) fn forget(&self, host: HostId, localpart: &str) {
        if let Some(state) = self.state.as_ref().filter(|_| self.is_for_outages()) {
            let mut state = state.lock();
            state.generation += 1;
            if let Some(account) = state.ids.get(&(host, Arc::from(localpart))).copied() {
                state.remove(Some(account));
            }
        }
    }

    /// Removes all accounts.
    pub(crate) fn clear(&self) {
        self.forget_accounts([None]);
    }

    fn forget_accounts(&self, accounts: impl IntoIterator<Item = Option<AccountId>>) {
        if let Some(state) = &self.state {
            let mut state = state.lock();
            state.generation += 1;
            accounts.into_iter().for_each(|account| state.remove(account));
        }
    }

    /// Notes that news of a change may have been lost. Nothing is remembered until the database has been asked again.
    pub(crate) fn note_gap(&self) {
        if let Some(state) = &self.state {
            state.lock().gap_at = Some(Instant::now());
        }
    }

    /// Removes the accounts that other processes have changed. A query that was sent at `asked_at` has found the time of
    /// the database, and that of the last announcement.
    pub(crate) async fn catch_up(
        &self,
        db: &Db,
        asked_at: Instant,
        now: i64,
        last_change: Option<i64>,
    ) -> Result<(), StorageError> {
        const CHANGED: &str = "SELECT account_id FROM login_changes WHERE changed_at >= ?";
        let Some(state) = self.state.as_ref().filter(|_| self.is_for_outages()) else {
            return Ok(());
        };
        let known_at = state.lock().known_at.filter(|(at, _)| at.elapsed() < OUTAGE_MAX);
        let change_millis = i64::try_from(CHANGE_TIME.as_millis()).unwrap_or(i64::MAX);
        // The clock of a new primary may be behind.
        match known_at.map(|(_, known)| known.min(now) - change_millis) {
            None => self.clear(),
            Some(since) if last_change >= Some(since) => {
                let rows = db.rows(CHANGED, args![since]).await?;
                let changed = rows
                    .iter()
                    .map(|row| Ok(Some(row.account(0)?).filter(|account| account.get() != 0)));
                self.forget_accounts(changed.collect::<Result<Vec<_>, StorageError>>()?);
            }
            Some(_) => {}
        }
        state.lock().known_at = Some((asked_at, now));
        Ok(())
    }

    /// Runs a change to one account, or with `None` to any accounts. Their cache entries are removed before and after
    /// it.
    pub(crate) async fn changing<T>(
        &self,
        account: Option<AccountId>,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let Some(state) = &self.state else { return work.await };
        // During an outage the cache serves all logins, so a change that cannot even start must not evict anything.
        if let Some(db) = &self.shared
            && db.is_away()
        {
            db.row("SELECT 1", args![]).await?;
        }

        let mut change = Change::begin(state, account);
        if let Some(db) = &self.shared {
            // A change that is committed late is noticed like those of other processes.
            change.is_complete = true;
            announce(db, account).await?;
        }
        let result = work.await?;
        change.complete();
        // The change may have taken long. And this row shows whether a failover has kept it.
        if let Some(db) = &self.shared
            && let Err(error) = announce(db, account).await
        {
            tracing::warn!(%error, "an account was changed, but the end of the change could not be announced");
        }
        Ok(result)
    }
}

/// Tells other processes that an account is about to change, and deletes old announcements.
#[crate::boxed]
async fn announce(db: &Db, account: Option<AccountId>) -> Result<(), StorageError> {
    const ANNOUNCE: Sql = Sql::differing(
        "INSERT INTO login_changes (account_id, changed_at) VALUES (?, ?) \
         ON CONFLICT (account_id) DO UPDATE SET changed_at = excluded.changed_at",
        "INSERT INTO login_changes (account_id, changed_at) VALUES (?, ?) \
         ON DUPLICATE KEY UPDATE changed_at = VALUES(changed_at)",
    );
    const TIMES: Sql = crate::db::timed!("SELECT " now ", MIN(changed_at) FROM login_changes");
    let announcing = async {
        let times = db.row(TIMES, args![]).await?;
        let times = times.ok_or_else(|| StorageError::corrupt("the database did not return its time"))?;
        let (now, oldest) = (times.int(0)?, times.maybe_int(1)?);
        if oldest.is_some_and(|oldest| oldest < now - 2 * ANNOUNCEMENT_MILLIS) {
            db.execute(
                "DELETE FROM login_changes WHERE changed_at < ?",
                args![now - ANNOUNCEMENT_MILLIS],
            )
            .await?;
        }
        let account = account.map_or(0, AccountId::get);
        db.execute(ANNOUNCE, args![account, now]).await?;
        if let Some(primary) = db.primary() {
            primary.marks.set_login_change(account, now);
        }
        Ok::<_, StorageError>(())
    };
    audit_scope::outside(announcing).await?;
    db.notify().await;
    Ok(())
}

impl State {
    fn is_trusted(&self) -> bool {
        self.known_at
            .is_some_and(|(at, _)| at.elapsed() < OUTAGE_MAX && self.gap_at < Some(at))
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

    /// Removes the older half of the entries, to make room.
    fn remove_half(&mut self) {
        let mut by_age: Vec<_> = self
            .entries
            .iter()
            .map(|(account, entry)| (entry.read_at, *account))
            .collect();
        let (older, ..) = by_age.select_nth_unstable(self.entries.len() / 2);
        older.iter().for_each(|(_, account)| self.remove(Some(*account)));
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
