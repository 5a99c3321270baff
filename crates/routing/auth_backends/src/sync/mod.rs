//! Syncs a host's accounts and groups with one authentication backend.
//!
//! A sync has two phases. The read phase lists the backend's users and matches them with the existing accounts. The
//! write phase deprovisions (revokes access for) removed and disabled users, creates and updates accounts, and updates
//! groups. A *test*, which administrators use to check a backend's settings, is a dry run that only performs the read
//! phase.
//!
//! Invariant: a user is never logged out merely for being absent from a listing. Each missing account is looked up
//! individually, so a truncated listing neither closes sessions by mistake nor keeps a removed user online.

mod matching;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use i18n::{Text, Translatable, text};
use protocol::Jid;
use storage::{Group, Groups, HostId};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

use crate::{
    BackendConfig, BackendError, BackendRegistry, BackendUser, Listing, LookupResult, SyncReport,
    accounts::UpdateTrigger,
    backend::{Backend, with_timeout_and_panic_guard},
    groups::Memberships,
    identity::{IdentityCheck, IdentityConflict},
    logins::verify_bearer_token,
    registry::{BackendChain, StoredAccount},
    report::MAX_SAMPLES,
    vcard::sanitize,
};

/// Timeout for listing a backend's users.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// Overall timeout for a test, which must fit within the 20 s allowed for a console page.
const TEST_TIMEOUT: Duration = Duration::from_secs(18);
/// Time after which a test stops reading and reports partial results. Listing users must finish within two thirds of
/// this time and looking up missing users within five sixths, so that the later steps still get to run.
const TEST_READ_TIME: Duration = Duration::from_secs(15);
/// Number of accounts created per transaction. It is small because the transaction blocks other writers.
const CREATE_BATCH_SIZE: usize = 25;
/// Maximum concurrent backend requests during a sync. The remaining slots are left for logins.
pub(crate) const SYNC_CONCURRENCY: usize = 4;
/// Number of failed requests after which the backend is considered unavailable.
const MAX_FAILURES: usize = 8;
/// Guards against mass logouts. If all of a backend's users disappear and there were more than this many, its settings
/// or permissions are probably wrong, so the sync reports a problem instead of revoking their access.
pub(crate) const MASS_REMOVAL_THRESHOLD: usize = 5;

/// The state of a single sync or test.
struct SyncRun<'a> {
    registry: &'a BackendRegistry,
    chain: &'a BackendChain,
    backend: &'a Backend,
    /// All accounts on the host. The flag is `false` if the user has edited their vCard since the backend's profile was
    /// written to it.
    accounts: HashMap<Jid, (StoredAccount, bool)>,
    /// Users who may log in.
    users: BTreeMap<Jid, BackendUser>,
    /// Accounts to deprovision. The value is the backend's record for a disabled user, or `None` for a removed one.
    to_deprovision: BTreeMap<Jid, Option<BackendUser>>,
    /// Backend users whose name maps to an account that is bound to a different user, keyed by JID and then by
    /// username.
    conflicts: BTreeMap<Jid, BTreeMap<String, IdentityConflict>>,
    memberships: Memberships,
    stored_groups: Vec<Group>,
    report: SyncReport,
    /// When the read phase must stop. Only set for dry runs.
    deadline: Option<Instant>,
}

impl BackendRegistry {
    /// Syncs users, profiles and groups from a backend, and deprovisions removed and disabled users.
    ///
    /// Only one node may sync at a time. Other nodes must call [`Self::request_sync`] instead.
    #[crate::boxed]
    pub async fn sync(&self, host: &str, name: &str) -> SyncReport {
        let chain = self.chain(host);
        let Some(backend) = chain.by_name(name) else {
            return SyncReport::default();
        };
        let mut run = SyncRun::new(self, &chain, backend);
        let result = async {
            backend.request(backend.inner.probe()).await?;
            let host = self.host_id(host).await?;
            if let Some(provider) = backend.provider() {
                self.revalidate_sso_users(&chain, backend, provider, host, &mut run.report)
                    .await?;
            } else if backend.checks_passwords {
                run.read_phase(host).await?;
                run.write_phase(host).await?;
            }
            Ok(())
        };
        let result = result.await;
        run.finish(result)
    }

