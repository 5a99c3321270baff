//! A room's in-memory state on the node that runs it. Each request works on a cheap clone, which is discarded if the
//! request fails.

use std::{collections::VecDeque, sync::Arc};

use protocol::{
    Jid,
    xep::muc::{Affiliation, Role},
};
use storage::LogId;

use crate::{
    administration::is_service,
    affiliations::Affiliations,
    config::Config,
    handlers::Cooldowns,
    message_log::{LoggedMessage, is_subject_change},
    occupants::{Occupant, Occupants},
    permissions::{Permission, Privileges},
};

/// Maximum number of messages cached for the join history and for catching up lagging nodes.
pub(crate) const MAX_CACHED_MESSAGES: usize = 250;
/// Maximum size of a room's cached messages.
pub(crate) const MAX_CACHED_BYTES: usize = 1 << 20;

/// A copy-on-write snapshot of a room.
#[derive(Debug, Clone)]
pub(crate) struct RoomState {
    pub(crate) jid: Jid,
    pub(crate) config: Arc<Config>,
    /// Whether the room is awaiting its initial configuration, during which only its creator may join (XEP-0045
    /// §10.1.1).
    pub(crate) is_locked: bool,
    pub(crate) affiliations: Arc<Affiliations>,
    pub(crate) occupants: Arc<Occupants>,
    /// The most recent subject change.
    pub(crate) subject: Option<Arc<LoggedMessage>>,
    pub(crate) messages: Arc<HistoryCache>,
    /// Hash of the room's avatar (XEP-0486). The image itself stays in the database.
    pub(crate) avatar_hash: Option<Arc<str>>,
    /// Users who must wait before their next message (XEP-0500).
    pub(crate) message_cooldowns: Arc<Cooldowns>,
    /// Visitors who must wait before requesting voice again.
    pub(crate) voice_request_cooldowns: Arc<Cooldowns>,
}

/// A room's most recent messages, including subject changes, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryCache {
    queue: VecDeque<Arc<LoggedMessage>>,
    bytes: usize,
    /// Whether messages were evicted to free memory for other rooms.
    is_trimmed: bool,
}

impl RoomState {
    /// Creates an unlocked room with no occupants or history.
    pub(crate) fn new(jid: Jid, config: Config, affiliations: Affiliations) -> Self {
        Self {
            jid,
            config: Arc::new(config),
            is_locked: false,
            affiliations: Arc::new(affiliations),
            occupants: Arc::default(),
            subject: None,
            messages: Arc::default(),
            avatar_hash: None,
            message_cooldowns: Arc::default(),
            voice_request_cooldowns: Arc::default(),
        }
    }

    /// Returns the role and affiliation for a real JID. The MUC service, which acts for server administrators, counts
    /// as an owner.
    pub(crate) fn privileges(&self, user: &Jid) -> Privileges {
        if is_service(user, &self.jid) {
            return Privileges {
                role: Role::None,
                affiliation: Affiliation::Owner,
            };
        }
        Privileges {
            role: self
                .occupants
                .by_session(user)
                .map_or(Role::None, |occupant| occupant.role),
            affiliation: self.affiliations.effective(user),
        }
    }

    /// Returns an occupant's role and affiliation.
    pub(crate) fn occupant_privileges(&self, occupant: &Occupant) -> Privileges {
        Privileges {
            role: occupant.role,
            affiliation: self.affiliations.effective(&occupant.user),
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
    pub(crate) fn sees_real_jids(&self, viewer: &Occupant) -> bool {
        self.occupant_privileges(viewer)
            .may(Permission::SeeRealJids, &self.config)
    }

    /// Returns whether the presence of occupants with this role is broadcast.
    pub(crate) fn is_visible(&self, role: Role) -> bool {
        self.config.visible_roles.contains(&role)
    }

    /// Adds a message to the history cache, and updates the subject if the message changes it.
    pub(crate) fn add_message(&mut self, message: Arc<LoggedMessage>) {
        if is_subject_change(&message.stanza) {
            self.subject = Some(message.clone());
        }
        Arc::make_mut(&mut self.messages).push(message);
    }

    /// Removes the affiliations and hats of a deleted account or domain. The affected sessions leave on their own.
    pub(crate) fn purge(&mut self, jid: &Jid) {
        Arc::make_mut(&mut self.affiliations).purge(jid);
        if !self.config.hats.assignments().is_empty() {
            Arc::make_mut(&mut self.config).hats.purge(jid);
        }
    }
}

impl HistoryCache {
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<LoggedMessage>> {
        self.queue.iter()
    }

    /// Replaces a retracted message with its tombstone, if it is cached.
    pub(crate) fn replace(&mut self, message: Arc<LoggedMessage>) {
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
    pub(crate) fn evict_before(&mut self, before: LogId) {
        self.queue.retain(|message| message.id >= before);
        self.bytes = self.queue.iter().map(|message| message.stanza.size()).sum();
    }

    /// Appends a message, evicting the oldest ones if the cache is full.
    pub(crate) fn push(&mut self, message: Arc<LoggedMessage>) {
        self.bytes += message.stanza.size();
        self.queue.push_back(message);
        self.remove_oldest(MAX_CACHED_BYTES);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether [`HistoryCache::trim`] has evicted messages.
    pub(crate) fn is_trimmed(&self) -> bool {
        self.is_trimmed
    }

    /// Evicts the oldest messages until at most `max_bytes` remain, to free memory for other rooms.
    pub(crate) fn trim(&mut self, max_bytes: usize) {
        self.is_trimmed = true;
        self.remove_oldest(max_bytes);
    }

    fn remove_oldest(&mut self, max_bytes: usize) {
        while self.queue.len() > MAX_CACHED_MESSAGES || self.bytes > max_bytes {
            let Some(oldest) = self.queue.pop_front() else { return };
            self.bytes -= oldest.stanza.size();
        }
    }
}
