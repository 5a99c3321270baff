//! Accounts that belong to a source of accounts, such as an LDAP directory.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    Account, AccountId, Accounts, HostId, Lock, NewAccountData, RevocationEvent, RosterItem, StorageError,
    Subscription,
    accounts::{COLUMNS, mark_groups_changed, select},
    db::{Row, Sql, Transaction, args},
    events::EventData,
    grants::{Extent, Holders},
    roster_row::columns,
};

/// The tie between an account and the sources of its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLink {
    /// Name of the source that has the account. The host may no longer have that source.
    pub source: Option<String>,
    /// The last answers of sources, encoded by the crate `auth_backends`.
    pub data: String,
    /// Time since which the source does not let the person in.
    pub left_at: Option<Timestamp>,
    /// Name in shared rosters; may be empty.
    pub display_name: String,
}

/// An account, as a comparison with a source needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceAccount {
    /// The account.
    pub account: Account,
    /// Whether it has a vCard that was not edited since the source has put its profile into it.
    pub has_profile: bool,
}

impl SourceLink {
    /// Name of the only source that a host could have before schema 14.
    pub const FIRST_SOURCE: &str = "ldap";

    /// Reads the five columns that start at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        Ok(Self {
            source: row.flag(first)?.then_some(row.text(first + 1)?),
            data: row.maybe_text(first + 2)?.unwrap_or_default(),
            left_at: row.maybe_time(first + 3)?,
            display_name: row.maybe_text(first + 4)?.unwrap_or_default(),
        })
    }
}

impl Accounts {
    /// Reads a page of all accounts of a host whose localparts sort after `after`.
    #[crate::boxed]
    pub async fn for_comparison(
        &self,
        host: HostId,
        after: &str,
        limit: u32,
    ) -> Result<Vec<SourceAccount>, StorageError> {
        const PAGE: &str = select!(
            ", edited",
            "LEFT JOIN vcards ON account_id = id WHERE host_id = ? AND localpart > ? ORDER BY localpart LIMIT ?"
        );
        let read = |row: &Row| {
            Ok(SourceAccount {
                account: Account::read(row)?,
                has_profile: row.maybe_int(COLUMNS)? == Some(0),
            })
        };
        let rows = self.db.rows(PAGE, args![host.get(), after, i64::from(limit)]).await?;
        rows.iter().map(read).collect()
    }

    /// Replaces the link of an account. Returns `false` and changes nothing if it is no longer equal to `from`.
    ///
    /// A departure is a [`RevocationEvent::DroppedByBackend`], and another source a [`RevocationEvent::BackendChanged`].
    /// `noticed` is an event that only the caller can detect, such as a new password.
    #[crate::boxed]
    pub async fn relink(
        &self,
        account: AccountId,
        from: &SourceLink,
        to: &SourceLink,
        noticed: Option<RevocationEvent>,
    ) -> Result<bool, StorageError> {
        self.replace_link(account, from, to, noticed, Extent::All).await
    }

    /// Like [`Self::relink`], but a departure spares the role itself. Everything that derives from the role ends.
    #[crate::boxed]
    pub async fn relink_keeping_role(
        &self,
        account: AccountId,
        from: &SourceLink,
        to: &SourceLink,
    ) -> Result<bool, StorageError> {
        self.replace_link(account, from, to, None, Extent::ExceptRole).await
    }

