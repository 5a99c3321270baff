//! Marks partially imported accounts with a lock, so that an interrupted import can be resumed.
//!
//! The lock is set when the account is created and removed in the final step of its import. If the import is
//! interrupted, the next one finds the lock and stores the data again. The user cannot log in while the lock is set, so
//! there is no newer data to overwrite.
//!
//! An incomplete account is never deleted, because it may already have received messages. An administrator can remove
//! the lock to keep the account as it is.

use storage::{AccountId, Lock, NewAccountData, StorageError};

use crate::accounts::{Candidate, Importer};

/// Lock reason shown to administrators. It also identifies the lock, so the text must not change.
const REASON: &str = "its import was not completed: import it again";

pub(super) fn lock() -> Lock {
    Lock {
        reason: Some(REASON.to_owned()),
        until: None,
    }
}

impl Importer<'_> {
    /// Returns the ID of the existing account for `candidate` if an earlier import of it was interrupted.
    ///
    /// An authentication backend such as LDAP may also have created the account before the import. If that account has
    /// never been used, this function stores `data` in it, marks it as incomplete and returns its ID as well.
    pub(super) async fn find_incomplete(
        &self,
        candidate: &Candidate,
        data: &NewAccountData<'_>,
    ) -> Result<Option<AccountId>, StorageError> {
        let accounts = self.cx.storage.accounts();
        let existing = accounts.find(candidate.host, &candidate.localpart).await?;
        let Some(account) = existing.filter(|account| account.last_login.is_none()) else {
            return Ok(None);
        };
        let is_incomplete = if account.link.backend.is_some() && account.lock.is_none() {
            accounts.import_into_unused(account.id, data, &lock()).await?
        } else {
            account.lock == Some(lock())
        };
        Ok(is_incomplete.then_some(account.id))
    }
}
