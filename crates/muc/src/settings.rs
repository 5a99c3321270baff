//! Settings of the room service. They can change while the server runs.

use std::sync::Arc;

use arc_swap::ArcSwap;
use protocol::Jid;
use setting::{Check, Choice, DAY, Properties, StaticText};

/// Default of [`Settings::history_bytes`].
pub(crate) const HISTORY_BYTES: usize = 8 << 20;

/// The current settings, shared by all rooms.
pub type LiveSettings = setting::Live<Settings>;

/// Settings of the room service.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Who may create rooms: everybody, users of this server, or its administrators.
    #[property("muc.creation", "Who can create rooms")]
    pub creation: Creation,
    /// Accounts and domains whose users may create rooms, whatever muc.creation says.
    #[property("muc.creators", "Others who can create rooms", list = CREATORS)]
    pub creators: Vec<String>,
    /// First part of the rooms' domain: with conference, the rooms of the host example.org are at
    /// conference.example.org. If it is empty, there are no rooms.
    #[property("muc.subdomain", "First part of the rooms’ domain", text = SUBDOMAIN)]
    #[default("conference".to_owned())]
    pub subdomain: String,
    /// Rooms that one user may create; destroyed ones do not count. Administrators of the server have no maximum.
    #[property("muc.rooms_per_creator", "Maximum number of rooms that a user creates", range = 1..=100_000)]
    #[default(100)]
    pub rooms_per_creator: u32,
    /// People in one room. Administrators of the room may always enter.
    #[property("muc.max_occupants", "Maximum number of people in a room", range = 2..=100_000)]
    #[default(2000)]
    pub occupants: u32,
    /// Configuration of new rooms.
    #[properties]
    pub defaults: RoomDefaults,
    /// Time after which messages of rooms are deleted. With 0 they stay as long as the room.
    #[property("muc.archive_days", "Messages are kept for", range = 0..=36_500)]
    #[default(365)]
    pub archive_days: u32,
    /// Time for which owners of the server can see who was in a room, and when. With 0, this is not recorded.
    #[property("muc.visit_days", "Visits are kept for", range = 0..=36_500)]
    #[default(30)]
    pub visit_days: u32,
    /// Time for which the address of a destroyed permanent room is reserved for its former owners.
    #[property("muc.reserved_days", "Addresses of destroyed rooms are reserved for", range = 0..=36_500)]
    #[default(30)]
    pub reserved_days: u32,
    /// Time after which an empty room is removed from memory. It stays in the database.
    #[property("muc.unload_secs", "Empty rooms leave the memory after", range = 1..=DAY)]
    #[default(300)]
    pub unload_after_secs: u32,
    /// Messages and changes that one user may send to one room.
    #[property("muc.user_rate_per_second", "Maximum messages of one user", range = 1..=100_000)]
    #[default(10)]
    pub user_rate: u32,
    /// Bytes that one user may send to one room.
    #[property("muc.user_bytes_per_second", "Maximum data of one user", range = 1000..=100_000_000)]
    #[default(65_536)]
    pub user_bytes: u32,
    /// Messages and changes that one room passes on for its members, and as many for other local users. Strangers have
    /// half of it, and those of one domain an eighth.
    #[property("muc.room_rate_per_second", "Maximum messages in one room", range = 10..=100_000)]
    #[default(200)]
    pub room_rate: u32,
    /// Bytes that one room passes on for its members, and as many for other local users. Strangers have half of it, and
    /// those of one domain an eighth.
    #[property("muc.room_bytes_per_second", "Maximum data in one room", range = 10_000..=100_000_000)]
    #[default(131_072)]
    pub room_bytes: u32,
    /// Maximum size of the last messages that all rooms of one node have in memory, in bytes. No property changes it.
    #[default(HISTORY_BYTES)]
    pub history_bytes: usize,
}

/// Configuration of new rooms. Their owners can change it.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RoomDefaults {
    /// Whether new rooms are in the public list. The owner of a room can change this and the other defaults.
    #[property("muc.default_public", "New rooms are in the public list")]
    #[default(true)]
    pub is_public: bool,
    /// Whether new rooms stay when everybody has left.
    #[property("muc.default_persistent", "New rooms stay when everybody has left")]
    pub is_persistent: bool,
    /// Whether only members may enter new rooms.
    #[property("muc.default_members_only", "New rooms are for members only")]
    pub is_members_only: bool,
    /// Whether members may invite others to new rooms that are for members only.
    #[property("muc.default_invites", "Members can invite others to new rooms")]
    pub members_may_invite: bool,
    /// Whether only people with voice may speak in new rooms. Moderators give it.
    #[property("muc.default_moderated", "New rooms are moderated")]
    pub is_moderated: bool,
    /// Whether everybody with voice may change the subject of new rooms.
    #[property("muc.default_subject_changes", "Everybody can change the subject of new rooms")]
    pub participants_may_change_subject: bool,
    /// Whether everybody sees the real addresses of the others in new rooms. Otherwise only moderators do.
    #[property("muc.default_addresses", "Everybody sees real addresses in new rooms")]
    pub shows_addresses: bool,
    /// Whether the messages of new rooms are archived.
    #[property("muc.default_archived", "Archive the messages of new rooms")]
    #[default(true)]
    pub is_archived: bool,
    /// Old messages that people get when they enter a new room.
    #[property("muc.default_history", "Old messages for people who enter a new room", range = 0..=200)]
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
    allowed: StaticText("accounts or domains, as \"alice@example.org\" or \"example.org\""),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};
const SUBDOMAIN: Check = Check {
    allowed: StaticText("single parts of a host name, such as \"conference\""),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        text.len() <= 63 && text.bytes().all(is_letter) && !text.starts_with('-') && !text.ends_with('-')
    },
};
