//! Room affiliations (XEP-0045 §5.2) and reserved nicknames.
//!
//! An affiliation is either *direct*, meaning that it is stored for a user or domain, or *inherited* from a group that
//! the user belongs to. An entry is *granted* if an owner or admin created it, as opposed to, for example, a member who
//! invited the user. Ungranted entries have tighter size limits and do not override a domain ban.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
    sync::Arc,
};

use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, xep::muc::Affiliation};
use storage::{RoomAffiliation, RoomListUsage};

use crate::{nickname::Nickname, trust_level::is_within_domain};

/// Number of affiliations for which the size limits are dimensioned. See [`scale`].
const BASE_ENTRIES: usize = 10_000;
/// Maximum total size of a room's affiliations, which stay in memory while the room is loaded.
const MAX_BYTES: usize = 256 * 1024;
/// User bans and domain bans may each use a quarter of the maximum count and size, even if the list is otherwise full.
const BAN_DIVISOR: usize = 4;
/// Ungranted entries may use half of the maximum count and size.
const UNGRANTED_DIVISOR: usize = 2;
/// The ungranted entries for any one domain may use a quarter of the maximum count and size.
const DOMAIN_DIVISOR: usize = 4;

pub(crate) const AFFILIATION_LISTS: Limit = Limit {
    name: "muc_lists",
    subject: "Room affiliations",
    unit: Unit::Bytes,
    bounds: &[
        ("room", Bound::Fixed(MAX_BYTES)),
        ("invited by members", Bound::Fixed(MAX_BYTES / UNGRANTED_DIVISOR)),
        (
            "invited by members, per domain",
            Bound::Fixed(MAX_BYTES / DOMAIN_DIVISOR),
        ),
    ],
    when_exceeded: "The change is rejected. User bans and domain bans may each use an additional quarter. \
         muc.max_affiliations limits the number of entries, and raising it above 10,000 raises these sizes in proportion.",
};

/// A room's affiliations, both direct and inherited from groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Affiliations {
    /// Direct affiliations, keyed by bare JID or domain.
    entries: BTreeMap<Jid, AffiliationEntry>,
    /// Total size of `entries`.
    bytes: usize,
    /// Number of `entries` that reserve each nickname [skeleton](Nickname::skeleton).
    reserved_nicks: BTreeMap<Arc<str>, usize>,
    /// Affiliations inherited from groups. Each lasts only as long as the group membership.
    inherited: BTreeMap<Jid, AffiliationEntry>,
}

/// The affiliation and registration data of one user or domain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AffiliationEntry {
    pub(crate) affiliation: Affiliation,
    /// Nickname reserved for this user.
    pub(crate) nick: Option<Nickname>,
    pub(crate) reason: Option<String>,
    /// Whether an owner or admin created the entry. Only granted entries override a domain ban.
    pub(crate) is_granted: bool,
    /// Whether the user has opted in to receiving messages while absent.
    pub(crate) wants_offline_delivery: bool,
}

impl Affiliations {
    /// Returns the effective affiliation for a bare or full JID.
    ///
    /// Unless the user is banned, this is the higher of the direct and the inherited affiliation. A domain ban covers
    /// all users at that domain and its subdomains, except those an admin has exempted. Users who inherit ownership
    /// from a group cannot be banned; otherwise a room's creator could lock out those who administer all rooms.
    pub(crate) fn effective(&self, user: &Jid) -> Affiliation {
        let affiliation = |entry: &AffiliationEntry| entry.affiliation;
        let direct = self.get(user).map(affiliation);
        if direct == Some(Affiliation::Outcast) && !self.is_owner_by_group(user) {
            return Affiliation::Outcast;
        }
        if !self.is_granted(user) && self.is_banned(user.domain()) {
            return Affiliation::Outcast;
        }
        let inherited = self.inherited.get(user.bare_str()).map(affiliation);
        direct.max(inherited).unwrap_or_default()
    }

    /// Returns whether an owner or admin assigned the user's affiliation, directly or through a group.
    pub(crate) fn is_granted(&self, user: &Jid) -> bool {
        self.get(user).is_some_and(|entry| entry.is_granted) || self.inherited.contains_key(user.bare_str())
    }

