//! One action for many accounts. Each account goes through the operation for a single one, with its checks and its entry
//! in the audit log.

use std::{
    collections::{BTreeMap, HashSet},
    time::{Duration, Instant},
};

use super::{DeleteAccount, LockAccount, UnlockAccount};
use crate::{
    groups::{AddMembers, BULK_LINES_MAX, RemoveMember},
    lookup::FoundAccount,
    operation::prelude::*,
    sessions::{CloseSessions, default_reason},
};

/// Maximum number of addresses in one request.
pub const BULK_ACCOUNTS_MAX: usize = 5_000;
/// Time after which a request begins with no further account. Browsers and proxies do not wait much longer.
const WORK_TIME: Duration = Duration::from_secs(10);

/// Lock, unlock or delete many accounts, end their sessions, or change their groups. Administrators are not locked or
/// deleted. A request works for 10 seconds, and returns the addresses that remain.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChangeAccounts {
    /// The action.
    #[schema(inline)]
    pub action: BulkAction,
    /// Bare JIDs, 5000 at most.
    pub accounts: Vec<String>,
    /// Name of the group, for `add-to-group` and `remove-from-group`. It is that of each account's own host.
    #[serde(default)]
    pub group: String,
    /// Reason for `lock`, shown to administrators.
    pub reason: Option<String>,
}

/// An action for many accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum BulkAction {
    /// Lock them.
    Lock,
    /// Unlock them.
    Unlock,
    /// Add them to a group.
    AddToGroup,
    /// Remove them from a group.
    RemoveFromGroup,
    /// End their sessions.
    EndSessions,
    /// Delete them with all their data.
    Delete,
}

/// Result of an action for many accounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedAccounts {
    /// Number of accounts that were changed.
    pub changed: usize,
    /// Accounts that were not changed.
    pub skipped: Vec<SkippedAccount>,
    /// Addresses for which the time was too short. Send them in another request.
    pub remaining: Vec<String>,
}

/// An account that was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SkippedAccount {
    /// Its address.
    pub jid: String,
    /// The reason.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for ChangeAccounts {
    const NAME: &str = "account.bulk";
    const ROUTE: Route = Route::post("/bulk/accounts").body("BulkChange");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ChangedAccounts;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let action = format!("{} {}", self.action.word(), self.group);
        Some(Entry::of(format!("{} addresses", self.accounts.len())).after(action.trim_end().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ChangedAccounts, OpsError> {
        let (count, limit) = (self.accounts.len(), BULK_ACCOUNTS_MAX);
        if count > limit {
            return Err(OpsError::TooManyLines { count, limit });
        }
        if self.action.needs_group() && self.group.is_empty() {
            return Err(OpsError::invalid("group", text!("choose a group")));
        }
        let (started, mut result, mut seen) = (Instant::now(), ChangedAccounts::default(), HashSet::new());
        // All new members of a group are added together: every change of it reaches the rosters of all its members.
        let mut new_members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for address in self
            .accounts
            .iter()
            .filter(|address| seen.insert(*address))
            .collect::<Vec<_>>()
        {
            if started.elapsed() > WORK_TIME {
                result.remaining.push(address.clone());
                continue;
            }
            let changed = match self.check(cx, address).await {
                Ok(FoundAccount { jid, .. }) if self.action == BulkAction::AddToGroup => {
                    new_members
                        .entry(jid.domain().to_owned())
                        .or_default()
                        .push(jid.to_string());
                    continue;
                }
                Ok(found) => self.change(cx, found).await,
                Err(error) => Err(error),
            };
            result.note(std::slice::from_ref(address), changed)?;
        }
        for (host, members) in new_members {
            for members in members.chunks(BULK_LINES_MAX) {
                let added = cx
                    .call(AddMembers::of_lines(&host, &self.group, &members.join("\n")))
                    .await;
                result.note(members, added.map(drop))?;
            }
        }
        Ok(result)
    }

    fn outcome(result: &ChangedAccounts) -> String {
        let (changed, skipped, remaining) = (result.changed, result.skipped.len(), result.remaining.len());
        format!("done: {changed} changed, {skipped} skipped, {remaining} remaining")
    }
}

impl ChangeAccounts {
    /// Finds an account. Fails if the action has no effect on it, or should not be done to it among many.
    async fn check(&self, cx: Call<'_>, address: &str) -> Result<FoundAccount, OpsError> {
        let found = cx.account(address).await?;
        let FoundAccount { jid, account } = &found;
        let is_locked = account.is_locked(cx.now());
        let is_member = self.action.needs_group() && {
            let groups = cx.storage.groups().of_account(account.id).await?;
            groups.iter().any(|membership| membership.group == self.group)
        };
        let is_final = matches!(self.action, BulkAction::Lock | BulkAction::Delete);
        let why = match self.action {
            _ if is_final && cx.is_administrator(account).await? => {
                text!("it is an administrator's account; change it separately")
            }
            BulkAction::Lock if is_locked => text!("it is locked already"),
            BulkAction::Unlock if !is_locked => text!("it is not locked"),
            BulkAction::Unlock if account.lock.as_ref().is_some_and(storage::Lock::is_until_approval) => {
                text!("it waits for approval")
            }
            BulkAction::AddToGroup if is_member => text!("it is a member already"),
            BulkAction::RemoveFromGroup if !is_member => text!("it is not a member"),
            BulkAction::EndSessions if !cx.sessions.is_online(jid) => text!("it has no session"),
            _ => return Ok(found),
        };
        Err(OpsError::Refused(why))
    }

    async fn change(&self, cx: Call<'_>, found: FoundAccount) -> Result<(), OpsError> {
        let (jid, host, group) = (found.jid.to_string(), found.jid.domain().to_owned(), self.group.clone());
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
            BulkAction::AddToGroup => unreachable!("new members are added together"),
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
    /// Counts the result for these addresses. Fails if the database is not available.
    fn note(&mut self, addresses: &[String], result: Result<(), OpsError>) -> Result<(), OpsError> {
        match result {
            Ok(()) => self.changed += addresses.len(),
            Err(error) if error.is_unavailable() => return Err(error),
            Err(error) => self.skipped.extend(addresses.iter().map(|jid| SkippedAccount {
                jid: jid.clone(),
                reason: error.text(),
            })),
        }
        Ok(())
    }
}

impl BulkAction {
    /// Its name in requests, such as `end-sessions`.
    #[must_use]
    pub fn word(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// Whether it changes the members of a group.
    #[must_use]
    pub fn needs_group(self) -> bool {
        matches!(self, Self::AddToGroup | Self::RemoveFromGroup)
    }
}
