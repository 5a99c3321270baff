//! Settings of the features. They can change while the server runs; each request uses the current ones.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::xep::external_services::ExternalService;
pub use pubsub::Settings as PubsubSettings;
use setting::{Check, Choice, DAY, Properties, SHORT, StaticText};
use storage::{ArchiveLimits, ArchiveRule};

/// The current settings, shared by all features.
pub type LiveSettings = setting::Live<Settings>;

/// Settings of all features, each under the name of its feature.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// In-band registration for existing accounts (XEP-0077).
    #[properties]
    pub registration: RegistrationSettings,
    /// Messages that each user gets once.
    #[properties]
    pub greetings: GreetingSettings,
    /// Contact addresses (XEP-0157).
    #[properties]
    pub contacts: ContactSettings,
    /// Status of the server during an outage (XEP-0455).
    #[properties]
    pub outage_status: OutageStatusSettings,
    /// vCards (XEP-0054).
    #[properties]
    pub vcard: VcardSettings,
    /// Search for people (XEP-0055).
    #[properties]
    pub search: SearchSettings,
    /// Software version (XEP-0092).
    #[properties]
    pub version: VersionSettings,
    /// Messages for accounts without a session (XEP-0160).
    #[properties]
    pub offline: OfflineSettings,
    /// Notifications for clients without a connection (XEP-0357).
    #[properties]
    pub push: PushSettings,
    /// Archives of messages (XEP-0313).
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
    /// Block lists (XEP-0191).
    #[properties]
    pub blocking: BlockingSettings,
    /// Private XML storage (XEP-0049).
    #[properties]
    pub private: PrivateSettings,
    /// Stanzas for several recipients (XEP-0033).
    #[properties]
    pub multicast: MulticastSettings,
    /// List of an account's devices (XEP-0494).
    #[properties]
    pub devices: DeviceSettings,
}

impl Settings {
    /// Wraps the settings, so that they can be shared and changed.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
    }
}

/// Limits of rosters.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RosterSettings {
    /// Contacts in one roster.
    #[property("roster.max_items", "Maximum number of contacts", range = 1..=100_000)]
    #[default(2000)]
    pub max_items: usize,
    /// Groups of one contact.
    #[property("roster.max_groups", "Maximum number of groups of a contact", range = 0..=1000)]
    #[default(50)]
    pub max_groups: usize,
    /// Bytes of one roster: the addresses, names and groups of all contacts. Each further group of a contact adds 64.
    #[property("roster.max_bytes", "Maximum size of a contact list", range = 16_384..=16_777_216)]
    #[default(1024 * 1024)]
    pub max_bytes: usize,
    /// Maximum size of a contact's name and of a group's name, in bytes.
    #[property("roster.name_bytes", "Maximum size of a contact’s name", range = 1..=10_000)]
    #[default(1023)]
    pub name_bytes: usize,
    /// Contact requests from strangers that may wait for an account's answer; more are refused. Other servers may use
    /// three quarters, one domain a fifth.
    #[property("roster.max_requests", "Maximum number of waiting contact requests", range = 1..=10_000)]
    #[default(200)]
    pub max_requests: usize,
    /// Contact requests of one account that may wait for an answer.
    #[property("roster.max_asks", "Maximum number of own unanswered requests", range = 1..=100_000)]
    #[default(500)]
    pub max_asks: usize,
    /// Maximum bytes of a contact request that is stored in full; a larger one is stored without its content.
    #[property("roster.request_bytes", "Maximum size of a stored contact request", range = 256..=65_536)]
    #[default(4096)]
    pub request_bytes: usize,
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

impl Choice for OfflinePolicy {
    const ALL: &[(Self, &str, StaticText)] = &[
        (
            Self::StoreOrBounce,
            "store-or-bounce",
            StaticText("Store them, and return those over the limit"),
        ),
        (Self::Always, "always", StaticText("Store them without a limit")),
        (
            Self::StoreOrDrop,
            "store-or-drop",
            StaticText("Store them, and discard those over the limit"),
        ),
        (Self::Bounce, "bounce", StaticText("Return them to the sender")),
        (Self::Drop, "drop", StaticText("Discard them")),
    ];
}

