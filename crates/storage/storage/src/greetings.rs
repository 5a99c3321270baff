//! Tracks server messages that each user receives only once: the message of the day and the welcome message.

use crate::db::args;
use crate::{AccountId, Accounts, StorageError};

impl Accounts {
    /// Marks the message of the day as sent to an account. `number` is a nonzero value that identifies the current
    /// message. Returns `false` if that message was already sent.
    #[crate::boxed]
    pub async fn mark_motd_sent(&self, account: AccountId, number: i64) -> Result<bool, StorageError> {
        const LAST: &str = "SELECT greeting FROM accounts WHERE id = ?";
        const SET: &str = "UPDATE accounts SET greeting = ? WHERE id = ? AND greeting <> ?";
        // Check first: most users already have the message, and a read does not wait for other writers.
        let last = self.db.row(LAST, args![account]).await?;
        let last = last.map(|row| row.int(0)).transpose()?;
        if last.is_none_or(|last| last == number) {
            return Ok(false);
        }
        Ok(self.db.execute(SET, args![number, account, number]).await? > 0)
    }

    /// Marks the welcome message as sent to an account. Returns `false` if it was already sent or the user has been
    /// online before.
    #[crate::boxed]
    pub async fn mark_welcome_sent(&self, account: AccountId) -> Result<bool, StorageError> {
        const IS_NEW: &str = "SELECT 1 FROM accounts WHERE id = ? AND welcomed = 0 AND last_logout IS NULL";
        const SET: &str = "UPDATE accounts SET welcomed = 1 WHERE id = ? AND welcomed = 0";
        if self.db.row(IS_NEW, args![account]).await?.is_none() {
            return Ok(false);
        }
        Ok(self.db.execute(SET, args![account]).await? > 0)
    }
}
