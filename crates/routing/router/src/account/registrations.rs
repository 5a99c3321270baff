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
use storage::PushService;

use crate::{Account, Session, recent_recipients::RecentRecipients};

/// Rooms of other servers and of components with which an account has registered.
#[derive(Debug, Default)]
pub struct RegisteredRooms {
    /// The user's nickname, by the bare JID of the room.
    pub nicks: ArcSwap<HashMap<String, String>>,
    /// Rooms whose registration form a client on this node waits for.
    pub asked: Mutex<RecentRecipients>,
    /// Hash of the last message for an occupant that has woken devices. Each device in the room gets the message.
    last_message: AtomicU64,
    hasher: RandomState,
}

impl RegisteredRooms {
    /// Replaces all rooms, each with the user's nickname.
    pub fn set(&self, rooms: Vec<(String, String)>) {
        self.nicks.store(Arc::new(rooms.into_iter().collect()));
    }

    /// All rooms, each with the user's nickname.
    pub(crate) fn list(&self) -> Vec<(String, String)> {
        HashMap::clone(&self.nicks.load()).into_iter().collect()
    }

    /// Whether the account has registered with this bare JID.
    pub fn contains(&self, room: &str) -> bool {
        self.nicks.load().contains_key(room)
    }

    /// Notes a message for an occupant. Returns false if another device has just got it.
    pub fn note_message(&self, message: &Stanza, room: &Jid) -> bool {
        let body = message.find("body", ns::CLIENT).map(Child::text);
        let stanza_id = StanzaId::find(message, room).map(|id| id.id);
        let hash = self
            .hasher
            .hash_one((&message.from, message.id.as_deref(), stanza_id, body));
        self.last_message.swap(hash, Ordering::Relaxed) != hash
    }
}

impl Account {
    /// Whether a push registration has this resource. False while the profile is not loaded.
    #[must_use]
    pub fn has_push(&self, resource: &str) -> bool {
        let profile = self.loaded();
        profile.is_some_and(|profile| profile.push().iter().any(|device| device.resource == resource))
    }

    /// The registrations whose resource is chosen.
    pub fn push_devices(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<Arc<PushService>> {
        let Some(profile) = self.loaded() else {
            return Vec::new();
        };
        let all = profile.push();
        let chosen = all.iter().filter(|device| is_chosen(&device.resource));
        chosen.cloned().collect()
    }
}

impl Session {
    /// Whether a push registration (XEP-0357) belongs to the session's device. The inbox is notified when that may have
    /// changed.
    #[must_use]
    pub fn has_push(&self) -> bool {
        self.account.has_push(self.resource())
    }

    /// The registrations of the session's device.
    pub fn push_devices(&self) -> Vec<Arc<PushService>> {
        self.account.push_devices(|resource| resource == self.resource())
    }
}
