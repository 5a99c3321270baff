//! An index for finding the rules or hooks that match an action.
//!
//! Each rule or hook is an entry in a table. Each JID, domain and word maps to a bitset of the entries that mention it,
//! so the cost of a lookup does not grow with the number of entries.

use std::{
    fmt,
    net::IpAddr,
    ops::{BitAnd, BitOrAssign, Range},
};

use base::hash::HashMap;
use protocol::Jid;
use transport::Network;

use crate::{Action, Conditions, links, words::WordMatcher};

/// Number of 64-bit words in an [`EntrySet`].
const SET_WORDS: usize = 8;

/// Bare JIDs of group members, keyed by host and group name.
pub(crate) type GroupMembers = HashMap<(String, String), Vec<String>>;

/// A bitset of table entries, indexed by position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct EntrySet([u64; SET_WORDS]);

/// Rules or hooks in evaluation order, indexed by their conditions.
pub(crate) struct Table<T> {
    entries: Vec<T>,
    by_action: [EntrySet; Action::ALL.len()],
    any_host: EntrySet,
    by_host: HashMap<String, EntrySet>,
    from: JidIndex,
    to: JidIndex,
    /// Network conditions per entry. The flag marks an excluded network.
    networks: Vec<(usize, Vec<(Network, bool)>)>,
    /// Entries with a word or link condition.
    need_text: EntrySet,
    words: WordMatcher,
    /// Allowed domains for each entry with a link condition.
    links: Vec<(usize, Vec<String>)>,
}

/// One element of a `from` or `to` condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pattern {
    /// A bare JID, or a domain and its subdomains.
    Jid(Jid),
    Group {
        host: String,
        name: String,
    },
    Local,
    Remote,
}

/// The entries that mention a pattern, as `[including, excluding]`.
type Mentions = [EntrySet; 2];

/// Index over the `from` or `to` conditions.
#[derive(Default)]
struct JidIndex {
    /// Entries with no positive pattern, which match everyone they do not exclude.
    match_all: EntrySet,
    by_jid: HashMap<String, Mentions>,
    local: Mentions,
    remote: Mentions,
}

/// The actor or recipient of an action.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Party<'a> {
    pub(crate) jid: &'a Jid,
    /// The virtual host that `jid` belongs to, or empty if there is none.
    pub(crate) host: &'a str,
    pub(crate) is_local: bool,
}

/// An attempted action to evaluate against rules and hooks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) action: Action,
    pub(crate) from: Party<'a>,
    pub(crate) to: Option<Party<'a>>,
    pub(crate) ip: Option<IpAddr>,
}

impl<T> Table<T> {
    /// Builds a table from `(entry, host, conditions)` tuples.
    pub(crate) fn new(mut entries: Vec<(T, Option<String>, Conditions)>, members: &GroupMembers) -> Self {
        entries.truncate(SET_WORDS * 64);
        let words = entries.iter().enumerate();
        let words = words.flat_map(|(entry, (_, _, entry_conditions))| {
            entry_conditions.words.iter().map(move |word| (entry, word.as_str()))
        });
        let mut table = Self {
            words: WordMatcher::new(words),
            entries: Vec::new(),
            by_action: Default::default(),
            any_host: EntrySet::default(),
            by_host: HashMap::default(),
            from: JidIndex::default(),
            to: JidIndex::default(),
            networks: Vec::new(),
            need_text: EntrySet::default(),
            links: Vec::new(),
        };
        for (value, host, conditions) in entries {
            table.add(host, conditions, members);
            table.entries.push(value);
        }
        table
    }

    fn add(&mut self, host: Option<String>, conditions: Conditions, members: &GroupMembers) {
        let entry = self.entries.len();
        for action in &conditions.actions {
            self.by_action[*action as usize].insert(entry);
        }
        host.map_or(&mut self.any_host, |host| self.by_host.entry(host).or_default())
            .insert(entry);
        self.from.add(entry, &conditions.from, members);
        self.to.add(entry, &conditions.to, members);
        if !conditions.networks.is_empty() {
            let parse = |text: &String| Some((text.trim_start_matches('!').parse().ok()?, text.starts_with('!')));
            self.networks
                .push((entry, conditions.networks.iter().filter_map(parse).collect()));
        }
        if conditions.inspects_text() {
            self.need_text.insert(entry);
        }
        if conditions.links {
            self.links.push((entry, conditions.allowed_links));
        }
    }

    /// Returns whether any entry covers `action`.
    pub(crate) fn has_action(&self, action: Action) -> bool {
        !self.by_action[action as usize].is_empty()
    }

