//! Determines how a group change affects an account without scanning all of its contacts. Adding a member to a group of
//! 10,000 costs one lookup per member.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use protocol::Jid;

use super::index::{IndexedGroup, SharedGroupIndex};

/// The difference between two versions of the shared group index.
#[derive(Debug, Clone)]
pub struct SharedGroupChange {
    /// Index before the change.
    pub before: Arc<SharedGroupIndex>,
    /// Index after the change.
    pub after: Arc<SharedGroupIndex>,
    /// Accounts that were added to a group, removed from one, or renamed.
    changed_members: HashSet<Jid>,
    /// Groups that were created, deleted or renamed, or whose visibility changed.
    changed_groups: HashSet<i64>,
}

/// The contacts whose group-derived subscription with an account may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum AffectedContacts<'a> {
    /// No contact is affected.
    None,
    /// At most these contacts are affected.
    Only(&'a HashSet<Jid>),
    /// Any contact may be affected.
    All,
}

impl SharedGroupChange {
    pub(super) fn between(before: Arc<SharedGroupIndex>, after: Arc<SharedGroupIndex>) -> Self {
        let mut groups: BTreeMap<i64, [Option<&IndexedGroup>; 2]> = BTreeMap::new();
        for (side, index) in [&before, &after].into_iter().enumerate() {
            for group in index.groups() {
                groups.entry(group.id.get()).or_default()[side] = Some(group);
            }
        }

        let mut changed_members = HashSet::new();
        let mut changed_groups = HashSet::new();
        for (number, sides) in groups {
            let [Some(old), Some(new)] = sides else {
                changed_groups.insert(number);
                continue;
            };
            if old.version == new.version {
                continue;
            }
            if !new.has_same_visibility(old) {
                changed_groups.insert(number);
            }
            let [old_members, new_members] = [old, new].map(|group| group.members.iter().collect::<HashSet<_>>());
            changed_members.extend(old_members.symmetric_difference(&new_members).map(|jid| (*jid).clone()));
            let is_renamed = |jid: &&Jid| before.names.get(jid.as_str()) != after.names.get(jid.as_str());
            changed_members.extend(new_members.into_iter().filter(is_renamed).cloned());
        }
        Self {
            before,
            after,
            changed_members,
            changed_groups,
        }
    }

    /// Returns which of the account's contacts may be affected.
    #[must_use]
    pub fn affected_contacts(&self, account: &Jid) -> AffectedContacts<'_> {
        if self.before.fingerprint(account) == self.after.fingerprint(account) {
            return AffectedContacts::None;
        }
        let has_changed_group = |index: &SharedGroupIndex| {
            let mut numbers = index.relevant_groups(account).into_iter();
            numbers.any(|number| self.changed_groups.contains(&number))
        };
        if self.changed_members.contains(account) || has_changed_group(&self.before) || has_changed_group(&self.after) {
            return AffectedContacts::All;
        }
        AffectedContacts::Only(&self.changed_members)
    }
}
