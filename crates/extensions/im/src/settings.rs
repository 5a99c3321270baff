//! Properties for the IM features. They can change at runtime, and each request sees the current values.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use base::settings::{Check, Choice, DAY, Properties, SHORT, StaticText};
use protocol::xep::external_services::ExternalService;
pub use pubsub::Settings as PubsubSettings;
pub use push::{PushSettings, PushText};
use storage::{ArchiveLimits, ArchiveRule};

/// The current settings, shared by all features.
pub type LiveSettings = base::settings::Live<Settings>;

/// Property values for all features, grouped by feature.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// In-band registration for existing accounts (XEP-0077).
    #[properties]
    pub registration: RegistrationSettings,
    /// Welcome message and message of the day.
    #[properties]
    pub greetings: GreetingSettings,
    /// Contact addresses (XEP-0157).
    #[properties]
    pub contacts: ContactSettings,
    /// Service outage status (XEP-0455).
    #[properties]
    pub outage_status: OutageStatusSettings,
    /// vCards (XEP-0054).
    #[properties]
    pub vcard: VcardSettings,
    /// User search (XEP-0055).
    #[properties]
    pub search: SearchSettings,
    /// Software version (XEP-0092).
    #[properties]
    pub version: VersionSettings,
    /// Offline messages (XEP-0160).
    #[properties]
    pub offline: OfflineSettings,
    /// Push notifications (XEP-0357).
    #[properties]
    pub push: PushSettings,
    /// Message archives (XEP-0313).
    #[properties]
    pub archive: ArchiveSettings,
    /// External services (XEP-0215).
    #[properties]
    pub external_services: ExternalServiceSettings,
    /// Publish-subscribe (XEP-0060).
    #[properties]
    pub pubsub: PubsubSettings,
    /// Rosters and subscriptions (RFC 6121 §2, §3).
    #[properties]
    pub roster: RosterSettings,
    /// Per-user blocklists (XEP-0191).
    #[properties]
    pub blocking: BlockingSettings,
    /// Private XML storage (XEP-0049).
    #[properties]
    pub private: PrivateSettings,
    /// Multicast (XEP-0033).
    #[properties]
    pub multicast: MulticastSettings,
    /// Device lists (XEP-0494).
    #[properties]
    pub devices: DeviceSettings,
}

impl Settings {
    /// Wraps the settings so that they can be shared and replaced atomically.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }
}

/// Limits on rosters and subscription requests.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct RosterSettings {
    /// Applies to each account's roster (contact list).
    #[property("roster.max_items", "Maximum number of contacts", range = 1..=100_000)]
    #[default(2000)]
    pub max_items: usize,
    /// The number of roster groups that a single contact can belong to.
    #[property("roster.max_groups", "Maximum groups per contact", range = 0..=1000)]
    #[default(50)]
    pub max_groups: usize,
    /// Counts the JIDs, names and groups of all contacts. Each additional group that a contact belongs to adds 64
    /// bytes.
    #[property("roster.max_bytes", "Maximum roster size", range = 16_384..=16_777_216)]
    #[default(1024 * 1024)]
    pub max_bytes: usize,
    /// Measured in bytes. Also applies to roster group names.
    #[property("roster.name_bytes", "Maximum size of a contact’s name", range = 1..=10_000)]
    #[default(1023)]
    pub name_bytes: usize,
    /// The number of requests from strangers that can be pending for one account. Further requests are rejected. Remote
    /// servers can use three quarters of this limit, and a single domain one fifth.
    #[property("roster.max_requests", "Maximum pending incoming contact requests", range = 1..=10_000)]
    #[default(200)]
    pub max_requests: usize,
    /// The number of requests sent by one account that can be awaiting a response.
    #[property("roster.max_outgoing_requests", "Maximum pending outgoing contact requests", range = 1..=100_000)]
    #[default(500)]
    pub max_outgoing_requests: usize,
    /// Larger contact requests are stored without their content.
    #[property("roster.request_bytes", "Maximum size of a stored contact request", range = 256..=65_536)]
    #[default(4096)]
    pub request_bytes: usize,
}

/// Policy for messages that no session accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OfflinePolicy {
    /// Store the message, or bounce it if the quota is exhausted.
    #[default]
    StoreOrBounce,
    /// Store the message regardless of the quota.
    Always,
    /// Store the message, or drop it if the quota is exhausted.
    StoreOrDrop,
    /// Return an error to the sender without storing the message.
    Bounce,
    /// Silently drop the message.
    Drop,
}

