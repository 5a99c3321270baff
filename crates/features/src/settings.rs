//! Settings of the features. They can change while the server runs; each request uses the current ones.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::xep::external_services::ExternalService;
pub use pubsub::Settings as PubsubSettings;
use storage::{ArchiveLimits, ArchiveRule};

/// The current settings, shared by all features.
pub type LiveSettings = Arc<ArcSwap<Settings>>;

/// Settings of all features, each under the name of its feature.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// Rosters and subscriptions (RFC 6121 §2, §3).
    pub roster: RosterSettings,
    /// Stanzas for several recipients (XEP-0033).
    pub multicast: MulticastSettings,
    /// Messages for accounts without a session (XEP-0160).
    pub offline: OfflineSettings,
    /// Archives of messages (XEP-0313).
    pub archive: ArchiveSettings,
    /// Notifications for clients without a connection (XEP-0357).
    pub push: PushSettings,
    /// Block lists (XEP-0191).
    pub blocking: BlockingSettings,
    /// vCards (XEP-0054).
    pub vcard: VcardSettings,
    /// Search for people (XEP-0055).
    pub search: SearchSettings,
    /// Publish-subscribe (XEP-0060).
    pub pubsub: PubsubSettings,
    /// Private XML storage (XEP-0049).
    pub private: PrivateSettings,
    /// Software version (XEP-0092).
    pub version: VersionSettings,
    /// Contact addresses (XEP-0157).
    pub contacts: ContactSettings,
    /// External services (XEP-0215).
    pub external_services: ExternalServiceSettings,
    /// Status of the server during an outage (XEP-0455).
    pub outage_status: OutageStatusSettings,
    /// In-band registration for existing accounts (XEP-0077).
    pub registration: RegistrationSettings,
    /// List of an account's devices (XEP-0494).
    pub devices: DeviceSettings,
    /// Messages that each user gets once.
    pub greetings: GreetingSettings,
}

impl Settings {
    /// Wraps the settings, so that they can be shared and changed.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }
}

/// Limits of rosters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterSettings {
    /// Contacts in one roster (1 to 100,000).
    pub max_items: usize,
    /// Bytes of all contacts in one roster: their addresses, names and groups (16 KiB to 16 MiB).
    pub max_bytes: usize,
    /// Groups of one contact (0 to 1,000).
    pub max_groups: usize,
    /// Bytes of the name of a contact or a group (1 to 10,000).
    pub name_bytes: usize,
    /// Subscription requests from strangers that wait for one account's answer. More are refused (1 to 10,000).
    pub max_requests: usize,
    /// Bytes of a stored subscription request. A larger one is stored without its contents (256 to 65,536).
    pub request_bytes: usize,
    /// Subscription requests of one account that wait for an answer (1 to 100,000).
    pub max_asks: usize,
}

impl Default for RosterSettings {
    fn default() -> Self {
        Self {
            max_items: 2000,
            max_bytes: 1024 * 1024,
            max_groups: 50,
            name_bytes: 1023,
            max_requests: 200,
            request_bytes: 4096,
            max_asks: 500,
        }
    }
}

/// Policy for messages that no session takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OfflinePolicy {
    /// The message is stored. If the quota is full, the sender gets an error.
    #[default]
    StoreOrBounce,
    /// The message is stored, even if the quota is full.
    Always,
    /// The message is stored. If the quota is full, it is dropped.
    StoreOrDrop,
    /// The sender gets an error.
    Bounce,
    /// The message is dropped.
    Drop,
}

/// Settings of offline messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineSettings {
    /// Policy.
    pub policy: OfflinePolicy,
    /// Stored messages of one account (1 to 1,000,000).
    pub max_messages: u64,
    /// Bytes of one account's stored messages (1,024 to 1 GiB).
    pub max_bytes: u64,
}

impl Default for OfflineSettings {
    fn default() -> Self {
        Self {
            policy: OfflinePolicy::default(),
            max_messages: 1000,
            max_bytes: 4 * 1024 * 1024,
        }
    }
}

/// Settings of archives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// Whether messages are archived.
    pub is_enabled: bool,
    /// Messages that are archived for users without a choice of their own.
    pub default: ArchiveRule,
    /// Limits of archives without limits of their own. 0 (up to 36,500 days, 100,000,000 messages): none.
    pub limits: ArchiveLimits,
    /// Size of an account's archive without the messages of strangers, in bytes (up to 1 TiB). 0: no limit.
    pub max_bytes: u64,
    /// Size of the messages of strangers in an account's archive, in bytes (1 MiB to 1 TiB).
    pub stranger_bytes: u64,
    /// As `max_bytes`, for a room.
    pub room_max_bytes: u64,
    /// As `stranger_bytes`, for a room. Its strangers are the occupants from other servers without an affiliation.
    pub room_stranger_bytes: u64,
    /// Messages that a client gets at once (10 to 1,000).
    pub page_messages: u32,
    /// Whether users can search for words (XEP-0431).
    pub has_full_text: bool,
}

