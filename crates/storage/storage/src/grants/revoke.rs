//! Applies the revocation policy (see the parent module) to the database.
//!
//! A *grant* is anything that gives continued access, such as a session, a token or an invitation link. For an event
//! such as a password change, this module finds the rows that store each kind of grant, and deletes or disables them as
//! the policy requires.

use super::{GrantKind, GrantOutcome, RevocationEvent};
use crate::db::{Sql, Transaction, Value, args};
use crate::{AccountId, Accounts, Device, HostId, Invalidation, PushDevice, StorageError};

/// The accounts that an event applies to.
#[derive(Clone, Copy)]
pub(crate) enum GrantHolders<'a> {
    Account(AccountId),
    Host(HostId),
    /// The accounts of the named authentication backend.
    Backend(HostId, &'a str),
}

/// Limits a revocation to some of the holders' grants.
///
/// Each variant narrows only the kinds of grant that it is relevant to. The policy applies in full to all other kinds.
#[derive(Clone, Copy)]
pub(crate) enum RevocationScope<'a> {
    All,
    /// Spares this device's push registrations.
    ExceptDevicePush(PushDevice<'a>),
    /// Spares the recovery email address, which received the password reset link.
    ExceptRecoveryAddress,
    /// Spares the role itself.
    ExceptRole,
    /// Spares grants that an administrator of this host could create.
    ExceptWithinHost(HostId),
    /// Affects only this device.
    Device(&'a Device),
    /// Spares the device passwords of other SSO providers.
    Provider(&'a str),
    /// Affects only the named API token and the grants that were created with it.
    Token(&'a str),
}

/// A set of rows: `table WHERE condition`, with the condition's parameters.
pub(super) struct RowSelection<'a> {
    pub(super) table: &'static str,
    pub(super) condition: String,
    pub(super) values: Vec<Value<'a>>,
}

impl Accounts {
    /// Applies [`RevocationEvent::LoggedOutEverywhere`].
    ///
    /// # Errors
    /// Fails if a database query fails.
    #[crate::boxed]
    pub async fn log_out_everywhere(&self, account: AccountId) -> Result<(), StorageError> {
        let change = async {
            let mut tx = self.db.begin().await?;
            tx.revoke(account, RevocationEvent::LoggedOutEverywhere).await?;
            tx.commit().await
        };
        self.logins.with_invalidation(Some(account), change).await
    }
}

impl Transaction {
    /// Applies an event to all of an account's grants. Call this within `LoginCache::with_invalidation` if the event affects
    /// logins.
    pub(crate) async fn revoke(&mut self, account: AccountId, event: RevocationEvent) -> Result<(), StorageError> {
        self.revoke_within(GrantHolders::Account(account), event, RevocationScope::All)
            .await
    }

    /// Like [`Self::revoke`], but for any set of holders and limited to `scope`.
    pub(crate) async fn revoke_within(
        &mut self,
        holders: GrantHolders<'_>,
        event: RevocationEvent,
        scope: RevocationScope<'_>,
    ) -> Result<(), StorageError> {
        if let GrantHolders::Account(account) = holders {
            self.lock_credentials(account).await?;
        }
        if GrantKind::Session.outcome_after(event) == GrantOutcome::Revoke {
            self.end_sessions(holders, event, scope).await?;
        }

        for &kind in GrantKind::ALL {
            let Some(rows) = RowSelection::for_kind(kind, holders) else {
                continue;
            };
            let rows = rows.limit_to(kind, scope);
            match kind.outcome_after(event) {
                GrantOutcome::Revoke => self.delete_grants(kind, &rows).await?,
                GrantOutcome::Disable if kind == GrantKind::RecoveryAddress => {
                    self.update_grants(&rows, "suspended = 1", args![]).await?;
                }
                GrantOutcome::Disable => self.update_grants(&rows, "is_disabled = 1", args![]).await?,
                // Suspension needs no write. Its cause, such as an account lock, is checked whenever the grant is used.
                GrantOutcome::Suspend | GrantOutcome::Keep => {}
            }
        }
        Ok(())
    }

    /// Deletes stored grants that their holder is replacing or giving up. The caller must hold the account's row lock.
    pub(crate) async fn discard_grants(&mut self, account: AccountId, kinds: &[GrantKind]) -> Result<(), StorageError> {
        for &kind in kinds {
            if let Some(rows) = RowSelection::for_kind(kind, GrantHolders::Account(account)) {
                self.delete_grants(kind, &rows).await?;
            }
        }
        Ok(())
    }

    /// Invalidates the holders' existing logins. Nodes then close the corresponding streams, including those that have
    /// not bound a resource yet or are waiting to be resumed.
    async fn end_sessions(
        &mut self,
        holders: GrantHolders<'_>,
        event: RevocationEvent,
        scope: RevocationScope<'_>,
    ) -> Result<(), StorageError> {
        const NEXT_VERSION: &str =
            "credentials_version = CASE WHEN credentials_version < ? THEN ? ELSE credentials_version END + 1";
        match (holders, event, scope) {
            (GrantHolders::Account(account), _, RevocationScope::Device(device)) => {
                self.record_revocation(account, Some(device)).await?;
            }
            // Leave the credentials version alone, so that tokens work again after an unlock. Record the revocation
            // instead, so that a node still closes the sessions if the account is unlocked before it sees the lock.
            (GrantHolders::Account(account), RevocationEvent::Locked, _) => {
                self.record_revocation(account, None).await?;
            }
            (_, RevocationEvent::HostDisabled, _) => {}
            _ => {
                let floor = self.version_floor();
                self.update_grants(&holders.accounts(), NEXT_VERSION, args![floor, floor])
                    .await?;
            }
        }

        match holders {
            GrantHolders::Account(account) => {
                self.journal(Invalidation::Access(account)).await?;
                // Nodes cache the push registrations as part of the account's profile.
                self.journal(Invalidation::Profile(account)).await
            }
            GrantHolders::Backend(..) => self.journal(Invalidation::Everything).await,
            // Nodes poll the host list and close the sessions of any host that they no longer serve.
            GrantHolders::Host(_) => Ok(()),
        }
    }

    async fn delete_grants(&mut self, kind: GrantKind, rows: &RowSelection<'_>) -> Result<(), StorageError> {
        let RowSelection {
            table,
            condition,
            values,
        } = rows;
        let mut targets = Vec::new();
        if kind == GrantKind::ConsoleCookie {
            targets.push(format!("console_pending_logins WHERE {condition}"));
        }
        if matches!(kind, GrantKind::DevicePassword | GrantKind::WebClientLogin) {
            for device in self
                .rows(rows.select("account_id, client, password_expires_at"), values)
                .await?
            {
                const PUSH: &str = "DELETE FROM push_services WHERE account_id = ? AND client = ?";
                // The web client gets its device password through an account portal login. End that login too, because
                // it could issue a new password. The two are matched by their shared expiry time.
                const PORTAL_LOGIN: &str = "DELETE FROM user_sessions WHERE account_id = ? AND expires_at = ?";
                let account = device.account(0)?;
                let client = device.text(1)?;
                let expires_at = device.maybe_int(2)?;
                self.execute(PUSH, args![account, client.as_str()]).await?;
                self.execute(PORTAL_LOGIN, args![account, expires_at]).await?;
            }
        }
        targets.push(format!("{table} WHERE {condition}"));

        for target in targets {
            let delete = Sql::interned(format!("DELETE FROM {target}"));
            self.execute(delete, values).await?;
        }
        Ok(())
    }

    /// Runs `UPDATE … SET assignments` on `rows`. If they are integrations, this also makes all nodes reload them.
    pub(super) async fn update_grants(
        &mut self,
        rows: &RowSelection<'_>,
        assignments: &str,
        values: &[Value<'_>],
    ) -> Result<(), StorageError> {
        const BUMP_VERSION: &str = "UPDATE counters SET value = value + 1 WHERE name = 'properties'";
        let mut version = "";
        if rows.table == "integrations" {
            if self.row(rows.select("name"), &rows.values).await?.is_none() {
                return Ok(());
            }
            self.execute(BUMP_VERSION, args![]).await?;
            version = ", version = (SELECT c.value FROM counters c WHERE c.name = 'properties')";
        }

        let update = format!(
            "UPDATE {} SET {assignments}{version} WHERE {}",
            rows.table, rows.condition
        );
        let values = [values, rows.values.as_slice()].concat();
        self.execute(Sql::interned(update), &values).await.map(drop)
    }
}

impl<'a> GrantHolders<'a> {
    fn accounts(self) -> RowSelection<'a> {
        let (condition, values) = match self {
            Self::Account(account) => ("id = ?", args![account].to_vec()),
            Self::Host(host) => ("host_id = ?", args![host.get()].to_vec()),
            Self::Backend(host, name) => (
                "host_id = ? AND in_directory = 1 AND source_name = ?",
                args![host.get(), name].to_vec(),
            ),
        };
        RowSelection {
            table: "accounts",
            condition: condition.to_owned(),
            values,
        }
    }

    /// Selects the rows in `table` whose `column` references one of these accounts.
    fn rows(self, table: &'static str, column: &str) -> RowSelection<'a> {
        let accounts = self.accounts();
        let condition = match self {
            Self::Account(_) => format!("{column} = ?"),
            Self::Host(_) | Self::Backend(..) => {
                format!("{column} IN (SELECT id FROM accounts WHERE {})", accounts.condition)
            }
        };
        RowSelection {
            table,
            condition,
            values: accounts.values,
        }
    }
}

impl<'a> RowSelection<'a> {
    /// Selects the rows that store the holders' grants of this kind. Returns `None` for streams, which exist only in
    /// memory.
    pub(super) fn for_kind(kind: GrantKind, holders: GrantHolders<'a>) -> Option<Self> {
        let held_in = |table| holders.rows(table, "account_id");
        let created_in = |table| holders.rows(table, "parent_account");
        Some(match kind {
            GrantKind::Session | GrantKind::UnboundStream | GrantKind::DetachedSession => return None,
            GrantKind::PushRegistration => held_in("push_services"),
            GrantKind::FastToken => held_in("tokens"),
            GrantKind::DevicePassword => {
                held_in("devices").and("password_hash IS NOT NULL AND password_expires_at IS NULL", &[])
            }
            GrantKind::WebClientLogin => held_in("devices").and("password_expires_at IS NOT NULL", &[]),
            GrantKind::PortalCookie => held_in("user_sessions"),
            GrantKind::ConsoleCookie => held_in("console_sessions"),
            GrantKind::Role => held_in("administrators"),
            GrantKind::ApiToken => {
                held_in("api_tokens").and("name NOT IN (SELECT token_name FROM api_token_scopes)", &[])
            }
            GrantKind::ScopedToken => {
                held_in("api_tokens").and("name IN (SELECT token_name FROM api_token_scopes)", &[])
            }
            GrantKind::RecoveryAddress => held_in("recovery_addresses"),
            GrantKind::RecoveryConfirmation => held_in("recovery_confirmations"),
            GrantKind::PasswordLink => held_in("invitations").and("purpose = 'password'", &[]),
            GrantKind::IssuedPasswordLink => created_in("invitations").and("purpose = 'password'", &[]),
            GrantKind::Invitation => created_in("invitations").and("purpose = 'account'", &[]),
            GrantKind::Webhook => created_in("integrations").and("kind = 'webhook'", &[]),
            GrantKind::Hook => created_in("integrations").and("kind = 'hook'", &[]),
            GrantKind::RoomWebhook => created_in("room_webhooks"),
        })
    }

    fn limit_to(self, kind: GrantKind, scope: RevocationScope<'a>) -> Self {
        use GrantKind::*;

        match (scope, kind) {
            (RevocationScope::ExceptDevicePush(device), PushRegistration) => {
                self.and("resource <> ? OR client <> ?", args![device.resource, device.client])
            }
            (RevocationScope::ExceptRole, Role) | (RevocationScope::ExceptRecoveryAddress, RecoveryAddress) => {
                self.and("1 = 0", &[])
            }
            (RevocationScope::ExceptWithinHost(host), IssuedPasswordLink) => self.and(
                "host_id <> ? OR account_id IN (SELECT d.account_id FROM administrators d)",
                args![host.get()],
            ),
            (RevocationScope::ExceptWithinHost(host), Invitation) => self.and("host_id <> ?", args![host.get()]),
            (RevocationScope::ExceptWithinHost(host), Webhook | Hook) => {
                self.and("is_of_owner = 1 OR host_id IS NULL OR host_id <> ?", args![host.get()])
            }
            (RevocationScope::ExceptWithinHost(host), RoomWebhook) => self.and(
                "room_id NOT IN (SELECT id FROM rooms WHERE host_id = ?)",
                args![host.get()],
            ),
            // Clients without an ID can only be distinguished by resource.
            (RevocationScope::Device(device), PushRegistration) => self.and(
                "resource = ? OR (client = ? AND client <> '')",
                args![device.resource.as_str(), device.client.as_str()],
            ),
            (RevocationScope::Device(device), FastToken | DevicePassword | WebClientLogin) => {
                self.and("client = ?", args![device.client.as_str()])
            }
            (RevocationScope::Provider(name), DevicePassword) => self.and("password_source IN (?, '')", args![name]),
            (RevocationScope::Token(name), ApiToken | ScopedToken) => self.and("name = ?", args![name]),
            (RevocationScope::Token(name), IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook) => {
                self.and("parent_token = ?", args![name])
            }
            _ => self,
        }
    }

    pub(super) fn and(mut self, condition: &'static str, values: &[Value<'a>]) -> Self {
        self.condition = format!("{} AND ({condition})", self.condition);
        self.values.extend_from_slice(values);
        self
    }

    pub(super) fn select(&self, columns: &'static str) -> Sql {
        Sql::interned(format!(
            "SELECT {columns} FROM {} WHERE {} ORDER BY 1",
            self.table, self.condition
        ))
    }
}