    async fn replace_link(
        &self,
        account: AccountId,
        from: &SourceLink,
        to: &SourceLink,
        noticed: Option<RevocationEvent>,
        departure: Extent<'_>,
    ) -> Result<bool, StorageError> {
        const LOCK: Sql = Sql::locking(select!("", "WHERE id = ?"));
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
                .is_none_or(|now| now.link != *from)
            {
                return Ok(false);
            }
            let source = to.source.as_deref().unwrap_or(SourceLink::FIRST_SOURCE);
            let (data, name) = (to.data.as_str(), to.display_name.as_str());
            tx.execute(SET, args![to.source.is_some(), source, data, to.left_at, name, account])
                .await?;
            if from.left_at.is_none() && to.left_at.is_some() {
                tx.revoke_within(Holders::Account(account), RevocationEvent::DroppedByBackend, departure)
                    .await?;
            } else if from.source != to.source {
                tx.revoke(account, RevocationEvent::BackendChanged).await?;
            }
            if let Some(event) = noticed {
                tx.revoke(account, event).await?;
            }
            if from.left_at.is_some() != to.left_at.is_some() {
                let event = match to.left_at {
                    Some(_) => EventData::AccountLocked,
                    None => EventData::AccountUnlocked,
                };
                self.log.events.write_of_account(&mut tx, account, event).await?;
            }
            tx.commit().await?;
            if is_renamed {
                self.db.notify().await;
            }
            Ok(true)
        };
        self.logins.changing(Some(account), change).await
    }

    /// Applies [`RevocationEvent::BackendRemoved`] to all accounts of a source. Returns their IDs and localparts.
    #[crate::boxed]
    pub async fn end_access_by_source(
        &self,
        host: HostId,
        source: &str,
    ) -> Result<Vec<(AccountId, String)>, StorageError> {
        const OWN: &str =
            "SELECT id, localpart FROM accounts WHERE host_id = ? AND in_directory = 1 AND source_name = ?";
        let change = async {
            let mut tx = self.db.begin().await?;
            tx.revoke_within(
                Holders::Backend(host, source),
                RevocationEvent::BackendRemoved,
                Extent::All,
            )
            .await?;
            let rows = tx.rows(OWN, args![host.get(), source]).await?;
            tx.commit().await?;
            rows.iter().map(|row| Ok((row.account(0)?, row.text(1)?))).collect()
        };
        self.logins.changing(None, change).await
    }

    /// Gives imported data and a lock to an account that a source has made. Returns `false` and changes nothing if the
    /// account was used or imported before. Contact requests that it has got meanwhile stay.
    #[crate::boxed]
    pub async fn fill_unused(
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
            if data.card.is_some() {
                tx.execute("DELETE FROM vcards WHERE account_id = ?", args![account])
                    .await?;
            }
            let contacts = &tx.take_requests(account, data.contacts).await?;
            tx.add_data(&[(account, &NewAccountData { contacts, ..*data })]).await?;
            tx.execute("UPDATE vcards SET edited = 1 WHERE account_id = ?", args![account])
                .await?;
            tx.revoke(account, RevocationEvent::Locked).await?;
            tx.commit().await.map(|()| true)
        };
        self.logins.changing(Some(account), change).await
    }
}

impl Transaction {
    /// Deletes a roster that has only requests of others. Returns them together with `contacts`.
    async fn take_requests(
        &mut self,
        account: AccountId,
        contacts: &[RosterItem],
    ) -> Result<Vec<RosterItem>, StorageError> {
        const LOCK: Sql = Sql::locking("SELECT version FROM rosters WHERE account_id = ?");
        const REQUESTS: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM roster_items i WHERE i.account_id = ? AND i.removed = 0"
        );
        self.row(LOCK, args![account]).await?;
        let mut all = contacts.to_vec();
        for row in self.rows(REQUESTS, args![account]).await? {
            let request = RosterItem::read(&row, 0)?;
            match all.iter_mut().find(|contact| contact.jid == request.jid) {
                Some(contact) if matches!(contact.subscription, Subscription::From | Subscription::Both) => {}
                Some(contact) => contact.pending_in = request.pending_in,
                None => all.push(request),
            }
        }
        self.execute("DELETE FROM roster_items WHERE account_id = ?", args![account])
            .await?;
        self.execute("DELETE FROM rosters WHERE account_id = ?", args![account])
            .await?;
        Ok(all)
    }
}
