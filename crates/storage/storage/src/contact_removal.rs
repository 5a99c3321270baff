//! Rosters of others that name a deleted account. A new account of the same name must not inherit anything from it.

use crate::db::args;
use crate::{AccountId, HostId, Roster, RosterEdit, RosterItem, StorageError, Subscription};

/// Maximum number of rosters in one answer.
const BATCH_SIZE: i64 = 500;

impl RosterEdit {
    /// Ends the subscriptions, requests and approvals of a contact whose account is deleted. The entry stays with its
    /// name and groups, unless the user has never seen it.
    #[must_use]
    pub fn end_contact(item: Option<&RosterItem>) -> Self {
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
    /// Reads accounts whose rosters have a subscription, a request or an approval for this address, sorted by id, with
    /// their bare JIDs. Leaves out the accounts of the host `except`, and those up to `after`. An empty answer is the
    /// end of the list.
    #[crate::boxed]
    pub async fn owners_of_contact(
        &self,
        address: &str,
        except: Option<HostId>,
        after: AccountId,
    ) -> Result<Vec<(AccountId, String)>, StorageError> {
        const OWNERS: &str = "SELECT i.account_id, a.localpart, h.domain FROM roster_items i \
                              JOIN accounts a ON a.id = i.account_id JOIN hosts h ON h.id = a.host_id \
                              WHERE i.jid = ? AND i.account_id > ? AND i.removed = 0 AND a.host_id <> ? AND \
                              (i.subscription <> 0 OR i.ask <> 0 OR i.approved <> 0 OR i.pending_in IS NOT NULL) \
                              ORDER BY i.account_id LIMIT ?";
        // No host has the number 0.
        let except = except.map_or(0, HostId::get);
        let rows = self.db.rows(OWNERS, args![address, after, except, BATCH_SIZE]).await?;
        rows.iter()
            .map(|row| Ok((row.account(0)?, format!("{}@{}", row.text(1)?, row.text(2)?))))
            .collect()
    }

    /// Ends the subscriptions, requests and approvals that all rosters have for an account which is about to be
    /// deleted. Leaves out the rosters of the host `except`. A running server has done this before, and has informed
    /// the users.
    #[crate::boxed]
    pub async fn end_contact(&self, address: &str, except: Option<HostId>) -> Result<(), StorageError> {
        let mut after = AccountId::new(0);
        loop {
            let owners = self.owners_of_contact(address, except, after).await?;
            let Some((last, _)) = owners.last() else { return Ok(()) };
            after = *last;
            for (owner, _) in owners {
                self.edit(owner, address, usize::MAX, RosterEdit::end_contact).await?;
            }
        }
    }
}