impl Choice for OfflinePolicy {
    const ALL: &[(Self, &str, StaticText)] = &[
        (
            Self::StoreOrBounce,
            "store-or-bounce",
            StaticText("Store, and return to sender when over the limit"),
        ),
        (Self::Always, "always", StaticText("Store without a limit")),
        (
            Self::StoreOrDrop,
            "store-or-drop",
            StaticText("Store, and discard when over the limit"),
        ),
        (Self::Bounce, "bounce", StaticText("Return to sender")),
        (Self::Drop, "drop", StaticText("Discard")),
    ];
}

/// Offline queue policy and quota.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct OfflineSettings {
    /// With "store-or-bounce" and "store-or-drop", messages for offline users are stored up to the account's quota, and
    /// further messages are bounced or discarded, respectively. With "always", the quota is ignored. With "bounce" and
    /// "drop", nothing is stored.
    #[property("offline.policy", "Offline message policy")]
    #[effects(none)]
    pub policy: OfflinePolicy,
    /// Counts offline messages and messages that clients have not acknowledged. One sender can use half of this limit,
    /// strangers from remote servers a quarter, and strangers from a single domain one twentieth.
    #[property("offline.quota_messages", "Maximum stored messages per account", range = 1..=1_000_000)]
    #[default(1000)]
    pub max_messages: u64,
    /// This space is shared among senders in the same proportions as the number of stored messages.
    #[property(
        "offline.quota_bytes", "Maximum size of stored messages per account", range = 1024..=1_073_741_824
    )]
    #[default(4 * 1024 * 1024)]
    pub max_bytes: u64,
}

/// Archiving rules, retention and quotas.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct ArchiveSettings {
    /// Lets users see the same conversations on all their devices (XEP-0313).
    #[property("archive.enabled", "Archive user messages")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Applies to users who have not chosen what to archive: all messages (always), none (never), or only messages with
    /// contacts (roster).
    #[property("archive.default", "Messages archived by default")]
    #[effects(none)]
    pub default: ArchiveRule,
    /// Default retention limits, which hosts and accounts can override.
    #[property(
        "archive.retention_days", "Archive retention period", part = max_days, range = 0..=36_500,
        description = "Older messages are permanently deleted from the archives. Hosts and accounts can have their own \
             limits. Set to 0 to keep messages forever."
    )]
    #[property(
        "archive.max_messages", "Maximum archived messages per account", part = max_messages, range = 0..=100_000_000,
        description = "When an archive is full, the oldest messages are deleted first. Hosts and accounts can have their own \
             limits. Set to 0 for no limit."
    )]
    // Long enough for a new device to sync months of history, without keeping messages forever.
    #[default(ArchiveLimits { max_days: 365, max_messages: 100_000 })]
    pub limits: ArchiveLimits,
    /// When the archive is full, new messages replace the oldest. Messages from strangers are counted separately. Set
    /// to 0 for no limit.
    #[property("archive.max_bytes", "Maximum archive size per account", range = 0..=1 << 40)]
    pub max_bytes: u64,
    /// A single remote domain or local account can use a quarter of this space. When it is full, the senders using the
    /// most lose their oldest messages.
    #[property("archive.stranger_bytes", "Archive space for strangers per account", range = 1 << 20..=1 << 40)]
    #[default(32 << 20)]
    pub stranger_bytes: u64,
    /// When the room's archive is full, new messages replace the oldest. Messages from strangers are counted
    /// separately. Set to 0 for no limit.
    #[property("archive.room_max_bytes", "Maximum archive size per room", range = 0..=1 << 40)]
    pub room_max_bytes: u64,
    /// Applies to messages from remote users who are not members of the room. A single domain can use a quarter of this
    /// space. When it is full, the domains using the most lose their oldest messages.
    #[property(
        "archive.room_stranger_bytes", "Archive space for strangers per room", range = 1 << 20..=1 << 40
    )]
    // The default is generous, because most occupants are strangers in a public room or in one shared with a partner
    // company.
    #[default(1 << 30)]
    pub room_stranger_bytes: u64,
    /// Applies per host to messages from strangers on remote servers. A single domain can use a quarter of this space.
    /// When it is full, the domains using the most lose their oldest messages.
    #[property(
        "archive.compliance_stranger_bytes", "Space for strangers in a compliance archive", range = 1 << 20..=1 << 40
    )]
    #[default(4 << 30)]
    pub compliance_stranger_bytes: u64,
    /// The maximum number of messages returned for one archive query.
    #[property("archive.max_page_size", "Messages per archive page", range = 10..=1000)]
    #[default(250)]
    pub max_page_size: u32,
    /// The full-text index takes about as much space as the messages themselves. Encrypted messages cannot be searched
    /// (XEP-0431).
    #[property("archive.full_text", "Enable full-text archive search")]
    #[effects(none)]
    pub has_full_text: bool,
}

