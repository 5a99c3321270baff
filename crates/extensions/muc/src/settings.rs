//! Properties of the MUC service, which can be changed at runtime.

use std::sync::Arc;

use arc_swap::ArcSwap;
use base::settings::{Check, Choice, DAY, Properties, StaticText};
use protocol::Jid;

/// Default for [`Settings::history_bytes`].
pub(crate) const HISTORY_BYTES: usize = 8 << 20;

/// The current settings, shared by all rooms.
pub type LiveSettings = base::settings::Live<Settings>;

/// Values of the `muc.*` properties.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Allow everyone (including users on remote servers), local users, or only server administrators to create rooms.
    #[property("muc.creation", "Who can create rooms")]
    #[effects(none)]
    pub creation: CreationPolicy,
    /// These accounts, and all users at these domains, can create rooms regardless of muc.creation.
    #[property("muc.creators", "Additional room creators", list = CREATORS)]
    #[effects(none)]
    pub creators: Vec<String>,
    /// For example, "conference" serves the rooms for example.org at conference.example.org. Leave empty to disable
    /// chat rooms.
    #[property("muc.subdomain", "Subdomain for rooms", text = SUBDOMAIN)]
    #[effects(none)]
    #[default("conference".to_owned())]
    pub subdomain: String,
    /// Deleted rooms do not count. Server administrators, components and the senders in trust.senders have no limit.
    #[property("muc.rooms_per_creator", "Maximum rooms created per user", range = 1..=100_000)]
    #[default(100)]
    pub rooms_per_creator: u32,
    /// Room administrators can join even when the room is full.
    #[property("muc.max_occupants", "Maximum occupants per room", range = 2..=100_000)]
    #[default(2000)]
    pub max_occupants: u32,
    /// Counts owners, administrators, members and bans, but not users who inherit an affiliation from a group. Their
    /// JIDs, nicknames and reasons may use 256 KiB per 10,000 entries, so long ones lower the limit.
    #[property("muc.max_affiliations", "Maximum affiliations per room", range = 10..=200_000)]
    #[default(10_000)]
    pub max_affiliations: usize,
    /// Default configuration for new rooms.
    #[properties]
    pub defaults: RoomDefaults,
    /// Room messages older than this are deleted. If set to 0, messages are kept for as long as the room exists.
    #[property("muc.archive_days", "Message retention", range = 0..=36_500)]
    #[default(365)]
    pub archive_days: u32,
    /// How long server owners can see who was in a room and when. If set to 0, visits are not recorded.
    #[property("muc.visit_days", "Visit log retention", range = 0..=36_500)]
    #[default(30)]
    pub visit_days: u32,
    /// After a persistent room is deleted, only its former owners can reuse its JID during this period.
    #[property("muc.reserved_days", "Reservation period for deleted rooms", range = 0..=36_500)]
    #[default(30)]
    pub reserved_days: u32,
    /// After a restart or a lost connection between nodes, an empty temporary room is kept this long so that its
    /// occupants can rejoin. Downtime does not count.
    #[property("muc.rejoin_secs", "Rejoin grace period for temporary rooms", range = 1..=DAY)]
    #[default(900)]
    pub rejoin_secs: u32,
    /// Only its creator can join a new room until it is configured. If the creator's client does not start configuring
    /// it within this time, the room opens with the default settings. If set to 0, new rooms are never locked.
    #[property("muc.lock_secs", "Unconfigured rooms open after", range = 0..=DAY)]
    #[default(30)]
    pub lock_secs: u32,
    /// A room that has been empty for this long is removed from memory. It stays in the database.
    #[property("muc.unload_secs", "Empty rooms are unloaded after", range = 1..=DAY)]
    #[default(300)]
    pub unload_after_secs: u32,
    /// Counts the messages and changes that one user sends to one room. Above this rate, local accounts and components
    /// are throttled, while stanzas from remote users and guests are rejected.
    #[property("muc.user_rate_per_second", "Message rate limit per user", range = 1..=100_000)]
    #[default(10)]
    pub user_rate: u32,
    /// Counts the data that one user sends to one room.
    #[property("muc.user_bytes_per_second", "Data rate limit per user", range = 1000..=100_000_000)]
    #[default(65_536)]
    pub user_bytes: u32,
    /// Limits the messages and changes that a room forwards from its members. Other local users share a separate limit
    /// of the same size. Remote users and guests who are not members share half of this rate, and each of their domains
    /// can use at most one eighth of it.
    #[property("muc.room_rate_per_second", "Message rate limit per room", range = 10..=100_000)]
    #[default(200)]
    pub room_rate: u32,
    /// Limits the data that a room forwards from its members. Other local users share a separate limit of the same
    /// size. Remote users and guests who are not members share half of this rate, and each of their domains can use at
    /// most one eighth of it.
    #[property("muc.room_bytes_per_second", "Data rate limit per room", range = 10_000..=100_000_000)]
    #[default(131_072)]
    pub room_bytes: u32,
    /// Maximum total size of the room history caches on one node. Not exposed as a property.
    #[default(HISTORY_BYTES)]
    pub history_bytes: usize,
}

