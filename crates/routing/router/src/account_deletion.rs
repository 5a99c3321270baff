//! Cleanup before an account or host is deleted. Contacts are notified while the account still exists, so that a new
//! account with the same name inherits no subscriptions.

use std::sync::Arc;

use protocol::{Jid, StreamCondition, StreamError};
use storage::{AccountFilter, AccountId, Cursor, HostId, StorageError};

use crate::{Account, Router};

/// Page size for listing the accounts of a host that is being deleted.
const PAGE_ROWS: u32 = 500;

impl Router {
    /// Prepares an account for deletion: lets features clean up, notifies its contacts and closes its sessions.
    pub async fn prepare_account_deletion(self: &Arc<Self>, account: &Arc<Account>) {
        let cx = self.context_for(Some(account.jid.clone()));
        for feature in self.features().iter() {
            feature.account_removed(&cx, account).await;
        }
        if let Err(error) = self.remove_contact(&account.jid, None).await {
            tracing::warn!(target: "router", %error, "failed to notify all contacts of deleted account");
        }
        let reason = StreamError::with_text(StreamCondition::NotAuthorized, "the account was removed");
        self.access.broadcast_close(&account.jid, &reason, true);
        self.access.close_local(&account.jid, &reason, None);
        self.accounts().invalidate_local(&account.jid);
    }

    /// Prepares a host for deletion by notifying its accounts' contacts on other hosts. The host must already be
    /// disabled, which closes its sessions.
    ///
    /// # Errors
    /// Fails if the database is unavailable, in which case some contacts are not notified.
    pub async fn prepare_host_deletion(self: &Arc<Self>, host: HostId, domain: &str) -> Result<(), StorageError> {
        let mut filter = AccountFilter::default();
        loop {
            let accounts = self.storage().accounts().list(host, &filter, PAGE_ROWS).await?;
            let Some(last) = accounts.last() else { return Ok(()) };
            filter.after = Some(Cursor::Name(last.localpart.clone()));
            for account in &accounts {
                if let Ok(jid) = Jid::from_parts(Some(&account.localpart), domain, None) {
                    self.remove_contact(&jid, Some(host)).await?;
                }
            }
        }
    }

    /// Removes `contact` from all local rosters, skipping the accounts on the host `except`.
    async fn remove_contact(self: &Arc<Self>, contact: &Jid, except: Option<HostId>) -> Result<(), StorageError> {
        let cx = self.context();
        let mut after = AccountId::new(0);
        loop {
            let roster = self.storage().roster();
            let owners = roster.accounts_with_contact(contact.as_str(), except, after).await?;
            let Some((last, _)) = owners.last() else { return Ok(()) };
            after = *last;
            for (id, jid) in &owners {
                let Ok(jid) = jid.parse::<Jid>() else { continue };
                let owner = self.accounts().get_or_insert(*id, &jid);
                if let Some(subscriptions) = &self.features().providers().subscriptions {
                    subscriptions.contact_removed(&cx, &owner, contact).await;
                }
            }
        }
    }
}