/// Settings of offline messages.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct OfflineSettings {
    /// Messages that no session of the account accepts are stored up to the quota. Beyond it, they are returned
    /// (store-or-bounce) or discarded (store-or-drop). always ignores the quota; bounce and drop store nothing.
    #[property("offline.policy", "Messages for users who are offline")]
    pub policy: OfflinePolicy,
    /// Messages stored for one account: offline messages, and those that its clients have not acknowledged. One sender
    /// may use half of this number, strangers of other servers a quarter, those of one domain a twentieth.
    #[property("offline.quota_messages", "Maximum number of stored messages of an account", range = 1..=1_000_000)]
    #[default(1000)]
    pub max_messages: u64,
    /// Bytes of the messages stored for one account. They are divided like their number.
    #[property(
        "offline.quota_bytes", "Maximum size of the stored messages of an account", range = 1024..=1_073_741_824
    )]
    #[default(4 * 1024 * 1024)]
    pub max_bytes: u64,
}

/// Settings of archives.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ArchiveSettings {
    /// Whether the messages of users are archived, so that all their devices have the same conversations (XEP-0313).
    #[property("archive.enabled", "Archive the messages of users")]
    #[default(true)]
    pub is_enabled: bool,
    /// Default for users who have not set what to archive. always: all messages; never: no messages; roster: messages
    /// with contacts.
    #[property("archive.default", "Archived messages of users who have not chosen")]
    pub default: ArchiveRule,
    /// Limits of archives without limits of their own.
    #[property(
        "archive.keep_days", "Archived messages are kept for", part = max_days, range = 0..=36_500,
        description = "Age at which messages are deleted from the archives permanently. Hosts and accounts may have \
            limits of their own. 0: never."
    )]
    #[property(
        "archive.max_messages", "Maximum number of archived messages of an account", part = max_messages, range = 0..=100_000_000,
        description = "Maximum number of messages in the archive of one account. The oldest messages are deleted \
            first. Hosts and accounts may have limits of their own. 0: no limit."
    )]
    // Long enough for a new device to have the conversations of the last months, but not for ever.
    #[default(ArchiveLimits { max_days: 365, max_messages: 100_000 })]
    pub limits: ArchiveLimits,
    /// Maximum size of the archive of one account, in bytes, without the messages of strangers. The oldest messages are
    /// deleted as new ones arrive. 0: no limit.
    #[property("archive.max_bytes", "Maximum size of the archive of an account", range = 0..=1 << 40)]
    pub max_bytes: u64,
    /// Maximum size of the messages of strangers in the archive of one account, in bytes. One remote domain or local
    /// account gets a quarter of it. Those with the most lose their oldest messages.
    #[property("archive.stranger_bytes", "Space for strangers in the archive of an account", range = 1 << 20..=1 << 40)]
    #[default(32 << 20)]
    pub stranger_bytes: u64,
    /// Maximum size of the archive of one room, in bytes, without the messages of strangers. The oldest messages are
    /// deleted as new ones arrive. 0: no limit.
    #[property("archive.room_max_bytes", "Maximum size of the archive of a room", range = 0..=1 << 40)]
    pub room_max_bytes: u64,
    /// Maximum size of the messages in the archive of one room that are from users of other domains who are no members,
    /// in bytes. One domain gets a quarter of it. Those with the most lose their oldest messages.
    #[property(
        "archive.room_stranger_bytes", "Space for strangers in the archive of a room", range = 1 << 20..=1 << 40
    )]
    // In a public room, or one with a partner company, most occupants are strangers.
    #[default(1 << 30)]
    pub room_stranger_bytes: u64,
    /// Maximum size of the messages in the compliance archive of a host that are from strangers at other servers, in
    /// bytes. One domain gets a quarter of it. Those with the most lose their oldest messages.
    #[property(
        "archive.compliance_stranger_bytes", "Space for strangers in a compliance archive", range = 1 << 20..=1 << 40
    )]
    #[default(4 << 30)]
    pub compliance_stranger_bytes: u64,
    /// Maximum number of messages in one answer to a client that reads an archive.
    #[property("archive.page_messages", "Messages that a client gets from an archive at once", range = 10..=1000)]
    #[default(250)]
    pub page_messages: u32,
    /// Whether users can search their archives for words (XEP-0431). The index of words needs about as much space as
    /// the messages. Encrypted messages are not found.
    #[property("archive.full_text", "Users can search their archives for words")]
    pub has_full_text: bool,
}

