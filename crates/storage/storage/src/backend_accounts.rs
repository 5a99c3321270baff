//! Accounts managed by an authentication backend, such as an LDAP directory.
//!
//! Column names predate the term *backend*: `in_directory` and the columns with `source` in their name apply to every
//! kind of backend.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    Account, AccountId, Accounts, HostId, Lock, NewAccountData, RevocationEvent, RosterItem, StorageError,
    Subscription,
    accounts::{COLUMN_COUNT, mark_groups_changed, select},
    db::{Row, Sql, Transaction, args},
    events::EventData,
    grants::{GrantHolders, RevocationScope},
    roster_row::columns,
};

/// Links an account to one of its host's authentication backends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendLink {
    /// Name of the backend that manages the account. The backend may have since been removed from the host.
    pub backend: Option<String>,
    /// The most recent backend responses, encoded by the `auth_backends` crate.
    pub data: String,
    /// When the account lost access because its user was removed or disabled in the backend. `None` while it is active.
    pub deprovisioned_at: Option<Timestamp>,
    /// Display name for shared rosters; may be empty.
    pub display_name: String,
}

/// The account data needed for a backend sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackendAccount {
    /// The stored account, including its backend link.
    pub account: Account,
    /// Whether the account has a vCard that has not been edited since the backend populated it.
    pub vcard_matches_backend: bool,
}

impl BackendLink {
    /// Name of the single backend that a host could have before schema version 14.
    pub const LEGACY_BACKEND: &str = "ldap";

    /// Reads the five columns that start at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        Ok(Self {
            backend: row.flag(first)?.then_some(row.text(first + 1)?),
            data: row.maybe_text(first + 2)?.unwrap_or_default(),
            deprovisioned_at: row.maybe_time(first + 3)?,
            display_name: row.maybe_text(first + 4)?.unwrap_or_default(),
        })
    }
}

impl Accounts {
    /// Returns a page of a host's accounts in localpart order, starting after `after`.
    #[crate::boxed]
    pub async fn list_for_sync(
        &self,
        host: HostId,
        after: &str,
        limit: u32,
    ) -> Result<Vec<BackendAccount>, StorageError> {
        const PAGE: &str = select!(
            ", edited",
            "LEFT JOIN vcards ON account_id = id WHERE host_id = ? AND localpart > ? ORDER BY localpart LIMIT ?"
        );
        let read = |row: &Row| {
            Ok(BackendAccount {
                account: Account::read(row)?,
                vcard_matches_backend: row.maybe_int(COLUMN_COUNT)? == Some(0),
            })
        };
        let rows = self.db.rows(PAGE, args![host.get(), after, i64::from(limit)]).await?;
        rows.iter().map(read).collect()
    }

    /// Replaces an account's link if it still equals `from`. Otherwise changes nothing and returns `false`.
    ///
    /// Deprovisioning triggers [`RevocationEvent::Deprovisioned`], and switching backends triggers
    /// [`RevocationEvent::BackendChanged`]. Pass any event that only the caller can detect, such as a password change,
    /// as `extra_event`.
    #[crate::boxed]
    pub async fn compare_and_swap_link(
        &self,
        account: AccountId,
        from: &BackendLink,
        to: &BackendLink,
        extra_event: Option<RevocationEvent>,
    ) -> Result<bool, StorageError> {
        self.replace_link(account, from, to, extra_event, RevocationScope::All)
            .await
    }

    /// Like [`Self::compare_and_swap_link`], but a deprovisioned account keeps its role. Everything derived from the
    /// role is still revoked.
    #[crate::boxed]
    pub async fn compare_and_swap_link_keeping_role(
        &self,
        account: AccountId,
        from: &BackendLink,
        to: &BackendLink,
    ) -> Result<bool, StorageError> {
        self.replace_link(account, from, to, None, RevocationScope::ExceptRole)
            .await
    }

    /// Performs the compare-and-swap. `revocation_scope` determines how much is revoked if the account is
    /// deprovisioned.
    async fn replace_link(
        &self,
        account: AccountId,
        from: &BackendLink,
        to: &BackendLink,
        extra_event: Option<RevocationEvent>,
        revocation_scope: RevocationScope<'_>,
    ) -> Result<bool, StorageError> {
        const LOCK: Sql = Sql::for_update(select!("", "WHERE id = ?"));
        const SET: &str = "UPDATE accounts SET in_directory = ?, source_name = ?, source_data = ?, left_source_at = ?, \
                           display_name = ? WHERE id = ?";
        let change = async {
            let mut tx = self.db.begin().await?;
            let is_renamed = from.display_name != to.display_name && mark_groups_changed(&mut tx, account).await?;
            let row = tx.row(LOCK, args![account]).await?;
            if row
                .as_ref()
                .map(Account::read)
                .transpose()?
                .is_none_or(|current| current.link != *from)
            {
                return Ok(false);
            }

            let backend = to.backend.as_deref().unwrap_or(BackendLink::LEGACY_BACKEND);
            let data = to.data.as_str();
            let name = to.display_name.as_str();
            tx.execute(
                SET,
                args![to.backend.is_some(), backend, data, to.deprovisioned_at, name, account],
            )
            .await?;

            if from.deprovisioned_at.is_none() && to.deprovisioned_at.is_some() {
                tx.revoke_within(
                    GrantHolders::Account(account),
                    RevocationEvent::Deprovisioned,
                    revocation_scope,
                )
                .await?;
            } else if from.backend != to.backend {
                tx.revoke(account, RevocationEvent::BackendChanged).await?;
            }
            if let Some(event) = extra_event {
                tx.revoke(account, event).await?;
            }
            if from.deprovisioned_at.is_some() != to.deprovisioned_at.is_some() {
                let event = match to.deprovisioned_at {
                    Some(_) => EventData::AccountLocked,
                    None => EventData::AccountUnlocked,
                };
                self.log.events.write_account_event(&mut tx, account, event).await?;
            }

            tx.commit().await?;
            if is_renamed {
                self.db.notify().await;
            }
            Ok(true)
        };
        self.logins.with_invalidation(Some(account), change).await
    }

