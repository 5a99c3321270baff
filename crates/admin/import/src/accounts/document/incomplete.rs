//! Mark of accounts whose data is not complete yet: a lock. It is set when the account is created, and removed in the
//! last step of its import. If the import is interrupted, the next one finds the lock and stores the data again.
//!
//! Nobody can log in meanwhile, so the user has no newer data that could be overwritten. The account is not deleted,
//! because it may have got messages from others. An administrator who removes the lock keeps the account as it is.

use storage::{AccountId, Lock, NewAccountData, StorageError};

use crate::accounts::{Candidate, Importer};

/// Reason of the lock. Administrators see it.
const REASON: &str = "its import was not completed: import it again";

pub(super) fn lock() -> Lock {
    Lock {
        reason: Some(REASON.to_owned()),
        until: None,
    }
}

impl Importer<'_> {
    /// Finds an existing account whose import was interrupted. An unused account that a source has made becomes one: it
    /// gets `data` and the mark.
    pub(super) async fn find_incomplete(
        &self,
        candidate: &Candidate,
        data: &NewAccountData<'_>,
    ) -> Result<Option<AccountId>, StorageError> {
        let accounts = self.cx.storage.accounts();
        let found = accounts.find(candidate.host, &candidate.local).await?;
        let Some(account) = found.filter(|account| account.last_login.is_none()) else {
            return Ok(None);
        };
        let is_incomplete = if account.link.source.is_some() && account.lock.is_none() {
            accounts.fill_unused(account.id, data, &lock()).await?
        } else {
            account.lock == Some(lock())
        };
        Ok(is_incomplete.then_some(account.id))
    }
}
