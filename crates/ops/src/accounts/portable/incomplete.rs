//! Mark of accounts whose data is not complete yet: a lock. It is set when the account is created, and removed in the
//! last step of its import. If the import is interrupted, the next one finds the lock and stores the data again.
//!
//! Nobody can log in meanwhile, so the user has no newer data that could be overwritten. The account is not deleted,
//! because it may have got messages from others. An administrator who removes the lock keeps the account as it is.

use storage::{AccountId, Lock, StorageError};

use crate::accounts::creation::{Candidate, Creator};

/// Reason of the lock. Administrators see it.
const REASON: &str = "its import was not completed: import it again";

pub(super) fn lock() -> Lock {
    Lock {
        reason: Some(REASON.to_owned()),
        until: None,
    }
}

impl Creator<'_> {
    /// Finds an existing account whose import was interrupted.
    pub(super) async fn find_incomplete(&self, candidate: &Candidate) -> Result<Option<AccountId>, StorageError> {
        let accounts = self.cx.storage.accounts();
        let found = accounts.find(candidate.host, &candidate.local).await?;
        let found = found.filter(|account| account.last_login.is_none() && account.lock == Some(lock()));
        Ok(found.map(|account| account.id))
    }
}
