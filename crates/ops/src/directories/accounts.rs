//! Accounts that a directory has, or no longer has.

use std::collections::HashSet;

use auth::DirectoryAnswer;
use ldap::{Directory, DirectoryError};
use protocol::Jid;
use storage::{Account, AccountFilter, AccountId, HostId};

use super::Directories;
use crate::{OpsError, PAGE_MAX, sessions::CloseReason};

impl Directories {
    /// Compares the accounts of a host with the people in its directory.
    pub(super) async fn compare_accounts(
        &self,
        host: HostId,
        directory: &Directory,
        users: &HashSet<String>,
    ) -> Result<(), OpsError> {
        let mut filter = AccountFilter::default();
        loop {
            let page = self.storage.accounts().list(host, &filter, PAGE_MAX).await?;
            let Some(last) = page.last() else { return Ok(()) };
            filter.after = Some(filter.cursor(last));
            for account in &page {
                let is_known = users.contains(&account.localpart);
                if is_known != account.is_in_directory {
                    self.apply_difference(account, directory, is_known).await?;
                }
            }
        }
    }

    /// Ends the sessions, tokens and push registrations of somebody who has left the directory, or who has logged in
    /// before it was there with a password that is stored here.
    async fn apply_difference(&self, account: &Account, directory: &Directory, is_known: bool) -> Result<(), OpsError> {
        let (accounts, name) = (self.storage.accounts(), &account.localpart);
        let Ok(jid) = Jid::from_parts(Some(name), directory.host(), None) else {
            return Ok(());
        };
        let is_online = self.live.is_online(&jid);
        if is_known {
            accounts.mark_in_directory(account.id).await?;
            self.live.profile_changed(&jid);
        } else if is_online && is_accepted(directory, name).await? {
            // The directory has got somebody new since its people were read.
            return Ok(());
        } else {
            accounts.end_logins(account.id).await?;
            if self.storage.push_services().disable_all(account.id).await? {
                self.live.profile_changed(&jid);
            }
        }
        if !is_online {
            return Ok(());
        }
        let reason = if is_known {
            CloseReason::PasswordChanged
        } else {
            CloseReason::NotInDirectory
        };
        self.live.close(&jid, &reason);
        tracing::info!(target: "ldap", account = %jid, ?reason, "sessions ended after a change in the directory");
        Ok(())
    }

    /// The account of somebody in a directory, created if it is missing. `None` if an invitation reserves the name.
    pub(super) async fn account(&self, host: HostId, localpart: &str) -> Result<Option<AccountId>, OpsError> {
        let accounts = self.storage.accounts();
        if let Some(account) = accounts.find(host, localpart).await? {
            return Ok(Some(account.id));
        }
        let created = accounts.create_for_directory(host, localpart).await?;
        if let Some(account) = created {
            accounts.mark_in_directory(account).await?;
        }
        Ok(created)
    }
}

/// Whether somebody may log in. If several entries have the name, nobody may.
async fn is_accepted(directory: &Directory, localpart: &str) -> Result<bool, DirectoryError> {
    match directory.ask(localpart, None).await {
        Ok(answer) => Ok(matches!(answer, DirectoryAnswer::Accepted { .. })),
        Err(DirectoryError::Ambiguous(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
