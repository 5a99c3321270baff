//! Matches a backend's entries with the accounts that it already manages.

use std::collections::{BTreeMap, HashSet};

use futures_util::{StreamExt, stream};
use i18n::text;
use protocol::Jid;
use tokio::task::coop::consume_budget;

use super::{ASKED_AT_ONCE, Comparison, FAILURES_MAX, VANISHED_MAX};
use crate::{
    Answer, Person, SourceError,
    accounts::known_name,
    identity::{Claim, Link, Refusal},
    registry::Existing,
};

impl Comparison<'_> {
    /// Maps users to JIDs. If several entries map to the same JID, including `disabled` ones, only the account's
    /// existing user keeps it.
    pub(super) async fn name_people(&mut self, people: Vec<Person>, disabled: &HashSet<Jid>) {
        let mut by_address: BTreeMap<Jid, Vec<Person>> = BTreeMap::new();
        for person in people {
            match self.source.address_of(&person.name) {
                Ok(jid) => match self.refusal(&jid, &person) {
                    Some(refusal) => self.add_conflict(jid, person.name, refusal),
                    None => by_address.entry(jid).or_default().push(person),
                },
                Err(why) => self.report.leave_out(&person.name, why),
            }
            consume_budget().await;
        }
        for (jid, mut people) in by_address {
            if people.len() > 1 || disabled.contains(&jid) {
                let known = known_name(self.own_account(&jid));
                let is_unique = people.iter().filter(|person| person.name == known).count() == 1;
                for other in people.extract_if(.., |person| !is_unique || person.name != known) {
                    self.report
                        .leave_out(&other.name, text!("multiple entries map to the JID {jid}"));
                }
            }
            self.people.extend(people.pop().map(|person| (jid, person)));
        }
    }

    /// Looks up each account that is missing from the listing.
    pub(super) async fn ask_about_missing(&mut self, disabled: &HashSet<Jid>) {
        let source = self.source;
        let is_open = |jid: &Jid, account: &Existing| match self.order.holder(Some(account)) {
            _ if account.belongs_to(source) => {
                !account.is_departure_recorded() || !self.report.is_complete || self.conflicts.contains_key(jid)
            }
            Some(holder) if self.order.before(source).any(|earlier| earlier.name() == holder.name()) => false,
            _ => disabled.contains(jid) || !self.report.is_complete,
        };
        let missing = self
            .accounts
            .iter()
            .filter(|(jid, (account, _))| !self.people.contains_key(*jid) && is_open(jid, account));
        let missing: Vec<(Jid, String)> = missing
            .map(|(jid, _)| (jid.clone(), known_name(self.own_account(jid))))
            .collect();

        let answers =
            stream::iter(missing).map(|(jid, name)| async move { (source.find(&jid, &name, None).await, jid) });
        let mut answers = answers.buffer_unordered(ASKED_AT_ONCE);
        let mut failures = 0;
        while failures < FAILURES_MAX
            && let Some((answer, jid)) = answers.next().await
        {
            failures = if matches!(answer, Err(SourceError::Failed(_))) {
                failures + 1
            } else {
                0
            };
            match answer {
                Ok(Answer::Accepted(person)) => self.add_found(jid, *person),
                Ok(Answer::Disabled(person)) => drop(self.refused.insert(jid, Some(*person))),
                Err(SourceError::Failed(why)) => self.report.add_problem(why),
                Ok(Answer::Unknown | Answer::Wrong) | Err(SourceError::Entry(_)) => self.add_leaver(jid),
            }
        }
    }

    /// Reports conflicting entries. If most IDs have changed, the backend was probably rebuilt, so logins are still
    /// rejected but sessions, groups and roles are preserved.
    pub(super) fn report_conflicts(&mut self) {
        let mut replaced = HashSet::new();
        for (jid, entries) in &self.conflicts {
            for (name, refusal) in entries {
                match SourceError::from(*refusal) {
                    SourceError::Entry(why) => self.report.leave_out(name, why),
                    SourceError::Failed(why) => self.report.add_problem(why),
                }
                let is_replacement = *refusal == Refusal::OtherId && *name == known_name(self.account(jid));
                if is_replacement && self.refused.get(jid).is_some_and(Option::is_none) {
                    replaced.insert(jid);
                }
            }
        }

        let unchanged = self.people.keys().filter(|jid| self.own_account(jid).is_some()).count();
        if replaced.len() > unchanged.max(VANISHED_MAX) {
            self.refused.retain(|jid, _| !replaced.contains(jid));
            self.report.add_problem(text!(
                "most users have new IDs and cannot log in; if the backend was rebuilt, run `hearth auth-backend relink` \
                 with --all"
            ));
        }
    }

    fn add_found(&mut self, jid: Jid, person: Person) {
        let Some(refusal) = self.refusal(&jid, &person) else {
            // The list merely spelled the name differently, or omitted the ID.
            self.conflicts.remove(&jid);
            self.people.insert(jid, person);
            return;
        };
        if refusal != Refusal::MissingId {
            self.add_leaver(jid.clone());
        }
        self.add_conflict(jid, person.name, refusal);
    }

    fn add_leaver(&mut self, jid: Jid) {
        if self
            .own_account(&jid)
            .is_some_and(|account| !account.is_departure_recorded())
        {
            self.refused.insert(jid, None);
        }
    }

    fn add_conflict(&mut self, jid: Jid, name: String, refusal: Refusal) {
        self.conflicts.entry(jid).or_default().insert(name, refusal);
    }

    /// Returns the conflict, if any, that bars a user from the account at `jid`. Only checks accounts that this backend
    /// manages.
    fn refusal(&self, jid: &Jid, person: &Person) -> Option<Refusal> {
        self.verdict(jid, self.own_account(jid)?, person).err()
    }

    /// Evaluates a claim to one of this backend's accounts, for which the account's role is irrelevant.
    pub(super) fn verdict(&self, jid: &Jid, account: &Existing, person: &Person) -> Result<Link, Refusal> {
        self.sources
            .verdict(&Claim::new(self.source, jid, account, person), true)
    }
}
