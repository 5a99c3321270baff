//! An index of shared groups for fast lookups by account.
//!
//! A *shared group* adds its members to other users' rosters. An account *sees* another if a group puts the other
//! account in its roster, which also subscribes it to that account's presence.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use base::hash::RandomState;
use protocol::Jid;
use smallvec::SmallVec;
use storage::{AccountGroupId, SharedGroup, SharedGroups, ShownTo};

use super::MAX_SHARED_CONTACTS;

/// An immutable snapshot of all groups that appear in rosters.
#[derive(Debug, Default)]
pub struct SharedGroupIndex {
    version: i64,
    groups: Vec<IndexedGroup>,
    /// Each account's groups, as positions in `groups`.
    memberships: HashMap<Jid, SmallVec<usize, 2>, RandomState>,
    /// For each host, the positions of the groups that are visible to all of its accounts.
    host_groups: HashMap<String, Vec<usize>>,
    /// The members' display names. See [`SharedGroups::names`].
    pub(super) names: HashMap<Jid, Arc<str>, RandomState>,
}

/// A group in the index. It refers to other groups by their position.
#[derive(Debug)]
pub(super) struct IndexedGroup {
    pub(super) id: AccountGroupId,
    pub(super) version: i64,
    domain: String,
    display_name: String,
    shown_to: ShownTo,
    /// Groups whose members see this one.
    viewers: Vec<usize>,
    /// The same groups as in `viewers`, identified in a way that is stable across versions of the index.
    viewer_numbers: Vec<AccountGroupId>,
    /// Groups that this group's members see.
    visible_groups: Vec<usize>,
    pub(super) members: Arc<[Jid]>,
}

/// The group-derived presence subscriptions between an account and a contact.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedSubscription {
    /// Whether the account sees the contact's presence.
    pub to: bool,
    /// Whether the contact sees the account's presence.
    pub from: bool,
    /// The roster groups under which the contact appears, sorted.
    pub groups: Vec<String>,
    /// The contact's display name from an authentication backend. May be empty.
    pub name: String,
}

/// Contacts that groups add to one account's roster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedRoster {
    /// The contacts that the account sees.
    pub contacts: BTreeMap<Jid, SharedSubscription>,
    /// A hash that changes whenever the contacts do, and is stable across nodes and restarts. It is 0 if no groups
    /// apply.
    pub fingerprint: u64,
}

impl SharedGroupIndex {
    /// Returns the ID and version of each indexed group, for [`storage::Groups::shared_snapshot`].
    pub(crate) fn group_versions(&self) -> HashSet<(AccountGroupId, i64)> {
        self.groups.iter().map(|group| (group.id, group.version)).collect()
    }

    /// Builds a new index from the stored groups, reusing this index's member lists for unchanged ones. Invalid JIDs
    /// are skipped.
    pub(crate) fn updated(&self, shared: SharedGroups) -> Self {
        let mut old_groups: HashMap<_, _> = self
            .groups
            .iter()
            .map(|group| ((group.id, group.version), group))
            .collect();
        let positions: HashMap<AccountGroupId, usize> = shared
            .groups
            .iter()
            .enumerate()
            .map(|(position, group)| (group.id, position))
            .collect();
        let mut index = Self {
            version: shared.version,
            names: self.names.clone(),
            ..Self::default()
        };
        for group in &shared.groups {
            let mut indexed = IndexedGroup::new(group, &positions);
            if let Some(unchanged) = old_groups.remove(&(group.id, group.version)) {
                indexed.members = Arc::clone(&unchanged.members);
            }
            index.groups.push(indexed);
        }

        for position in 0..index.groups.len() {
            for viewer in index.groups[position].viewers.clone() {
                index.groups[viewer].visible_groups.push(position);
            }
            let group = &index.groups[position];
            for member in group.members.iter() {
                index.memberships.entry(member.clone()).or_default().push(position);
            }
            if group.shown_to == ShownTo::Host {
                index
                    .host_groups
                    .entry(group.domain.clone())
                    .or_default()
                    .push(position);
            }
        }

        // Only changed and deleted groups are left in the map of old groups. Drop their members' display names, unless
        // the member is also in an unchanged group (which the database returns without members). Renaming an account
        // changes the version of all its groups, so in that case the name is still valid.
        for member in old_groups.values().flat_map(|changed| changed.members.iter()) {
            let is_unchanged = |position: &usize| shared.groups[*position].members.is_empty();
            if !index
                .memberships
                .get(member)
                .is_some_and(|groups| groups.iter().any(is_unchanged))
            {
                index.names.remove(member);
            }
        }
        let names = shared.names.into_iter();
        index
            .names
            .extend(names.filter_map(|(jid, name)| Some((jid.parse().ok()?, name.into()))));
        index
    }

