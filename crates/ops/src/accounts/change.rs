//! Creating, changing and deleting accounts. The database changes first and live sessions are notified after it, so
//! nobody can log in with the old data in between.

use std::{net::Ipv4Addr, time::Duration};

use auth::PasswordError;
use protocol::Jid;
use router::Removed;
use storage::NewAccount;
use text::text;

use super::{Accounts, Found, account_address, require_account_change, require_account_opening};
use crate::{Actor, CloseReason, Lock, OpsError, Password, audit::AuditAction};

/// Result of [`Accounts::stop`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Number of closed sessions.
    pub sessions: usize,
    /// Things that were removed.
    pub removed: Removed,
    /// Whether the removal is over. If not, the server continues it while it runs.
    pub is_finished: bool,
}

impl Accounts {
    /// Creates an account.
    ///
    /// # Errors
    /// If the name is taken, looks like another or is in a directory, the host is unknown or the password cannot be used.
    #[crate::boxed]
    pub async fn add(&self, actor: &Actor, address: &str, password: &Password) -> Result<(), OpsError> {
        self.add_for(actor, address, password, false).await
    }

    /// Creates an account that becomes an administrator right after it, whose password has stricter rules.
    pub(crate) async fn add_for(
        &self,
        actor: &Actor,
        address: &str,
        password: &Password,
        is_administrator: bool,
    ) -> Result<(), OpsError> {
        let work = async {
            let (jid, local, host) = self.free_address(actor, address).await?;
            self.authenticator
                .check_new_password(&local, password.reveal(), is_administrator)?;
            let credentials = self.authenticator.make_credentials(password.reveal()).await?;
            let made = self.make(&jid, NewAccount::open(host, &local, &credentials)).await?;
            made.ok_or_else(|| OpsError::Exists(jid.clone()))?;
            self.live.forget(&jid);
            tracing::info!(%actor, account = %jid, "an account was added");
            Ok(())
        };
        let action = AuditAction {
            after: self.lookalike_note(),
            ..AuditAction::new("account.add", address)
        };
        self.audit.record(actor, action, work).await
    }

    /// Returns whether somebody on this machine can log in to the account with this password.
    pub(crate) async fn has_password(&self, account: &Jid, password: &Password) -> bool {
        let (name, from) = (account.local().unwrap_or_default(), Ipv4Addr::LOCALHOST.into());
        let login = self
            .authenticator
            .check_password(account.domain(), name, password.reveal(), from);
        login.await.is_ok()
    }

    /// Changes the password of an account and ends its sessions, tokens and push registrations, which were based on the
    /// old one. Returns the number of sessions.
    ///
    /// # Errors
    /// If there is no such account or the password cannot be used.
    #[crate::boxed]
    pub async fn set_password(&self, actor: &Actor, address: &str, password: &Password) -> Result<usize, OpsError> {
        let change = |found: Found| async move {
            require_account_opening(&self.storage, actor, found.account.id).await?;
            let (id, password) = (found.account.id, password.reveal());
            let is_administrator = self.storage.administrators().role(id).await?.is_some();
            self.authenticator
                .check_new_password(&found.account.localpart, password, is_administrator)?;
            let changed = self.authenticator.change_password(id, password).await;
            changed.map_err(|error| match error {
                PasswordError::NoAccount => OpsError::NoAccount(found.jid.clone()),
                error => error.into(),
            })?;
            self.live.profile_changed(&found.jid);
            Ok(self.live.close(&found.jid, &CloseReason::PasswordChanged))
        };
        let action = AuditAction::new("account.password", address);
        self.change(actor, action, change).await
    }

    /// Locks an account: nobody can log in, and its sessions and push registrations end. Returns the number of sessions.
    ///
    /// # Errors
    /// If there is no such account.
    #[crate::boxed]
    pub async fn lock(&self, actor: &Actor, address: &str, lock: &Lock) -> Result<usize, OpsError> {
        let change = |found: Found| async move {
            let jid = found.jid.clone();
            self.set_lock(found, Some(lock)).await?;
            Ok(self.live.close(&jid, &CloseReason::Locked))
        };
        let action = AuditAction {
            after: Some(lock.to_string()),
            ..AuditAction::new("account.lock", address)
        };
        self.change(actor, action, change).await
    }

