//! Account records: lookup, locking, deletion and last activity.

use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    BackendLink, HostId, Invalidation, Log, QueryPeers, RevocationEvent, ServerClock, StorageError, audit_erasure,
    db::{Db, ROWS_PER_STATEMENT, Row, Sql, Transaction, Value, args, repeat_rows},
    deleted_accounts,
    events::EventData,
    groups::{IS_MEMBER, MARK_GROUPS_CHANGED},
    login_cache::LoginCache,
    pubsub, rooms,
};

/// Primary key of an account.
///
/// IDs are never reused, so an account that takes a deleted account's name inherits none of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccountId(i64);

impl AccountId {
    /// Wraps a raw database ID.
    #[must_use]
    pub const fn new(id: i64) -> Self {
        Self(id)
    }

    /// Returns the raw database ID.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.0
    }
}

/// An account, without its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// Primary key, never reused.
    pub id: AccountId,
    /// The virtual host that the account belongs to.
    pub host: HostId,
    /// Normalized localpart of the account's JID.
    pub localpart: String,
    /// Creation time.
    pub created_at: Timestamp,
    /// The lock that blocks logins, if any. May have expired.
    pub lock: Option<Lock>,
    /// Time of the last login.
    pub last_login: Option<Timestamp>,
    /// Time at which the last session ended.
    pub last_logout: Option<Timestamp>,
    /// XEP-0012: the status text of the last unavailable presence.
    pub last_status: Option<String>,
    /// Incremented on every password change, which invalidates earlier logins.
    pub credentials_version: i64,
    /// The account's association with an authentication backend, such as LDAP. Locally stored SCRAM keys are ignored
    /// while the host uses that backend.
    pub link: BackendLink,
    /// Whether SCRAM keys are stored locally.
    pub has_keys: bool,
}

impl Account {
    /// Returns `true` if the account is locked at `now`.
    #[must_use]
    pub fn is_locked(&self, now: Timestamp) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.is_active(now))
    }
}

/// An account lock, which blocks logins.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lock {
    /// A note for administrators.
    pub reason: Option<String>,
    /// Expiry time, or `None` for an indefinite lock.
    pub until: Option<Timestamp>,
}

impl Lock {
    /// Returns `true` if the lock has not expired by `now`.
    #[must_use]
    pub fn is_active(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

/// Storage handle for the accounts on all hosts.
#[derive(Clone)]
pub struct Accounts {
    pub(crate) db: Db,
    pub(crate) clock: Arc<ServerClock>,
    pub(crate) log: Log,
    pub(crate) logins: LoginCache,
    pub(crate) query_peers: Arc<OnceLock<QueryPeers>>,
}

impl Accounts {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, log: Log, logins: LoginCache) -> Self {
        Self {
            db,
            clock,
            log,
            logins,
            query_peers: Arc::default(),
        }
    }

    /// Finds an account by name.
    #[crate::boxed]
    pub async fn find(&self, host: HostId, localpart: &str) -> Result<Option<Account>, StorageError> {
        const FIND: &str = select!("", "WHERE host_id = ? AND localpart = ?");
        let row = self.db.row(FIND, args![host.get(), localpart]).await?;
        row.as_ref().map(Account::read).transpose()
    }

    /// Returns those of `localparts` that have an account on the host, in arbitrary order.
    #[crate::boxed]
    pub async fn existing(&self, host: HostId, localparts: &[&str]) -> Result<Vec<String>, StorageError> {
        const FIND: &str = concat!(
            "SELECT localpart FROM accounts WHERE host_id = ? AND localpart IN (",
            repeat_rows!("?"),
            ")"
        );
        let mut found = Vec::new();
        for chunk in localparts.chunks(ROWS_PER_STATEMENT) {
            let mut values = vec![Value::from(host.get())];
            // Pad a short chunk by repeating its last localpart, so that one prepared statement suffices.
            values.extend((0..ROWS_PER_STATEMENT).map(|index| Value::from(chunk[index.min(chunk.len() - 1)])));
            for row in self.db.rows(FIND, &values).await? {
                found.push(row.text(0)?);
            }
        }
        Ok(found)
    }

    /// Finds an account by ID.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId) -> Result<Option<Account>, StorageError> {
        let row = self.db.row(select!("", "WHERE id = ?"), args![account]).await?;
        row.as_ref().map(Account::read).transpose()
    }

