//! An account's registrations with push services and with remote rooms. Both are loaded with its profile.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::{Child, Jid, Stanza, ns, xep::stanza_id::StanzaId};
use storage::PushRegistration;

use crate::{Account, Session, recent_recipients::RecentRecipients};

/// The rooms on remote servers and components that an account is registered with.
#[derive(Debug, Default)]
pub struct RegisteredRooms {
    /// The user's nickname in each room, keyed by the room's bare JID.
    pub nicks: ArcSwap<HashMap<String, String>>,
    /// Rooms from which a client on this node is awaiting a registration form.
    pub pending_forms: Mutex<RecentRecipients>,
    /// Hash of the last room message that triggered push notifications. A room sends a copy of each message to every
    /// joined device, and only the first copy should trigger them.
    last_message_hash: AtomicU64,
    hasher: RandomState,
}

impl RegisteredRooms {
    /// Replaces the registrations with the given `(room, nickname)` pairs.
    pub fn set(&self, rooms: Vec<(String, String)>) {
        self.nicks.store(Arc::new(rooms.into_iter().collect()));
    }

    /// Returns the registrations as `(room, nickname)` pairs.
    pub(crate) fn list(&self) -> Vec<(String, String)> {
        HashMap::clone(&self.nicks.load()).into_iter().collect()
    }

    /// Returns whether the account is registered with the room at this bare JID.
    pub fn contains(&self, room: &str) -> bool {
        self.nicks.load().contains_key(room)
    }

    /// Records a message from `room`. Returns `false` if it duplicates the one that another device just received.
    pub fn record_message(&self, message: &Stanza, room: &Jid) -> bool {
        let body = message.find("body", ns::CLIENT).map(Child::text);
        let stanza_id = StanzaId::find(message, room).map(|id| id.id);
        let hash = self
            .hasher
            .hash_one((&message.from, message.id.as_deref(), stanza_id, body));
        self.last_message_hash.swap(hash, Ordering::Relaxed) != hash
    }
}

impl Account {
    /// Returns whether `resource` has a push registration. Always `false` until the profile is loaded.
    #[must_use]
    pub fn has_push(&self, resource: &str) -> bool {
        let profile = self.loaded_profile();
        profile.is_some_and(|profile| {
            profile
                .push_registrations()
                .iter()
                .any(|device| device.resource == resource)
        })
    }

    /// Returns the push registrations whose resource satisfies the predicate.
    pub fn push_devices(&self, predicate: impl Fn(&str) -> bool) -> Vec<Arc<PushRegistration>> {
        let Some(profile) = self.loaded_profile() else {
            return Vec::new();
        };
        let registrations = profile.push_registrations();
        let matching = registrations.iter().filter(|device| predicate(&device.resource));
        matching.cloned().collect()
    }
}

impl Session {
    /// Returns whether the session's device has a push registration (XEP-0357). The session's task is woken through its
    /// inbox whenever this may have changed.
    #[must_use]
    pub fn has_push(&self) -> bool {
        self.account.has_push(self.resource())
    }

    /// Returns the push registrations of the session's device.
    pub fn push_devices(&self) -> Vec<Arc<PushRegistration>> {
        self.account.push_devices(|resource| resource == self.resource())
    }
}