    /// Performs a dry run against the backend `name`, as if the host were configured with `configs`.
    ///
    /// If `username` is not empty, looks up only that user and verifies `password`, if given. For a token issuer,
    /// `password` is the token.
    #[crate::boxed]
    pub async fn test(
        &self,
        configs: &[BackendConfig],
        name: &str,
        username: &str,
        password: Option<&str>,
    ) -> SyncReport {
        let chain = self.build_chain(configs);
        let Some(backend) = chain.by_name(name) else {
            return SyncReport::default();
        };
        let mut run = SyncRun::new(self, &chain, backend);
        run.deadline = Some(Instant::now() + TEST_READ_TIME);
        let result = with_timeout_and_panic_guard(TEST_TIMEOUT, async {
            backend.request(backend.inner.probe()).await?;
            if let Some(provider) = backend.provider() {
                provider.check_client().await?;
            }
            if !username.is_empty() || password.is_some() {
                run.test_user(username, password).await?;
            } else if backend.checks_passwords {
                run.read_phase(self.host_id(backend.host()).await?).await?;
            }
            Ok(())
        });
        let result = result.await;
        run.finish(result)
    }
}

impl<'a> SyncRun<'a> {
    fn new(registry: &'a BackendRegistry, chain: &'a BackendChain, backend: &'a Backend) -> Self {
        Self {
            registry,
            chain,
            backend,
            accounts: HashMap::new(),
            users: BTreeMap::new(),
            to_deprovision: BTreeMap::new(),
            conflicts: BTreeMap::new(),
            memberships: Memberships::default(),
            stored_groups: Vec::new(),
            report: SyncReport::default(),
            deadline: None,
        }
    }

    fn finish(mut self, result: Result<(), BackendError>) -> SyncReport {
        if let Err(error) = result {
            self.report.add_problem(error.text());
        }
        SyncReport {
            at: self.registry.storage.now(),
            ..self.report
        }
    }

    /// Checks whether one user could log in, and adds the result to the report.
    async fn test_user(&mut self, name: &str, password: Option<&str>) -> Result<(), BackendError> {
        let backend = self.backend;
        let user = match (backend.bearer_token_issuer(), password) {
            (Some(issuer), Some(token)) => verify_bearer_token(backend, issuer, token).await?.1,
            _ if !backend.checks_passwords => {
                return Err(text!(
                    "this backend cannot look up users; if it has an audience, enter a token as the password"
                )
                .into());
            }
            _ => match backend.find(&backend.jid_for(name)?, name, password).await? {
                LookupResult::Accepted(user) => *user,
                LookupResult::WrongPassword => return Err(text!("wrong password").into()),
                LookupResult::Disabled(_) => return Err(disabled_error().into()),
                LookupResult::Unknown => return Err(text!("user not found in the backend").into()),
            },
        };

        let jid = backend.jid_for(&user.name)?;
        let account = self.registry.account(&jid).await?.map(StoredAccount::from);
        if backend
            .issuer()
            .is_none_or(|issuer| issuer.settings.linked_backends.is_empty())
        {
            self.registry
                .require_precedence(self.chain, backend, &jid, account.as_ref())
                .await?;
        }
        match &account {
            Some(account) if self.chain.allows_secondary_identity(backend, account) => {
                self.registry
                    .check_identity(&IdentityCheck::new(backend, &jid, account, &user).secondary())
                    .await?;
            }
            _ => {
                self.registry
                    .require_identity(backend, &jid, account.as_ref(), &user)
                    .await?;
            }
        }

        self.report.add_user(&jid, &user);
        self.report.verdict = Some(match password {
            Some(_) => text!("login succeeded"),
            None => text!("user found in the backend; no password was tested"),
        });
        let stored = self
            .registry
            .storage
            .groups()
            .list(self.registry.host_id(backend.host()).await?)
            .await?;
        for name in user.groups.iter().flatten().map(|name| sanitize(name)) {
            match self.registry.check_group(backend, &stored, &name) {
                Ok(()) => self.report.groups.push(name),
                Err(reason) => self.report.add_skipped(&name, reason),
            }
        }
        self.report.group_count = self.report.groups.len() as u64;
        Ok(())
    }

