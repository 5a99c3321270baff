//! Tracks who created each invitation, password reset link, API token and integration.
//!
//! These are called *child grants*, and the account, role and API token that authorized one are its *parent*. Revoking
//! the parent also revokes its children, so that a former administrator cannot keep access through them.

use jiff::Timestamp;

use super::revoke::RowSelection;
use super::{GrantHolders, GrantKind};
use crate::accounts::select;
use crate::administrators::SELECT_ROLE;
use crate::db::{Sql, Transaction, args};
use crate::{Account, AccountId, Administrators, Role, StorageError};

/// The creator of a link, API token or integration, and the access with which they created it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantParent {
    /// The creator, or `None` for the server itself and the CLI, whose access cannot be revoked.
    pub account: Option<AccountId>,
    /// The role that the creator acts with, if any.
    pub role: Option<Role>,
    /// Name of the API token that the creator uses, if any.
    pub token: Option<String>,
}

/// A link, API token or integration created by an administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildGrant {
    /// The kind of grant.
    pub kind: GrantKind,
    /// The grant's name or, for a link, its ID.
    pub name: String,
}

impl GrantParent {
    /// The server itself, or the CLI.
    pub const SERVER: Self = Self {
        account: None,
        role: None,
        token: None,
    };

    /// Returns the value for the `parent_account` column.
    pub(crate) fn account_column(&self) -> Option<i64> {
        self.account.map(AccountId::get)
    }
}

impl GrantKind {
    /// Returns whether this kind of grant can be transferred to another owner. API tokens and password reset links
    /// cannot, because their creator could use them to regain access.
    #[must_use]
    pub fn is_transferable(self) -> bool {
        matches!(self, Self::Invitation | Self::Webhook | Self::Hook | Self::RoomWebhook)
    }
}

impl Administrators {
    /// Lists an account's API tokens, along with the valid links and the integrations that it created.
    ///
    /// # Errors
    /// Fails if a database query fails.
    #[crate::boxed]
    pub async fn child_grants(&self, account: AccountId) -> Result<Vec<ChildGrant>, StorageError> {
        use GrantKind::*;

        let mut grants = Vec::new();
        for &kind in GrantKind::ALL {
            let Some(rows) = RowSelection::for_kind(kind, GrantHolders::Account(account)) else {
                continue;
            };
            match kind {
                ApiToken | ScopedToken | Webhook | Hook | RoomWebhook => {
                    for row in self.db.rows(rows.select("name"), &rows.values).await? {
                        grants.push(ChildGrant {
                            kind,
                            name: row.text(0)?,
                        });
                    }
                }
                IssuedPasswordLink | Invitation => {
                    let rows = rows.and("uses > 0 AND expires_at > ?", args![self.clock.now()]);
                    for row in self.db.rows(rows.select("id"), &rows.values).await? {
                        grants.push(ChildGrant {
                            kind,
                            name: row.int(0)?.to_string(),
                        });
                    }
                }
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword
                | WebClientLogin | PortalCookie | ConsoleCookie | Role | RecoveryAddress | RecoveryConfirmation
                | PasswordLink => {}
            }
        }
        Ok(grants)
    }
}

impl Transaction {
    /// Locks and revalidates `parent`, failing with [`StorageError::Conflict`] if it was revoked after the request was
    /// authorized.
    ///
    /// Any later revocation waits for this transaction, and therefore sees the new grant.
    #[crate::boxed]
    pub(crate) async fn lock_parent(&mut self, parent: &GrantParent, now: Timestamp) -> Result<(), StorageError> {
        const LOCK: Sql = Sql::for_update(select!("", "WHERE id = ?"));
        const TOKEN: &str = "SELECT name FROM api_tokens WHERE name = ? AND account_id = ?";
        let Some(id) = parent.account else { return Ok(()) };

        let row = self.row(LOCK, args![id]).await?;
        let account = row.as_ref().map(Account::read).transpose()?;
        let mut is_valid =
            account.is_some_and(|account| !account.is_locked(now) && account.link.deprovisioned_at.is_none());
        if parent.role.is_some() {
            let role = self.read_role(id).await?;
            is_valid &= role == Some(Role::Owner) || role == parent.role;
        }
        if let Some(token) = parent.token.as_deref() {
            is_valid &= self.row(TOKEN, args![token, id]).await?.is_some();
        }
        is_valid
            .then_some(())
            .ok_or_else(|| StorageError::missing_reference("the access that authorized this request has been revoked"))
    }

    pub(crate) async fn read_role(&mut self, account: AccountId) -> Result<Option<Role>, StorageError> {
        let row = self.row(SELECT_ROLE, args![account]).await?;
        row.map(|row| Role::read(&row, 0)).transpose()
    }

    /// Makes `to` the parent of the transferable grants that `from` has created. Disabled ones stay disabled.
    pub(crate) async fn transfer_grants(&mut self, from: AccountId, to: AccountId) -> Result<(), StorageError> {
        for &kind in GrantKind::ALL {
            if kind.is_transferable()
                && let Some(rows) = RowSelection::for_kind(kind, GrantHolders::Account(from))
            {
                self.update_grants(&rows, "parent_account = ?, parent_token = NULL", args![to])
                    .await?;
            }
        }
        Ok(())
    }
}