    /// Stops a spammer: locks the account, and removes its undelivered and held messages, its contact requests and its
    /// subscriptions to nodes, at all hosts. A lock without a reason keeps that of an earlier one. What a deleted
    /// account has left is removed, too.
    ///
    /// # Errors
    /// If the actor lacks permission, it is the actor's own account, or there is none and it has left nothing.
    #[crate::boxed]
    pub async fn stop(&self, actor: &Actor, address: &str, lock: &Lock) -> Result<Stopped, OpsError> {
        let work = async {
            let (jid, mut stopped) = (account_address(address)?.0, Stopped::default());
            require_account_change(&self.storage, actor, &jid).await?;
            if matches!(actor, Actor::Account { jid: own, .. } | Actor::Token { jid: own, .. } if *own == jid) {
                return Err(OpsError::Refused(text!(
                    "{jid} is your own account; you would lock yourself out"
                )));
            }
            let exists = match self.found(actor, address).await {
                Ok(found) => {
                    let earlier = found.account.lock.as_ref().and_then(|lock| lock.reason.clone());
                    let (reason, until) = (lock.reason.clone().or(earlier), lock.until);
                    self.set_lock(found, Some(&Lock { reason, until })).await?;
                    stopped.sessions = self.live.close(&jid, &CloseReason::Locked);
                    true
                }
                Err(OpsError::NoAccount(_)) => false,
                Err(error) => return Err(error),
            };
            let removed = &mut stopped.removed;
            stopped.is_finished = match self.live.remove_sent_by(&jid, removed).await {
                Err(OpsError::NoServer) => removed.sweep_sender(&self.storage, None, &jid, Duration::MAX).await?,
                outcome => outcome?,
            };
            if !exists && stopped.is_finished && stopped.removed == Removed::default() {
                return Err(OpsError::NoAccount(jid));
            }
            tracing::info!(%actor, account = %jid, removed = ?stopped.removed, "an account was stopped");
            Ok(stopped)
        };
        let action = AuditAction {
            after: Some(lock.to_string()),
            ..AuditAction::new("account.stop", address)
        };
        self.audit.record(actor, action, work).await
    }

    /// Unlocks an account. That [approves](Self::approve) one that waits.
    ///
    /// # Errors
    /// If there is no such account.
    #[crate::boxed]
    pub async fn unlock(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        let action = AuditAction::new("account.unlock", address);
        let change = |found: Found| async move {
            require_account_opening(&self.storage, actor, found.account.id).await?;
            if self.end_waiting(found.account.id).await? {
                return Ok(());
            }
            self.set_lock(found, None).await
        };
        self.change(actor, action, change).await
    }

    /// Deletes an account with all its data and ends its sessions. Returns the number of sessions.
    ///
    /// # Errors
    /// If there is no such account, or no owner would be left.
    #[crate::boxed]
    pub async fn delete(&self, actor: &Actor, address: &str) -> Result<usize, OpsError> {
        let action = AuditAction::new("account.delete", address);
        self.change(actor, action, |found| self.remove(found)).await
    }

    pub(super) async fn remove(&self, found: Found) -> Result<usize, OpsError> {
        let (jid, id) = (&found.jid, found.account.id);
        if self.storage.administrators().is_last_owner(id).await? {
            return Err(OpsError::LastOwner(jid.to_string()));
        }
        self.live.announce_deletion(jid, id).await;
        // Without a running server, nobody has informed the contacts.
        self.storage.roster().end_contact(jid.as_str(), None).await?;
        let is_deleted = self.storage.accounts().delete(id).await?;
        // Closes the remaining sessions, and those that logged in since the announcement.
        let closed = self.live.close(jid, &CloseReason::Deleted);
        self.live.forget(jid);
        if !is_deleted {
            return Err(OpsError::NoAccount(found.jid));
        }
        Ok(closed)
    }

    async fn set_lock(&self, found: Found, lock: Option<&Lock>) -> Result<(), OpsError> {
        let lock = lock.map(Lock::to_stored);
        let accounts = self.storage.accounts();
        if !accounts.set_lock(found.account.id, lock.as_ref()).await? {
            return Err(OpsError::NoAccount(found.jid));
        }
        if lock.is_some() && self.storage.push_services().disable_all(found.account.id).await? {
            self.live.profile_changed(&found.jid);
        }
        Ok(())
    }

    /// Changes an existing account, if the actor may do that. The audit log records it.
    pub(super) async fn change<T, W>(
        &self,
        actor: &Actor,
        action: AuditAction<'_>,
        change: impl FnOnce(Found) -> W + Send,
    ) -> Result<T, OpsError>
    where
        T: Send,
        W: Future<Output = Result<T, OpsError>> + Send,
    {
        let (act, address) = (action.act, action.target);
        let work = async {
            let found = self.changeable(actor, address).await?;
            let jid = found.jid.clone();
            let result = change(found).await?;
            tracing::info!(%actor, account = %jid, act, "an account was changed");
            Ok(result)
        };
        self.audit.record(actor, action, work).await
    }

    /// Finds an account that the actor may change.
    async fn changeable(&self, actor: &Actor, address: &str) -> Result<Found, OpsError> {
        let found = self.found(actor, address).await?;
        require_account_change(&self.storage, actor, &found.jid).await?;
        Ok(found)
    }
}
