//! A room's in-memory state on its owner node. Each request works on a cheap clone, which is discarded if the request
//! fails.

use std::{collections::VecDeque, sync::Arc};

use protocol::{
    Jid,
    xep::muc::{Affiliation, Role},
};
use storage::LogId;

use crate::{
    administration::is_service,
    affiliations::Affiliations,
    behaviours::Pauses,
    config::Config,
    logged::{Logged, is_subject_change},
    occupants::{Occupant, Occupants},
    rights::{Privileges, Right},
};

/// Maximum number of messages cached for the join history and for catching up lagging nodes.
pub(crate) const MESSAGES_MAX: usize = 250;
/// Maximum size of a room's cached messages.
pub(crate) const MESSAGES_MAX_BYTES: usize = 1 << 20;

/// A copy-on-write snapshot of a room.
#[derive(Debug, Clone)]
pub(crate) struct RoomState {
    pub(crate) address: Jid,
    pub(crate) config: Arc<Config>,
    /// Whether the room is awaiting its initial configuration, during which only its creator may join (XEP-0045
    /// §10.1.1).
    pub(crate) is_locked: bool,
    pub(crate) affiliations: Arc<Affiliations>,
    pub(crate) occupants: Arc<Occupants>,
    /// The most recent subject change.
    pub(crate) subject: Option<Arc<Logged>>,
    pub(crate) messages: Arc<Messages>,
    /// Hash of the room's avatar (XEP-0486). The image itself stays in the database.
    pub(crate) avatar_hash: Option<Arc<str>>,
    /// Users who must wait before their next message (XEP-0500).
    pub(crate) message_pauses: Arc<Pauses>,
    /// Visitors who must wait before requesting voice again.
    pub(crate) voice_request_pauses: Arc<Pauses>,
}

/// A room's most recent messages, including subject changes, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Messages {
    queue: VecDeque<Arc<Logged>>,
    bytes: usize,
    /// Whether messages were evicted to free memory for other rooms.
    is_shortened: bool,
}

impl RoomState {
    /// Creates an unlocked room with no occupants or history.
    pub(crate) fn new(address: Jid, config: Config, affiliations: Affiliations) -> Self {
        Self {
            address,
            config: Arc::new(config),
            is_locked: false,
            affiliations: Arc::new(affiliations),
            occupants: Arc::default(),
            subject: None,
            messages: Arc::default(),
            avatar_hash: None,
            message_pauses: Arc::default(),
            voice_request_pauses: Arc::default(),
        }
    }

    /// Returns the role and affiliation for a real JID. The MUC service, which acts for server administrators, counts
    /// as an owner.
    pub(crate) fn privileges(&self, user: &Jid) -> Privileges {
        if is_service(user, &self.address) {
            return Privileges {
                role: Role::None,
                affiliation: Affiliation::Owner,
            };
        }
        Privileges {
            role: self.occupants.of(user).map_or(Role::None, |occupant| occupant.role),
            affiliation: self.affiliations.of(user),
        }
    }

    /// Returns an occupant's role and affiliation.
    pub(crate) fn privileges_of(&self, occupant: &Occupant) -> Privileges {
        Privileges {
            role: occupant.role,
            affiliation: self.affiliations.of(&occupant.user),
        }
    }

    /// Returns the role that a user with this affiliation gets on joining (§5.1.2).
    pub(crate) fn default_role(&self, affiliation: Affiliation) -> Role {
        let has_voice = !self.config.is_moderated || self.config.has_default_voice;
        match affiliation {
            Affiliation::Owner | Affiliation::Admin => Role::Moderator,
            Affiliation::Member => Role::Participant,
            Affiliation::None if has_voice => Role::Participant,
            Affiliation::None => Role::Visitor,
            Affiliation::Outcast => Role::None,
        }
    }

    /// Returns an occupant's role after an affiliation change. A promotion never lowers the role.
    pub(crate) fn role_after(&self, role: Role, old: Affiliation, new: Affiliation) -> Role {
        let default = self.default_role(new);
        if new > old { default.max(role) } else { default }
    }

    /// Returns whether `viewer` can see other occupants' real JIDs.
    pub(crate) fn sees_addresses(&self, viewer: &Occupant) -> bool {
        self.privileges_of(viewer).may(Right::SeeAddresses, &self.config)
    }

    /// Returns whether the presence of occupants with this role is broadcast.
    pub(crate) fn is_visible(&self, role: Role) -> bool {
        self.config.visible_roles.contains(&role)
    }

    /// Adds a message to the history cache, and updates the subject if the message changes it.
    pub(crate) fn remember(&mut self, message: Arc<Logged>) {
        if is_subject_change(&message.stanza) {
            self.subject = Some(message.clone());
        }
        Arc::make_mut(&mut self.messages).push(message);
    }

    /// Removes the affiliations and hats of a deleted account or domain. The affected sessions leave on their own.
    pub(crate) fn forget(&mut self, address: &Jid) {
        Arc::make_mut(&mut self.affiliations).forget(address);
        if !self.config.hats.is_empty() {
            Arc::make_mut(&mut self.config).hats.forget(address);
        }
    }
}

impl Messages {
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Logged>> {
        self.queue.iter()
    }

    /// Replaces a retracted message with its tombstone, if it is cached.
    pub(crate) fn replace(&mut self, message: Arc<Logged>) {
        if let Some(old) = self.queue.iter_mut().find(|old| old.id == message.id) {
            self.bytes = self.bytes + message.stanza.size() - old.stanza.size();
            *old = message;
        }
    }

    /// Removes a message that could not be stored.
    pub(crate) fn remove(&mut self, id: LogId) {
        self.queue.retain(|message| message.id != id);
        self.bytes = self.queue.iter().map(|message| message.stanza.size()).sum();
    }

    /// Evicts the messages older than `before` after they have been deleted.
    pub(crate) fn forget(&mut self, before: LogId) {
        self.queue.retain(|message| message.id >= before);
        self.bytes = self.queue.iter().map(|message| message.stanza.size()).sum();
    }

    /// Appends a message, evicting the oldest ones if the cache is full.
    pub(crate) fn push(&mut self, message: Arc<Logged>) {
        self.bytes += message.stanza.size();
        self.queue.push_back(message);
        self.remove_oldest(MESSAGES_MAX_BYTES);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether [`Messages::shorten`] has evicted messages.
    pub(crate) fn is_shortened(&self) -> bool {
        self.is_shortened
    }

    /// Evicts the oldest messages until at most `max_bytes` remain, to free memory for other rooms.
    pub(crate) fn shorten(&mut self, max_bytes: usize) {
        self.is_shortened = true;
        self.remove_oldest(max_bytes);
    }

    fn remove_oldest(&mut self, max_bytes: usize) {
        while self.queue.len() > MESSAGES_MAX || self.bytes > max_bytes {
            let Some(oldest) = self.queue.pop_front() else { return };
            self.bytes -= oldest.stanza.size();
        }
    }
}
