//! Storage for vCards (XEP-0054, vcard-temp). Each account has at most one.

use i18n::StaticText;

use crate::db::{Db, Sql, args};
use crate::{AccountId, Invalidation, StorageError};

/// Inserts or replaces an account's vCard. Parameters: account, XML.
const SET: Sql = Sql::with_mysql(
    "INSERT INTO vcards (account_id, xml) VALUES (?, ?) \
     ON CONFLICT (account_id) DO UPDATE SET xml = excluded.xml, edited = 1",
    "INSERT INTO vcards (account_id, xml) VALUES (?, ?) ON DUPLICATE KEY UPDATE xml = VALUES(xml), edited = 1",
);

/// Store for accounts' vCards.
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

    /// Stores the account's vCard, replacing any existing one.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the vCard is larger than `max_bytes`.
    #[crate::boxed]
    pub async fn set(&self, account: AccountId, xml: &[u8], max_bytes: usize) -> Result<(), StorageError> {
        if xml.len() > max_bytes {
            return Err(StorageError::TooLarge {
                what: StaticText("the size of the vCard in bytes"),
                limit: max_bytes,
            });
        }
        self.db
            .execute_journaled(Invalidation::Vcard(account), SET, args![account, xml])
            .await
            .map(|_| ())
    }

    /// Marks the vCard as populated by the account's authentication backend; see
    /// [`crate::BackendAccount::vcard_matches_backend`].
    #[crate::boxed]
    pub async fn mark_unedited(&self, account: AccountId) -> Result<(), StorageError> {
        const MARK: &str = "UPDATE vcards SET edited = 0 WHERE account_id = ?";
        self.db.execute(MARK, args![account]).await.map(|_| ())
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
