//! Settings of the room service. They can change while the server runs.

use std::sync::Arc;

use arc_swap::ArcSwap;

/// Default of [`Settings::history_bytes`].
pub(crate) const HISTORY_BYTES: usize = 8 << 20;

/// The current settings, shared by all rooms.
pub type LiveSettings = Arc<ArcSwap<Settings>>;

/// Settings of the room service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// First label of the rooms' domain: with `conference`, the rooms of `example.org` are at `conference.example.org`.
    /// Empty if there are no rooms.
    pub subdomain: String,
    /// Users who may create rooms.
    pub creation: Creation,
    /// Accounts and domains that may create rooms in any case.
    pub creators: Vec<String>,
    /// Maximum number of rooms that one user has created (1 to 100,000). Administrators of the server have no maximum.
    pub rooms_per_creator: u32,
    /// Maximum number of people in one room (2 to 100,000). Administrators of the room may always enter.
    pub occupants: u32,
    /// Days after which archived messages are deleted (0 to 36,500); 0 keeps them as long as the room.
    pub archive_days: u32,
    /// Days for which administrators can see who was in a room (0 to 36,500); 0 records nobody.
    pub visit_days: u32,
    /// Time after which an empty room is removed from memory, in seconds (1 to 86,400).
    pub unload_after_secs: u32,
    /// Days for which nobody else can take the address of a destroyed persistent room (0 to 36,500).
    pub reserved_days: u32,
    /// Messages and presence changes of one user per second, in one room (1 to 1,000).
    pub user_rate: u32,
    /// Bytes of one user per second, in one room (1,000 to 100,000,000).
    pub user_bytes: u32,
    /// Stanzas per second that one room passes on for its members, and as many for other local users (10 to 100,000).
    /// Strangers have half of it, and those of one domain an eighth.
    pub room_rate: u32,
    /// The same for the bytes of these stanzas (10,000 to 100,000,000).
    pub room_bytes: u32,
    /// Maximum size of the last messages that all rooms of one node have in memory, in bytes. No property changes it.
    pub history_bytes: usize,
    /// Configuration of new rooms.
    pub defaults: RoomDefaults,
}

/// Configuration of new rooms. Their owners can change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomDefaults {
    /// Whether the room is in the public list.
    pub is_public: bool,
    /// Whether the room stays when its last occupant has left.
    pub is_persistent: bool,
    /// Whether only members may enter.
    pub is_members_only: bool,
    /// Whether members may invite others to a room that is only for members.
    pub members_may_invite: bool,
    /// Whether only people with voice may speak.
    pub is_moderated: bool,
    /// Whether everybody with voice may change the subject.
    pub participants_may_change_subject: bool,
    /// Whether everybody sees the real addresses of the others. Otherwise only moderators do.
    pub shows_addresses: bool,
    /// Whether messages are archived.
    pub is_archived: bool,
    /// Maximum number of old messages for a new occupant (0 to 200).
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

impl Default for Settings {
    fn default() -> Self {
        Self {
            subdomain: "conference".to_owned(),
            creation: Creation::default(),
            creators: Vec::new(),
            rooms_per_creator: 100,
            occupants: 2000,
            archive_days: 365,
            visit_days: 30,
            unload_after_secs: 300,
            reserved_days: 30,
            user_rate: 10,
            user_bytes: 65_536,
            room_rate: 200,
            room_bytes: 131_072,
            history_bytes: HISTORY_BYTES,
            defaults: RoomDefaults::default(),
        }
    }
}

impl Default for RoomDefaults {
    fn default() -> Self {
        Self {
            is_public: true,
            is_persistent: false,
            is_members_only: false,
            members_may_invite: false,
            is_moderated: false,
            participants_may_change_subject: false,
            shows_addresses: false,
            is_archived: true,
            history_max: 25,
        }
    }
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
