//! Warnings that administrators have dismissed in the admin console. Each is identified by a hash of its text, so a
//! warning reappears if it changes.

use std::sync::Arc;

use i18n::StaticText;

use crate::db::{Db, args, checked_key};
use crate::{AccountId, Clock, StorageError};

/// Storage handle for dismissed warnings.
#[derive(Clone)]
pub struct DismissedWarnings {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// Maximum length of a warning's hash.
const MAX_HASH_BYTES: usize = 64;

impl DismissedWarnings {
    /// Maximum number of dismissals per account. The oldest are evicted to make room.
    pub const MAX_PER_ACCOUNT: i64 = 200;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads the hashes of the warnings that an account has dismissed.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<String>, StorageError> {
        const LIST: &str = "SELECT warning FROM dismissed_warnings WHERE account_id = ? ORDER BY warning LIMIT ?";
        let rows = self.db.rows(LIST, args![account, Self::MAX_PER_ACCOUNT]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Records that an account has dismissed a warning.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the hash is too long.
    #[crate::boxed]
    pub async fn add(&self, account: AccountId, warning: &str) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM dismissed_warnings WHERE account_id = ? AND warning = ?";
        const ADD: &str = "INSERT INTO dismissed_warnings (account_id, warning, dismissed_at) VALUES (?, ?, ?)";
        const SURPLUS: &str = "SELECT dismissed_at FROM dismissed_warnings WHERE account_id = ? \
                               ORDER BY dismissed_at DESC LIMIT 1 OFFSET ?";
        let warning = checked_key(
            StaticText("the size of the warning hash in bytes"),
            warning,
            MAX_HASH_BYTES,
        )?;
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(REMOVE, args![account, warning]).await?;
        let surplus = tx.row(SURPLUS, args![account, Self::MAX_PER_ACCOUNT - 1]).await?;
        if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
            let delete = "DELETE FROM dismissed_warnings WHERE account_id = ? AND dismissed_at <= ?";
            tx.execute(delete, args![account, newest]).await?;
        }
        tx.execute(ADD, args![account, warning, self.clock.now()]).await?;
        tx.commit().await
    }

    /// Deletes a dismissal, so that the warning is shown again.
    #[crate::boxed]
    pub async fn remove(&self, account: AccountId, warning: &str) -> Result<(), StorageError> {
        let remove = "DELETE FROM dismissed_warnings WHERE account_id = ? AND warning = ?";
        self.db.execute(remove, args![account, warning]).await.map(|_| ())
    }
}