/// Limit of stanzas for several recipients.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct MulticastSettings {
    /// Recipients that a client may list in one message (XEP-0033). 0: clients cannot do this.
    #[property("multicast.max_recipients", "Maximum number of recipients of a message", range = 0..=1000)]
    #[default(50)]
    pub max_recipients: usize,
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

impl Choice for PushText {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::None, "none", StaticText("No text")),
        (Self::Placeholder, "placeholder", StaticText("The words “New message”")),
        (Self::Full, "full", StaticText("Text of the message")),
    ];
}

/// Contents of push notifications. The provider of the client's app can read them.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PushSettings {
    /// Text of the last message in push notifications (XEP-0357), which the provider of the app can read. Some apps for
    /// iOS show a notification at once only if it has a text; placeholder sends "New message".
    #[property("push.message_text", "Text in push notifications")]
    pub message_text: PushText,
    /// Whether push notifications contain the address of the sender.
    #[property("push.sender", "Show the sender in push notifications")]
    pub has_sender: bool,
}

/// Limits of block lists.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct BlockingSettings {
    /// Addresses on one block list (XEP-0191).
    #[property("blocking.max_items", "Maximum number of blocked addresses", range = 1..=100_000)]
    #[default(10_000)]
    pub max_items: usize,
    /// Bytes of all addresses on one block list.
    #[property("blocking.max_bytes", "Maximum size of a block list", range = 4096..=16_777_216)]
    #[default(256 * 1024)]
    pub max_bytes: usize,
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

impl Choice for VcardAudience {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Contacts, "contacts", StaticText("Only contacts")),
        (Self::Everybody, "everybody", StaticText("Everybody")),
    ];
}

/// Settings of vCards.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct VcardSettings {
    /// Who may see an account's vCard. With everybody, strangers can find out that an account with a vCard exists.
    #[property("vcard.audience", "Who can see vCards")]
    pub audience: VcardAudience,
    /// Bytes of one vCard, photo included (XEP-0054).
    #[property("vcard.max_bytes", "Maximum size of a vCard", range = 1024..=1_048_576)]
    #[default(192 * 1024)]
    pub max_bytes: usize,
}

/// Settings of the search for people.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct SearchSettings {
    /// Whether users find each other by the names of their accounts and by those in their vCards (XEP-0055).
    #[property("search.enabled", "Users can find each other by name")]
    #[default(true)]
    pub is_enabled: bool,
}

/// Limit of private XML storage.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PrivateSettings {
    /// Bytes of all private XML of one account (XEP-0049).
    #[property("private.max_bytes", "Maximum size of private data", range = 1024..=16_777_216)]
    #[default(512 * 1024)]
    pub max_bytes: usize,
}

/// Settings of the software version.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct VersionSettings {
    /// Whether the server reports its version, not only its name (XEP-0092).
    #[property("version.shown", "Report the version of this server")]
    #[default(true)]
    pub is_shown: bool,
}

/// Contact addresses of this server, as URIs (`xmpp:…`, `mailto:…`, `https:…`), by purpose.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ContactSettings {
    /// Addresses for support (XEP-0157).
    #[property("contacts.support", "Contacts for support", list = URIS)]
    pub support: Vec<String>,
    /// Addresses of the administrators (XEP-0157).
    #[property("contacts.admin", "Contacts of the administrators", list = URIS)]
    pub admin: Vec<String>,
    /// Addresses for abuse reports (XEP-0157).
    #[property("contacts.abuse", "Contacts for abuse reports", list = URIS)]
    pub abuse: Vec<String>,
    /// Addresses for security reports (XEP-0157).
    #[property("contacts.security", "Contacts for security reports", list = URIS)]
    pub security: Vec<String>,
    /// Addresses for feedback about this server (XEP-0157).
    #[property("contacts.feedback", "Contacts for feedback", list = URIS)]
    pub feedback: Vec<String>,
    /// Addresses for sales (XEP-0157).
    #[property("contacts.sales", "Contacts for sales", list = URIS)]
    pub sales: Vec<String>,
    /// Addresses of this server's status page (XEP-0157).
    #[property("contacts.status", "Status pages", list = URIS)]
    pub status: Vec<String>,
}

