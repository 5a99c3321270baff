//! Bulk account actions. Each account goes through the single-account operation, including its checks and audit entry.

use std::{
    collections::{BTreeMap, HashSet},
    time::{Duration, Instant},
};

use super::{DeleteAccount, LockAccount, UnlockAccount};
use crate::{
    groups::{AddMembers, MAX_BULK_LINES, RemoveMember},
    lookup::FoundAccount,
    operation::prelude::*,
    sessions::{CloseSessions, default_reason},
};

/// Maximum number of JIDs per request.
pub const MAX_BULK_ACCOUNTS: usize = 5_000;
/// A request stops processing accounts after this long, so that browsers and proxies do not time out.
const TIME_BUDGET: Duration = Duration::from_secs(10);

/// Lock, unlock or delete accounts in bulk, close their sessions, or change their groups. Administrators are never
/// locked or deleted. A request stops after 10 seconds and returns the JIDs it did not process.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangeAccounts {
    /// Action to apply to each account.
    #[schema(inline)]
    pub action: BulkAction,
    /// Up to 5000 bare JIDs.
    pub accounts: Vec<String>,
    /// Group name for `add-to-group` and `remove-from-group`, looked up on each account's own host.
    #[serde(default)]
    pub group: String,
    /// Reason for `lock`, shown to administrators.
    pub reason: Option<String>,
}

/// A bulk account action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum BulkAction {
    /// Lock the accounts.
    Lock,
    /// Unlock the accounts.
    Unlock,
    /// Add the accounts to a group.
    AddToGroup,
    /// Remove the accounts from a group.
    RemoveFromGroup,
    /// Close the accounts' sessions.
    EndSessions,
    /// Delete the accounts and all their data.
    Delete,
}

/// Result of a bulk action.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedAccounts {
    /// Number of accounts that were changed.
    pub changed: usize,
    /// Accounts that were not changed.
    pub skipped: Vec<SkippedAccount>,
    /// JIDs that were not processed within the time limit. Send them in another request.
    pub remaining: Vec<String>,
}

/// An account that was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SkippedAccount {
    /// Bare JID of the account.
    pub jid: String,
    /// Reason the account was skipped.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for ChangeAccounts {
    const NAME: &str = "account.bulk";
    const ROUTE: Route = Route::post("/bulk/accounts").body("BulkChange");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ChangedAccounts;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let action = format!("{} {}", self.action.name(), self.group);
        Some(Entry::new(format!("{} addresses", self.accounts.len())).after(action.trim_end().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ChangedAccounts, OpsError> {
        let count = self.accounts.len();
        let limit = MAX_BULK_ACCOUNTS;
        if count > limit {
            return Err(OpsError::TooManyLines { count, limit });
        }
        if self.action.needs_group() && self.group.is_empty() {
            return Err(OpsError::invalid("group", text!("choose a group")));
        }

        let started = Instant::now();
        let mut result = ChangedAccounts::default();
        let mut seen = HashSet::new();
        // New members are batched, because each change to a group updates every member's roster.
        let mut new_members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for address in self
            .accounts
            .iter()
            .filter(|address| seen.insert(*address))
            .collect::<Vec<_>>()
        {
            if started.elapsed() > TIME_BUDGET {
                result.remaining.push(address.clone());
                continue;
            }
            let outcome = match self.find_eligible_account(cx, address).await {
                Ok(FoundAccount { jid, .. }) if self.action == BulkAction::AddToGroup => {
                    new_members
                        .entry(jid.domain().to_owned())
                        .or_default()
                        .push(jid.to_string());
                    continue;
                }
                Ok(found) => self.apply_action(cx, found).await,
                Err(error) => Err(error),
            };
            result.record(std::slice::from_ref(address), outcome)?;
        }

        for (host, members) in new_members {
            for members in members.chunks(MAX_BULK_LINES) {
                let added = cx
                    .call(AddMembers::from_lines(&host, &self.group, &members.join("\n")))
                    .await;
                result.record(members, added.map(drop))?;
            }
        }
        Ok(result)
    }

    fn outcome(result: &ChangedAccounts) -> String {
        let changed = result.changed;
        let skipped = result.skipped.len();
        let remaining = result.remaining.len();
        format!("done: {changed} changed, {skipped} skipped, {remaining} remaining")
    }
}

impl ChangeAccounts {
    /// Looks up an account. Fails if the action would be a no-op, would lock or delete an administrator, or would
    /// unlock an account that is awaiting approval.
    async fn find_eligible_account(&self, cx: Call<'_>, address: &str) -> Result<FoundAccount, OpsError> {
        let target = cx.account(address).await?;
        let FoundAccount { jid, account } = &target;
        let is_locked = account.is_locked(cx.now());
        let is_member = self.action.needs_group() && {
            let groups = cx.storage.groups().memberships(account.id).await?;
            groups.iter().any(|membership| membership.group == self.group)
        };
        let is_destructive = matches!(self.action, BulkAction::Lock | BulkAction::Delete);
        let reason = match self.action {
            _ if is_destructive && cx.is_administrator(account).await? => {
                text!("administrator accounts must be changed individually")
            }
            BulkAction::Lock if is_locked => text!("already locked"),
            BulkAction::Unlock if !is_locked => text!("not locked"),
            BulkAction::Unlock if account.lock.as_ref().is_some_and(storage::Lock::is_pending_approval) => {
                text!("awaiting approval")
            }
            BulkAction::AddToGroup if is_member => text!("already a member"),
            BulkAction::RemoveFromGroup if !is_member => text!("not a member"),
            BulkAction::EndSessions if !cx.sessions.is_online(jid) => text!("no active sessions"),
            _ => return Ok(target),
        };
        Err(OpsError::Rejected(reason))
    }

    async fn apply_action(&self, cx: Call<'_>, target: FoundAccount) -> Result<(), OpsError> {
        let jid = target.jid.to_string();
        let host = target.jid.domain().to_owned();
        let group = self.group.clone();
        match self.action {
            BulkAction::Lock => {
                let reason = self.reason.clone();
                cx.call(LockAccount {
                    jid,
                    reason,
                    ..LockAccount::default()
                })
                .await
                .map(drop)
            }
            BulkAction::Unlock => cx.call(UnlockAccount { jid }).await,
            BulkAction::AddToGroup => unreachable!("new members are added in a batch"),
            BulkAction::RemoveFromGroup => cx.call(RemoveMember { host, group, jid }).await,
            BulkAction::EndSessions => cx
                .call(CloseSessions {
                    jid,
                    reason: default_reason(),
                })
                .await
                .map(drop),
            BulkAction::Delete => cx.call(DeleteAccount { jid }).await.map(drop),
        }
    }
}

impl ChangedAccounts {
    /// Records the result for these JIDs. Fails, aborting the bulk action, if the database is unavailable.
    fn record(&mut self, jids: &[String], result: Result<(), OpsError>) -> Result<(), OpsError> {
        match result {
            Ok(()) => self.changed += jids.len(),
            Err(error) if error.is_unavailable() => return Err(error),
            Err(error) => self.skipped.extend(jids.iter().map(|jid| SkippedAccount {
                jid: jid.clone(),
                reason: error.text(),
            })),
        }
        Ok(())
    }
}

impl BulkAction {
    /// Returns the name used in requests, such as `end-sessions`.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_default(|value| value.get_name().to_owned())
    }

    /// Returns whether the action changes group membership.
    #[must_use]
    pub fn needs_group(self) -> bool {
        matches!(self, Self::AddToGroup | Self::RemoveFromGroup)
    }
}