    /// Counts the accounts on a host with a full scan. [`Accounts::recent_count`] is cheaper.
    #[crate::boxed]
    pub async fn count(&self, host: HostId) -> Result<u64, StorageError> {
        let row = self
            .db
            .row("SELECT COUNT(*) FROM accounts WHERE host_id = ?", args![host.get()])
            .await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        u64::try_from(count).map_err(|_| StorageError::corrupt("negative row count"))
    }

    /// Locks an account, or unlocks it if `lock` is `None`. Returns `false` if the account does not exist.
    #[crate::boxed]
    pub async fn set_lock(&self, account: AccountId, lock: Option<&Lock>) -> Result<bool, StorageError> {
        const SET: &str = "UPDATE accounts SET locked = ?, lock_reason = ?, locked_until = ? WHERE id = ?";
        let reason = lock.and_then(|lock| lock.reason.as_deref());
        let until = lock.and_then(|lock| lock.until);
        let values = args![lock.is_some(), reason, until, account];
        let event = if lock.is_some() {
            EventData::AccountLocked
        } else {
            EventData::AccountUnlocked
        };
        let change = async {
            let mut tx = self.db.begin().await?;
            if tx.execute(SET, values).await? == 0 {
                return Ok(false);
            }
            self.log.events.write_account_event(&mut tx, account, event).await?;
            match lock {
                Some(_) => tx.revoke(account, RevocationEvent::Locked).await?,
                None => tx.journal(Invalidation::Access(account)).await?,
            }
            tx.commit().await.map(|()| true)
        };
        self.logins.with_invalidation(Some(account), change).await
    }

    /// Deletes an account with all its data and reserves its name. Returns `false` if it does not exist.
    ///
    /// Audit log entries that target the account are kept, but its JID is erased from the details of other entries.
    /// This erasure happens first: if the database fails partway through, the account still exists, so a retry can
    /// complete the job.
    ///
    /// Other users' rosters are left unchanged; see [`Roster::cancel_subscriptions`](crate::Roster::cancel_subscriptions).
    #[crate::boxed]
    pub async fn delete(&self, account: AccountId) -> Result<bool, StorageError> {
        const JID: &str =
            "SELECT a.localpart, h.domain FROM accounts a JOIN hosts h ON h.id = a.host_id WHERE a.id = ?";
        let mut jid = String::new();
        if let Some(row) = self.db.row(JID, args![account]).await? {
            jid = format!("{}@{}", row.text(0)?, row.text(1)?);
            audit_erasure::erase(&self.db, &jid).await?;
        }
        // Delete the archive in small batches to avoid blocking other writers. The transaction below deletes any
        // remainder.
        self.log.delete_archived(account.into(), None).await?;
        let deletion = self.delete_row(account, &jid);
        let (groups_changed, deleted) = self.logins.with_invalidation(Some(account), deletion).await?;
        if groups_changed {
            self.db.notify().await;
        }
        // Drop queued log rows for this account.
        self.log.purge_account(account);
        Ok(deleted > 0)
    }

    /// Runs the deletion transaction. Returns whether the account was in any group, and the number of accounts deleted.
    async fn delete_row(&self, account: AccountId, jid: &str) -> Result<(bool, u64), StorageError> {
        let row = self.get(account).await?;
        let mut tx = self.db.begin().await?;
        let groups_changed = mark_groups_changed(&mut tx, account).await?;
        rooms::purge_account(&mut tx, jid).await?;
        tx.delete_account_messages(account).await?;
        pubsub::purge_account_references(&mut tx, account).await?;
        self.log
            .events
            .write_account_event(&mut tx, account, EventData::AccountDeleted)
            .await?;
        tx.revoke(account, RevocationEvent::Deleted).await?;
        let deleted = tx.execute("DELETE FROM accounts WHERE id = ?", args![account]).await?;
        if deleted > 0
            && let Some(row) = row
        {
            Box::pin(tx.erase_traces(jid, self.clock.now())).await?;
            Box::pin(deleted_accounts::reserve_name(&mut tx, &row, self.clock.now())).await?;
        }
        tx.commit().await?;
        Ok((groups_changed, deleted))
    }

    /// Queues an update of the last login time. Updates are written in call order with the next message log batch.
    pub fn record_login(&self, account: AccountId) {
        self.log.record_seen(account, self.clock.now(), None);
    }

    /// Queues the logout time and status text of the account's last session, to be written with the next message log
    /// batch.
    pub fn record_logout(&self, account: AccountId, status: &str) {
        self.log.record_seen(account, self.clock.now(), Some(status.to_owned()));
    }
}