/// STUN and TURN servers, which clients need for calls.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ExternalServiceSettings {
    /// STUN and TURN servers that clients use for calls, for example "turn:turn.example.org" (XEP-0215). Only users of
    /// this server can read this list.
    #[property("external_services.servers", "STUN and TURN servers", list = CALL_SERVERS)]
    pub servers: Vec<ExternalService>,
    /// Secret that the TURN servers share with this server, as coturn's static-auth-secret. Empty: they need no
    /// credentials.
    #[property("external_services.secret", "Secret of the TURN servers", text = SHORT)]
    pub secret: Option<String>,
    /// Time for which a client can use the credentials for the TURN servers.
    #[property("external_services.credentials_secs", "Credentials are valid for", range = 60..=7 * DAY)]
    #[default(Duration::from_secs(86_400))]
    pub credentials_lifetime: Duration,
}

/// Address at which clients read about an outage.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct OutageStatusSettings {
    /// Addresses of JSON files in which clients read about an outage when they cannot connect (XEP-0455). The files
    /// belong on another machine.
    #[property("outage_status.files", "Files about outages", list = WEB_ADDRESSES)]
    pub files: Vec<String>,
}

/// Clients that have logged in to an account.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct DeviceSettings {
    /// Days that a device which is not used stays in the list of its account (XEP-0494). 0: no devices are stored, and
    /// there is no list.
    #[property("devices.keep_days", "Unused devices leave the list after", range = 0..=3650)]
    #[default(180)]
    pub keep_days: u32,
}

/// Messages that each user gets once. Empty: none.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct GreetingSettings {
    /// Message for new users, when they are online for the first time.
    #[property("greetings.welcome_message", "Welcome message", text = MESSAGE, lines)]
    pub welcome_message: String,
    /// Message that each user gets one time: now if the user is online, otherwise as soon as the user is online.
    #[property("greetings.message_of_the_day", "Message of the day", text = MESSAGE, lines)]
    pub message_of_the_day: String,
}

/// Changes that users may make to their own accounts.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RegistrationSettings {
    /// Whether accounts may remove themselves (XEP-0077).
    #[property("registration.account_removal", "Users can delete their own account")]
    #[default(true)]
    pub account_removal: bool,
    /// Whether accounts may change their password themselves (XEP-0077).
    #[property("registration.password_change", "Users can change their password")]
    #[default(true)]
    pub password_change: bool,
}

const CALL_SERVERS: Check = Check {
    allowed: StaticText("addresses as \"turn:turn.example.org:3478?transport=udp\", with turn, turns, stun or stuns"),
    is_allowed: |text| text.parse::<ExternalService>().is_ok(),
};
const MESSAGE: Check = Check {
    allowed: StaticText("texts of up to 8000 characters"),
    is_allowed: |text| {
        let is_control = |character: char| character.is_control() && !matches!(character, '\r' | '\n' | '\t');
        text.chars().count() <= 8000 && !text.contains(is_control)
    },
};
const URIS: Check = Check {
    allowed: StaticText("addresses that begin with xmpp:, mailto:, https:, http: or tel:"),
    is_allowed: |text| {
        let is_uri = ["xmpp:", "mailto:", "https:", "http:", "tel:"]
            .iter()
            .any(|scheme| text.starts_with(scheme));
        is_uri && text.len() <= 1000 && !text.contains(|character: char| character.is_control() || character == ' ')
    },
};
const WEB_ADDRESSES: Check = Check {
    allowed: StaticText("addresses that begin with https: or http:"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};
