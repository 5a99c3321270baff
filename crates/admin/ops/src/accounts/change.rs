//! Password changes, locking and deletion of accounts.
//!
//! The database is always updated before live sessions are notified, so a client cannot log in with stale credentials
//! in between.

use std::time::Duration;

use antispam::RemovalCounts;
use auth::PasswordError;

use super::{account_audit_entry, registrations::approve_pending};
use crate::{
    abuse::describe_removal,
    access::token_reminder,
    accounts::{Lock, Password},
    lookup::{FoundAccount, parse_account_jid},
    operation::prelude::*,
    parse_time,
    sessions::Closed,
};

/// Change an account's password and close its sessions.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetPassword {
    /// Bare JID of the account.
    pub jid: String,
    /// The new password.
    #[schema(value_type = String, format = Password)]
    pub password: Password,
}

/// Result of a password change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PasswordSet {
    /// Number of sessions closed across all nodes.
    pub closed_sessions: usize,
    /// Names of the account's API tokens, which remain valid. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub api_tokens: Vec<String>,
}

impl PasswordSet {
    /// Returns a notice listing the API tokens that remain valid, if any.
    #[must_use]
    pub fn reminder(&self) -> Option<Text> {
        token_reminder(&self.api_tokens)
    }
}

impl Operation for SetPassword {
    const NAME: &str = "account.password";
    const ROUTE: Route = Route::put("/accounts/{jid}/password").body("NewPassword");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = PasswordSet;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        cx.account_access_has_effect(&self.jid, effect).await
    }

    async fn run(self, cx: Call<'_>) -> Result<PasswordSet, OpsError> {
        let FoundAccount { jid, account } = cx.writable_account(&self.jid).await?;
        let password = self.password.reveal();
        let is_administrator = cx.is_administrator(&account).await?;
        cx.check_new_password(&account.localpart, &self.password, is_administrator)?;
        let api_tokens = cx.api_token_names(&jid).await?;
        let changed = cx.authenticator.change_password(account.id, password).await;
        changed.map_err(|error| match error {
            PasswordError::NoAccount => OpsError::AccountNotFound(jid.clone()),
            error => error.into(),
        })?;
        Ok(PasswordSet {
            closed_sessions: cx.sessions.access_changed(&jid, account.id).await,
            api_tokens,
        })
    }
}

/// Block logins to an account and close its sessions.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct LockAccount {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// Reason, shown to administrators.
    #[arg(long)]
    pub reason: Option<String>,
    /// When the lock expires, such as 2027-01-31T12:00:00Z. In the CLI, a plain date means 00:00 UTC.
    #[serde(default, deserialize_with = "read_time")]
    #[arg(long, value_parser = parse_time)]
    pub until: Option<Timestamp>,
    /// Also delete everything from this account that is still pending: undelivered and held messages, contact requests
    /// and subscriptions. This works even if the account has been deleted.
    #[serde(rename = "remove_waiting", default)]
    #[arg(long = "delete-pending")]
    pub delete_pending: bool,
}

/// Result of locking an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Locked {
    /// Number of sessions closed across all nodes.
    pub closed_sessions: usize,
    /// Counts of the removed items. Present only if `remove_waiting` was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<RemovedPendingItems>,
}

/// Counts of the account's pending outgoing items that were removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RemovedWaiting)]
pub struct RemovedPendingItems {
    /// Undelivered messages.
    pub messages: u64,
    /// Held messages.
    pub held_messages: u64,
    /// Contact requests.
    pub contact_requests: u64,
    /// PubSub subscriptions.
    pub subscriptions: u64,
    /// Whether the cleanup is complete. If not, it continues in the background while the server is running.
    pub is_finished: bool,
}

impl Operation for LockAccount {
    const NAME: &str = "account.lock";
    const ROUTE: Route = Route::put("/accounts/{jid}/lock").body("NewLock");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = Locked;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let entry = match self.delete_pending {
            true => Entry::new(&self.jid).with_name("account.stop"),
            false => account_audit_entry(&self.jid),
        };
        Some(entry.after(self.to_lock().to_string()))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        // Replacing a lock with one that expires amounts to unlocking.
        let may_shorten = self.until.is_some() && cx.account(&self.jid).await?.account.is_locked(cx.now());
        Ok(may_shorten && cx.account_access_has_effect(&self.jid, effect).await?)
    }

    async fn run(self, cx: Call<'_>) -> Result<Locked, OpsError> {
        require_future(self.until, cx.now(), "until")?;
        let (jid, _) = parse_account_jid(&self.jid)?;
        if matches!(cx.actor, Actor::Account { jid: own, .. } | Actor::Token { jid: own, .. } if *own == jid) {
            return Err(OpsError::Rejected(text!(
                "{jid} is your own account; you would lock yourself out"
            )));
        }
        if self.delete_pending {
            return self.lock_and_purge(cx).await;
        }
        let closed_sessions = lock_account(cx, &cx.writable_account(&self.jid).await?, &self.to_lock()).await?;
        Ok(Locked {
            closed_sessions,
            removed: None,
        })
    }
}