/// Limits on multicast stanzas.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct MulticastSettings {
    /// Clients can address one message to several recipients (XEP-0033). Set to 0 to disable this feature.
    #[property("multicast.max_recipients", "Maximum recipients per message", range = 0..=1000)]
    #[effects(none)]
    #[default(50)]
    pub max_recipients: usize,
}

/// Limits on per-user blocklists.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct BlockingSettings {
    /// Applies to each account's own blocklist (XEP-0191).
    #[property("blocking.max_items", "Maximum number of blocked JIDs", range = 1..=100_000)]
    #[default(10_000)]
    pub max_items: usize,
    /// The total size of all JIDs that one account has blocked.
    #[property("blocking.max_bytes", "Maximum blocklist size", range = 4096..=16_777_216)]
    #[default(256 * 1024)]
    pub max_bytes: usize,
}

/// Users who may read an account's vCard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum VcardAudience {
    /// Contacts in the account's roster.
    Contacts,
    /// Everyone, as in other XMPP servers. This lets strangers discover that an account with a vCard exists.
    #[default]
    Everybody,
}

impl Choice for VcardAudience {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Contacts, "contacts", StaticText("Only contacts")),
        (Self::Everybody, "everybody", StaticText("Everyone")),
    ];
}

/// vCard visibility and size limit.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct VcardSettings {
    /// If everyone can see vCards, strangers can discover that an account with a vCard exists.
    #[property("vcard.audience", "Who can see vCards")]
    #[effects(none)]
    pub audience: VcardAudience,
    /// Includes the photo (XEP-0054). To save a vCard, a client must also stay within the maximum stanza size.
    #[property("vcard.max_bytes", "Maximum size of a vCard", range = 1024..=1_048_576)]
    #[effects(none)]
    #[default(1024 * 1024)]
    pub max_bytes: usize,
}

/// User search settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct SearchSettings {
    /// The search covers account names and the names in vCards (XEP-0055).
    #[property("search.enabled", "Users can find each other by name")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
}

/// Quota for private XML storage.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PrivateSettings {
    /// Counts all private XML that clients store for one account (XEP-0049).
    #[property("private.max_bytes", "Maximum size of private data", range = 1024..=16_777_216)]
    #[effects(none)]
    #[default(512 * 1024)]
    pub max_bytes: usize,
}

/// Controls the response to software version queries.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct VersionSettings {
    /// When disabled, the server reports only its name (XEP-0092).
    #[property("version.shown", "Report the server version")]
    #[effects(none)]
    #[default(true)]
    pub is_shown: bool,
}

/// The server's contact addresses as URIs (`xmpp:…`, `mailto:…`, `https:…`), grouped by purpose.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ContactSettings {
    /// Where users can get help. Published to clients and remote servers (XEP-0157).
    #[property("contacts.support", "Support contacts", list = URIS)]
    #[effects(none)]
    pub support: Vec<String>,
    /// How to reach this server's administrators (XEP-0157).
    #[property("contacts.admin", "Administrator contacts", list = URIS)]
    #[effects(none)]
    pub admin: Vec<String>,
    /// Where to report spam and other abuse (XEP-0157).
    #[property("contacts.abuse", "Abuse contacts", list = URIS)]
    #[effects(none)]
    pub abuse: Vec<String>,
    /// Where to report vulnerabilities (XEP-0157).
    #[property("contacts.security", "Security contacts", list = URIS)]
    #[effects(none)]
    pub security: Vec<String>,
    /// Where to send comments and suggestions about this server (XEP-0157).
    #[property("contacts.feedback", "Feedback contacts", list = URIS)]
    #[effects(none)]
    pub feedback: Vec<String>,
    /// Where to send business inquiries (XEP-0157).
    #[property("contacts.sales", "Sales contacts", list = URIS)]
    #[effects(none)]
    pub sales: Vec<String>,
    /// Where users can check whether this server is up (XEP-0157).
    #[property("contacts.status", "Status pages", list = URIS)]
    #[effects(none)]
    pub status: Vec<String>,
}

