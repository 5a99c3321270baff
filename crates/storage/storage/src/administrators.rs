//! Administrators: accounts with a role for the whole server or for one host.

use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Row, Transaction, args};
use crate::grants::{GrantHolders, RevocationScope};
use crate::{AccountId, Clock, GrantParent, HostId, RevocationEvent, StorageError};

/// An administrator's level of access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Full access to the whole server.
    Owner,
    /// Full access to one host.
    Host(HostId),
    /// Read access to everything.
    ReadOnly,
}

/// An account that holds an administrator role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Administrator {
    /// The administrator's account.
    pub account: AccountId,
    /// Localpart of the account's JID.
    pub localpart: String,
    /// Domainpart of the account's JID.
    pub domain: String,
    /// The role currently held.
    pub role: Role,
    /// Time at which the role was granted.
    pub granted_at: Timestamp,
    /// JID of the administrator who granted the role.
    pub granted_by: String,
    /// `true` if a login requires a second factor.
    pub has_second_factor: bool,
}

/// Outcome of granting or revoking a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleChange {
    /// The change was applied.
    Done,
    /// The account is not an administrator.
    NotAdministrator,
    /// Rejected because the account is the last owner.
    LastOwner,
    /// Rejected because an administrator already exists.
    NotFirst,
}

/// Storage handle for administrator roles.
#[derive(Clone)]
pub struct Administrators {
    pub(crate) db: Db,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Administrators {
    /// Cap on the list length, far above any realistic number of administrators.
    const MAX_LIST: i64 = 1_000;
    /// Prefix of [`Administrator::granted_by`] for roles derived from an identity provider's claims.
    pub const GRANTED_BY_BACKEND_PREFIX: &str = "source ";

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads all administrators, sorted by domain and localpart.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<Administrator>, StorageError> {
        // CROSS JOIN makes SQLite drive the join from `administrators` instead of scanning all accounts.
        const LIST: &str = "SELECT d.account_id, a.localpart, h.domain, d.role, d.host_id, d.granted_at, d.granted_by, \
                            f.confirmed_at FROM administrators d CROSS JOIN accounts a CROSS JOIN hosts h \
                            LEFT JOIN second_factors f ON f.account_id = d.account_id \
                            WHERE a.id = d.account_id AND h.id = a.host_id ORDER BY h.domain, a.localpart LIMIT ?";
        let rows = self.db.rows(LIST, args![Self::MAX_LIST]).await?;
        rows.iter().map(Administrator::read).collect()
    }

    /// Returns `true` if there is at least one administrator.
    #[crate::boxed]
    pub async fn any_exist(&self) -> Result<bool, StorageError> {
        let row = self
            .db
            .row("SELECT account_id FROM administrators LIMIT 1", args![])
            .await?;
        Ok(row.is_some())
    }

    /// Reads an account's role, or `None` if it is not an administrator.
    #[crate::boxed]
    pub async fn role(&self, account: AccountId) -> Result<Option<Role>, StorageError> {
        let row = self.db.row(SELECT_ROLE, args![account]).await?;
        row.map(|row| Role::read(&row, 0)).transpose()
    }

    /// Returns `true` if the account's role derives from an identity provider's claims.
    ///
    /// Such a role takes effect only if the user logged in through single sign-on. A password login is not enough,
    /// because a third party may know one of the account's passwords.
    #[crate::boxed]
    pub async fn requires_sso(&self, account: AccountId) -> Result<bool, StorageError> {
        const GRANTED_BY: &str = "SELECT granted_by FROM administrators WHERE account_id = ?";
        let granted_by = self
            .db
            .row(GRANTED_BY, args![account])
            .await?
            .map(|row| row.text(0))
            .transpose()?;
        Ok(granted_by.is_some_and(|granted_by| granted_by.starts_with(Self::GRANTED_BY_BACKEND_PREFIX)))
    }

    /// Returns `true` if this account is the only owner.
    #[crate::boxed]
    pub async fn is_last_owner(&self, account: AccountId) -> Result<bool, StorageError> {
        let rows = self.db.rows(OWNERS, args![account]).await?;
        is_sole_owner(&rows, account)
    }

    /// Grants a role, replacing any previous one. Triggers [`RevocationEvent::RoleGranted`] or
    /// [`RevocationEvent::RoleReduced`].
    #[crate::boxed]
    pub async fn grant(&self, account: AccountId, role: Role, granted_by: &str) -> Result<RoleChange, StorageError> {
        let mut tx = self.begin().await?;
        if role != Role::Owner && is_sole_owner(&tx.rows(OWNERS, args![account]).await?, account)? {
            return Ok(RoleChange::LastOwner);
        }
        self.put(tx, account, role, granted_by).await
    }

    /// Makes an account the first owner, or returns [`RoleChange::NotFirst`] if an administrator already exists. If
    /// calls race, only one succeeds.
    #[crate::boxed]
    pub async fn grant_first(&self, account: AccountId, granted_by: &str) -> Result<RoleChange, StorageError> {
        let mut tx = self.begin().await?;
        let any = tx.row("SELECT account_id FROM administrators LIMIT 1", args![]).await?;
        if any.is_some() {
            return Ok(RoleChange::NotFirst);
        }
        self.put(tx, account, Role::Owner, granted_by).await
    }

    /// Revokes an account's role, triggering [`RevocationEvent::RoleRevoked`].
    #[crate::boxed]
    pub async fn revoke(&self, account: AccountId) -> Result<RoleChange, StorageError> {
        self.revoke_with_successor(account, None).await
    }

    /// Like [`Self::revoke`], but first transfers the account's invitations, webhooks and other
    /// [transferable](crate::GrantKind::is_transferable) grants to `successor`, so that they keep working.
    ///
    /// # Errors
    /// [`StorageError::Conflict`] if the successor is not an active owner.
    #[crate::boxed]
    pub async fn revoke_with_successor(
        &self,
        account: AccountId,
        successor: Option<AccountId>,
    ) -> Result<RoleChange, StorageError> {
        let mut tx = self.begin().await?;
        if is_sole_owner(&tx.rows(OWNERS, args![account]).await?, account)? {
            return Ok(RoleChange::LastOwner);
        }
        if tx.read_role(account).await?.is_none() {
            return Ok(RoleChange::NotAdministrator);
        }

        if let Some(successor) = successor {
            let parent = GrantParent {
                account: Some(successor),
                role: Some(Role::Owner),
                token: None,
            };
            tx.lock_parent(&parent, self.clock.now()).await?;
            tx.lock_account(account).await?;
            tx.transfer_grants(account, successor).await?;
        }
        tx.revoke(account, RevocationEvent::RoleRevoked).await?;
        tx.commit().await?;
        Ok(RoleChange::Done)
    }

    /// Revokes all access that derives from the account's role, such as its API tokens, but not the role itself. This
    /// is used for the last owner, whose role cannot be revoked.
    #[crate::boxed]
    pub async fn revoke_all_but_role(&self, account: AccountId) -> Result<(), StorageError> {
        let mut tx = self.begin().await?;
        tx.revoke_within(
            GrantHolders::Account(account),
            RevocationEvent::RoleRevoked,
            RevocationScope::ExceptRole,
        )
        .await?;
        tx.commit().await
    }

    /// Begins a transaction and locks the `administrators` counter, which serializes role changes across all nodes.
    async fn begin(&self) -> Result<Transaction, StorageError> {
        let mut tx = self.db.begin().await?;
        tx.execute(
            "UPDATE counters SET value = value + 1 WHERE name = 'administrators'",
            args![],
        )
        .await?;
        Ok(tx)
    }

    async fn put(
        &self,
        mut tx: Transaction,
        account: AccountId,
        role: Role,
        granted_by: &str,
    ) -> Result<RoleChange, StorageError> {
        const ADD: &str =
            "INSERT INTO administrators (account_id, role, host_id, granted_at, granted_by) VALUES (?, ?, ?, ?, ?)";
        let is_change = tx.read_role(account).await?.is_some_and(|before| before != role);
        let (event, scope) = match role {
            Role::Host(host) if is_change => (RevocationEvent::RoleReduced, RevocationScope::ExceptWithinHost(host)),
            Role::ReadOnly if is_change => (RevocationEvent::RoleReduced, RevocationScope::All),
            Role::Owner | Role::Host(_) | Role::ReadOnly => (RevocationEvent::RoleGranted, RevocationScope::All),
        };
        tx.revoke_within(GrantHolders::Account(account), event, scope).await?;

        tx.execute("DELETE FROM administrators WHERE account_id = ?", args![account])
            .await?;
        let values = args![account, role.as_str(), role.host(), self.clock.now(), granted_by];
        tx.execute(ADD, values).await?;
        tx.commit().await?;
        Ok(RoleChange::Done)
    }
}

pub(crate) const SELECT_ROLE: &str = "SELECT role, host_id FROM administrators WHERE account_id = ?";
/// Selects up to two owners, which is enough to tell whether the given account is the only one. Any other owner whom an
/// authentication backend has removed is ignored, because that user may never be able to log in again.
const OWNERS: &str = "SELECT d.account_id FROM administrators d JOIN accounts a ON a.id = d.account_id \
                      WHERE d.role = 'owner' AND (a.left_source_at IS NULL OR a.id = ?) LIMIT 2";

/// Returns `true` if `account` is the only entry in `owners`.
fn is_sole_owner(owners: &[Row], account: AccountId) -> Result<bool, StorageError> {
    match owners {
        [owner] => Ok(owner.account(0)? == account),
        _ => Ok(false),
    }
}

impl Role {
    /// Returns the name used in the database and the audit log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Host(_) => "host",
            Self::ReadOnly => "read-only",
        }
    }

    pub(crate) fn host(self) -> Option<i64> {
        match self {
            Self::Host(host) => Some(host.get()),
            Self::Owner | Self::ReadOnly => None,
        }
    }

    /// Decodes the role in `column` and its host ID in the next column.
    pub(crate) fn read(row: &Row, column: usize) -> Result<Self, StorageError> {
        match (row.text(column)?.as_str(), row.maybe_int(column + 1)?) {
            ("owner", _) => Ok(Self::Owner),
            ("host", Some(host)) => Ok(Self::Host(HostId::new(host))),
            ("read-only", _) => Ok(Self::ReadOnly),
            _ => Err(StorageError::corrupt("unknown administrator role")),
        }
    }
}

impl Administrator {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            account: row.account(0)?,
            localpart: row.text(1)?,
            domain: row.text(2)?,
            role: Role::read(row, 3)?,
            granted_at: row.time(5)?,
            granted_by: row.text(6)?,
            has_second_factor: row.maybe_int(7)?.is_some(),
        })
    }
}