/// Default configuration for new rooms, which their owners can override.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RoomDefaults {
    /// A room's owner can change this and the other defaults for new rooms.
    #[property("muc.default_public", "New rooms are publicly listed")]
    #[effects(none)]
    #[default(true)]
    pub is_public: bool,
    /// When disabled, a new room is deleted once the last occupant leaves.
    #[property("muc.default_persistent", "New rooms are persistent")]
    #[effects(none)]
    pub is_persistent: bool,
    /// Users must be granted membership before they can join.
    #[property("muc.default_members_only", "New rooms are members-only")]
    #[effects(none)]
    pub is_members_only: bool,
    /// Applies only to members-only rooms.
    #[property("muc.default_invites", "Members can invite others to new rooms")]
    #[effects(none)]
    pub members_may_invite: bool,
    /// Only occupants with voice can speak. Moderators grant voice.
    #[property("muc.default_moderated", "New rooms are moderated")]
    #[effects(none)]
    pub is_moderated: bool,
    /// Applies to all occupants with voice, but not to visitors.
    #[property("muc.default_subject_changes", "Participants can change the subject of new rooms")]
    #[effects(none)]
    pub participants_may_change_subject: bool,
    /// When disabled, only moderators can see occupants' real JIDs.
    #[property("muc.default_non_anonymous", "New rooms show real JIDs to all occupants")]
    #[effects(none)]
    pub shows_real_jids: bool,
    /// Lets users retrieve earlier messages from the archive (MAM).
    #[property("muc.default_archived", "Archive messages in new rooms")]
    #[effects(none)]
    #[default(true)]
    pub is_archived: bool,
    /// Number of earlier messages that users receive when they join.
    #[property("muc.default_history", "Recent messages shown in new rooms", range = 0..=200)]
    #[effects(none)]
    #[default(25)]
    pub max_history: u32,
}

/// Users who may create rooms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CreationPolicy {
    /// All users, including those on remote servers.
    Everybody,
    /// Users of this server.
    #[default]
    LocalUsers,
    /// Administrators of this server.
    Administrators,
}

impl Choice for CreationPolicy {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Everybody, "everybody", StaticText("Everyone")),
        (Self::LocalUsers, "local", StaticText("Users of this server")),
        (
            Self::Administrators,
            "administrators",
            StaticText("Administrators of this server"),
        ),
    ];
}

impl Settings {
    /// Wraps the settings in a shared handle that can be updated at runtime.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }

    /// Returns the main MUC domain for `host`, or `None` if rooms are disabled.
    #[must_use]
    pub fn service_domain(&self, host: &str) -> Option<String> {
        (!self.subdomain.is_empty()).then(|| format!("{}.{host}", self.subdomain))
    }
}

const CREATORS: Check = Check {
    allowed: StaticText("accounts or domains, such as \"alice@example.org\" or \"example.org\""),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};
const SUBDOMAIN: Check = Check {
    allowed: StaticText("a single DNS label, such as \"conference\""),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        text.len() <= 63 && text.bytes().all(is_letter) && !text.starts_with('-') && !text.ends_with('-')
    },
};
