//! The comparison of a host's accounts with one source. A test is its first half: it reads, and changes nothing.
//!
//! Nobody is logged out for missing in a list: the source is asked about each such account. So a list that is cut short
//! ends no session by mistake, and keeps no dismissed person online.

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

/// Time for reading the list of a source.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// Time for a whole test. A page of the console may take 20 s.
const TEST_TIMEOUT: Duration = Duration::from_secs(18);
/// Time after which a test shows the people that it has read so far. Two thirds of it are for the list.
const TEST_READ_TIME: Duration = Duration::from_secs(15);
/// Accounts that one transaction creates. Other writers wait for it.
const CREATED_AT_ONCE: usize = 25;
/// Questions to a source at the same time. Logins have the other requests.
pub(crate) const ASKED_AT_ONCE: usize = 4;
/// Unanswered questions after which a source counts as away.
const FAILURES_MAX: usize = 8;
/// If a source has lost all of more than so many people, its settings or rights are probably wrong.
pub(crate) const VANISHED_MAX: usize = 5;

struct Comparison<'a> {
    sources: &'a Sources,
    order: &'a Order,
    source: &'a Source,
    /// All accounts of the host, and whether their vCards have the profile.
    accounts: HashMap<Jid, (Existing, bool)>,
    /// People who may log in.
    people: BTreeMap<Jid, Person>,
    /// Addresses of those who may not, with the entry if it is only disabled.
    refused: BTreeMap<Jid, Option<Person>>,
    /// Names of entries that map to one of this source's accounts, but are not its identity.
    conflicts: BTreeMap<Jid, BTreeMap<String, Refusal>>,
    memberships: Memberships,
    stored_groups: Vec<Group>,
    report: SourceReport,
    /// For a test: the time at which it stops reading.
    deadline: Option<Instant>,
}

impl Sources {
    /// Takes over people, profiles and groups from a source now, and ends the access of those who have left. Only one
    /// server may do that at a time: others call [`Self::request_comparison`].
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

    /// Reads a source as if the host had these `configs`, and changes nothing. With a `person`, it looks only for that
    /// name, and checks the password if there is one. For an issuer, the password is a token.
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
                    "this source cannot look up names; if it has an audience, enter a token as the password"
                )
                .into());
            }
            _ => match source.find(&source.address_of(name)?, name, password).await? {
                Answer::Accepted(person) => *person,
                Answer::Wrong => return Err(text!("wrong password").into()),
                Answer::Disabled(_) => return Err(disabled().into()),
                Answer::Unknown => return Err(text!("this name was not found in the source").into()),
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
            Some(_) => text!("this login works"),
            None => text!("this person was found in the source; no password was tested"),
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
        // Before the list, so that its answers do not overwrite newer ones.
        self.read_accounts(host).await?;
        let mut listing = Listing::default();
        let list = guarded(LIST_TIMEOUT, self.source.inner.list(&mut listing));
        match before(self.deadline.map(|end| end - TEST_READ_TIME / 3), list).await {
            Some(Ok(())) => {}
            Some(Err(error)) if listing.is_complete => self.report.add_problem(error.text()),
            Some(Err(error)) => self
                .report
                .add_problem(text!("the source's list is incomplete: {error}")),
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
                "the source lists nobody who may log in: check its settings and the permissions of the \
                     account that reads it"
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

    /// Leaves out the people whose names belong to other sources or identities, or are reserved.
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
        // A group may be missing only because the source has not told the groups of its members.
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
                        "a host can have at most {max} groups: set up the source to return fewer",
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

    /// Those who have left come first: it is the part that must not wait.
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
            if let Some(person) = person.filter(|_| failures < FAILURES_MAX) {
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
                    // A photo that cannot be read must not keep those who have left in their groups.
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
                    // The update adds the photo. Or a login has just created the account.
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
            tracing::info!(target: "sources", host = self.source.host(), source = self.source.name(), count = new.len(), "a source has new people");
        }
        Ok(())
    }
}

/// `None` if the work has not ended by the deadline.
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
    text!("the account is disabled at its source")
}