impl Default for ArchiveSettings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            default: ArchiveRule::default(),
            // Long enough for a new device to have the conversations of the last months, but not for ever.
            limits: ArchiveLimits {
                max_days: 365,
                max_messages: 100_000,
            },
            // Any other default would delete history that an earlier version has kept.
            max_bytes: 0,
            stranger_bytes: 32 << 20,
            room_max_bytes: 0,
            // In a public room, or one with a partner company, most occupants are strangers.
            room_stranger_bytes: 1 << 30,
            page_messages: 250,
            has_full_text: false,
        }
    }
}

/// Limit of stanzas for several recipients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MulticastSettings {
    /// Recipients of one stanza (0 to 1,000); 0 turns the feature off.
    pub max_recipients: usize,
}

impl Default for MulticastSettings {
    fn default() -> Self {
        Self { max_recipients: 50 }
    }
}

/// Text of the last message in a push notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PushText {
    /// No text. Most apps for iOS then show nothing.
    None,
    /// The words "New message".
    #[default]
    Placeholder,
    /// The text of the message.
    Full,
}

/// Contents of push notifications. The provider of the client's app can read them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushSettings {
    /// Text of the last message.
    pub message_text: PushText,
    /// Whether the address of its sender is sent.
    pub has_sender: bool,
}

/// Limits of block lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockingSettings {
    /// Addresses on one block list (1 to 100,000).
    pub max_items: usize,
    /// Bytes of these addresses (4 KiB to 16 MiB).
    pub max_bytes: usize,
}

impl Default for BlockingSettings {
    fn default() -> Self {
        Self {
            max_items: 10_000,
            max_bytes: 256 * 1024,
        }
    }
}

/// Users who may read an account's vCard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum VcardAudience {
    /// Contacts in the account's roster.
    Contacts,
    /// Everybody, as at other servers. Strangers can then find out that an account with a vCard exists.
    #[default]
    Everybody,
}

/// Settings of vCards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VcardSettings {
    /// Bytes of one vCard, photo included (1,024 to 1 MiB).
    pub max_bytes: usize,
    /// Users who may read it.
    pub audience: VcardAudience,
}

impl Default for VcardSettings {
    fn default() -> Self {
        Self {
            max_bytes: 192 * 1024,
            audience: VcardAudience::default(),
        }
    }
}

/// Settings of the search for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchSettings {
    /// Whether users may search.
    pub is_enabled: bool,
}

impl Default for SearchSettings {
    fn default() -> Self {
        Self { is_enabled: true }
    }
}

/// Limit of private XML storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivateSettings {
    /// Bytes of all private XML of one account (1,024 to 16 MiB).
    pub max_bytes: usize,
}

impl Default for PrivateSettings {
    fn default() -> Self {
        Self { max_bytes: 512 * 1024 }
    }
}

/// Settings of the software version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionSettings {
    /// Whether the version is sent, in addition to the name.
    pub is_shown: bool,
}

impl Default for VersionSettings {
    fn default() -> Self {
        Self { is_shown: true }
    }
}

/// Contact addresses of this server, as URIs (`xmpp:…`, `mailto:…`, `https:…`), by purpose.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContactSettings {
    /// Reports of abuse.
    pub abuse: Vec<String>,
    /// Administrators.
    pub admin: Vec<String>,
    /// Feedback.
    pub feedback: Vec<String>,
    /// Sales.
    pub sales: Vec<String>,
    /// Reports of security problems.
    pub security: Vec<String>,
    /// Status of the server.
    pub status: Vec<String>,
    /// Support.
    pub support: Vec<String>,
}

/// STUN and TURN servers, which clients need for calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalServiceSettings {
    /// The servers, as clients reach them.
    pub servers: Vec<ExternalService>,
    /// Secret that the TURN servers share with this server; `None` if they need no credentials.
    pub secret: Option<String>,
    /// Time for which credentials are valid (one minute to 7 days).
    pub credentials_lifetime: Duration,
}

impl Default for ExternalServiceSettings {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            secret: None,
            credentials_lifetime: Duration::from_secs(86_400),
        }
    }
}

/// Address at which clients read about an outage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutageStatusSettings {
    /// Addresses of JSON files on other servers (`https://…`), in the format of XEP-0455 §2.2.
    pub files: Vec<String>,
}

/// Clients that have logged in to an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceSettings {
    /// Days that an unused device stays in the list (0 to 3,650). 0: nothing is stored, and users have no list.
    pub keep_days: u32,
}

impl Default for DeviceSettings {
    fn default() -> Self {
        Self { keep_days: 180 }
    }
}

/// Messages that each user gets once. Empty: none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GreetingSettings {
    /// For new users, when they are online for the first time.
    pub welcome_message: String,
    /// For all users, at once or when they are online next.
    pub message_of_the_day: String,
}

/// Changes that users may make to their own accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrationSettings {
    /// Changing the password.
    pub password_change: bool,
    /// Removing the account.
    pub account_removal: bool,
}

impl Default for RegistrationSettings {
    fn default() -> Self {
        Self {
            password_change: true,
            account_removal: true,
        }
    }
}