    /// Returns the database version that the index was built from.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.version
    }

    /// Returns whether there are no shared groups.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns whether `viewer` sees `other` through a group. Both are bare JIDs. An account is never its own contact.
    #[must_use]
    pub fn sees(&self, viewer: &str, other: &str) -> bool {
        viewer != other && self.groups_showing(viewer, other).next().is_some()
    }

    /// Returns the group-derived presence subscriptions between two accounts.
    #[must_use]
    pub fn subscription(&self, account: &str, other: &str) -> SharedSubscription {
        if self.is_empty() || account == other {
            return SharedSubscription::default();
        }
        let names: BTreeSet<&str> = self
            .groups_showing(account, other)
            .map(|group| group.display_name.as_str())
            .collect();
        SharedSubscription {
            to: !names.is_empty(),
            name: if names.is_empty() {
                String::new()
            } else {
                self.display_name(other)
            },
            from: self.sees(other, account),
            groups: names.into_iter().map(str::to_owned).collect(),
        }
    }

    /// Returns the contacts that groups add to the account's roster, up to [`MAX_SHARED_CONTACTS`].
    #[must_use]
    pub fn view(&self, account: &Jid) -> SharedRoster {
        if self.is_empty() {
            return SharedRoster::default();
        }
        let bare = account.bare_str();
        let mut contacts: BTreeMap<Jid, SharedSubscription> = BTreeMap::new();
        for position in self.visible_positions(account) {
            let group = &self.groups[position];
            for member in group.members.iter().filter(|member| member.as_str() != bare) {
                if contacts.len() >= MAX_SHARED_CONTACTS && !contacts.contains_key(member) {
                    continue;
                }
                let subscription = contacts.entry(member.clone()).or_default();
                if let Err(at) = subscription.groups.binary_search(&group.display_name) {
                    subscription.groups.insert(at, group.display_name.clone());
                }
            }
        }
        for (contact, subscription) in &mut contacts {
            subscription.to = true;
            subscription.name = self.display_name(contact.as_str());
            subscription.from = self.sees(contact.as_str(), bare);
        }
        SharedRoster {
            contacts,
            fingerprint: self.fingerprint(account),
        }
    }

    fn display_name(&self, account: &str) -> String {
        self.names.get(account).map_or_default(ToString::to_string)
    }

    /// Computes [`SharedRoster::fingerprint`] without building the contact list.
    #[must_use]
    pub fn fingerprint(&self, account: &Jid) -> u64 {
        let positions = self.relevant_positions(account);
        if positions.is_empty() {
            return 0;
        }
        let words = positions.into_iter().flat_map(|position| {
            let group = &self.groups[position];
            [group.id.get(), group.version]
        });
        fnv(words).max(1)
    }

    /// Returns the groups that determine whom the account sees and who sees it.
    pub(super) fn relevant_groups(&self, account: &Jid) -> Vec<i64> {
        let positions = self.relevant_positions(account).into_iter();
        positions.map(|position| self.groups[position].id.get()).collect()
    }

    fn relevant_positions(&self, account: &Jid) -> BTreeSet<usize> {
        let mut positions = self.visible_positions(account);
        for position in self.membership_positions(account.bare_str()) {
            positions.insert(*position);
            positions.extend(&self.groups[*position].viewers);
        }
        positions
    }

    pub(super) fn groups(&self) -> &[IndexedGroup] {
        &self.groups
    }

    /// Returns the groups whose members the account sees.
    #[must_use]
    pub fn visible_groups(&self, account: &Jid) -> Vec<AccountGroupId> {
        let positions = self.visible_positions(account).into_iter();
        positions.map(|position| self.groups[position].id).collect()
    }

    /// Returns the names under which shared groups appear in the account's roster.
    #[must_use]
    pub fn group_names(&self, account: &Jid) -> BTreeSet<&str> {
        let groups = self
            .visible_positions(account)
            .into_iter()
            .map(|position| &self.groups[position]);
        groups.map(|group| group.display_name.as_str()).collect()
    }

    /// Returns the members of all groups that the account sees.
    pub(super) fn visible_accounts(&self, account: &Jid) -> HashSet<Jid> {
        let positions = self.visible_positions(account).into_iter();
        positions
            .flat_map(|position| self.groups[position].members.iter().cloned())
            .collect()
    }

    /// Returns whether the account is visible to every account on its host.
    pub(super) fn is_shown_to_all(&self, account: &Jid) -> bool {
        let mut positions = self.membership_positions(account.bare_str()).iter();
        positions.any(|position| self.groups[*position].shown_to == ShownTo::Host)
    }

    /// Returns the accounts that see this one through their own group membership, ignoring host-wide visibility.
    pub(super) fn group_watchers(&self, account: &Jid) -> HashSet<Jid> {
        let mut watchers = HashSet::new();
        for position in self.membership_positions(account.bare_str()) {
            let group = &self.groups[*position];
            let (viewers, own): (&[usize], _) = match group.shown_to {
                ShownTo::Nobody | ShownTo::Host => continue,
                ShownTo::Members => (&[], Some(position)),
                ShownTo::MembersAndViewers => (&group.viewers, Some(position)),
                ShownTo::ViewersOnly => (&group.viewers, None),
            };
            for position in viewers.iter().chain(own) {
                watchers.extend(self.groups[*position].members.iter().cloned());
            }
        }
        watchers
    }

    /// Returns the groups that make `other` visible to `viewer`.
    fn groups_showing<'a>(&'a self, viewer: &'a str, other: &str) -> impl Iterator<Item = &'a IndexedGroup> + use<'a> {
        let viewer_groups = self.membership_positions(viewer);
        let groups = self
            .membership_positions(other)
            .iter()
            .map(|position| (position, &self.groups[*position]));
        groups
            .filter(move |(position, group)| match group.shown_to {
                ShownTo::Nobody => false,
                ShownTo::Members => viewer_groups.contains(position),
                ShownTo::MembersAndViewers => {
                    viewer_groups.contains(position) || viewer_groups.iter().any(|own| group.viewers.contains(own))
                }
                ShownTo::ViewersOnly => viewer_groups.iter().any(|own| group.viewers.contains(own)),
                ShownTo::Host => domain(viewer) == group.domain,
            })
            .map(|(_, group)| group)
    }

    /// Returns the positions of the groups that the account sees.
    fn visible_positions(&self, account: &Jid) -> BTreeSet<usize> {
        let mut positions: BTreeSet<usize> = self
            .host_groups
            .get(account.domain())
            .into_iter()
            .flatten()
            .copied()
            .collect();
        for position in self.membership_positions(account.bare_str()) {
            let group = &self.groups[*position];
            if matches!(group.shown_to, ShownTo::Members | ShownTo::MembersAndViewers) {
                positions.insert(*position);
            }
            positions.extend(&group.visible_groups);
        }
        positions
    }

    /// Returns the positions of the groups that the account is a member of.
    fn membership_positions(&self, bare: &str) -> &[usize] {
        self.memberships.get(bare).map_or(&[], |positions| positions.as_slice())
    }
}

