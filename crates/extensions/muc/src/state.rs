//! State of a room: all that its owner node knows. Copies are cheap, so that a request that fails leaves no trace.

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

/// Messages kept in memory, for users who enter and for nodes that have missed some.
pub(crate) const MESSAGES_MAX: usize = 250;
/// Their bytes.
pub(crate) const MESSAGES_MAX_BYTES: usize = 1 << 20;

/// State of a room.
#[derive(Debug, Clone)]
pub(crate) struct RoomState {
    pub(crate) address: Jid,
    pub(crate) config: Arc<Config>,
    /// Whether the room still waits for its creator to configure it. Nobody else may enter (XEP-0045 §10.1.1).
    pub(crate) is_locked: bool,
    pub(crate) affiliations: Arc<Affiliations>,
    pub(crate) occupants: Arc<Occupants>,
    /// The last change of the subject.
    pub(crate) subject: Option<Arc<Logged>>,
    pub(crate) messages: Arc<Messages>,
    /// Hash of the room's picture (XEP-0486). The picture is only in the database.
    pub(crate) avatar_hash: Option<Arc<str>>,
    /// Users who must wait before their next message (XEP-0500).
    pub(crate) message_pauses: Arc<Pauses>,
    /// Visitors who must wait before their next request for voice.
    pub(crate) voice_request_pauses: Arc<Pauses>,
}

/// The last messages of a room, oldest first. Changes of the subject are among them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Messages {
    queue: VecDeque<Arc<Logged>>,
    bytes: usize,
    /// Whether older messages are only in the database, because other rooms need the memory.
    is_shortened: bool,
}

impl RoomState {
    /// An empty room.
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

    /// Role and affiliation of the user with this real address. The service itself, for which the server's
    /// administrators act, counts as an owner.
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

    /// Role and affiliation of an occupant.
    pub(crate) fn privileges_of(&self, occupant: &Occupant) -> Privileges {
        Privileges {
            role: occupant.role,
            affiliation: self.affiliations.of(&occupant.user),
        }
    }

    /// Role of somebody with this affiliation who enters (§5.1.2).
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

    /// Role of an occupant after a change of the affiliation.
    pub(crate) fn role_after(&self, role: Role, old: Affiliation, new: Affiliation) -> Role {
        let default = self.default_role(new);
        if new > old { default.max(role) } else { default }
    }

    /// Whether an occupant sees the real addresses of the others.
    pub(crate) fn sees_addresses(&self, viewer: &Occupant) -> bool {
        self.privileges_of(viewer).may(Right::SeeAddresses, &self.config)
    }

    /// Whether the others see occupants with this role.
    pub(crate) fn is_visible(&self, role: Role) -> bool {
        self.config.visible_roles.contains(&role)
    }

    /// Notes a message that the room sends to everybody.
    pub(crate) fn remember(&mut self, message: Arc<Logged>) {
        if is_subject_change(&message.stanza) {
            self.subject = Some(message.clone());
        }
        Arc::make_mut(&mut self.messages).push(message);
    }

    /// Forgets the affiliations and hats of a deleted account, or of a deleted domain. Their sessions leave by themselves.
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

    /// Replaces a message that was retracted.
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

    /// Removes the messages before this one, which were deleted.
    pub(crate) fn forget(&mut self, before: LogId) {
        self.queue.retain(|message| message.id >= before);
        self.bytes = self.queue.iter().map(|message| message.stanza.size()).sum();
    }

    /// Adds the newest message.
    pub(crate) fn push(&mut self, message: Arc<Logged>) {
        self.bytes += message.stanza.size();
        self.queue.push_back(message);
        self.remove_oldest(MESSAGES_MAX_BYTES);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether [`Messages::shorten`] has removed some.
    pub(crate) fn is_shortened(&self) -> bool {
        self.is_shortened
    }

    /// Removes the oldest messages, because other rooms need the memory. The others have at most this size.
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
