//! The per-account data that routing needs: roster, blocklist and archive preferences.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use protocol::Jid;
use storage::{ArchivePreferences, PushRegistration, RosterItem, Storage, StorageError, StrangerPolicy};

use super::{Account, Contacts};

/// An account's roster, blocklist, archive preferences and push registrations, loaded on its first session or stanza.
#[derive(Debug)]
pub struct Profile {
    pub(super) contacts: ArcSwap<Contacts>,
    pub(super) blocked: ArcSwap<BlockedJids>,
    pub(super) archive: ArcSwapOption<ArchivePreferences>,
    pub(super) stranger_policy: ArcSwapOption<StrangerPolicy>,
    pub(super) push: ArcSwap<Vec<Arc<PushRegistration>>>,
}

/// An account's blocklist (XEP-0191).
#[derive(Debug, Default, Clone)]
pub struct BlockedJids {
    pub(super) jids: HashSet<Jid>,
    /// Stored entries that are no longer valid JIDs. They match no sender, but are kept so that users can remove them.
    pub(super) invalid: BTreeSet<String>,
}

impl Profile {
    pub(crate) async fn load(account: &Account, storage: &Storage) -> Result<Self, StorageError> {
        let stored = storage.accounts().profile(account.id).await?;
        account.correspondents.add_stored(&stored.correspondents);
        account.registered_rooms.set(stored.rooms);
        let profile = Self::from_parts(&stored.contacts, stored.roster_version, &stored.blocked, stored.archive)
            .with_stranger_policy(stored.strangers);
        profile.set_push_registrations(stored.push);
        Ok(profile)
    }

    pub(crate) fn from_parts(
        items: &[RosterItem],
        version: i64,
        blocked: &[String],
        archive: Option<ArchivePreferences>,
    ) -> Self {
        Self {
            contacts: ArcSwap::from_pointee(Contacts::from_stored(items, version)),
            blocked: ArcSwap::from_pointee(BlockedJids::from_stored(blocked)),
            archive: ArcSwapOption::from_pointee(archive),
            stranger_policy: ArcSwapOption::empty(),
            push: ArcSwap::default(),
        }
    }

    /// Replaces the contents and returns the previous ones.
    pub(super) fn replace(&self, new: Self) -> Self {
        Self {
            contacts: self.contacts.swap(new.contacts.into_inner()).into(),
            blocked: self.blocked.swap(new.blocked.into_inner()).into(),
            archive: self.archive.swap(new.archive.into_inner()).into(),
            stranger_policy: self.stranger_policy.swap(new.stranger_policy.into_inner()).into(),
            push: self.push.swap(new.push.into_inner()).into(),
        }
    }

    pub(crate) fn with_stranger_policy(self, policy: Option<StrangerPolicy>) -> Self {
        self.stranger_policy.store(policy.map(Arc::new));
        self
    }

    /// Returns the user's policy for messages from strangers (senders who are not contacts), or `None` if the host's
    /// policy applies.
    pub fn stranger_policy(&self) -> Option<StrangerPolicy> {
        self.stranger_policy.load().as_deref().copied()
    }

    /// Replaces the push registrations and returns whether they changed.
    pub(crate) fn set_push_registrations(&self, registrations: Vec<PushRegistration>) -> bool {
        let updated = Arc::new(registrations.into_iter().map(Arc::new).collect());
        self.push.swap(Arc::clone(&updated)) != updated
    }

    /// Returns the push registrations of the account's devices (XEP-0357).
    #[must_use]
    pub fn push_registrations(&self) -> Guard<Arc<Vec<Arc<PushRegistration>>>> {
        self.push.load()
    }

    /// Returns the total number of contacts, blocked JIDs and push registrations.
    pub(crate) fn entry_count(&self) -> usize {
        self.contacts().iter().len() + self.blocked().jids.len() + self.push_registrations().len()
    }

    /// Returns a snapshot of the roster.
    #[must_use]
    pub fn contacts(&self) -> Guard<Arc<Contacts>> {
        self.contacts.load()
    }

    /// Returns a snapshot of the blocklist.
    #[must_use]
    pub fn blocked(&self) -> Guard<Arc<BlockedJids>> {
        self.blocked.load()
    }

    /// Returns the user's archive preferences, or `None` if the user has not set any.
    #[must_use]
    pub fn archive_preferences(&self) -> Guard<Option<Arc<ArchivePreferences>>> {
        self.archive.load()
    }
}

impl BlockedJids {
    fn from_stored(addresses: &[String]) -> Self {
        let mut blocked = Self::default();
        for address in addresses {
            match address.parse::<Jid>() {
                Ok(jid) => blocked.jids.insert(jid),
                Err(_) => blocked.invalid.insert(address.clone()),
            };
        }
        blocked
    }

    /// Returns whether `jid` is blocked by full JID, bare JID, domain and resource, or domain (XEP-0191 §5, using the
    /// matching rules of XEP-0016 §2.1).
    #[must_use]
    pub fn matches(&self, jid: &Jid) -> bool {
        if self.jids.is_empty() {
            return false;
        }
        let domain_and_resource = || jid.resource().map(|resource| format!("{}/{resource}", jid.domain()));
        self.jids.contains(jid.as_str())
            || self.jids.contains(jid.bare_str())
            || self.jids.contains(jid.domain())
            || domain_and_resource().is_some_and(|text| self.jids.contains(text.as_str()))
    }

    /// Returns whether the list contains exactly this entry.
    #[must_use]
    pub fn contains(&self, address: &str) -> bool {
        self.jids.contains(address) || self.invalid.contains(address)
    }

    /// Returns a copy of the list without the given entries.
    pub(super) fn without(&self, addresses: &[String]) -> Self {
        let mut rest = self.clone();
        for address in addresses {
            rest.jids.remove(address.as_str());
            rest.invalid.remove(address);
        }
        rest
    }

    /// Iterates over all entries, including invalid JIDs, in arbitrary order.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let jids = self.jids.iter().map(Jid::as_str);
        jids.chain(self.invalid.iter().map(String::as_str))
    }
}