/// STUN and TURN servers, which clients need for calls.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ExternalServiceSettings {
    /// Clients use these servers for calls (XEP-0215). Example: "turn:turn.example.org". Only users of this server can
    /// see the list.
    #[property("external_services.servers", "STUN and TURN servers", list = CALL_SERVERS)]
    #[effects(RevealsMetadata, PersistentAccess)]
    pub servers: Vec<ExternalService>,
    /// Must match the secret on the TURN servers (static-auth-secret in coturn). Leave empty if they need no
    /// credentials.
    #[property("external_services.secret", "TURN shared secret", text = SHORT)]
    #[effects(PersistentAccess)]
    pub secret: Option<String>,
    /// How long a client can use the TURN credentials it was given.
    #[property("external_services.credentials_secs", "TURN credential lifetime", range = 60..=7 * DAY)]
    #[effects(none)]
    #[default(Duration::from_secs(86_400))]
    pub credentials_lifetime: Duration,
    /// Video conferences such as Jitsi Meet need this for their guests. Anyone who can log in as a guest can then relay
    /// traffic through the TURN servers.
    #[property("external_services.guests", "Give guests TURN credentials")]
    #[effects(PersistentAccess)]
    pub allows_guests: bool,
}

/// URLs where clients can find outage information.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct OutageStatusSettings {
    /// URLs of JSON files that clients check for outage information when they cannot connect (XEP-0455). Serve these
    /// files from a different machine.
    #[property("outage_status.files", "Outage status files", list = HTTP_URLS)]
    #[effects(none)]
    pub files: Vec<String>,
}

/// Retention of device records.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct DeviceSettings {
    /// Applies to each account's device list (XEP-0494). Set to 0 to stop recording devices, which also disables the
    /// list.
    #[property("devices.retention_days", "Unused devices are removed after", range = 0..=3650)]
    #[effects(none)]
    #[default(180)]
    pub retention_days: u32,
}

/// Messages sent once to each user. An empty string disables the message.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct GreetingSettings {
    /// Sent to new users the first time they come online.
    #[property("greetings.welcome_message", "Welcome message", text = MESSAGE, lines)]
    #[effects(none)]
    pub welcome_message: String,
    /// Each user gets this message once: immediately if they are online, otherwise when they next come online.
    #[property("greetings.message_of_the_day", "Message of the day", text = MESSAGE, lines)]
    #[effects(none)]
    pub message_of_the_day: String,
}

/// Changes that users may make to their own accounts.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RegistrationSettings {
    /// Lets users delete their account from a chat app (XEP-0077).
    #[property("registration.account_removal", "Users can delete their own account")]
    #[effects(none)]
    #[default(true)]
    pub account_removal: bool,
    /// Lets users set a new password themselves, for example in a chat app (XEP-0077).
    #[property("registration.password_change", "Users can change their password")]
    #[effects(none)]
    #[default(true)]
    pub password_change: bool,
}

const CALL_SERVERS: Check = Check {
    allowed: StaticText(
        "URIs with the scheme turn, turns, stun or stuns, such as \"turn:turn.example.org:3478?transport=udp\"",
    ),
    is_allowed: |text| text.parse::<ExternalService>().is_ok(),
};
const MESSAGE: Check = Check {
    allowed: StaticText("text of up to 8000 characters"),
    is_allowed: |text| {
        let is_control = |character: char| character.is_control() && !matches!(character, '\r' | '\n' | '\t');
        text.chars().count() <= 8000 && !text.contains(is_control)
    },
};
const URIS: Check = Check {
    allowed: StaticText("URIs starting with xmpp:, mailto:, https:, http: or tel:"),
    is_allowed: |text| {
        let is_uri = ["xmpp:", "mailto:", "https:", "http:", "tel:"]
            .iter()
            .any(|scheme| text.starts_with(scheme));
        is_uri && text.len() <= 1000 && !text.contains(|character: char| character.is_control() || character == ' ')
    },
};
const HTTP_URLS: Check = Check {
    allowed: StaticText("URLs starting with https: or http:"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};
