//! Accounts and hosts that are about to be deleted. Their contacts are informed while the accounts still exist, so that
//! a new account of the same name inherits no subscriptions.

use std::sync::Arc;

use protocol::{Jid, StreamCondition, StreamError};
use storage::{AccountFilter, AccountId, Cursor, HostId, StorageError};

use crate::{Account, Router};

/// Accounts of a deleted host that are read at a time.
const PAGE_ROWS: u32 = 500;

impl Router {
    /// Prepares the deletion of an account: features clean up, its contacts are informed, and its sessions are closed.
    pub async fn prepare_account_deletion(self: &Arc<Self>, account: &Arc<Account>) {
        let cx = self.context_for(Some(account.jid.clone()));
        for feature in self.features().iter() {
            feature.account_removed(&cx, account).await;
        }
        if let Err(error) = self.remove_contact(&account.jid, None).await {
            tracing::warn!(target: "router", %error, "could not inform all contacts of a deleted account");
        }
        let reason = StreamError::with_text(StreamCondition::NotAuthorized, "the account was removed");
        self.access.send_close(&account.jid, &reason, true);
        self.access.close_here(&account.jid, &reason, None);
        self.accounts().forget(&account.jid);
    }

    /// Prepares the deletion of a host: informs the contacts that its accounts have at other hosts. The host is
    /// disabled already, which closes its sessions.
    ///
    /// # Errors
    /// If the database does not answer. Then some contacts are not informed.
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

    /// Removes an account from the rosters of all others, except those of the host `except`.
    async fn remove_contact(self: &Arc<Self>, contact: &Jid, except: Option<HostId>) -> Result<(), StorageError> {
        let cx = self.context();
        let mut after = AccountId::new(0);
        loop {
            let roster = self.storage().roster();
            let owners = roster.owners_of_contact(contact.as_str(), except, after).await?;
            let Some((last, _)) = owners.last() else { return Ok(()) };
            after = *last;
            for (id, jid) in &owners {
                let Ok(jid) = jid.parse::<Jid>() else { continue };
                let owner = self.accounts().get_or_insert(*id, &jid);
                if let Some(subscriptions) = &self.features().ports().subscriptions {
                    subscriptions.contact_removed(&cx, &owner, contact).await;
                }
            }
        }
    }
}