impl IndexedGroup {
    /// Returns whether two versions of a group have the same name and audience, regardless of their members.
    pub(super) fn has_same_visibility(&self, other: &Self) -> bool {
        let visibility = |group: &Self| (group.shown_to, group.display_name.clone(), group.viewer_numbers.clone());
        visibility(self) == visibility(other)
    }

    fn new(group: &SharedGroup, positions: &HashMap<AccountGroupId, usize>) -> Self {
        let member = |local: &String| Jid::from_parts(Some(local), &group.domain, None).ok();
        let mut members: Vec<Jid> = group.members.iter().filter_map(member).collect();
        members.sort_unstable();
        let viewers = group.viewers.iter().filter_map(|viewer| positions.get(viewer).copied());
        Self {
            id: group.id,
            version: group.version,
            domain: group.domain.clone(),
            display_name: group.display_name.clone(),
            shown_to: group.shown_to,
            viewers: viewers.collect(),
            viewer_numbers: group.viewers.clone(),
            visible_groups: Vec::new(),
            members: members.into(),
        }
    }
}

/// Returns the domainpart of a bare JID.
fn domain(bare: &str) -> &str {
    bare.split_once('@').map_or(bare, |(_, domain)| domain)
}

/// Computes an FNV-1a hash, which unlike a map's hasher is stable across nodes and releases.
fn fnv(words: impl Iterator<Item = i64>) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in words.flat_map(i64::to_le_bytes) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

#[cfg(test)]
mod tests;
