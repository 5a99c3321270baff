//! Per-account blocklists (XEP-0191: Blocking Command).

use i18n::StaticText;

use crate::db::{Db, MAX_JID_BYTES, Sql, Value, args, checked_key};
use crate::{AccountId, HostId, Invalidation, ListQuota, StorageError};

/// Names of the blocklist's item and byte quotas, as they appear in the error "… exceeds the limit of …".
pub(crate) const QUOTA_LABELS: [StaticText; 2] = [
    StaticText("the blocklist, in JIDs,"),
    StaticText("the size of the blocklist in bytes"),
];

/// Storage handle for per-account blocklists.
#[derive(Clone)]
pub struct Blocking {
    db: Db,
}

impl Blocking {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Reads an account's blocklist, sorted by JID.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<String>, StorageError> {
        let rows = self
            .db
            .rows(
                "SELECT jid FROM blocked WHERE account_id = ? ORDER BY jid",
                args![account],
            )
            .await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Returns the subset of `localparts` whose accounts block any of the given JIDs.
    ///
    /// `jids` holds the four forms in which a blocklist can match one sender: its full JID, its bare JID, its domain,
    /// and its domain with the resource.
    #[crate::boxed]
    pub async fn find_blocking(
        &self,
        host: HostId,
        localparts: &[&str],
        jids: [&str; 4],
    ) -> Result<Vec<String>, StorageError> {
        const CHUNK_SIZE: usize = 16;
        const FIND: &str = "SELECT localpart FROM accounts WHERE host_id = ? \
                            AND localpart IN (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?) \
                            AND EXISTS (SELECT 1 FROM blocked WHERE account_id = accounts.id AND jid IN (?,?,?,?))";
        let mut found = Vec::new();
        for chunk in localparts.chunks(CHUNK_SIZE) {
            let mut values = vec![Value::from(host.get())];
            // Pad a short chunk by repeating its last localpart, so that one prepared statement suffices.
            values.extend((0..CHUNK_SIZE).map(|index| Value::from(chunk[index.min(chunk.len() - 1)])));
            values.extend(jids.map(Value::from));
            for row in self.db.rows(FIND, &values).await? {
                found.push(row.text(0)?);
            }
        }
        Ok(found)
    }

    /// Adds JIDs to an account's blocklist atomically.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if a JID is too long or the list would exceed `quota`.
    pub async fn add(
        &self,
        account: AccountId,
        jids: &[impl AsRef<str>],
        quota: impl Into<ListQuota>,
    ) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO blocked (account_id, jid) VALUES (?, ?) ON CONFLICT (account_id, jid) DO NOTHING",
            "INSERT INTO blocked (account_id, jid) VALUES (?, ?) ON DUPLICATE KEY UPDATE jid = jid",
        );
        const SIZE: Sql = Sql::with_mysql(size!("bigint"), size!("SIGNED"));
        let quota = quota.into();
        if jids.len() > quota.items {
            return Err(StorageError::TooLarge {
                what: QUOTA_LABELS[0],
                limit: quota.items,
            });
        }

        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        for jid in jids {
            tx.execute(
                ADD,
                args![
                    account,
                    checked_key(
                        StaticText("the size of the blocked JID in bytes"),
                        jid.as_ref(),
                        MAX_JID_BYTES
                    )?
                ],
            )
            .await?;
        }
        quota.check(tx.row(SIZE, args![account]).await?.as_ref(), QUOTA_LABELS)?;
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await
    }

    /// Removes JIDs from an account's blocklist.
    pub async fn remove(&self, account: AccountId, jids: &[impl AsRef<str>]) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        for jid in jids {
            tx.execute(
                "DELETE FROM blocked WHERE account_id = ? AND jid = ?",
                args![account, jid.as_ref()],
            )
            .await?;
        }
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await
    }

    /// Empties an account's blocklist.
    #[crate::boxed]
    pub async fn clear(&self, account: AccountId) -> Result<(), StorageError> {
        self.db
            .execute_journaled(
                Invalidation::Profile(account),
                "DELETE FROM blocked WHERE account_id = ?",
                args![account],
            )
            .await
            .map(|_| ())
    }
}

/// Builds a query for the number of blocked JIDs and their total size in bytes. `$integer` is the SQL dialect's name
/// for a 64-bit integer.
macro_rules! size {
    ($integer:literal) => {
        concat!(
            "SELECT COUNT(*), CAST(COALESCE(SUM(OCTET_LENGTH(jid)), 0) AS ",
            $integer,
            ") FROM blocked WHERE account_id = ?"
        )
    };
}
use size;
