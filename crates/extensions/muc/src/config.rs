//! Configuration of a room (XEP-0045 §10). `fields` lists every setting, with its name in forms.

mod fields;
mod form;

use std::collections::BTreeSet;

use protocol::xep::muc::Role;

pub(crate) use form::add_validation;

use crate::{hats::Hats, settings::RoomDefaults};

/// Configuration of a room. Its owners change it, and it holds until then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    /// Name for users.
    pub(crate) title: String,
    pub(crate) description: String,
    /// Language of the discussions, as in `xml:lang`.
    pub(crate) language: String,
    /// URI of a node with more about the room.
    pub(crate) pubsub_node: String,
    /// Whether the room is in the public list.
    pub(crate) is_public: bool,
    /// Whether the room stays when its last occupant has left.
    pub(crate) is_persistent: bool,
    /// Whether users outside of the room may list its occupants.
    pub(crate) lists_occupants: bool,
    pub(crate) is_password_protected: bool,
    pub(crate) password: String,
    /// `None` if only the server limits the number of occupants.
    pub(crate) occupants_max: Option<u32>,
    /// Occupants who see real addresses: `Anyone` or `Moderators`.
    pub(crate) addresses_for: Audience,
    /// Roles whose occupants the others see.
    pub(crate) visible_roles: BTreeSet<Role>,
    /// Roles that may read the lists of members, administrators and owners.
    pub(crate) list_roles: BTreeSet<Role>,
    pub(crate) is_members_only: bool,
    /// Whether members may invite others to a room that is only for members.
    pub(crate) members_may_invite: bool,
    pub(crate) is_moderated: bool,
    /// Whether occupants without an affiliation have voice in a moderated room.
    pub(crate) has_default_voice: bool,
    pub(crate) visitors_may_request_voice: bool,
    /// Minimum time between two requests for voice of one visitor.
    pub(crate) voice_request_interval_secs: u32,
    /// Whether participants may change the subject.
    pub(crate) participants_may_change_subject: bool,
    /// Roles that may send private messages.
    pub(crate) private_messages_from: Audience,
    /// To whom visitors may send private messages: `Anyone`, `Moderators` or `Nobody`.
    pub(crate) visitors_may_write_to: Audience,
    /// Whether occupants may send requests to the clients of others.
    pub(crate) allows_queries: bool,
    /// Whether the others see the status texts of visitors.
    pub(crate) shows_visitor_status: bool,
    pub(crate) visitors_may_change_nickname: bool,
    pub(crate) allows_nickname_changes: bool,
    /// Whether users with a reserved nickname must use it.
    pub(crate) requires_reserved_nickname: bool,
    /// Whether users may register with the room.
    pub(crate) allows_registration: bool,
    /// Maximum number of old messages for a new occupant.
    pub(crate) history_max: u32,
    /// Whether messages are archived. Otherwise they only remain for the history, for a short time.
    pub(crate) is_archived: bool,
    /// Minimum time between two messages of one user (XEP-0500); 0 if there is none.
    pub(crate) slow_mode_secs: u32,
    /// Titles of occupants. They are changed by commands, not by the form. Only a room that runs knows them.
    pub(crate) hats: Hats,
}

/// Occupants who may do or see something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Anyone,
    /// Everybody with voice.
    Participants,
    Moderators,
    Nobody,
}

impl Default for Config {
    fn default() -> Self {
        Self::of_new_room(&RoomDefaults::default())
    }
}

impl Config {
    /// Configuration of a new room, with these defaults.
    pub(crate) fn of_new_room(defaults: &RoomDefaults) -> Self {
        let everybody = || BTreeSet::from([Role::Visitor, Role::Participant, Role::Moderator]);
        Self {
            title: String::new(),
            description: String::new(),
            language: String::new(),
            pubsub_node: String::new(),
            is_public: defaults.is_public,
            is_persistent: defaults.is_persistent,
            lists_occupants: false,
            is_password_protected: false,
            password: String::new(),
            occupants_max: None,
            addresses_for: match defaults.shows_addresses {
                true => Audience::Anyone,
                false => Audience::Moderators,
            },
            visible_roles: everybody(),
            list_roles: everybody(),
            is_members_only: defaults.is_members_only,
            members_may_invite: defaults.members_may_invite,
            is_moderated: defaults.is_moderated,
            has_default_voice: false,
            visitors_may_request_voice: true,
            voice_request_interval_secs: 1800,
            participants_may_change_subject: defaults.participants_may_change_subject,
            private_messages_from: Audience::Anyone,
            visitors_may_write_to: Audience::Anyone,
            allows_queries: true,
            shows_visitor_status: true,
            visitors_may_change_nickname: true,
            allows_nickname_changes: true,
            requires_reserved_nickname: false,
            allows_registration: true,
            history_max: defaults.history_max,
            is_archived: defaults.is_archived,
            slow_mode_secs: 0,
            hats: Hats::default(),
        }
    }

    /// Whether every occupant sees the real addresses of the others.
    pub(crate) fn is_non_anonymous(&self) -> bool {
        self.addresses_for == Audience::Anyone
    }

    /// The password, if one is needed.
    pub(crate) fn required_password(&self) -> Option<&str> {
        self.is_password_protected.then_some(self.password.as_str())
    }
}

impl Audience {
    /// Whether an occupant with this role belongs to the audience.
    pub(crate) fn includes(self, role: Role) -> bool {
        match self {
            Self::Anyone => role >= Role::Visitor,
            Self::Participants => role >= Role::Participant,
            Self::Moderators => role >= Role::Moderator,
            Self::Nobody => false,
        }
    }
}
