//! XEP-0054: vcard-temp, one per account.

use text::StaticText;

use crate::db::{Db, Sql, args};
use crate::{AccountId, HostId, StorageError};

/// Stores the vCard of an account. Parameters: account, XML.
const SET: Sql = Sql::differing(
    "INSERT INTO vcards (account_id, xml) VALUES (?, ?) \
     ON CONFLICT (account_id) DO UPDATE SET xml = excluded.xml",
    "INSERT INTO vcards (account_id, xml) VALUES (?, ?) ON DUPLICATE KEY UPDATE xml = VALUES(xml)",
);

/// The vCards of all accounts.
#[derive(Clone)]
pub struct Vcards {
    pub(crate) db: Db,
}

impl Vcards {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Reads the account's vCard.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId) -> Result<Option<Vec<u8>>, StorageError> {
        let row = self
            .db
            .row("SELECT xml FROM vcards WHERE account_id = ?", args![account])
            .await?;
        row.map(|row| row.bytes(0)).transpose()
    }

    /// Stores the account's vCard. It can have at most `max_bytes`.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the vCard is larger than `max_bytes`.
    #[crate::boxed]
    pub async fn set(&self, account: AccountId, xml: &[u8], max_bytes: usize) -> Result<(), StorageError> {
        if xml.len() > max_bytes {
            return Err(StorageError::TooLarge {
                what: StaticText("the vCard, in bytes,"),
                limit: max_bytes,
            });
        }
        self.db.execute(SET, args![account, xml]).await.map(|_| ())
    }

    /// Reads a page of accounts that the directory of their host knows, and that have no vCard: ids and localparts.
    #[crate::boxed]
    pub async fn missing(
        &self,
        host: HostId,
        after: AccountId,
        limit: u32,
    ) -> Result<Vec<(AccountId, String)>, StorageError> {
        const MISSING: &str = "SELECT a.id, a.localpart FROM accounts a WHERE a.host_id = ? AND a.in_directory = 1 \
                               AND a.id > ? AND NOT EXISTS (SELECT 1 FROM vcards v WHERE v.account_id = a.id) \
                               ORDER BY a.id LIMIT ?";
        let rows = self
            .db
            .rows(MISSING, args![host.get(), after, i64::from(limit)])
            .await?;
        rows.iter().map(|row| Ok((row.account(0)?, row.text(1)?))).collect()
    }

    /// Removes the account's vCard.
    #[crate::boxed]
    pub async fn remove(&self, account: AccountId) -> Result<(), StorageError> {
        self.db
            .execute("DELETE FROM vcards WHERE account_id = ?", args![account])
            .await
            .map(|_| ())
    }
}
