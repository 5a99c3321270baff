//! Syncs a host's accounts with one backend. A backend test is a dry run that only performs the read phase.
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
    Answer, Listing, Person, SourceConfig, SourceError, SourceReport, Sources,
    accounts::Occasion,
    groups::Memberships,
    identity::{Claim, Refusal},
    logins::person_in_token,
    registry::{Existing, Order},
    report::EXAMPLES_MAX,
    source::{Source, guarded},
    vcard::clean,
};

/// Timeout for listing a backend's users.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// Overall timeout for a test, which must fit within the 20 s allowed for a console page.
const TEST_TIMEOUT: Duration = Duration::from_secs(18);
/// Time after which a test reports partial results. The listing may use two thirds of it.
const TEST_READ_TIME: Duration = Duration::from_secs(15);
/// Number of accounts created per transaction, kept small because it blocks other writers.
const CREATED_AT_ONCE: usize = 25;
/// Maximum concurrent backend requests during a sync. The remaining slots are left for logins.
pub(crate) const ASKED_AT_ONCE: usize = 4;
/// Number of failed requests after which the backend is considered unavailable.
const FAILURES_MAX: usize = 8;
/// If a backend with more than this many users suddenly loses them all, its settings or permissions are probably wrong.
pub(crate) const VANISHED_MAX: usize = 5;

/// The state of a single sync or test.
struct Comparison<'a> {
    sources: &'a Sources,
    order: &'a Order,
    source: &'a Source,
    /// All accounts on the host, each with whether its vCard still holds the backend profile.
    accounts: HashMap<Jid, (Existing, bool)>,
    /// Users who may log in.
    people: BTreeMap<Jid, Person>,
    /// Accounts to deprovision, with the backend record if the user is disabled rather than removed.
    refused: BTreeMap<Jid, Option<Person>>,
    /// Entries, by name, that map to one of this backend's accounts but do not match its identity.
    conflicts: BTreeMap<Jid, BTreeMap<String, Refusal>>,
    memberships: Memberships,
    stored_groups: Vec<Group>,
    report: SourceReport,
    /// When to stop reading. Only set for tests.
    deadline: Option<Instant>,
}

impl Sources {
    /// Syncs users, profiles and groups from a backend, and revokes access for users who have left.
    ///
    /// Only one node may sync at a time. Other nodes must call [`Self::request_comparison`] instead.
    #[crate::boxed]
    pub async fn compare(&self, host: &str, name: &str) -> SourceReport {
        let order = self.order(host);
        let Some(source) = order.named(name) else {
            return SourceReport::default();
        };
        let mut comparison = Comparison::new(self, &order, source);
        let result = async {
            source.request(source.inner.probe()).await?;
            let host = self.host_id(host).await?;
            if let Some(provider) = source.provider() {
                self.confirm_sign_ons(&order, source, provider, host, &mut comparison.report)
                    .await?;
            } else if source.checks_passwords {
                comparison.read(host).await?;
                comparison.write(host).await?;
            }
            Ok(())
        };
        let result = result.await;
        comparison.finish(result)
    }

    /// Performs a dry run against the backend `name`, as if the host were configured with `configs`.
    ///
    /// If `username` is not empty, looks up only that user and verifies `password`, if given. For a token issuer,
    /// `password` is the token.
    #[crate::boxed]
    pub async fn test(
        &self,
        configs: &[SourceConfig],
        name: &str,
        person: &str,
        password: Option<&str>,
    ) -> SourceReport {
        let order = self.order_of(configs);
        let Some(source) = order.named(name) else {
            return SourceReport::default();
        };
        let mut comparison = Comparison::new(self, &order, source);
        comparison.deadline = Some(Instant::now() + TEST_READ_TIME);
        let result = guarded(TEST_TIMEOUT, async {
            source.request(source.inner.probe()).await?;
            if let Some(provider) = source.provider() {
                provider.check_client().await?;
            }
            if !person.is_empty() || password.is_some() {
                comparison.try_person(person, password).await?;
            } else if source.checks_passwords {
                comparison.read(self.host_id(source.host()).await?).await?;
            }
            Ok(())
        });
        let result = result.await;
        comparison.finish(result)
    }
}

