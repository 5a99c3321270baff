//! Keeps a restore from giving access back to accounts that were locked or deleted after the backup was taken.
//!
//! Before a restore replaces the whole database, we read the list of such accounts. Afterwards, we lock those that the
//! backup contains.

use jiff::Timestamp;

use super::RevocationEvent;
use crate::db::{Db, Row, args};
use crate::{Lock, StorageError};

/// The oldest schema version in which [`RevokedAccounts::read`] finds all its columns.
const OLDEST_SCHEMA: i64 = 14;

/// The accounts that, before the restore, were locked, deleted, or dropped by their authentication backend.
pub(crate) struct RevokedAccounts(Vec<RevokedAccount>);

struct RevokedAccount {
    domain: String,
    localpart: String,
    /// Expiry of a temporary lock.
    locked_until: Option<Timestamp>,
    /// Deletion time. A restored account that was created after this time is a different one with the same name.
    deleted_at: Option<Timestamp>,
    /// Whether the account was deleted or dropped by its backend, rather than just locked.
    is_gone: bool,
}

impl Lock {
    /// Returns the lock for a restored account whose access was revoked after the backup was taken.
    #[must_use]
    pub fn after_restore() -> Self {
        Self {
            reason: Some("restored from a backup".to_owned()),
            until: None,
        }
    }
}

impl RevokedAccounts {
    pub(crate) async fn read(db: &Db, schema_version: i64, now: Timestamp) -> Result<Self, StorageError> {
        const REVOKED: &str = "SELECT h.domain, a.localpart, CASE WHEN a.left_source_at IS NULL THEN a.locked_until END, \
             NULL, a.left_source_at FROM accounts a JOIN hosts h ON h.id = a.host_id \
             WHERE a.left_source_at IS NOT NULL OR (a.locked = 1 AND (a.locked_until IS NULL OR a.locked_until > ?)) \
             UNION ALL SELECT h.domain, d.localpart, NULL, d.deleted_at, d.deleted_at \
             FROM deleted_accounts d JOIN hosts h ON h.id = d.host_id \
             WHERE NOT EXISTS (SELECT 1 FROM accounts a WHERE a.host_id = d.host_id AND a.localpart = d.localpart \
             AND a.created_at <= d.deleted_at)";
        if schema_version < OLDEST_SCHEMA {
            return Ok(Self(Vec::new()));
        }
        let rows = db.rows(REVOKED, args![now]).await?;
        rows.iter()
            .map(RevokedAccount::read)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Locks any of these accounts that the restored data would allow to log in. Deleted and dropped accounts also lose
    /// their role again.
    pub(crate) async fn lock(self, db: &Db) -> Result<(), StorageError> {
        const FIND: &str = "SELECT a.id FROM accounts a JOIN hosts h ON h.id = a.host_id \
             WHERE h.domain = ? AND a.localpart = ? AND a.left_source_at IS NULL AND a.created_at <= ?";
        const LOCK: &str = "UPDATE accounts SET locked = 1, lock_reason = ?, locked_until = ? \
             WHERE id = ? AND (locked = 0 OR locked_until < ?)";
        let reason = Lock::after_restore().reason;
        let mut tx = db.begin().await?;
        for RevokedAccount {
            domain,
            localpart,
            locked_until,
            deleted_at,
            is_gone,
        } in self.0
        {
            let end = locked_until.unwrap_or(Timestamp::MAX);
            let values = args![
                domain.as_str(),
                localpart.as_str(),
                deleted_at.unwrap_or(Timestamp::MAX)
            ];
            let Some(row) = tx.row(FIND, values).await? else {
                continue;
            };
            let account = row.account(0)?;
            if tx
                .execute(LOCK, args![reason.as_deref(), locked_until, account, end])
                .await?
                > 0
            {
                tx.revoke(account, RevocationEvent::Locked).await?;
            }
            if is_gone {
                tx.revoke(account, RevocationEvent::RoleRevoked).await?;
            }
        }
        tx.commit().await
    }
}

impl RevokedAccount {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            domain: row.text(0)?,
            localpart: row.text(1)?,
            locked_until: row.maybe_time(2)?,
            deleted_at: row.maybe_time(3)?,
            is_gone: row.maybe_int(4)?.is_some(),
        })
    }
}
