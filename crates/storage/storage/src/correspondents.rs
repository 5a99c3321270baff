//! Correspondents: JIDs outside the roster that a user has messaged, and rooms that the user has joined.
//!
//! The router treats them like contacts, so that their replies are not subject to the restrictions on strangers.

use std::collections::BTreeSet;

use crate::db::{Db, Sql, args};
use crate::{AccountId, LogId, StorageError};

/// A JID that a user has messaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correspondent {
    /// The user's account.
    pub account: AccountId,
    /// A bare JID, or a room occupant's full JID.
    pub jid: String,
    /// A freshly allocated log ID, which serves as the timestamp.
    pub id: LogId,
}

/// Storage handle for correspondents.
#[derive(Clone)]
pub struct Correspondents {
    db: Db,
}

impl Correspondents {
    /// Maximum number of correspondents per account. The oldest are evicted to make room.
    pub const MAX_PER_ACCOUNT: usize = 1000;
    /// Maximum length of a stored JID.
    pub const JID_MAX_BYTES: usize = 512;

    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Lists an account's correspondents, oldest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<String>, StorageError> {
        const LIST: &str = "SELECT jid FROM correspondents WHERE account_id = ? ORDER BY written";
        let rows = self.db.rows(LIST, args![account]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Adds correspondents in one transaction, refreshing the timestamp of any that already exist. Skips deleted
    /// accounts and JIDs longer than [`Self::JID_MAX_BYTES`].
    #[crate::boxed]
    pub async fn add(&self, correspondents: &[Correspondent]) -> Result<(), StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT id FROM accounts WHERE id = ?");
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO correspondents (account_id, jid, written) VALUES (?, ?, ?) \
             ON CONFLICT (account_id, jid) DO UPDATE SET written = excluded.written",
            "INSERT INTO correspondents (account_id, jid, written) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE written = VALUES(written)",
        );
        const SURPLUS: &str = "SELECT written FROM correspondents WHERE account_id = ? \
                               ORDER BY written DESC LIMIT 1 OFFSET ?";
        const TRIM: &str = "DELETE FROM correspondents WHERE account_id = ? AND written <= ?";
        let max_per_account = i64::try_from(Self::MAX_PER_ACCOUNT).unwrap_or(i64::MAX);
        // Lock accounts in ID order on every node to avoid deadlocks.
        let accounts: BTreeSet<AccountId> = correspondents.iter().map(|new| new.account).collect();
        let mut tx = self.db.begin().await?;
        for account in accounts {
            if tx.row(LOCK, args![account]).await?.is_none() {
                continue;
            }
            for new in correspondents {
                if new.account == account && new.jid.len() <= Self::JID_MAX_BYTES {
                    tx.execute(ADD, args![account, new.jid.as_str(), new.id.raw()]).await?;
                }
            }
            let surplus = tx.row(SURPLUS, args![account, max_per_account]).await?;
            if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
                tx.execute(TRIM, args![account, newest]).await?;
            }
        }
        tx.commit().await
    }
}