    /// Returns the JIDs whose entries were not created by an owner or admin.
    pub(crate) fn ungranted_jids(&self) -> impl Iterator<Item = &Jid> {
        let entries = self.entries.iter().filter(|(_, entry)| !entry.is_granted);
        entries.map(|(jid, _)| jid)
    }

    /// Returns whether `user` inherits ownership of the room from a group.
    pub(crate) fn is_owner_by_group(&self, user: &Jid) -> bool {
        let by_group = self.inherited.get(user.bare_str());
        by_group.is_some_and(|entry| entry.affiliation == Affiliation::Owner)
    }

    /// Returns the user's direct affiliation, ignoring groups and domain bans.
    pub(crate) fn direct(&self, user: &Jid) -> Affiliation {
        self.get(user).map_or(Affiliation::None, |entry| entry.affiliation)
    }

    /// Returns whether `domain` is banned. If the domain and its parents have several bans or exemptions, the most
    /// specific one wins. An exemption is an entry with the affiliation `None`.
    ///
    /// Higher affiliations are ignored, because they apply to the service whose JID is that domain and not to the
    /// domain's users.
    fn is_banned(&self, domain: &str) -> bool {
        let mut entries =
            successors(Some(domain), |domain| parent(domain)).filter_map(|domain| self.entries.get(domain));
        let nearest = entries.find(|entry| entry.affiliation <= Affiliation::None);
        nearest.is_some_and(|entry| entry.affiliation == Affiliation::Outcast)
    }

    /// Returns whether an entry has no effect and can be dropped.
    fn is_redundant(&self, jid: &Jid, entry: &AffiliationEntry) -> bool {
        let enclosing_domain = match jid.local() {
            Some(_) => Some(jid.domain()),
            None => parent(jid.domain()),
        };
        let is_under_ban = enclosing_domain.is_some_and(|domain| self.is_banned(domain));
        let is_empty = entry.affiliation == Affiliation::None && entry.nick.is_none();
        match entry.is_granted {
            // Under a domain ban, an empty entry acts as an exemption.
            true => is_empty && !is_under_ban,
            false => is_empty || is_under_ban && !self.inherited.contains_key(jid),
        }
    }

    /// Returns the direct entry for a user or domain.
    pub(crate) fn get(&self, jid: &Jid) -> Option<&AffiliationEntry> {
        self.entries.get(jid.bare_str())
    }

    /// Returns the nickname reserved for `user`, if any.
    pub(crate) fn reserved_nick(&self, user: &Jid) -> Option<&Nickname> {
        self.get(user)?.nick.as_ref()
    }

    /// Returns whether `user` has opted in to receiving messages while absent.
    pub(crate) fn wants_offline_delivery(&self, user: &Jid) -> bool {
        self.get(user).is_some_and(|entry| entry.wants_offline_delivery)
    }

