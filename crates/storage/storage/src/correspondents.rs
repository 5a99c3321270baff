//! Addresses outside the roster that users have written to, and rooms that they have entered.

use std::collections::BTreeSet;

use crate::db::{Db, Sql, args};
use crate::{AccountId, LogId, StorageError};

/// An address that a user has written to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correspondent {
    /// The user's account.
    pub account: AccountId,
    /// Bare JID, or the full JID of an occupant of a room.
    pub jid: String,
    /// A new ID of the message log. It tells the time.
    pub id: LogId,
}

/// The correspondents of all accounts.
#[derive(Clone)]
pub struct Correspondents {
    db: Db,
}

impl Correspondents {
    /// Maximum number of correspondents of one account. Above it, the oldest ones are deleted.
    pub const MAX_PER_ACCOUNT: usize = 1000;
    /// Maximum size of a stored address in bytes.
    pub const JID_MAX_BYTES: usize = 512;

    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Reads the addresses of an account, the oldest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<String>, StorageError> {
        const LIST: &str = "SELECT jid FROM correspondents WHERE account_id = ? ORDER BY written";
        let rows = self.db.rows(LIST, args![account]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Adds correspondents in one transaction. One that is there already becomes the newest. Those of deleted accounts,
    /// and addresses above [`Self::JID_MAX_BYTES`], are left out.
    #[crate::boxed]
    pub async fn add(&self, correspondents: &[Correspondent]) -> Result<(), StorageError> {
        const LOCK: Sql = Sql::locking("SELECT id FROM accounts WHERE id = ?");
        const ADD: Sql = Sql::differing(
            "INSERT INTO correspondents (account_id, jid, written) VALUES (?, ?, ?) \
             ON CONFLICT (account_id, jid) DO UPDATE SET written = excluded.written",
            "INSERT INTO correspondents (account_id, jid, written) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE written = VALUES(written)",
        );
        const SURPLUS: &str = "SELECT written FROM correspondents WHERE account_id = ? \
                               ORDER BY written DESC LIMIT 1 OFFSET ?";
        const TRIM: &str = "DELETE FROM correspondents WHERE account_id = ? AND written <= ?";
        let kept = i64::try_from(Self::MAX_PER_ACCOUNT).unwrap_or(i64::MAX);
        // All nodes lock accounts in the same order.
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
            let surplus = tx.row(SURPLUS, args![account, kept]).await?;
            if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
                tx.execute(TRIM, args![account, newest]).await?;
            }
        }
        tx.commit().await
    }
}