impl<'a> Comparison<'a> {
    fn new(sources: &'a Sources, order: &'a Order, source: &'a Source) -> Self {
        Self {
            sources,
            order,
            source,
            accounts: HashMap::new(),
            people: BTreeMap::new(),
            refused: BTreeMap::new(),
            conflicts: BTreeMap::new(),
            memberships: Memberships::default(),
            stored_groups: Vec::new(),
            report: SourceReport::default(),
            deadline: None,
        }
    }

    fn finish(mut self, result: Result<(), SourceError>) -> SourceReport {
        if let Err(error) = result {
            self.report.add_problem(error.text());
        }
        SourceReport {
            at: self.sources.storage.now(),
            ..self.report
        }
    }

    async fn try_person(&mut self, name: &str, password: Option<&str>) -> Result<(), SourceError> {
        let source = self.source;
        let person = match (source.token_issuer(), password) {
            (Some(issuer), Some(token)) => person_in_token(source, issuer, token).await?.1,
            _ if !source.checks_passwords => {
                return Err(text!(
                    "this backend cannot look up users; if it has an audience, enter a token as the password"
                )
                .into());
            }
            _ => match source.find(&source.address_of(name)?, name, password).await? {
                Answer::Accepted(person) => *person,
                Answer::Wrong => return Err(text!("wrong password").into()),
                Answer::Disabled(_) => return Err(disabled().into()),
                Answer::Unknown => return Err(text!("user not found in the backend").into()),
            },
        };

        let jid = source.address_of(&person.name)?;
        let account = self.sources.account(&jid).await?.map(Existing::from);
        if source
            .issuer()
            .is_none_or(|issuer| issuer.settings.accounts_of.is_empty())
        {
            self.sources
                .require_claim(self.order, source, &jid, account.as_ref())
                .await?;
        }
        match &account {
            Some(account) if self.order.is_shared_with(source, account) => {
                self.sources
                    .identify(&Claim::new(source, &jid, account, &person).shared())
                    .await?;
            }
            _ => {
                self.sources
                    .require_identity(source, &jid, account.as_ref(), &person)
                    .await?;
            }
        }

        self.report.add_person(&jid, &person);
        self.report.verdict = Some(match password {
            Some(_) => text!("login succeeded"),
            None => text!("user found in the backend; no password was tested"),
        });
        let stored = self
            .sources
            .storage
            .groups()
            .list(self.sources.host_id(source.host()).await?)
            .await?;
        for name in person.groups.iter().flatten().map(|name| clean(name)) {
            match self.sources.check_group(source, &stored, &name) {
                Ok(()) => self.report.groups.push(name),
                Err(why) => self.report.leave_out(&name, why),
            }
        }
        self.report.group_count = self.report.groups.len() as u64;
        Ok(())
    }

