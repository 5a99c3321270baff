//! Settings of the room service. They can change while the server runs.

use std::sync::Arc;

use arc_swap::ArcSwap;
use base::settings::{Check, Choice, DAY, Properties, StaticText};
use protocol::Jid;

/// Default of [`Settings::history_bytes`].
pub(crate) const HISTORY_BYTES: usize = 8 << 20;

/// The current settings, shared by all rooms.
pub type LiveSettings = base::settings::Live<Settings>;

/// Settings of the room service.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Choose everybody (including users of other domains), users of this server, or only its administrators.
    #[property("muc.creation", "Who can create rooms")]
    #[effects(none)]
    pub creation: Creation,
    /// These accounts, and the users of these domains, can create rooms even if muc.creation does not allow it.
    #[property("muc.creators", "Others who can create rooms", list = CREATORS)]
    #[effects(none)]
    pub creators: Vec<String>,
    /// With "conference", the rooms of the host example.org are at conference.example.org. Leave empty to turn chat
    /// rooms off.
    #[property("muc.subdomain", "Subdomain for rooms", text = SUBDOMAIN)]
    #[effects(none)]
    #[default("conference".to_owned())]
    pub subdomain: String,
    /// Deleted rooms do not count. Server administrators have no limit.
    #[property("muc.rooms_per_creator", "Maximum rooms created per user", range = 1..=100_000)]
    #[default(100)]
    pub rooms_per_creator: u32,
    /// A room's administrators can enter even when it is full.
    #[property("muc.max_occupants", "Maximum number of people in a room", range = 2..=100_000)]
    #[default(2000)]
    pub occupants: u32,
    /// Configuration of new rooms.
    #[properties]
    pub defaults: RoomDefaults,
    /// Older room messages are deleted. 0: messages are kept as long as the room exists.
    #[property("muc.archive_days", "Messages are kept for", range = 0..=36_500)]
    #[default(365)]
    pub archive_days: u32,
    /// How long the server's owners can see who was in a room and when. 0: visits are not recorded.
    #[property("muc.visit_days", "Visits are kept for", range = 0..=36_500)]
    #[default(30)]
    pub visit_days: u32,
    /// After a permanent room is deleted, only its former owners can reuse the address during this time.
    #[property("muc.reserved_days", "Addresses of deleted rooms are reserved for", range = 0..=36_500)]
    #[default(30)]
    pub reserved_days: u32,
    /// After a restart or a lost connection between servers, an empty temporary room is kept this long so that its
    /// occupants can rejoin. Downtime does not count.
    #[property("muc.rejoin_secs", "Temporary rooms wait for their occupants for", range = 1..=DAY)]
    #[default(900)]
    pub rejoin_secs: u32,
    /// Frees memory. The room stays in the database.
    #[property("muc.unload_secs", "Empty rooms are unloaded after", range = 1..=DAY)]
    #[default(300)]
    pub unload_after_secs: u32,
    /// Counts the messages and changes that one user sends to one room.
    #[property("muc.user_rate_per_second", "Message rate limit per user", range = 1..=100_000)]
    #[default(10)]
    pub user_rate: u32,
    /// Counts the data that one user sends to one room.
    #[property("muc.user_bytes_per_second", "Data rate limit per user", range = 1000..=100_000_000)]
    #[default(65_536)]
    pub user_bytes: u32,
    /// How many messages and changes a room relays from its members. Other local users get the same amount again.
    /// Strangers get half as much, and strangers from a single domain one eighth.
    #[property("muc.room_rate_per_second", "Message rate limit per room", range = 10..=100_000)]
    #[default(200)]
    pub room_rate: u32,
    /// How much data a room relays from its members. Other local users get the same amount again. Strangers get half as
    /// much, and strangers from a single domain one eighth.
    #[property("muc.room_bytes_per_second", "Data rate limit per room", range = 10_000..=100_000_000)]
    #[default(131_072)]
    pub room_bytes: u32,
    /// Maximum size of the last messages that all rooms of one node have in memory, in bytes. No property changes it.
    #[default(HISTORY_BYTES)]
    pub history_bytes: usize,
}

/// Configuration of new rooms. Their owners can change it.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RoomDefaults {
    /// A room's owner can change this and the other defaults for new rooms.
    #[property("muc.default_public", "New rooms are in the public list")]
    #[effects(none)]
    #[default(true)]
    pub is_public: bool,
    /// When off, a new room is deleted once the last occupant leaves.
    #[property("muc.default_persistent", "New rooms stay when everybody has left")]
    #[effects(none)]
    pub is_persistent: bool,
    /// People must be made members before they can enter.
    #[property("muc.default_members_only", "New rooms are for members only")]
    #[effects(none)]
    pub is_members_only: bool,
    /// Only matters in members-only rooms.
    #[property("muc.default_invites", "Members can invite others to new rooms")]
    #[effects(none)]
    pub members_may_invite: bool,
    /// Only people with voice can speak. Moderators grant voice.
    #[property("muc.default_moderated", "New rooms are moderated")]
    #[effects(none)]
    pub is_moderated: bool,
    /// Applies to everybody with voice, not to visitors.
    #[property("muc.default_subject_changes", "Everybody can change the subject of new rooms")]
    #[effects(none)]
    pub participants_may_change_subject: bool,
    /// When off, only moderators see the real addresses of occupants.
    #[property("muc.default_non_anonymous", "Everybody sees real addresses in new rooms")]
    #[effects(none)]
    pub shows_addresses: bool,
    /// Lets people read earlier messages later on.
    #[property("muc.default_archived", "Archive the messages of new rooms")]
    #[effects(none)]
    #[default(true)]
    pub is_archived: bool,
    /// How many earlier messages people receive when they enter.
    #[property("muc.default_history", "Recent messages shown in new rooms", range = 0..=200)]
    #[effects(none)]
    #[default(25)]
    pub history_max: u32,
}

/// Users who may create rooms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Creation {
    /// Everybody, users of other servers included.
    Everybody,
    /// Users of this server.
    #[default]
    LocalUsers,
    /// Administrators of this server.
    Administrators,
}

impl Choice for Creation {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Everybody, "everybody", StaticText("Everybody")),
        (Self::LocalUsers, "local", StaticText("Users of this server")),
        (
            Self::Administrators,
            "administrators",
            StaticText("Administrators of this server"),
        ),
    ];
}

impl Settings {
    /// Wraps the settings, so that they can be shared and changed.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }

    /// Domain of the rooms of a host; `None` if there are no rooms.
    #[must_use]
    pub fn domain_of(&self, host: &str) -> Option<String> {
        (!self.subdomain.is_empty()).then(|| format!("{}.{host}", self.subdomain))
    }
}

const CREATORS: Check = Check {
    allowed: StaticText("accounts or domains, such as \"alice@example.org\" or \"example.org\""),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};
const SUBDOMAIN: Check = Check {
    allowed: StaticText("a single part of a host name, such as \"conference\""),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        text.len() <= 63 && text.bytes().all(is_letter) && !text.starts_with('-') && !text.ends_with('-')
    },
};
