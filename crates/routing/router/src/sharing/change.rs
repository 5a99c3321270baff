//! Effect of a change of groups on one account. It is found without looking at all its contacts: a new member of a
//! group with 10,000 members costs each of them one lookup.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use protocol::Jid;

use super::index::{IndexedGroup, SharingIndex};

/// A change of the shared groups.
#[derive(Debug)]
pub struct SharingChange {
    /// Index before the change.
    pub before: Arc<SharingIndex>,
    /// Index after the change.
    pub after: Arc<SharingIndex>,
    /// Accounts that were added to a group, removed from one, or renamed.
    changed_members: HashSet<Jid>,
    /// Numbers of groups that were created, deleted, renamed, or are shown to others.
    changed_groups: HashSet<i64>,
}

/// Contacts of an account whose subscription by groups may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum Affected<'a> {
    /// None.
    Nobody,
    /// Some or all of these.
    These(&'a HashSet<Jid>),
    /// Any contact.
    Anybody,
}

impl SharingChange {
    pub(super) fn of(before: Arc<SharingIndex>, after: Arc<SharingIndex>) -> Self {
        let mut groups: BTreeMap<i64, [Option<&IndexedGroup>; 2]> = BTreeMap::new();
        for (side, index) in [&before, &after].into_iter().enumerate() {
            for group in index.groups() {
                groups.entry(group.number.get()).or_default()[side] = Some(group);
            }
        }
        let (mut changed_members, mut changed_groups) = (HashSet::new(), HashSet::new());
        for (number, sides) in groups {
            let [Some(was), Some(is)] = sides else {
                changed_groups.insert(number);
                continue;
            };
            if was.version == is.version {
                continue;
            }
            if !is.is_shown_like(was) {
                changed_groups.insert(number);
            }
            let [was, is] = [was, is].map(|group| group.members.iter().collect::<HashSet<_>>());
            changed_members.extend(was.symmetric_difference(&is).map(|jid| (*jid).clone()));
            let is_renamed = |jid: &&Jid| before.names.get(jid.as_str()) != after.names.get(jid.as_str());
            changed_members.extend(is.into_iter().filter(is_renamed).cloned());
        }
        Self {
            before,
            after,
            changed_members,
            changed_groups,
        }
    }

    /// Contacts of this account that may be affected.
    #[must_use]
    pub fn affects(&self, account: &Jid) -> Affected<'_> {
        if self.before.fingerprint(account) == self.after.fingerprint(account) {
            return Affected::Nobody;
        }
        let has_changed_group = |index: &SharingIndex| {
            let mut numbers = index.relevant(account).into_iter();
            numbers.any(|number| self.changed_groups.contains(&number))
        };
        if self.changed_members.contains(account) || has_changed_group(&self.before) || has_changed_group(&self.after) {
            return Affected::Anybody;
        }
        Affected::These(&self.changed_members)
    }
}