    /// Works out which accounts and groups need to change, without writing anything.
    async fn read_phase(&mut self, host: HostId) -> Result<(), BackendError> {
        // Read accounts first, so that a stale listing cannot overwrite newer changes.
        self.read_accounts(host).await?;
        let mut listing = Listing::default();
        let list = with_timeout_and_panic_guard(LIST_TIMEOUT, self.backend.inner.list(&mut listing));
        match with_deadline(self.deadline.map(|end| end - TEST_READ_TIME / 3), list).await {
            Some(Ok(())) => {}
            Some(Err(error)) if listing.is_complete => self.report.add_problem(error.text()),
            Some(Err(error)) => self
                .report
                .add_problem(text!("the backend's user list is incomplete: {error}")),
            None => self.report.is_sample = true,
        }
        self.report.is_complete = listing.is_complete;
        for entry in listing.skipped {
            self.report.add_skipped(&entry.name, entry.reason);
        }

        let disabled: HashSet<Jid> = listing
            .disabled
            .iter()
            .filter_map(|name| self.backend.jid_for(name).ok())
            .collect();
        self.assign_jids(listing.users, &disabled).await;
        let lookup_result = with_deadline(
            self.deadline.map(|end| end - TEST_READ_TIME / 6),
            self.look_up_missing(&disabled),
        )
        .await;
        self.report.is_sample |= lookup_result.is_none();
        self.report_conflicts();

        if self.users.is_empty() && listing.disabled.is_empty() && !self.report.is_sample {
            let no_users =
                text!("the backend returned no active users; check its settings and its service account's permissions");
            if self.to_deprovision.keys().filter(|jid| self.is_active(jid)).count() > MASS_REMOVAL_THRESHOLD {
                return Err(no_users.into());
            } else if listing.is_complete && self.conflicts.is_empty() {
                self.report.add_problem(no_users);
            }
        }

        let retain_result = with_deadline(self.deadline, self.retain_eligible_users()).await;
        self.report.is_sample |= retain_result.is_none();
        self.stored_groups = self.registry.storage.groups().list(host).await?;
        self.collect_groups(listing.groups);
        for name in &listing.disabled {
            self.report.add_skipped(name, disabled_error());
        }
        Ok(())
    }

    async fn read_accounts(&mut self, host: HostId) -> Result<(), BackendError> {
        let mut after = String::new();
        loop {
            let page = self
                .registry
                .storage
                .accounts()
                .list_for_sync(host, &after, 500)
                .await?;
            let Some(last) = page.last() else { return Ok(()) };
            after.clone_from(&last.account.localpart);
            for stored in page {
                if let Ok(jid) = Jid::from_parts(Some(&stored.account.localpart), self.backend.host(), None) {
                    self.accounts
                        .insert(jid, (stored.account.into(), stored.vcard_matches_backend));
                }
            }
        }
    }

    fn account(&self, jid: &Jid) -> Option<&StoredAccount> {
        self.accounts.get(jid).map(|(account, _)| account)
    }

    fn managed_account(&self, jid: &Jid) -> Option<&StoredAccount> {
        self.account(jid).filter(|account| account.is_managed_by(self.backend))
    }

    fn is_active(&self, jid: &Jid) -> bool {
        self.account(jid)
            .is_some_and(|account| account.link.deprovisioned_at.is_none())
    }

    /// Drops users whose names are reserved or belong to another backend or identity.
    async fn retain_eligible_users(&mut self) {
        let mut has_failed = false;
        for (jid, user) in std::mem::take(&mut self.users) {
            let account = self.account(&jid);
            let is_managed = self.managed_account(&jid).is_some();
            if has_failed && !is_managed {
                continue;
            }
            let is_adopted = account.is_some() && !is_managed;
            let mut allowed = self
                .registry
                .require_precedence(self.chain, self.backend, &jid, account)
                .await;
            if allowed.is_ok() {
                allowed = self.registry.require_identity(self.backend, &jid, account, &user).await;
            }
            match allowed {
                Ok(()) => {
                    self.report.adopted_count += u64::from(is_adopted);
                    self.report.add_user(&jid, &user);
                    self.users.insert(jid, user);
                }
                Err(BackendError::UserSpecific(reason)) => self.report.add_skipped(&user.name, reason),
                Err(BackendError::Failed(reason)) => {
                    has_failed = true;
                    self.report.add_problem(reason);
                }
            }
            consume_budget().await;
        }
    }

    fn collect_groups(&mut self, descriptions: BTreeMap<String, String>) {
        // Only allow groups to be deleted if the listing is complete and includes memberships. Otherwise, a group that
        // is missing from it may still exist.
        self.memberships.is_complete = self.report.is_complete
            && self.report.problems.is_empty()
            && self.users.values().any(|user| user.groups.is_some());
        let groups = &mut self.memberships.groups;
        let report = &mut self.report;
        for (name, description) in descriptions {
            groups.entry(sanitize(&name)).or_default().0 = description;
        }
        for (jid, user) in &self.users {
            for name in user.groups.iter().flatten() {
                groups.entry(sanitize(name)).or_default().1.insert(localpart(jid));
            }
        }

        let mut count = self.stored_groups.len();
        groups.retain(|name, (_, members)| {
            if let Err(reason) = self.registry.check_group(self.backend, &self.stored_groups, name) {
                report.add_skipped(name, reason);
                return false;
            }
            if self.stored_groups.iter().all(|group| group.name != *name) {
                count += 1;
                if count > Groups::MAX_PER_HOST {
                    report.add_problem(text!(
                        "a host can have at most {max} groups; configure the backend to return fewer",
                        max = Groups::MAX_PER_HOST
                    ));
                    return false;
                }
            }
            if members.len() > Groups::MAX_MEMBERS {
                report.add_problem(text!(
                    "only {max} members of the group {name} are imported",
                    max = Groups::MAX_MEMBERS
                ));
            }
            true
        });

        report.group_count = groups.len() as u64;
        report.groups = groups
            .iter()
            .take(MAX_SAMPLES)
            .map(|(name, (_, members))| format!("{name} ({})", members.len()))
            .collect();
    }

