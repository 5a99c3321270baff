//! The part of a sync that matches a backend's users with existing accounts.
//!
//! It determines which users are active, which have been removed or disabled, and which are in *conflict*: their name
//! maps to an account that is bound to a different user (see the `identity` module).

use std::collections::{BTreeMap, HashSet};

use futures_util::{StreamExt, stream};
use i18n::text;
use protocol::Jid;
use tokio::task::coop::consume_budget;

use super::{MASS_REMOVAL_THRESHOLD, MAX_FAILURES, SYNC_CONCURRENCY, SyncRun};
use crate::{
    BackendError, BackendUser, LookupResult,
    accounts::backend_username,
    identity::{IdentityCheck, IdentityConflict, IdentityMatch},
    registry::StoredAccount,
};

impl SyncRun<'_> {
    /// Maps the listed users to JIDs. `disabled` contains the JIDs of the backend's disabled users.
    ///
    /// If several users, active or disabled, map to the same JID, all are skipped except the one whose username is
    /// already stored in the account.
    pub(super) async fn assign_jids(&mut self, users: Vec<BackendUser>, disabled: &HashSet<Jid>) {
        let mut by_jid: BTreeMap<Jid, Vec<BackendUser>> = BTreeMap::new();
        for user in users {
            match self.backend.jid_for(&user.name) {
                Ok(jid) => match self.find_conflict(&jid, &user) {
                    Some(conflict) => self.add_conflict(jid, user.name, conflict),
                    None => by_jid.entry(jid).or_default().push(user),
                },
                Err(reason) => self.report.add_skipped(&user.name, reason),
            }
            consume_budget().await;
        }
        for (jid, mut users) in by_jid {
            if users.len() > 1 || disabled.contains(&jid) {
                let stored_name = backend_username(self.managed_account(&jid));
                let is_unique = users.iter().filter(|user| user.name == stored_name).count() == 1;
                for other in users.extract_if(.., |user| !is_unique || user.name != stored_name) {
                    self.report
                        .add_skipped(&other.name, text!("multiple entries map to the JID {jid}"));
                }
            }
            self.users.extend(users.pop().map(|user| (jid, user)));
        }
    }

    /// Looks up the accounts that are missing from the listing one by one, to find out whether their users have really
    /// been removed or disabled.
    pub(super) async fn look_up_missing(&mut self, disabled: &HashSet<Jid>) {
        let backend = self.backend;
        let needs_lookup = |jid: &Jid, account: &StoredAccount| match self.chain.managing_backend(Some(account)) {
            _ if account.is_managed_by(backend) => {
                !account.is_deprovisioning_confirmed() || !self.report.is_complete || self.conflicts.contains_key(jid)
            }
            // The account belongs to a backend that takes precedence over this one.
            Some(manager)
                if self
                    .chain
                    .before(backend)
                    .any(|earlier| earlier.name() == manager.name()) =>
            {
                false
            }
            _ => disabled.contains(jid) || !self.report.is_complete,
        };
        let missing = self
            .accounts
            .iter()
            .filter(|(jid, (account, _))| !self.users.contains_key(*jid) && needs_lookup(jid, account));
        let missing: Vec<(Jid, String)> = missing
            .map(|(jid, _)| (jid.clone(), backend_username(self.managed_account(jid))))
            .collect();

        let responses =
            stream::iter(missing).map(|(jid, name)| async move { (backend.find(&jid, &name, None).await, jid) });
        let mut responses = responses.buffer_unordered(SYNC_CONCURRENCY);
        let mut failures = 0;
        while failures < MAX_FAILURES
            && let Some((response, jid)) = responses.next().await
        {
            failures = if matches!(response, Err(BackendError::Failed(_))) {
                failures + 1
            } else {
                0
            };
            match response {
                Ok(LookupResult::Accepted(user)) => self.add_found_user(jid, *user),
                Ok(LookupResult::Disabled(user)) => drop(self.to_deprovision.insert(jid, Some(*user))),
                Err(BackendError::Failed(reason)) => self.report.add_problem(reason),
                Ok(LookupResult::Unknown | LookupResult::WrongPassword) | Err(BackendError::UserSpecific(_)) => {
                    self.queue_deprovisioning(jid);
                }
            }
        }
    }

    /// Adds the conflicts to the report.
    ///
    /// A user with a new ID normally causes the old account to be deprovisioned. If most IDs have changed, however, the
    /// backend was probably rebuilt. Those users still cannot log in, but keep their sessions, groups and roles.
    pub(super) fn report_conflicts(&mut self) {
        let mut replaced = HashSet::new();
        for (jid, entries) in &self.conflicts {
            for (name, conflict) in entries {
                match BackendError::from(*conflict) {
                    BackendError::UserSpecific(reason) => self.report.add_skipped(name, reason),
                    BackendError::Failed(reason) => self.report.add_problem(reason),
                }
                let is_replacement =
                    *conflict == IdentityConflict::IdMismatch && *name == backend_username(self.account(jid));
                if is_replacement && self.to_deprovision.get(jid).is_some_and(Option::is_none) {
                    replaced.insert(jid);
                }
            }
        }

        let unchanged = self
            .users
            .keys()
            .filter(|jid| self.managed_account(jid).is_some())
            .count();
        if replaced.len() > unchanged.max(MASS_REMOVAL_THRESHOLD) {
            self.to_deprovision.retain(|jid, _| !replaced.contains(jid));
            self.report.add_problem(text!(
                "most users have new IDs and cannot log in; if the backend was rebuilt, run `hearth auth-backend relink` \
                 with --all"
            ));
        }
    }

    /// Handles a user who was not matched from the listing but was found by an individual lookup.
    fn add_found_user(&mut self, jid: Jid, user: BackendUser) {
        let Some(conflict) = self.find_conflict(&jid, &user) else {
            // The list merely spelled the name differently, or omitted the ID.
            self.conflicts.remove(&jid);
            self.users.insert(jid, user);
            return;
        };
        if conflict != IdentityConflict::MissingId {
            self.queue_deprovisioning(jid.clone());
        }
        self.add_conflict(jid, user.name, conflict);
    }

    fn queue_deprovisioning(&mut self, jid: Jid) {
        if self
            .managed_account(&jid)
            .is_some_and(|account| !account.is_deprovisioning_confirmed())
        {
            self.to_deprovision.insert(jid, None);
        }
    }

    fn add_conflict(&mut self, jid: Jid, name: String, conflict: IdentityConflict) {
        self.conflicts.entry(jid).or_default().insert(name, conflict);
    }

    /// Returns the conflict, if any, that bars a user from the account at `jid`. Only checks accounts that this backend
    /// manages.
    fn find_conflict(&self, jid: &Jid, user: &BackendUser) -> Option<IdentityConflict> {
        self.evaluate_identity(jid, self.managed_account(jid)?, user).err()
    }

    /// Decides whether `user` is entitled to an account that this backend already manages. The account's role does not
    /// affect the result in this case, so it is not queried.
    pub(super) fn evaluate_identity(
        &self,
        jid: &Jid,
        account: &StoredAccount,
        user: &BackendUser,
    ) -> Result<IdentityMatch, IdentityConflict> {
        self.registry
            .evaluate_identity(&IdentityCheck::new(self.backend, jid, account, user), true)
    }
}