impl Command for LockAccount {
    fn print(&self, locked: &Locked) -> Printout {
        let Some(removed) = &locked.removed else {
            return Closed::summary(&format!("{} locked", self.jid), locked.closed_sessions).into();
        };
        let counts = [
            removed.messages,
            removed.held_messages,
            removed.contact_requests,
            removed.subscriptions,
        ];
        describe_removal(format!("{} locked", self.jid), &counts, removed.is_finished).into()
    }
}

impl LockAccount {
    fn to_lock(&self) -> Lock {
        Lock {
            reason: self.reason.clone(),
            until: self.until.map(Timestamp::as_microsecond),
        }
    }

    /// Stops a spammer by locking the account and removing its pending stanzas on all hosts.
    ///
    /// If no reason is given, the existing lock's reason is kept.
    async fn lock_and_purge(self, cx: Call<'_>) -> Result<Locked, OpsError> {
        let (jid, _) = parse_account_jid(&self.jid)?;
        cx.require_account_change(&jid).await?;
        let closed = match cx.account(&self.jid).await {
            Ok(found) => {
                let existing_reason = found.account.lock.as_ref().and_then(|lock| lock.reason.clone());
                let reason = self.reason.clone().or(existing_reason);
                Some(
                    lock_account(
                        cx,
                        &found,
                        &Lock {
                            reason,
                            ..self.to_lock()
                        },
                    )
                    .await?,
                )
            }
            Err(OpsError::AccountNotFound(_)) => None,
            Err(error) => return Err(error),
        };

        let mut removed = RemovalCounts::default();
        let is_finished = match cx.sessions.remove_sent_by(&jid, &mut removed).await {
            Err(OpsError::NotRunning) => removed.sweep_sender(&cx.storage, None, &jid, Duration::MAX).await?,
            outcome => outcome?,
        };
        if closed.is_none() && is_finished && removed == RemovalCounts::default() {
            return Err(OpsError::AccountNotFound(jid));
        }
        tracing::info!(actor = %cx.actor, account = %jid, ?removed, "account locked and its pending stanzas removed");
        Ok(Locked {
            closed_sessions: closed.unwrap_or(0),
            removed: Some(RemovedPendingItems {
                messages: removed.messages,
                held_messages: removed.held,
                contact_requests: removed.requests,
                subscriptions: removed.subscriptions,
                is_finished,
            }),
        })
    }
}

/// Locks an account, removes its push registrations and closes its sessions. Returns the number of sessions closed.
async fn lock_account(cx: Call<'_>, target: &FoundAccount, lock: &Lock) -> Result<usize, OpsError> {
    if !cx
        .storage
        .accounts()
        .set_lock(target.account.id, Some(&lock.to_stored()))
        .await?
    {
        return Err(OpsError::AccountNotFound(target.jid.clone()));
    }
    Ok(cx.sessions.access_changed(&target.jid, target.account.id).await)
}

/// Allow logins to a locked account again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct UnlockAccount {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for UnlockAccount {
    const NAME: &str = "account.unlock";
    const ROUTE: Route = Route::delete("/accounts/{jid}/lock");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        cx.account_access_has_effect(&self.jid, effect).await
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let FoundAccount { jid, account } = cx.writable_account(&self.jid).await?;
        // Unlocking an account that is awaiting approval approves it.
        let is_unlocked =
            approve_pending(cx, account.id).await? || cx.storage.accounts().set_lock(account.id, None).await?;
        is_unlocked.then_some(()).ok_or(OpsError::AccountNotFound(jid))
    }
}

impl Command for UnlockAccount {
    fn print(&self, (): &()) -> Printout {
        format!("{} unlocked", self.jid).into()
    }
}

/// Delete an account and all its data, and close its sessions.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteAccount {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for DeleteAccount {
    const NAME: &str = "account.delete";
    const ROUTE: Route = Route::delete("/accounts/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Closed;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<Closed, OpsError> {
        let closed_sessions = delete(cx, cx.writable_account(&self.jid).await?).await?;
        Ok(Closed { closed_sessions })
    }
}

/// Deletes an account. Returns the number of sessions closed.
pub(super) async fn delete(cx: Call<'_>, target: FoundAccount) -> Result<usize, OpsError> {
    let jid = &target.jid;
    let id = target.account.id;
    if cx.storage.administrators().is_last_owner(id).await? {
        return Err(OpsError::LastOwner(jid.to_string()));
    }
    cx.sessions.announce_deletion(jid, id).await;
    // If the server is not running, the announcement above did not update the contacts' rosters.
    cx.storage.roster().cancel_subscriptions(jid.as_str(), None).await?;
    let is_deleted = cx.storage.accounts().delete(id).await?;
    // Close the remaining sessions, including any that logged in after the announcement.
    let closed = cx.sessions.access_changed(jid, id).await;
    cx.sessions.evict_account(jid);
    if !is_deleted {
        return Err(OpsError::AccountNotFound(target.jid));
    }
    Ok(closed)
}