    /// Applies the changes, starting with deprovisioning because revoking access is the most urgent.
    async fn write_phase(&mut self, host: HostId) -> Result<(), BackendError> {
        let registry = self.registry;
        let backend = self.backend;
        for (jid, entry) in &self.to_deprovision {
            let account = &self.accounts[jid].0;
            if registry
                .require_precedence(self.chain, backend, jid, Some(account))
                .await
                .is_err()
            {
                continue;
            }
            match registry
                .deprovision_from_sync(backend, jid, account, entry.as_ref())
                .await
            {
                Ok(true) => self.report.add_revoked(jid),
                Ok(false) => {}
                Err(error) => self.report.add_problem(error.text()),
            }
        }

        self.create_accounts(host).await?;
        let mut failures = 0;
        for (jid, (account, vcard_matches_backend)) in &self.accounts {
            let user = self.users.get(jid);
            if failures < MAX_FAILURES
                && let Some(user) = user
            {
                match registry
                    .update_account(
                        backend,
                        jid,
                        account,
                        user,
                        UpdateTrigger::Sync {
                            vcard_matches_backend: *vcard_matches_backend,
                        },
                    )
                    .await
                {
                    Err(BackendError::UserSpecific(reason)) => self.report.add_skipped(&user.name, reason),
                    // Keep going, so that a failed photo fetch does not leave deprovisioned users in their groups.
                    Err(BackendError::Failed(reason)) => {
                        failures += 1;
                        self.report.add_problem(reason);
                    }
                    Ok(_) => {}
                }
            }
            // Update the account's groups if the backend reported them. An account that is not an active user of this
            // backend is removed from the backend's groups.
            let is_unmanaged_or_deprovisioned =
                !account.is_managed_by(backend) || account.link.deprovisioned_at.is_some();
            if user.map_or(is_unmanaged_or_deprovisioned, |user| user.groups.is_some()) {
                self.memberships.synced_accounts.insert(localpart(jid), account.id);
            }
            consume_budget().await;
        }

        self.memberships.synced_accounts.extend(
            self.to_deprovision
                .keys()
                .map(|jid| (localpart(jid), self.accounts[jid].0.id)),
        );
        registry
            .update_groups(backend, host, &self.stored_groups, &self.memberships)
            .await
    }

    async fn create_accounts(&mut self, host: HostId) -> Result<(), BackendError> {
        let new_users: Vec<(&Jid, &BackendUser)> = self
            .users
            .iter()
            .filter(|(jid, _)| !self.accounts.contains_key(*jid))
            .collect();
        for batch in new_users.chunks(CREATE_BATCH_SIZE) {
            for ((jid, user), id) in batch
                .iter()
                .zip(self.registry.create_accounts(self.backend, host, batch).await?)
            {
                match id {
                    Ok(id) if user.photo_version.as_ref().is_none_or(String::is_empty) => {
                        self.memberships.synced_accounts.insert(localpart(jid), id);
                    }
                    // Either the new account still needs its photo, or the creation failed, possibly because a
                    // concurrent login created the account first. Load the account so that the caller updates it along
                    // with the existing ones.
                    created => match self.registry.account(jid).await?.map(StoredAccount::from) {
                        Some(account)
                            if account.is_managed_by(self.backend)
                                && self.evaluate_identity(jid, &account, user).is_ok() =>
                        {
                            self.accounts.insert((*jid).clone(), (account, true));
                        }
                        Some(_) => {}
                        None => self.report.add_skipped(&user.name, created.err().unwrap_or_default()),
                    },
                }
            }
        }
        if !new_users.is_empty() {
            tracing::info!(target: "sources", host = self.backend.host(), source = self.backend.name(), count = new_users.len(), "found new users in the backend");
        }
        Ok(())
    }
}

/// Runs `work`, returning `None` if it does not finish by `deadline`.
async fn with_deadline<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, work).await.ok(),
        None => Some(work.await),
    }
}

fn localpart(jid: &Jid) -> String {
    jid.local().unwrap_or_default().to_owned()
}

fn disabled_error() -> Text {
    text!("the account is disabled in its backend")
}