    /// Returns the users who opted in to receiving messages while absent. Some may no longer be allowed to.
    pub(crate) fn offline_subscribers(&self) -> impl Iterator<Item = &Jid> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.wants_offline_delivery);
        entries.map(|(jid, _)| jid)
    }

    /// Returns whether `self` and `other` ban the same JIDs.
    pub(crate) fn has_same_bans(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|all| all.list(Affiliation::Outcast).map(|(jid, _)| jid));
        own.eq(other)
    }

    /// Returns whether `nick`, or a nickname confusable with it, is reserved for anyone other than `user`.
    pub(crate) fn is_reserved(&self, nick: &Nickname, user: &Jid) -> bool {
        let holders = self.reserved_nicks.get(nick.skeleton()).copied().unwrap_or_default();
        let is_own = self.reserved_nick(user).is_some_and(|own| own.is_confusable_with(nick));
        holders > usize::from(is_own)
    }

    /// Returns the direct entries with the given affiliation, sorted by JID.
    pub(crate) fn list(&self, affiliation: Affiliation) -> impl Iterator<Item = (&Jid, &AffiliationEntry)> {
        self.entries
            .iter()
            .filter(move |(_, entry)| entry.affiliation == affiliation)
    }

    /// Returns whether `entry` can be stored without exceeding the size limits. Shrinking an entry is always allowed.
    pub(crate) fn has_space(&self, jid: &Jid, entry: &AffiliationEntry, max_entries: usize) -> bool {
        let max_bytes = scale(MAX_BYTES, max_entries);
        let existing = self.get(jid);
        let old_size = existing.map_or(0, |entry| entry_size(jid, entry));
        let new_size = entry_size(jid, entry);
        let is_full = existing.is_none() && self.entries.len() >= max_entries;
        let has_space = !is_full && self.bytes - old_size + new_size <= max_bytes;
        let fits = |divisor: usize, predicate: &dyn Fn(&Jid, &AffiliationEntry) -> bool| {
            let used = self.usage_where(predicate);
            used.entries < (max_entries / divisor) as u64
                && used.bytes + new_size as u64 <= (max_bytes / divisor) as u64
        };
        let is_domain = |jid: &Jid| jid.local().is_none();
        // Group members count as granted, because an admin chose the group and thousands of them may register.
        let is_ungranted = |jid: &Jid, entry: &AffiliationEntry| !entry.is_granted && !self.inherited.contains_key(jid);
        let domain = jid.registrable_domain();

        if new_size <= old_size || self.is_redundant(jid, entry) {
            true
        } else if entry.affiliation == Affiliation::Outcast {
            has_space
                || fits(BAN_DIVISOR, &|other, entry| {
                    is_ban(entry) && is_domain(other) == is_domain(jid)
                })
        } else if is_ungranted(jid, entry) && existing.is_none() {
            has_space
                && fits(UNGRANTED_DIVISOR, &is_ungranted)
                && fits(DOMAIN_DIVISOR, &|other, entry| {
                    is_ungranted(other, entry) && is_within_domain(other, domain)
                })
        } else {
            has_space
        }
    }

    /// Returns the number and total size of the direct entries.
    pub(crate) fn usage(&self) -> RoomListUsage {
        RoomListUsage {
            entries: self.entries.len() as u64,
            bytes: self.bytes as u64,
        }
    }

    /// Returns the number and total size of the bans.
    pub(crate) fn ban_usage(&self) -> RoomListUsage {
        self.usage_where(&|_, entry| is_ban(entry))
    }

    fn usage_where(&self, predicate: &dyn Fn(&Jid, &AffiliationEntry) -> bool) -> RoomListUsage {
        let mut usage = RoomListUsage::default();
        for (jid, entry) in self.entries.iter().filter(|(jid, entry)| predicate(jid, entry)) {
            usage.entries += 1;
            usage.bytes += entry_size(jid, entry) as u64;
        }
        usage
    }

    /// Returns the entries with the given effective affiliation, direct entries first.
    pub(crate) fn list_with_groups(&self, affiliation: Affiliation) -> impl Iterator<Item = (&Jid, &AffiliationEntry)> {
        let others = self.inherited.iter();
        let others = others.filter(move |(jid, _)| !self.entries.contains_key(*jid));
        let all = self.entries.iter().chain(others);
        all.filter(move |(jid, _)| self.effective(jid) == affiliation)
    }

    /// Returns the users who inherit an affiliation from a group.
    pub(crate) fn group_members(&self) -> impl Iterator<Item = &Jid> {
        self.inherited.keys()
    }

    /// Replaces all inherited affiliations. A user who is in several groups gets the highest one.
    pub(crate) fn set_group_members(&mut self, rows: &[RoomAffiliation]) {
        self.inherited.clear();
        for row in rows {
            let (Ok(jid), Some(affiliation)) = (row.jid.parse::<Jid>(), Affiliation::parse(&row.affiliation)) else {
                continue;
            };
            let entry = self.inherited.entry(jid).or_default();
            entry.affiliation = entry.affiliation.max(affiliation);
        }
    }

    /// Sets the entry for a bare JID or domain.
    ///
    /// Banning a domain removes the entries under it that no admin granted. Lifting the ban removes its exemptions.
    pub(crate) fn set(&mut self, jid: &Jid, entry: AffiliationEntry) {
        let jid = jid.to_bare();
        self.remove(&jid);
        if !self.is_redundant(&jid, &entry) {
            self.insert(jid.clone(), entry);
        }
        if jid.local().is_none() {
            let entries = self
                .entries
                .iter()
                .filter(|(other, _)| is_within_domain(other, jid.domain()));
            let redundant = entries.filter(|(other, entry)| self.is_redundant(other, entry));
            for other in redundant.map(|(other, _)| other.clone()).collect::<Vec<_>>() {
                self.remove(&other);
            }
        }
    }

    fn insert(&mut self, jid: Jid, entry: AffiliationEntry) {
        self.remove(&jid);
        self.bytes += entry_size(&jid, &entry);
        if let Some(nick) = &entry.nick {
            *self.reserved_nicks.entry(nick.skeleton().clone()).or_default() += 1;
        }
        self.entries.insert(jid, entry);
    }

    fn remove(&mut self, jid: &Jid) {
        let Some(entry) = self.entries.remove(jid.bare_str()) else {
            return;
        };
        self.bytes -= entry_size(jid, &entry);
        if let Some(nick) = &entry.nick
            && let Some(holders) = self.reserved_nicks.remove(nick.skeleton())
            && holders > 1
        {
            self.reserved_nicks.insert(nick.skeleton().clone(), holders - 1);
        }
    }

    fn retain(&mut self, predicate: impl Fn(&Jid, &AffiliationEntry) -> bool) {
        let rejected = self.entries.iter().filter(|(jid, entry)| !predicate(jid, entry));
        for jid in rejected.map(|(jid, _)| jid.clone()).collect::<Vec<_>>() {
            self.remove(&jid);
        }
    }

    /// Removes a deleted account's entry, or all entries at a deleted domain.
    pub(crate) fn purge(&mut self, jid: &Jid) {
        match jid.local() {
            Some(_) => {
                self.remove(jid);
                self.inherited.remove(jid.bare_str());
            }
            None => {
                self.retain(|user, _| user.domain() != jid.domain());
                self.inherited.retain(|user, _| user.domain() != jid.domain());
            }
        }
    }

    /// Builds the affiliations from database rows, skipping invalid ones.
    pub(crate) fn from_rows(rows: Vec<RoomAffiliation>) -> Self {
        let entry = |row: RoomAffiliation| {
            let affiliation = Affiliation::parse(&row.affiliation)?;
            // Rows written by earlier versions lack `is_granted`. Those versions let anyone self-register, which
            // produced a member with a nickname but no reason, so such rows are treated as ungranted.
            let may_be_registered = affiliation == Affiliation::Member && row.nick.is_some() && row.reason.is_none();
            let entry = AffiliationEntry {
                affiliation,
                is_granted: row.is_granted.unwrap_or(!may_be_registered),
                nick: row.nick.as_deref().map(Nickname::new),
                reason: row.reason,
                wants_offline_delivery: row.wants_offline_delivery,
            };
            Some((row.jid.parse::<Jid>().ok()?, entry))
        };
        let mut affiliations = Self::default();
        for (jid, entry) in rows.into_iter().filter_map(entry) {
            affiliations.insert(jid, entry);
        }
        affiliations
    }

    /// Returns the database changes relative to `before`: the rows to write and the JIDs to delete.
    pub(crate) fn changes_since(&self, before: &Self) -> (Vec<RoomAffiliation>, Vec<String>) {
        self.changes_including(before, &[])
    }

    /// Like [`Self::changes_since`], but treats the entries for `assigned` as changed.
    pub(crate) fn changes_including(&self, before: &Self, assigned: &[Jid]) -> (Vec<RoomAffiliation>, Vec<String>) {
        let assigned: BTreeSet<&Jid> = assigned.iter().collect();
        let changed = self
            .entries
            .iter()
            .filter(|(jid, entry)| before.entries.get(*jid) != Some(*entry) || assigned.contains(jid));
        let unlisted = assigned
            .iter()
            .copied()
            .filter(|jid| !before.entries.contains_key(*jid));
        let removed = before
            .entries
            .keys()
            .chain(unlisted)
            .filter(|jid| !self.entries.contains_key(*jid));
        let changed = changed.map(|(jid, entry)| RoomAffiliation {
            jid: jid.as_str().to_owned(),
            affiliation: entry.affiliation.as_str().to_owned(),
            nick: entry.nick.as_ref().map(|nick| nick.as_str().to_owned()),
            reason: entry.reason.clone(),
            is_granted: Some(entry.is_granted),
            wants_offline_delivery: entry.wants_offline_delivery,
        });
        (changed.collect(), removed.map(|jid| jid.as_str().to_owned()).collect())
    }
}