    async fn read(&mut self, host: HostId) -> Result<(), SourceError> {
        // Read accounts first, so that a stale listing cannot overwrite newer changes.
        self.read_accounts(host).await?;
        let mut listing = Listing::default();
        let list = guarded(LIST_TIMEOUT, self.source.inner.list(&mut listing));
        match before(self.deadline.map(|end| end - TEST_READ_TIME / 3), list).await {
            Some(Ok(())) => {}
            Some(Err(error)) if listing.is_complete => self.report.add_problem(error.text()),
            Some(Err(error)) => self
                .report
                .add_problem(text!("the backend's user list is incomplete: {error}")),
            None => self.report.is_sample = true,
        }
        self.report.is_complete = listing.is_complete;
        for entry in listing.left_out {
            self.report.leave_out(&entry.name, entry.why);
        }

        let inactive: HashSet<Jid> = listing
            .disabled
            .iter()
            .filter_map(|name| self.source.address_of(name).ok())
            .collect();
        self.name_people(listing.people, &inactive).await;
        let asked = before(
            self.deadline.map(|end| end - TEST_READ_TIME / 6),
            self.ask_about_missing(&inactive),
        )
        .await;
        self.report.is_sample |= asked.is_none();
        self.report_conflicts();

        if self.people.is_empty() && listing.disabled.is_empty() && !self.report.is_sample {
            let nobody = text!(
                "the backend returned no active users; check its settings and its service account's permissions"
            );
            if self.refused.keys().filter(|jid| self.is_active(jid)).count() > VANISHED_MAX {
                return Err(nobody.into());
            } else if listing.is_complete && self.conflicts.is_empty() {
                self.report.add_problem(nobody);
            }
        }

        let kept = before(self.deadline, self.keep_own_people()).await;
        self.report.is_sample |= kept.is_none();
        self.stored_groups = self.sources.storage.groups().list(host).await?;
        self.find_groups(listing.groups);
        for name in &listing.disabled {
            self.report.leave_out(name, disabled());
        }
        Ok(())
    }

    async fn read_accounts(&mut self, host: HostId) -> Result<(), SourceError> {
        let mut after = String::new();
        loop {
            let page = self
                .sources
                .storage
                .accounts()
                .for_comparison(host, &after, 500)
                .await?;
            let Some(last) = page.last() else { return Ok(()) };
            after.clone_from(&last.account.localpart);
            for stored in page {
                if let Ok(jid) = Jid::from_parts(Some(&stored.account.localpart), self.source.host(), None) {
                    self.accounts.insert(jid, (stored.account.into(), stored.has_profile));
                }
            }
        }
    }

    fn account(&self, jid: &Jid) -> Option<&Existing> {
        self.accounts.get(jid).map(|(account, _)| account)
    }

    fn own_account(&self, jid: &Jid) -> Option<&Existing> {
        self.account(jid).filter(|account| account.belongs_to(self.source))
    }

    fn is_active(&self, jid: &Jid) -> bool {
        self.account(jid).is_some_and(|account| account.link.left_at.is_none())
    }

    /// Drops users whose names are reserved or belong to another backend or identity.
    async fn keep_own_people(&mut self) {
        let mut has_failed = false;
        for (jid, person) in std::mem::take(&mut self.people) {
            let (account, is_own) = (self.account(&jid), self.own_account(&jid).is_some());
            if has_failed && !is_own {
                continue;
            }
            let is_taken_over = account.is_some() && !is_own;
            let mut allowed = self.sources.require_claim(self.order, self.source, &jid, account).await;
            if allowed.is_ok() {
                allowed = self.sources.require_identity(self.source, &jid, account, &person).await;
            }
            match allowed {
                Ok(()) => {
                    self.report.taken_over_count += u64::from(is_taken_over);
                    self.report.add_person(&jid, &person);
                    self.people.insert(jid, person);
                }
                Err(SourceError::Entry(why)) => self.report.leave_out(&person.name, why),
                Err(SourceError::Failed(why)) => {
                    has_failed = true;
                    self.report.add_problem(why);
                }
            }
            consume_budget().await;
        }
    }