    /// Returns whether any entry matches the action and sender, regardless of recipient and text.
    pub(crate) fn matches_sender(&self, attempt: &Attempt<'_>) -> bool {
        !(self.by_action[attempt.action as usize] & self.from.matching(Some(&attempt.from))).is_empty()
    }

    /// Returns the matching entries and their positions, in order. Calls `texts` only if a candidate has a word or link
    /// condition.
    pub(crate) fn matching<'t, F: FnOnce() -> &'t [String]>(
        &self,
        attempt: &Attempt<'_>,
        texts: F,
    ) -> impl Iterator<Item = (usize, &T)> + use<'_, T, F> {
        let mut found = self.by_action[attempt.action as usize];
        if !found.is_empty() {
            found = found
                & self.matching_hosts(attempt)
                & self.from.matching(Some(&attempt.from))
                & self.to.matching(attempt.to.as_ref());
        }
        for (entry, networks) in attempt.ip.map_or(&[][..], |_| &self.networks) {
            if !attempt.ip.is_some_and(|ip| matches_networks(networks, ip)) {
                found.remove(*entry);
            }
        }

        let undecided = found & self.need_text;
        if !undecided.is_empty() {
            found = found.without(undecided);
            for text in texts() {
                self.find_in(text, undecided, |entries, _| found |= entries);
            }
        }
        found.iter().map(|entry| (entry, &self.entries[entry]))
    }

    /// Calls `found` for each word or link in `text` that matches any of `entries`, passing the matching entries and
    /// the byte range.
    pub(crate) fn find_in(&self, text: &str, entries: EntrySet, mut found: impl FnMut(EntrySet, Range<usize>)) {
        let mut report = |matched: EntrySet, bytes| {
            if !(matched & entries).is_empty() {
                found(matched & entries, bytes);
            }
        };
        self.words.find_in(text, &mut report);
        if self.links.iter().any(|(entry, _)| entries.contains(*entry)) {
            for (bytes, domain) in links::find_in(text) {
                let mut matched = EntrySet::default();
                let disallowing = self
                    .links
                    .iter()
                    .filter(|(_, allowed)| !links::is_allowed(&domain, allowed));
                disallowing.for_each(|(entry, _)| matched.insert(*entry));
                report(matched, bytes);
            }
        }
    }

    fn matching_hosts(&self, attempt: &Attempt<'_>) -> EntrySet {
        let mut found = self.any_host;
        for party in [Some(&attempt.from), attempt.to.as_ref()].into_iter().flatten() {
            found |= self.by_host.get(party.host).copied().unwrap_or_default();
        }
        found
    }
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self::new(Vec::new(), &GroupMembers::default())
    }
}

/// Returns whether `ip` is included and not excluded. A list with only exclusions includes everything else.
fn matches_networks(networks: &[(Network, bool)], ip: IpAddr) -> bool {
    let of_kind = |is_negated| networks.iter().filter(move |(_, kind)| *kind == is_negated);
    let has = |is_negated| of_kind(is_negated).any(|(network, _)| network.contains(ip));
    (has(false) || of_kind(false).next().is_none()) && !has(true)
}

impl JidIndex {
    fn add(&mut self, entry: usize, patterns: &[String], members: &GroupMembers) {
        if patterns.iter().all(|pattern| pattern.starts_with('!')) {
            self.match_all.insert(entry);
        }
        for (pattern, is_negated) in patterns.iter().filter_map(|text| Pattern::parse(text)) {
            let side = usize::from(is_negated);
            let mut add_jid = |address: &str| self.by_jid.entry(address.to_owned()).or_default()[side].insert(entry);
            match pattern {
                Pattern::Jid(jid) => add_jid(jid.as_str()),
                Pattern::Group { host, name: group } => {
                    members
                        .get(&(host, group))
                        .into_iter()
                        .flatten()
                        .for_each(|member| add_jid(member));
                }
                Pattern::Local => self.local[side].insert(entry),
                Pattern::Remote => self.remote[side].insert(entry),
            }
        }
    }

    fn matching(&self, party: Option<&Party<'_>>) -> EntrySet {
        let Some(party) = party else { return self.match_all };
        let [mut included, mut excluded] = if party.is_local { self.local } else { self.remote };
        included |= self.match_all;
        // Look up the bare JID, its domain and then each parent domain. Stop at a virtual host, so that a pattern for
        // `a.example` does not cover a separate host `team.a.example`.
        let parent = |domain: &&'_ str| (*domain != party.host).then(|| domain.find('.')).flatten();
        let mut next = Some(party.jid.bare_str());
        while !self.by_jid.is_empty()
            && let Some(address) = next
        {
            if let Some(mentions) = self.by_jid.get(address) {
                included |= mentions[0];
                excluded |= mentions[1];
            }
            next = address
                .find('@')
                .or_else(|| parent(&address))
                .map(|at| &address[at + 1..]);
        }
        included.without(excluded)
    }
}

