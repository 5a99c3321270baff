//! Cancels a deleted account's subscriptions in other users' rosters, so that a new account with the same name inherits
//! none of them.

use crate::db::args;
use crate::{AccountId, HostId, Roster, RosterEdit, RosterItem, StorageError, Subscription};

/// Maximum number of rosters returned per query.
const BATCH_SIZE: i64 = 500;

impl RosterEdit {
    /// Returns the edit that cancels a deleted contact's subscriptions, pending requests and pre-approvals. The item
    /// keeps its name and groups, or is removed if it was never visible to the user.
    #[must_use]
    pub fn cancel_subscriptions(item: Option<&RosterItem>) -> Self {
        match item {
            None => Self::Keep,
            Some(item) if !item.listed => Self::Remove,
            Some(item) => Self::Put(RosterItem {
                subscription: Subscription::None,
                ask: false,
                pending_in: None,
                approved: false,
                ..item.clone()
            }),
        }
    }
}

impl Roster {
    /// Reads a page of accounts whose rosters have a subscription, pending request or pre-approval for the given JID.
    ///
    /// Returns each account's ID and bare JID in ID order, starting after the ID `after`. Accounts on `excluded_host` are
    /// skipped. An empty page marks the end.
    #[crate::boxed]
    pub async fn accounts_with_contact(
        &self,
        jid: &str,
        excluded_host: Option<HostId>,
        after: AccountId,
    ) -> Result<Vec<(AccountId, String)>, StorageError> {
        const OWNERS: &str = "SELECT i.account_id, a.localpart, h.domain FROM roster_items i \
                              JOIN accounts a ON a.id = i.account_id JOIN hosts h ON h.id = a.host_id \
                              WHERE i.jid = ? AND i.account_id > ? AND i.removed = 0 AND a.host_id <> ? AND \
                              (i.subscription <> 0 OR i.ask <> 0 OR i.approved <> 0 OR i.pending_in IS NOT NULL) \
                              ORDER BY i.account_id LIMIT ?";
        // No host has ID 0.
        let excluded_host = excluded_host.map_or(0, HostId::get);
        let rows = self
            .db
            .rows(OWNERS, args![jid, after, excluded_host, BATCH_SIZE])
            .await?;
        rows.iter()
            .map(|row| Ok((row.account(0)?, format!("{}@{}", row.text(1)?, row.text(2)?))))
            .collect()
    }

    /// Cancels every subscription, pending request and pre-approval for an account that is about to be deleted. Rosters
    /// on `excluded_host` are skipped.
    ///
    /// This only updates the database. When a running server deletes an account, it has already canceled the
    /// subscriptions and notified the affected users by this point.
    #[crate::boxed]
    pub async fn cancel_subscriptions(&self, jid: &str, excluded_host: Option<HostId>) -> Result<(), StorageError> {
        let mut after = AccountId::new(0);
        loop {
            let owners = self.accounts_with_contact(jid, excluded_host, after).await?;
            let Some((last, _)) = owners.last() else { return Ok(()) };
            after = *last;
            for (owner, _) in owners {
                self.edit(owner, jid, usize::MAX, RosterEdit::cancel_subscriptions)
                    .await?;
            }
        }
    }
}