    /// Applies [`RevocationEvent::BackendRemoved`] to all of a backend's accounts and returns their IDs and localparts.
    #[crate::boxed]
    pub async fn revoke_backend_access(
        &self,
        host: HostId,
        backend: &str,
    ) -> Result<Vec<(AccountId, String)>, StorageError> {
        const ACCOUNTS: &str =
            "SELECT id, localpart FROM accounts WHERE host_id = ? AND in_directory = 1 AND source_name = ?";
        let change = async {
            let mut tx = self.db.begin().await?;
            tx.revoke_within(
                GrantHolders::Backend(host, backend),
                RevocationEvent::BackendRemoved,
                RevocationScope::All,
            )
            .await?;
            let rows = tx.rows(ACCOUNTS, args![host.get(), backend]).await?;
            tx.commit().await?;
            rows.iter().map(|row| Ok((row.account(0)?, row.text(1)?))).collect()
        };
        self.logins.with_invalidation(None, change).await
    }

    /// Imports data into an account that a backend created, and locks the account. Pending inbound subscription
    /// requests are preserved.
    ///
    /// Returns `false` without changing anything if the account has already been used or imported.
    #[crate::boxed]
    pub async fn import_into_unused(
        &self,
        account: AccountId,
        data: &NewAccountData<'_>,
        lock: &Lock,
    ) -> Result<bool, StorageError> {
        const LOCK: &str = "UPDATE accounts SET locked = 1, lock_reason = ?, locked_until = ? \
                            WHERE id = ? AND last_login IS NULL AND locked = 0 \
                            AND NOT EXISTS (SELECT 1 FROM roster_items WHERE account_id = ? AND listed = 1)";
        const IMPORT: &str =
            "UPDATE account_origins SET source = 'import' WHERE account_id = ? AND source = 'directory'";
        let change = async {
            let mut tx = self.db.begin().await?;
            let locked = tx
                .execute(LOCK, args![lock.reason.as_deref(), lock.until, account, account])
                .await?;
            if locked == 0 || tx.execute(IMPORT, args![account]).await? == 0 {
                return Ok(false);
            }

            if data.vcard.is_some() {
                tx.execute("DELETE FROM vcards WHERE account_id = ?", args![account])
                    .await?;
            }
            let contacts = &tx.take_subscription_requests(account, data.contacts).await?;
            tx.add_initial_data(&[(account, &NewAccountData { contacts, ..*data })])
                .await?;
            tx.execute("UPDATE vcards SET edited = 1 WHERE account_id = ?", args![account])
                .await?;
            tx.revoke(account, RevocationEvent::Locked).await?;
            tx.commit().await.map(|()| true)
        };
        self.logins.with_invalidation(Some(account), change).await
    }
}

impl Transaction {
    /// Deletes the account's roster, which must contain only inbound subscription requests. Returns a copy of
    /// `contacts` with those requests merged in.
    async fn take_subscription_requests(
        &mut self,
        account: AccountId,
        contacts: &[RosterItem],
    ) -> Result<Vec<RosterItem>, StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT version FROM rosters WHERE account_id = ?");
        const REQUESTS: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM roster_items i WHERE i.account_id = ? AND i.removed = 0"
        );
        self.row(LOCK, args![account]).await?;
        let mut merged = contacts.to_vec();
        for row in self.rows(REQUESTS, args![account]).await? {
            let request = RosterItem::read(&row, 0)?;
            match merged.iter_mut().find(|contact| contact.jid == request.jid) {
                Some(contact) if matches!(contact.subscription, Subscription::From | Subscription::Both) => {}
                Some(contact) => contact.pending_in = request.pending_in,
                None => merged.push(request),
            }
        }
        self.execute("DELETE FROM roster_items WHERE account_id = ?", args![account])
            .await?;
        self.execute("DELETE FROM rosters WHERE account_id = ?", args![account])
            .await?;
        Ok(merged)
    }
}
