//! The in-memory blocklist, which combines administrators' entries, configured domains and shared lists. A shared list
//! is a set of JID hashes that a third party publishes over PubSub (see `rtbl`).

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use storage::{JidHash, SharedBlocklist, Storage, StorageError};

use super::rtbl;

/// The blocklist rule that applies to a JID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockRule {
    /// An administrator has blocked this bare JID or domain.
    Entry(String),
    /// An administrator has exempted this bare JID or domain.
    Exemption(String),
    /// The JID is on the shared list with this ID.
    SharedList(i64),
}

/// A snapshot of all rules, replaced as a whole on every change.
#[derive(Default, Clone)]
pub(super) struct Rules {
    pub(super) stored: Arc<StoredRules>,
    /// Domains that are blocked by the router's `blocked_domains` setting.
    pub(super) configured: Arc<HashSet<String>>,
}

/// Rules loaded from the database.
#[derive(Default)]
pub(super) struct StoredRules {
    pub(super) version: i64,
    /// Entries added by administrators. The value is `true` for an exemption and `false` for a block.
    entries: HashMap<String, bool>,
    /// Domains with at least one exempt JID, whose servers must still be able to connect.
    domains_with_exemptions: HashSet<String>,
    shared_lists: Vec<(SharedBlocklist, Arc<HashSet<JidHash>>)>,
}

impl BlockRule {
    /// Returns `true` unless the rule is an exemption.
    #[must_use]
    pub fn is_block(&self) -> bool {
        !matches!(self, Self::Exemption(_))
    }
}

impl Rules {
    pub(super) fn is_empty(&self) -> bool {
        self.stored.entries.is_empty() && self.stored.shared_lists.is_empty() && self.configured.is_empty()
    }

    /// Finds the rule for a normalized bare JID or domain. The most specific entry wins, and shared lists are consulted
    /// last.
    pub(super) fn find(&self, bare: &str) -> Option<BlockRule> {
        let (local, domain) = split(bare);
        let mut names = local.map(|_| bare).into_iter().chain(rtbl::with_parents(domain));
        let entry = names.find_map(|name| match self.stored.entries.get(name) {
            Some(true) => Some(BlockRule::Exemption(name.to_owned())),
            Some(false) => Some(BlockRule::Entry(name.to_owned())),
            None => self.configured.get(name).cloned().map(BlockRule::Entry),
        });
        entry.or_else(|| self.stored.find_shared(bare))
    }

    pub(super) fn blocks(&self, bare: &str) -> bool {
        self.find(bare).is_some_and(|rule| rule.is_block())
    }
}

impl StoredRules {
    /// Loads the rules from the database, reusing unchanged shared lists from `self`.
    pub(super) async fn reload(&self, storage: &Storage, version: i64) -> Result<Self, StorageError> {
        let blocklist = storage.blocklist();
        let entries: HashMap<String, bool> = blocklist.jids().await?.into_iter().collect();
        let exempt = entries.iter().filter(|(_, is_exempt)| **is_exempt);
        let domains_with_exemptions = exempt.map(|(jid, _)| split(jid).1.to_owned()).collect();
        let mut shared_lists = Vec::new();
        for list in blocklist.shared_lists().await? {
            let mut cached_lists = self.shared_lists.iter();
            let hashes = match cached_lists.find(|(old, _)| (old.id, old.version) == (list.id, list.version)) {
                Some((_, hashes)) => hashes.clone(),
                None => Arc::new(blocklist.shared_entries(list.id).await?),
            };
            shared_lists.push((list, hashes));
        }
        Ok(Self {
            version,
            entries,
            domains_with_exemptions,
            shared_lists,
        })
    }

    pub(super) fn has_exemption_in(&self, domain: &str) -> bool {
        self.domains_with_exemptions.contains(domain)
    }

    pub(super) fn lists(&self) -> impl Iterator<Item = &SharedBlocklist> {
        self.shared_lists.iter().map(|(list, _)| list)
    }

    fn find_shared(&self, bare: &str) -> Option<BlockRule> {
        // A shared list must never block a service that publishes one of the lists. Otherwise, this server could not
        // receive the update that removes the entry again.
        let is_service = |list: &SharedBlocklist| bare == list.service || bare == split(&list.service).1;
        if self.shared_lists.is_empty() || self.lists().any(is_service) {
            return None;
        }
        let (local, domain) = split(bare);
        let candidates = rtbl::entries_for(local, domain);
        let mut lists = self.shared_lists.iter();
        let found = lists.find(|(_, hashes)| candidates.iter().any(|hash| hashes.contains(hash)));
        found.map(|(list, _)| BlockRule::SharedList(list.id))
    }
}

/// Splits a bare JID into localpart and domain.
fn split(bare: &str) -> (Option<&str>, &str) {
    bare.split_once('@')
        .map_or((None, bare), |(local, domain)| (Some(local), domain))
}
