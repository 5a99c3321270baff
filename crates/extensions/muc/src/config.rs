//! Room configuration (XEP-0045 §10). The `fields` module maps each setting to its form field.

mod fields;
mod form;

use std::collections::BTreeSet;

use protocol::xep::muc::Role;

pub(crate) use form::add_validation;

use crate::{hats::Hats, settings::RoomDefaults};

/// The settings of one room, managed by its owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    /// Human-readable room name.
    pub(crate) title: String,
    pub(crate) description: String,
    /// Discussion language, as an `xml:lang` tag.
    pub(crate) language: String,
    /// URI of an associated PubSub node.
    pub(crate) pubsub_node: String,
    /// Whether the room is listed in the public directory.
    pub(crate) is_public: bool,
    /// Whether the room continues to exist after its last occupant leaves.
    pub(crate) is_persistent: bool,
    /// Whether non-occupants may list the occupants.
    pub(crate) lists_occupants: bool,
    pub(crate) is_password_protected: bool,
    pub(crate) password: String,
    /// Occupant limit, or `None` if only the server-wide limit applies.
    pub(crate) max_occupants: Option<u32>,
    /// Occupants who can see real JIDs: either `Anyone` or `Moderators`.
    pub(crate) real_jids_visible_to: Audience,
    /// Roles whose presence is broadcast.
    pub(crate) visible_roles: BTreeSet<Role>,
    /// Roles that may retrieve the member, admin and owner lists.
    pub(crate) member_list_roles: BTreeSet<Role>,
    pub(crate) is_members_only: bool,
    /// Whether members may invite others to a members-only room.
    pub(crate) members_may_invite: bool,
    pub(crate) is_moderated: bool,
    /// Whether occupants without an affiliation have voice in a moderated room.
    pub(crate) has_default_voice: bool,
    pub(crate) visitors_may_request_voice: bool,
    /// Minimum interval between a visitor's voice requests.
    pub(crate) voice_request_interval_secs: u32,
    pub(crate) participants_may_change_subject: bool,
    /// Roles that may send private messages.
    pub(crate) private_messages_from: Audience,
    /// Occupants who can receive private messages from visitors: `Anyone`, `Moderators` or `Nobody`.
    pub(crate) visitor_private_messages_to: Audience,
    /// Whether occupants may send IQs to each other.
    pub(crate) allows_queries: bool,
    /// Whether visitors' status messages are broadcast.
    pub(crate) shows_visitor_status: bool,
    pub(crate) visitors_may_change_nickname: bool,
    pub(crate) allows_nickname_changes: bool,
    /// Whether users with a reserved nickname must use it.
    pub(crate) requires_reserved_nickname: bool,
    /// Whether users may register with the room.
    pub(crate) allows_registration: bool,
    /// Maximum number of history messages sent on join.
    pub(crate) max_history: u32,
    /// Whether messages are archived. If not, they are retained only briefly, for the join history.
    pub(crate) is_archived: bool,
    /// Minimum interval between a user's messages (XEP-0500). Zero disables slow mode.
    pub(crate) slow_mode_secs: u32,
    /// Titles assigned to users (XEP-0317), managed through ad hoc commands rather than the form.
    pub(crate) hats: Hats,
}

/// The set of roles that a permission applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Anyone,
    /// All occupants with voice.
    Participants,
    Moderators,
    Nobody,
}

impl Default for Config {
    fn default() -> Self {
        Self::from_defaults(&RoomDefaults::default())
    }
}

impl Config {
    /// Creates the initial configuration for a new room.
    pub(crate) fn from_defaults(defaults: &RoomDefaults) -> Self {
        let all_roles = || BTreeSet::from([Role::Visitor, Role::Participant, Role::Moderator]);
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
            max_occupants: None,
            real_jids_visible_to: match defaults.shows_real_jids {
                true => Audience::Anyone,
                false => Audience::Moderators,
            },
            visible_roles: all_roles(),
            member_list_roles: all_roles(),
            is_members_only: defaults.is_members_only,
            members_may_invite: defaults.members_may_invite,
            is_moderated: defaults.is_moderated,
            has_default_voice: false,
            visitors_may_request_voice: true,
            voice_request_interval_secs: 1800,
            participants_may_change_subject: defaults.participants_may_change_subject,
            private_messages_from: Audience::Anyone,
            visitor_private_messages_to: Audience::Anyone,
            allows_queries: true,
            shows_visitor_status: true,
            visitors_may_change_nickname: true,
            allows_nickname_changes: true,
            requires_reserved_nickname: false,
            allows_registration: true,
            max_history: defaults.max_history,
            is_archived: defaults.is_archived,
            slow_mode_secs: 0,
            hats: Hats::default(),
        }
    }

    /// Returns whether real JIDs are visible to all occupants.
    pub(crate) fn is_non_anonymous(&self) -> bool {
        self.real_jids_visible_to == Audience::Anyone
    }

    /// Returns the password if one is required to join.
    pub(crate) fn required_password(&self) -> Option<&str> {
        self.is_password_protected.then_some(self.password.as_str())
    }
}

impl Audience {
    pub(crate) fn includes(self, role: Role) -> bool {
        match self {
            Self::Anyone => role >= Role::Visitor,
            Self::Participants => role >= Role::Participant,
            Self::Moderators => role >= Role::Moderator,
            Self::Nobody => false,
        }
    }
}
