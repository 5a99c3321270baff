//! Tracks the roster and blocklist changes that this node's sessions have not been told about.
//!
//! **Invariant:** the sessions know the cached profile, except for the entries that are pending here.
//!
//! 1. Whatever changes the cached profile first records the entry's old value as pending.
//! 2. A push settles the entry.
//! 3. A resync pushes the entries that are still pending, because their notifications were lost.

use std::{collections::BTreeMap, hash::Hasher, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::Jid;
use siphasher::sip::SipHasher13;
use storage::RosterItem;
use tokio::time::Instant;

use super::{Account, BlockedJids, Contact, Contacts, Profile};
use crate::Gap;

/// How long a settled entry is kept, in case its push is lost in a session transfer.
const RETENTION: Duration = Duration::from_secs(600);
/// Maximum number of entries that are pushed again after such a transfer.
const MAX_RECENT: usize = 32;

/// An account's recently changed roster and blocklist entries.
#[derive(Debug, Default)]
pub struct PushLedger(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries(BTreeMap<Gap, (State, Instant)>);

#[derive(Debug)]
enum State {
    /// Pending, with the roster item that the sessions know.
    Contact(Option<Contact>),
    /// Pending, with whether the sessions know the JID as blocked.
    Blocked(bool),
    Pushed,
    /// Pushed by a resync, ahead of any notification.
    Repaired,
}

impl PushLedger {
    /// Records that the sessions were sent this roster item, or its removal.
    pub fn contact_pushed(&self, jid: &str, item: Option<&RosterItem>) {
        let contact = item.and_then(|item| Some(Contact::new(jid.parse().ok()?, item)));
        self.0
            .lock()
            .set(Gap::RosterItem(jid.to_owned()), State::Contact(contact));
    }

    /// Records that the sessions are being sent the cached state of a blocklist entry. Returns `false` if a resync has
    /// already sent it.
    pub fn block_pushed(&self, jid: &str) -> bool {
        let previous = self.0.lock().set(Gap::BlocklistItem(jid.to_owned()), State::Pushed);
        !matches!(previous, Some(State::Repaired))
    }

    /// Records that the sessions know the whole cached blocklist.
    pub fn blocklist_pushed(&self) {
        for (state, _) in self.0.lock().0.values_mut() {
            if matches!(state, State::Blocked(_)) {
                *state = State::Pushed;
            }
        }
    }

    /// Settles all entries, because no session predates them.
    pub fn settle(&self) {
        for (state, _) in self.0.lock().0.values_mut() {
            *state = State::Pushed;
        }
    }

    /// Runs `change` on the cached profile, and marks the entries that it changes as pending.
    pub(super) fn track<T>(&self, profile: &Profile, change: impl FnOnce() -> T) -> T {
        let mut entries = self.0.lock();
        let old_contacts = profile.contacts.load_full();
        let old_blocked = profile.blocked.load_full();
        let result = change();

        let contacts = profile.contacts();
        for jid in old_contacts.jids().chain(contacts.jids()) {
            let old = old_contacts.get(jid.as_str());
            if old != contacts.get(jid.as_str()) {
                entries.set_pending(Gap::RosterItem(jid.to_string()), State::Contact(old.cloned()));
            }
        }
        let blocked = profile.blocked();
        for jid in old_blocked.jids.symmetric_difference(&blocked.jids) {
            let state = State::Blocked(old_blocked.jids.contains(jid));
            entries.set_pending(Gap::BlocklistItem(jid.to_string()), state);
        }
        result
    }

    /// Returns whether the sessions' view differs from `profile`.
    pub(crate) fn has_pending(&self, profile: &Profile) -> bool {
        self.0.lock().settle_unchanged(profile)
    }

    /// Settles the pending entries, and returns the lists as the sessions know them. The caller must push the
    /// differences.
    pub(crate) fn take_pending(&self, profile: &Profile) -> Option<Profile> {
        let mut entries = self.0.lock();
        if !entries.settle_unchanged(profile) {
            return None;
        }

        let mut contacts = Contacts::clone(&profile.contacts());
        let mut blocked = BlockedJids::clone(&profile.blocked());
        for (entry, (state, _)) in &mut entries.0 {
            let (Gap::RosterItem(address) | Gap::BlocklistItem(address)) = entry else {
                continue;
            };
            match (&*state, address.parse::<Jid>()) {
                (State::Pushed | State::Repaired, _) => continue,
                (State::Contact(Some(contact)), Ok(_)) => contacts.put(contact.clone()),
                (State::Contact(None), Ok(jid)) => contacts.remove(&jid),
                (State::Blocked(true), Ok(jid)) => _ = blocked.jids.insert(jid),
                (State::Blocked(false), Ok(jid)) => _ = blocked.jids.remove(&jid),
                (_, Err(_)) => {}
            }
            *state = State::Repaired;
        }

        let known = Profile::from_parts(&[], 0, &[], None);
        known.contacts.store(Arc::new(contacts));
        known.blocked.store(Arc::new(blocked));
        Some(known)
    }

    /// Returns the most recently changed entries.
    #[must_use]
    pub fn recent(&self) -> Vec<Gap> {
        let entries = self.0.lock();
        let mut recent: Vec<_> = entries.0.iter().map(|(entry, (_, at))| (*at, entry)).collect();
        recent.sort_unstable();
        recent
            .into_iter()
            .rev()
            .take(MAX_RECENT)
            .map(|(_, entry)| entry.clone())
            .collect()
    }

    /// Adds the [recent](Self::recent) entries of the node that a session has moved from.
    pub(crate) fn add_recent(&self, recent: Vec<Gap>) {
        let mut entries = self.0.lock();
        for entry in recent {
            entries
                .0
                .entry(entry)
                .or_insert_with(|| (State::Pushed, Instant::now()));
        }
    }
}

impl Account {
    /// Returns the cached roster's version and a digest of the blocklist as this node's sessions know it, in the form of
    /// the gaps that cover all later changes. Returns nothing if the profile is not loaded.
    pub(crate) fn list_versions(&self) -> Vec<Gap> {
        let Some(profile) = self.loaded_profile() else {
            return Vec::new();
        };
        let entries = self.push_ledger.0.lock();
        let blocked = profile.blocked();

        let mut digest = blocked.addresses().fold(0, |digest, jid| digest ^ hash(jid));
        for (entry, (state, _)) in &entries.0 {
            if let (Gap::BlocklistItem(jid), State::Blocked(is_blocked)) = (entry, state)
                && blocked.contains(jid) != *is_blocked
            {
                digest ^= hash(jid);
            }
        }
        vec![
            Gap::RosterSince(profile.contacts().version()),
            Gap::BlocklistSince(digest),
        ]
    }

    /// Returns the roster items whose visible changes the cached roster includes, but that have yet to be pushed.
    pub(crate) fn unpushed_contacts(&self) -> Vec<Gap> {
        let Some(profile) = self.loaded_profile() else {
            return Vec::new();
        };
        let entries = self.push_ledger.0.lock();
        let contacts = profile.contacts();

        let mut unpushed = Vec::new();
        for (entry, (state, _)) in &entries.0 {
            if let (Gap::RosterItem(jid), State::Contact(known)) = (entry, state)
                && contacts.get(jid).filter(|item| item.listed) != known.as_ref().filter(|item| item.listed)
            {
                unpushed.push(entry.clone());
            }
        }
        unpushed
    }
}

/// Hashes a blocklist entry, consistently across nodes.
fn hash(jid: &str) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(jid.as_bytes());
    hasher.finish()
}

impl Entries {
    fn set(&mut self, entry: Gap, state: State) -> Option<State> {
        self.0
            .insert(entry, (state, Instant::now()))
            .map(|(previous, _)| previous)
    }

    fn set_pending(&mut self, entry: Gap, state: State) {
        if !self.0.get(&entry).is_some_and(|(known, _)| known.is_pending()) {
            self.set(entry, state);
        }
    }

    /// Settles the entries that match `profile` and drops expired ones. Returns whether any are still pending.
    fn settle_unchanged(&mut self, profile: &Profile) -> bool {
        let contacts = profile.contacts();
        let blocked = profile.blocked();
        self.0.retain(|entry, (state, at)| {
            let is_unchanged = match (entry, &*state) {
                (Gap::RosterItem(jid), State::Contact(item)) => contacts.get(jid) == item.as_ref(),
                (Gap::BlocklistItem(jid), State::Blocked(is_blocked)) => blocked.contains(jid) == *is_blocked,
                _ => false,
            };
            if is_unchanged {
                *state = State::Pushed;
            }
            state.is_pending() || at.elapsed() < RETENTION
        });
        self.0.values().any(|(state, _)| state.is_pending())
    }
}

impl State {
    fn is_pending(&self) -> bool {
        matches!(self, Self::Contact(_) | Self::Blocked(_))
    }
}