/// Raises a size limit in proportion to `muc.max_affiliations`.
pub(crate) fn scale(bytes: usize, max_entries: usize) -> usize {
    bytes.max((bytes / BASE_ENTRIES).saturating_mul(max_entries))
}

/// Strips the first label from `domain`.
fn parent(domain: &str) -> Option<&str> {
    domain.split_once('.').map(|(_, parent)| parent)
}

fn is_ban(entry: &AffiliationEntry) -> bool {
    entry.affiliation == Affiliation::Outcast
}

/// Returns the number of bytes that an entry counts against the size limits.
fn entry_size(jid: &Jid, entry: &AffiliationEntry) -> usize {
    let nick = entry.nick.as_ref().map_or(0, |nick| nick.as_str().len());
    jid.bare_str().len() + nick + entry.reason.as_ref().map_or(0, String::len)
}

impl AffiliationEntry {
    /// Creates an admin-granted entry with no nickname or reason.
    pub(crate) fn new(affiliation: Affiliation) -> Self {
        Self {
            affiliation,
            is_granted: true,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn jid(text: &str) -> Jid {
        text.parse().unwrap()
    }

    fn affiliations_with(entries: &[(&str, Affiliation)]) -> Affiliations {
        let mut affiliations = Affiliations::default();
        for (address, affiliation) in entries {
            affiliations.set(&jid(address), AffiliationEntry::new(*affiliation));
        }
        affiliations
    }

    #[test]
    fn domain_ban_covers_all_users_except_exemptions() {
        let mut affiliations = affiliations_with(&[
            ("example.org", Affiliation::Outcast),
            ("member@example.org", Affiliation::Member),
            ("lifted@example.org/phone", Affiliation::None),
            ("staff.example.org", Affiliation::None),
        ]);
        for (user, expected) in [
            ("anybody@example.org/phone", Affiliation::Outcast),
            ("member@example.org", Affiliation::Member),
            ("lifted@example.org", Affiliation::None),
            ("anybody@a.sub.example.org", Affiliation::Outcast),
            ("anybody@staff.example.org", Affiliation::None),
            ("anybody@good-example.org", Affiliation::None),
        ] {
            assert_eq!(affiliations.effective(&jid(user)), expected, "{user}");
        }
        affiliations.set(&jid("example.org"), AffiliationEntry::default());
        assert_eq!(
            affiliations,
            affiliations_with(&[("member@example.org", Affiliation::Member)])
        );
    }

    #[test]
    fn users_do_not_inherit_service_affiliation() {
        let mut affiliations = affiliations_with(&[("bots.example.org", Affiliation::Owner)]);
        for (user, expected) in [
            ("bots.example.org/weather", Affiliation::Owner),
            ("anybody@bots.example.org", Affiliation::None),
        ] {
            assert_eq!(affiliations.effective(&jid(user)), expected, "{user}");
        }
        affiliations.set(&jid("anybody@bots.example.org"), AffiliationEntry::default());
        assert_eq!(
            affiliations.entries.len(),
            1,
            "an exemption without a ban should be dropped"
        );
    }

    #[test]
    fn higher_of_direct_and_inherited_affiliation_wins() {
        let mut affiliations = affiliations_with(&[
            ("owner@x", Affiliation::Owner),
            ("member@x", Affiliation::Member),
            ("banned@x", Affiliation::Outcast),
            ("x", Affiliation::Outcast),
        ]);
        let group = ["owner@x", "member@x", "banned@x", "other@x"].map(|jid| RoomAffiliation::new(jid, "admin"));
        let also_member = RoomAffiliation::new("other@x", "member");
        affiliations.set_group_members(&[&group[..], &[also_member]].concat());
        for (user, expected) in [
            ("owner@x/phone", Affiliation::Owner),
            ("member@x", Affiliation::Admin),
            ("banned@x", Affiliation::Outcast),
            ("other@x/phone", Affiliation::Admin),
            ("stranger@x", Affiliation::Outcast),
        ] {
            assert_eq!(affiliations.effective(&jid(user)), expected, "{user}");
        }
        let admins = affiliations.list_with_groups(Affiliation::Admin);
        let admins: Vec<&str> = admins.map(|(address, _)| address.as_str()).collect();
        assert_eq!(admins, ["member@x", "other@x"]);
        affiliations.set_group_members(&[RoomAffiliation::new("banned@x", "owner")]);
        assert_eq!(affiliations.effective(&jid("banned@x")), Affiliation::Owner);
        assert_eq!(affiliations.effective(&jid("member@x")), Affiliation::Member);
    }

    #[test]
    fn changes_since_returns_changed_and_removed_rows() {
        let before = affiliations_with(&[
            ("a@x", Affiliation::Owner),
            ("b@x", Affiliation::Member),
            ("c@x", Affiliation::Outcast),
        ]);
        let mut after = before.clone();
        after.set(&jid("b@x"), AffiliationEntry::new(Affiliation::Admin));
        after.set(&jid("c@x"), AffiliationEntry::default());
        after.set(&jid("d@x"), AffiliationEntry::new(Affiliation::Member));
        let (changed, removed) = after.changes_since(&before);
        let expected = [
            RoomAffiliation::new("b@x", "admin"),
            RoomAffiliation::new("d@x", "member"),
        ]
        .map(|row| RoomAffiliation {
            is_granted: Some(true),
            ..row
        });
        assert_eq!((changed.as_slice(), removed), (&expected[..], vec!["c@x".to_owned()]));
        let (all, _) = after.changes_since(&Affiliations::default());
        assert_eq!(Affiliations::from_rows(all), after);
    }

    #[test]
    fn repeated_assignment_is_written_again() {
        let affiliations = affiliations_with(&[("a@x", Affiliation::Owner), ("b@x", Affiliation::Outcast)]);
        let (changed, removed) = affiliations.changes_including(&affiliations, &[jid("b@x"), jid("c@x")]);
        assert_eq!(Vec::from_iter(changed.iter().map(|row| &row.jid)), ["b@x"]);
        assert_eq!(removed, ["c@x"]);
    }

    #[test]
    fn full_list_rejects_growth_but_allows_shrinking() {
        let ban = |reason: usize| AffiliationEntry {
            reason: Some("x".repeat(reason)),
            ..AffiliationEntry::new(Affiliation::Outcast)
        };
        let mut affiliations = Affiliations::default();
        let mut users = (0..).map(|number| jid(&format!("user{number}@localhost")));
        let rejected = users.find(|user| {
            let has_space = affiliations.has_space(user, &ban(1000), BASE_ENTRIES);
            if has_space {
                affiliations.set(user, ban(1000));
            }
            !has_space
        });
        assert!(affiliations.bytes <= MAX_BYTES && affiliations.bytes > MAX_BYTES - 1100);
        let first = jid("user0@localhost");
        let rejected = rejected.unwrap();
        assert!(!affiliations.has_space(&first, &ban(5000), BASE_ENTRIES));
        assert!(affiliations.has_space(&first, &ban(999), BASE_ENTRIES));
        affiliations.set(&first, AffiliationEntry::default());
        assert!(affiliations.has_space(&rejected, &ban(900), BASE_ENTRIES));
        affiliations.purge(&jid("localhost"));
        assert_eq!(affiliations, Affiliations::default());
    }

    #[test]
    fn nicknames_are_reserved_for_one_user() {
        let mut affiliations = Affiliations::default();
        let entry = AffiliationEntry {
            nick: Some(Nickname::new("hag")),
            ..AffiliationEntry::new(Affiliation::Member)
        };
        affiliations.set(&jid("hag66@shakespeare.lit"), entry);
        assert!(affiliations.is_reserved(&Nickname::new("Hag"), &jid("crone1@shakespeare.lit/desktop")));
        assert!(!affiliations.is_reserved(&Nickname::new("hag"), &jid("hag66@shakespeare.lit/pda")));
        assert!(!affiliations.is_reserved(&Nickname::new("crone"), &jid("crone1@shakespeare.lit")));
    }
}