/// Number of columns that [`Account::read`] reads.
pub(crate) const COLUMN_COUNT: usize = 17;

macro_rules! select {
    () => {
        "SELECT id, host_id, localpart, created_at, locked, lock_reason, locked_until, last_login, last_logout, \
         last_status, credentials_version, COALESCE(sha256_iterations, sha1_iterations), in_directory, source_name, \
         source_data, left_source_at, display_name"
    };
    ($more:expr, $rest:expr) => {
        concat!($crate::accounts::select!(), $more, " FROM accounts ", $rest)
    };
}
pub(crate) use select;

impl Account {
    pub(crate) fn read(row: &Row) -> Result<Self, StorageError> {
        let lock = Lock {
            reason: row.maybe_text(5)?,
            until: row.maybe_time(6)?,
        };
        Ok(Self {
            id: row.account(0)?,
            host: HostId::new(row.int(1)?),
            localpart: row.text(2)?,
            created_at: row.time(3)?,
            lock: row.flag(4)?.then_some(lock),
            last_login: row.maybe_time(7)?,
            last_logout: row.maybe_time(8)?,
            last_status: row.maybe_text(9)?,
            credentials_version: row.int(10)?,
            link: BackendLink::read(row, 12)?,
            has_keys: row.maybe_int(11)?.is_some(),
        })
    }
}

/// Sorts after every localpart, because RFC 8265 does not allow noncharacters.
const AFTER_ALL: &str = "\u{10ffff}";

/// Returns the half-open range `[start, end)` of strings that begin with `prefix`.
pub(crate) fn prefix_bounds(prefix: &str) -> (String, String) {
    let end = prefix_end(prefix);
    (prefix.to_owned(), end.unwrap_or_else(|| AFTER_ALL.to_owned()))
}

/// Returns the smallest string that sorts after every string with this prefix, or `None` for the empty prefix.
///
/// Assumes byte order, which for UTF-8 equals code point order.
fn prefix_end(prefix: &str) -> Option<String> {
    let mut characters: Vec<char> = prefix.chars().collect();
    while let Some(last) = characters.pop() {
        if let Some(next) = (last..=char::MAX).nth(1) {
            characters.push(next);
            return Some(characters.into_iter().collect());
        }
    }
    None
}

/// Marks an account's groups as changed before the account is deleted or renamed. Returns `false` if it is not in any
/// group.
pub(crate) async fn mark_groups_changed(tx: &mut Transaction, account: AccountId) -> Result<bool, StorageError> {
    const LOCK: Sql = Sql::for_update("SELECT id FROM accounts WHERE id = ?");
    // The lock order is groups, then account (as when adding a member), so check for memberships before locking the
    // account.
    if tx.row(IS_MEMBER, args![account]).await?.is_none() {
        tx.row(LOCK, args![account]).await?;
        // The lock prevents new memberships. Check again in case one was added just before we took it.
        if tx.row(IS_MEMBER, args![account]).await?.is_none() {
            return Ok(false);
        }
    }
    let version = tx.next_groups_version().await?;
    tx.execute(MARK_GROUPS_CHANGED, args![version, account]).await?;
    Ok(true)
}

impl Transaction {
    /// Locks the account's row until the transaction ends, serializing changes to its data.
    pub(crate) async fn lock_account(&mut self, account: AccountId) -> Result<(), StorageError> {
        check_account_locked(&self.rows(LOCK_ACCOUNT, args![account]).await?)
    }
}

/// The statement behind [`Transaction::lock_account`]. Pass its result to [`check_account_locked`].
pub(crate) const LOCK_ACCOUNT: Sql = Sql::for_update("SELECT id FROM accounts WHERE id = ?");

pub(crate) fn check_account_locked(rows: &[Row]) -> Result<(), StorageError> {
    if rows.is_empty() {
        return Err(StorageError::missing_reference("the account has been deleted"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::prefix_end;

    #[test]
    fn prefix_end_sorts_after_all_strings_with_prefix() {
        for (prefix, end) in [
            ("", None),
            ("a", Some("b")),
            ("al", Some("am")),
            ("a%", Some("a&")),
            ("a\u{d7ff}", Some("a\u{e000}")),
            ("a\u{10ffff}", Some("b")),
            ("\u{10ffff}", None),
        ] {
            assert_eq!(prefix_end(prefix).as_deref(), end, "{prefix:?}");
        }
    }
}