    fn find_groups(&mut self, descriptions: BTreeMap<String, String>) {
        // A group may be missing only because the backend did not report its users' memberships.
        self.memberships.is_complete = self.report.is_complete
            && self.report.problems.is_empty()
            && self.people.values().any(|person| person.groups.is_some());
        let (groups, report) = (&mut self.memberships.groups, &mut self.report);
        for (name, description) in descriptions {
            groups.entry(clean(&name)).or_default().0 = description;
        }
        for (jid, person) in &self.people {
            for name in person.groups.iter().flatten() {
                groups.entry(clean(name)).or_default().1.insert(localpart(jid));
            }
        }

        let mut count = self.stored_groups.len();
        groups.retain(|name, (_, members)| {
            if let Err(why) = self.sources.check_group(self.source, &self.stored_groups, name) {
                report.leave_out(name, why);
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
            .take(EXAMPLES_MAX)
            .map(|(name, (_, members))| format!("{name} ({})", members.len()))
            .collect();
    }

    /// Applies the changes, starting with departures because revoking access is the most urgent.
    async fn write(&mut self, host: HostId) -> Result<(), SourceError> {
        let (sources, source) = (self.sources, self.source);
        for (jid, entry) in &self.refused {
            let account = &self.accounts[jid].0;
            if sources
                .require_claim(self.order, source, jid, Some(account))
                .await
                .is_err()
            {
                continue;
            }
            match sources.record_departure(source, jid, account, entry.as_ref()).await {
                Ok(true) => self.report.add_revoked(jid),
                Ok(false) => {}
                Err(error) => self.report.add_problem(error.text()),
            }
        }

        self.create_accounts(host).await?;
        let mut failures = 0;
        for (jid, (account, has_profile)) in &self.accounts {
            let person = self.people.get(jid);
            if failures < FAILURES_MAX && let Some(person) = person {
                match sources
                    .update(
                        source,
                        jid,
                        account,
                        person,
                        Occasion::Comparison {
                            has_profile: *has_profile,
                        },
                    )
                    .await
                {
                    Err(SourceError::Entry(why)) => self.report.leave_out(&person.name, why),
                    // Keep going, so that a failed photo fetch does not leave departed users in their groups.
                    Err(SourceError::Failed(why)) => {
                        failures += 1;
                        self.report.add_problem(why);
                    }
                    Ok(_) => {}
                }
            }
            let is_outside = !account.belongs_to(source) || account.link.left_at.is_some();
            if person.map_or(is_outside, |person| person.groups.is_some()) {
                self.memberships.known.insert(localpart(jid), account.id);
            }
            consume_budget().await;
        }

        self.memberships
            .known
            .extend(self.refused.keys().map(|jid| (localpart(jid), self.accounts[jid].0.id)));
        sources
            .update_groups(source, host, &self.stored_groups, &self.memberships)
            .await
    }

    async fn create_accounts(&mut self, host: HostId) -> Result<(), SourceError> {
        let new: Vec<(&Jid, &Person)> = self
            .people
            .iter()
            .filter(|(jid, _)| !self.accounts.contains_key(*jid))
            .collect();
        for some in new.chunks(CREATED_AT_ONCE) {
            for ((jid, person), id) in some.iter().zip(self.sources.create(self.source, host, some).await?) {
                match id {
                    Ok(id) if person.photo_version.as_ref().is_none_or(String::is_empty) => {
                        self.memberships.known.insert(localpart(jid), id);
                    }
                    // Either the update pass still has to add the photo, or a concurrent login created the account.
                    created => match self.sources.account(jid).await?.map(Existing::from) {
                        Some(account)
                            if account.belongs_to(self.source) && self.verdict(jid, &account, person).is_ok() =>
                        {
                            self.accounts.insert((*jid).clone(), (account, true));
                        }
                        Some(_) => {}
                        None => self.report.leave_out(&person.name, created.err().unwrap_or_default()),
                    },
                }
            }
        }
        if !new.is_empty() {
            tracing::info!(target: "sources", host = self.source.host(), source = self.source.name(), count = new.len(), "found new users in the backend");
        }
        Ok(())
    }
}

/// Runs `work`, returning `None` if it does not finish by `deadline`.
async fn before<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, work).await.ok(),
        None => Some(work.await),
    }
}

fn localpart(jid: &Jid) -> String {
    jid.local().unwrap_or_default().to_owned()
}

fn disabled() -> Text {
    text!("the account is disabled in its backend")
}