impl Pattern {
    /// Parses a pattern, also returning whether it is negated with `!`.
    pub(crate) fn parse(text: &str) -> Option<(Self, bool)> {
        let (text, is_negated) = text
            .strip_prefix('!')
            .map_or((text, false), |rest| (rest.trim_start(), true));
        let pattern = match (text, text.strip_prefix("group:")) {
            ("local", _) => Self::Local,
            ("remote", _) => Self::Remote,
            (_, Some(group)) => {
                let (name, host) = group.rsplit_once('@')?;
                let host = Jid::from_parts(None, host, None).ok()?.to_string();
                let name = name.to_owned();
                Self::Group { host, name }
            }
            _ if text.contains('*') => return None,
            _ => Self::Jid(text.parse().ok().filter(Jid::is_bare)?),
        };
        Some((pattern, is_negated))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jid(jid) => jid.fmt(f),
            Self::Group { host, name } => write!(f, "group:{name}@{host}"),
            Self::Local => f.write_str("local"),
            Self::Remote => f.write_str("remote"),
        }
    }
}

impl EntrySet {
    pub(crate) fn insert(&mut self, entry: usize) {
        self.0[entry / 64] |= 1 << (entry % 64);
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn remove(&mut self, entry: usize) {
        self.0[entry / 64] &= !(1 << (entry % 64));
    }

    fn contains(&self, entry: usize) -> bool {
        self.0[entry / 64] & 1 << (entry % 64) != 0
    }

    fn without(self, other: Self) -> Self {
        self & Self(other.0.map(|word| !word))
    }

    fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let word = self.0.iter().position(|word| *word != 0)?;
            let entry = word * 64 + self.0[word].trailing_zeros() as usize;
            self.remove(entry);
            Some(entry)
        })
    }
}

impl BitAnd for EntrySet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }
}

impl BitOrAssign for EntrySet {
    fn bitor_assign(&mut self, other: Self) {
        self.0 = std::array::from_fn(|word| self.0[word] | other.0[word]);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn patterns_match_jids_domains_and_groups_with_exclusions() {
        let staff = (
            ("a.example".to_owned(), "staff".to_owned()),
            vec!["ann@a.example".to_owned()],
        );
        let members = GroupMembers::from_iter([staff]);
        for (patterns, address, host, is_match) in [
            ("", "eve@far.example", "", true),
            ("ann@a.example", "ann@a.example/phone", "a.example", true),
            ("ann@a.example", "bob@a.example", "a.example", false),
            ("a.example", "room@conference.a.example", "a.example", true),
            ("a.example", "bob@team.a.example", "team.a.example", false),
            ("far.example", "eve@chat.far.example", "", true),
            ("far.example", "far.example@evil.example", "", false),
            ("far.example", "eve@afar.example", "", false),
            ("group:staff@a.example", "ann@a.example", "a.example", true),
            ("group:staff@a.example", "bob@a.example", "a.example", false),
            ("group:gone@a.example", "bob@a.example", "a.example", false),
            ("!group:staff@a.example", "bob@a.example", "a.example", true),
            ("local,!group:staff@a.example", "ann@a.example", "a.example", false),
            ("remote,!far.example", "eve@evil.example", "", true),
            ("remote", "ann@a.example", "a.example", false),
        ] {
            let conditions = Conditions {
                actions: vec![Action::Message],
                from: patterns.split_terminator(',').map(str::to_owned).collect(),
                ..Conditions::default()
            };
            // Pad the table so that the entry lands in the bitset's second word.
            let mut entries = vec![((), None, Conditions::default()); 70];
            entries.push(((), None, conditions));
            let jid = address.parse().unwrap();
            let from = Party {
                jid: &jid,
                host,
                is_local: !host.is_empty(),
            };
            let attempt = Attempt {
                action: Action::Message,
                from,
                to: None,
                ip: None,
            };
            let found: Vec<_> = Table::new(entries, &members)
                .matching(&attempt, || &[])
                .map(|(entry, ())| entry)
                .collect();
            assert_eq!(
                found,
                Vec::from_iter(is_match.then_some(70)),
                "{patterns} for {address}"
            );
        }
    }
}
