//! The intermediate format for migrating a whole server. The `openfire` module converts the old server's database to
//! this format, and the `server` module stores the result in Hearth.
//!
//! A [`Record`] represents an entity such as an account or a room. It consists of [`RecordPart`]s, such as the
//! account's password or one of its contacts. Hearth stores a digest of every part that it has imported. A repeated
//! import therefore applies only what has changed on the old server, and preserves changes made in Hearth.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use i18n::{StaticText, Text};
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::xep0227::Keys;

/// The payload of one import request.
#[derive(Default, Serialize, Deserialize)]
pub struct Batch {
    /// Domain of the destination host.
    pub host: String,
    /// Whether this is a dry run, which must not change anything.
    pub is_dry_run: bool,
    /// Whether some of the old server's data could not be read. If so, a part that is missing from a record is not
    /// treated as deleted.
    pub is_incomplete: bool,
    /// Description of the old server. It is set only in an import's first batch, which also makes Hearth create the
    /// host and fill in [`BatchOutcome::previously_imported`].
    pub source_description: Option<String>,
    /// Whether to enable Openfire compatibility for the host.
    pub enable_compat: bool,
    /// Records to store, in order.
    pub records: Vec<Record>,
    /// Archived messages.
    pub messages: Vec<ArchivedMessage>,
    /// Rooms that received messages and must be reloaded, identified by [`Record::name`].
    pub rooms_to_reload: Vec<String>,
}

impl Batch {
    /// Returns whether this is the first batch of an import.
    pub(crate) fn is_first(&self) -> bool {
        self.source_description.is_some()
    }
}

/// Result of a [`Batch`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BatchOutcome {
    /// Kind and name of the records that earlier imports stored: accounts, groups, rooms, PubSub nodes and day markers
    /// (see `RecordKind::ArchiveDayMarker`).
    pub previously_imported: Vec<(RecordKind, String)>,
    /// Kind, name and database ID of each account and room in the batch that was accepted, and whose archived messages
    /// can therefore be imported. An ID may be 0 in a dry run.
    pub archive_owners: Vec<(RecordKind, String, i64)>,
    /// Number of parts per category and disposition.
    pub counts: Vec<(Category, Disposition, u64)>,
    /// Warnings about skipped parts and anything else that needs the administrator's attention.
    pub item_warnings: Vec<ItemWarning>,
    /// For each message in the batch, whether at least one of its copies had not been stored before.
    pub messages_inserted: Vec<bool>,
}

/// The action that an import took for a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// The part was new or changed, and has been stored.
    Imported,
    /// An earlier import already stored the same part.
    Unchanged,
    /// The part no longer exists on the old server, and has been removed.
    Removed,
}

/// A warning to the administrator about one part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ItemWarning {
    /// The kind of part.
    pub category: Category,
    /// `true` if the part was skipped, `false` if the warning is only informational.
    pub is_skipped: bool,
    /// Explanation for the administrator. The report groups warnings by this text.
    pub reason: Text,
    /// The account or room, followed by the part's key or its line in the dump.
    pub location: String,
}

/// Kind of a [`Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RecordKind {
    /// Settings and roles.
    Settings,
    /// An account, named by its localpart.
    Account,
    /// A group and its members.
    Group,
    /// A group's shared roster settings. These are separate because they may refer to groups that are imported later.
    SharedRoster,
    /// A room, named `localpart@subdomain`.
    Room,
    /// A node on the host's PubSub service.
    PubsubNode,
    /// A day marker, which records that all messages from one day have been stored, so that a later import can skip
    /// them. It has no parts. Its name includes a digest of the messages, and so stops matching if they change.
    ArchiveDayMarker,
}

/// An entity such as an account or a room, with all of its data.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// Determines how `name` is interpreted and which parts can occur.
    pub kind: RecordKind,
    /// Unique among records of the same kind.
    pub name: String,
    /// The entity's data, starting with the part that describes the entity itself. An account without parts was deleted
    /// on the old server.
    pub parts: Vec<RecordPart>,
    /// An account's creation time.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
    pub created_at: Option<Timestamp>,
    /// An account's last logout time.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
    pub last_logout: Option<Timestamp>,
}

/// An individually tracked piece of a record. JIDs are normalized and XML is well-formed.
///
/// Keep the serialized names and the field order stable. The stored digests are computed from the JSON form, so the
/// next import would otherwise treat the affected parts as changed.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "fields are described in the variant docs")]
pub enum RecordPart {
    /// The account itself.
    Account {
        /// The name shown in other users' rosters.
        display_name: String,
        /// Name of the authentication backend that holds the password, if any.
        #[serde(rename = "source")]
        backend: Option<String>,
    },
    /// An account's password, or its SCRAM-SHA-1 keys if the plaintext is unavailable.
    Password {
        password: Option<String>,
        keys: Option<Keys>,
        /// A value that changes whenever the password does, such as its ciphertext or a slow hash. The part's digest is
        /// computed from this value, because a fast digest of the password itself would be easy to brute-force.
        fingerprint: Vec<u8>,
    },
    /// An account lock, which is indefinite if `until` is `None`.
    Lock {
        #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
        until: Option<Timestamp>,
    },
    /// A custom property that an application stored on the account.
    #[serde(rename = "Value")]
    AccountProperty { name: String, value: String },
    /// A roster item. `to`, `from` and `ask` hold its subscription state (RFC 6121).
    #[serde(rename = "Contact")]
    RosterItem {
        jid: String,
        name: String,
        groups: Vec<String>,
        to: bool,
        from: bool,
        ask: bool,
        /// The contact's pending subscription request, as XML.
        #[serde(rename = "request")]
        pending_in: Option<String>,
        /// Whether the item appears in the roster. If not, it exists only to hold `pending_in`.
        #[serde(rename = "is_listed")]
        is_in_roster: bool,
    },
    /// A blocklist entry.
    #[serde(rename = "Blocked")]
    BlockedJid { jid: String },
    /// The account's vCard.
    Vcard { xml: String },
    /// A private XML element.
    #[serde(rename = "Private")]
    PrivateXml {
        name: String,
        namespace: String,
        xml: String,
    },
    /// A bookmark in XEP-0048 format. For a room, `pep_payload` holds the XEP-0402 equivalent.
    Bookmark {
        /// The room JID or URL that identifies the bookmark.
        #[serde(rename = "address")]
        jid_or_url: String,
        xml: String,
        #[serde(rename = "item")]
        pep_payload: Option<String>,
    },
    /// An offline message. `id` is its [`LogId`](storage::LogId).
    #[serde(rename = "Offline")]
    OfflineMessage { id: i64, from: String, stanza: String },
    /// A PubSub node, with its configuration in storage format.
    #[serde(rename = "Node")]
    PubsubNode {
        node: String,
        creator: String,
        config: String,
        collection: Option<String>,
    },
    /// A PubSub item. Items are ordered oldest first.
    #[serde(rename = "Item")]
    PubsubItem {
        node: String,
        id: String,
        publisher: String,
        payload: String,
    },
    /// An affiliation with a PubSub node.
    #[serde(rename = "NodeAffiliation")]
    PubsubAffiliation {
        node: String,
        jid: String,
        affiliation: String,
    },
    /// A subscription to a PubSub node.
    #[serde(rename = "Subscription")]
    PubsubSubscription { node: String, jid: String, state: String },
    /// The group itself.
    Group {
        description: String,
        /// Name of the authentication backend that manages the members, if any.
        #[serde(rename = "source")]
        backend: Option<String>,
    },
    /// A group member.
    #[serde(rename = "Member")]
    GroupMember { localpart: String, is_admin: bool },
    /// A group's shared roster settings. If `is_shared_with_all` is set, the group appears in every user's roster.
    /// Otherwise it is shown to members of `viewer_groups`, or to its own members if that list is empty.
    #[serde(rename = "Sharing")]
    SharedRoster {
        display_name: String,
        #[serde(rename = "is_for_all")]
        is_shared_with_all: bool,
        #[serde(rename = "viewers")]
        viewer_groups: Vec<String>,
    },
    /// A room, with its full configuration as a data form.
    Room {
        title: String,
        is_public: bool,
        #[serde(rename = "form")]
        config_form: String,
    },
    /// The message that set the room's subject.
    #[serde(rename = "Subject")]
    RoomSubject { stanza: String },
    /// An affiliation with a room.
    #[serde(rename = "Affiliation")]
    RoomAffiliation {
        jid: String,
        affiliation: String,
        nick: Option<String>,
    },
    /// A group's affiliation with a room.
    #[serde(rename = "RoomGroup")]
    RoomGroupAffiliation { group: String, affiliation: String },
    /// A MUC service.
    RoomService {
        subdomain: String,
        title: String,
        is_hidden: bool,
        /// Whether room creation is restricted.
        is_restricted: bool,
    },
    /// A property value. It does not overwrite a value that the administrator has set in Hearth.
    Property {
        name: String,
        value: String,
        /// If set, the property is a list, and `value` adds or replaces only the entry with this key.
        #[serde(rename = "entry")]
        entry_key: Option<String>,
    },
    /// Message archive settings.
    #[serde(rename = "Archives")]
    ArchiveSettings {
        /// Retention in days, where 0 means unlimited.
        #[serde(rename = "keep_days")]
        retention_days: u32,
        /// Whether to enable the compliance archive, which records all of a host's messages.
        #[serde(rename = "is_compliance")]
        enable_compliance: bool,
    },
    /// An authentication backend. Its name is also its type, such as `ldap`.
    #[serde(rename = "Source")]
    AuthBackend {
        name: String,
        settings: Vec<(String, String)>,
    },
    /// An administrator on the old server, who is granted the owner role in Hearth.
    Administrator {
        localpart: String,
        /// A copy of the account's [`RecordPart::Password`], if it has one. It is used to verify that the account in
        /// Hearth belongs to the same user.
        password: Option<Box<RecordPart>>,
    },
    /// An access restriction on the old server that cannot be converted automatically. To avoid dropping it silently,
    /// the import fails until the administrator has set the corresponding Hearth property.
    #[serde(rename = "Unconvertible")]
    UnconvertibleRestriction {
        /// Name of the Hearth property that the administrator must set.
        #[serde(rename = "name")]
        property: String,
        /// Name of the setting on the old server.
        #[serde(rename = "origin")]
        old_setting: String,
    },
}

/// An archived message.
#[derive(Serialize, Deserialize)]
pub struct ArchivedMessage {
    /// The [`LogId`](storage::LogId) of the recipient's or room's copy. The sender's copy uses `id + 1`, and the copy
    /// in the compliance archive uses `id + 2`.
    pub id: i64,
    /// The stanza in storage format.
    pub stanza: String,
    /// One entry for each archive that stores the message.
    pub copies: Vec<MessageCopy>,
}

/// One archive's copy of a message.
#[derive(Serialize, Deserialize)]
pub struct MessageCopy {
    /// The owning account or room, or `None` for the compliance archive.
    pub owner: Option<(RecordKind, String)>,
    /// The owner's database ID, from [`BatchOutcome::archive_owners`].
    pub owner_id: i64,
    /// The other party's JID. For rooms and the compliance archive, this is the sender.
    pub peer: String,
    /// Whether the owning account sent the message.
    pub is_sent: bool,
    /// Overrides the message's stanza for this copy.
    pub stanza: Option<String>,
}

macro_rules! categories {
    ($($(#[$attribute:meta])* $name:ident $label:expr,)+) => {
        /// A kind of data, shown as one row in the import report.
        ///
        /// The serialized names are stored with the digests and must not change. Neither may the `Debug` names of
        /// `Messages` and `RoomMessages`, which are stored in archive day markers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        #[expect(missing_docs, reason = "see the labels")]
        pub enum Category {
            $($(#[$attribute])* $name,)+
        }

        impl Category {
            /// Returns the human-readable name.
            #[must_use]
            pub fn label(self) -> StaticText {
                match self {
                    $(Self::$name => $label,)+
                }
            }
        }
    };
}

categories! {
    Accounts StaticText("accounts"),
    Passwords StaticText("passwords"),
    Locks StaticText("account locks"),
    Administrators StaticText("administrators"),
    #[serde(rename = "contacts")]
    RosterItems StaticText("contacts"),
    #[serde(rename = "blocked")]
    BlockedJids StaticText("blocked JIDs"),
    #[serde(rename = "profiles")]
    Vcards StaticText("vCards"),
    OfflineMessages StaticText("offline messages"),
    PrivateXml StaticText("private XML"),
    Bookmarks StaticText("bookmarks"),
    #[serde(rename = "values")]
    AccountProperties StaticText("account properties"),
    Groups StaticText("groups"),
    #[serde(rename = "members")]
    GroupMembers StaticText("group members"),
    SharedGroups StaticText("shared groups"),
    #[serde(rename = "nodes")]
    PubsubNodes StaticText("PEP and PubSub nodes"),
    #[serde(rename = "items")]
    PubsubItems StaticText("published items"),
    #[serde(rename = "node_affiliations")]
    PubsubAffiliations StaticText("PubSub affiliations"),
    #[serde(rename = "subscriptions")]
    PubsubSubscriptions StaticText("PubSub subscriptions"),
    RoomServices StaticText("chat room services"),
    Rooms StaticText("chat rooms"),
    #[serde(rename = "subjects")]
    RoomSubjects StaticText("room subjects"),
    #[serde(rename = "affiliations")]
    RoomAffiliations StaticText("room affiliations"),
    #[serde(rename = "room_groups")]
    RoomGroupAffiliations StaticText("groups in rooms"),
    RoomMessages StaticText("room messages"),
    Messages StaticText("archived messages"),
    #[serde(rename = "sources")]
    AuthBackends StaticText("authentication backends"),
    Properties StaticText("settings"),
}

impl RecordPart {
    /// Returns the key that identifies the part within its record. Keys for PubSub items, affiliations and
    /// subscriptions are prefixed with the node ID and a newline.
    #[must_use]
    pub fn key(&self) -> (Category, String) {
        let node_key = |node: &str, name: &str| format!("{node}\n{name}");
        match self {
            Self::Account { .. } => (Category::Accounts, String::new()),
            Self::Password { .. } => (Category::Passwords, String::new()),
            Self::Lock { .. } => (Category::Locks, String::new()),
            Self::AccountProperty { name, .. } => (Category::AccountProperties, name.clone()),
            Self::RosterItem { jid, .. } => (Category::RosterItems, jid.clone()),
            Self::BlockedJid { jid } => (Category::BlockedJids, jid.clone()),
            Self::Vcard { .. } => (Category::Vcards, String::new()),
            Self::PrivateXml { name, namespace, .. } => (Category::PrivateXml, format!("{name} {namespace}")),
            Self::Bookmark { jid_or_url, .. } => (Category::Bookmarks, jid_or_url.clone()),
            Self::OfflineMessage { id, .. } => (Category::OfflineMessages, id.to_string()),
            Self::PubsubNode { node, .. } => (Category::PubsubNodes, node.clone()),
            Self::PubsubItem { node, id, .. } => (Category::PubsubItems, node_key(node, id)),
            Self::PubsubAffiliation { node, jid, .. } => (Category::PubsubAffiliations, node_key(node, jid)),
            Self::PubsubSubscription { node, jid, .. } => (Category::PubsubSubscriptions, node_key(node, jid)),
            Self::Group { .. } => (Category::Groups, String::new()),
            Self::GroupMember { localpart, .. } => (Category::GroupMembers, localpart.clone()),
            Self::SharedRoster { .. } => (Category::SharedGroups, String::new()),
            Self::Room { .. } => (Category::Rooms, String::new()),
            Self::RoomSubject { .. } => (Category::RoomSubjects, String::new()),
            Self::RoomAffiliation { jid, .. } => (Category::RoomAffiliations, jid.clone()),
            Self::RoomGroupAffiliation { group, .. } => (Category::RoomGroupAffiliations, group.clone()),
            Self::RoomService { subdomain, .. } => (Category::RoomServices, subdomain.clone()),
            Self::Property {
                name, entry_key: None, ..
            }
            | Self::UnconvertibleRestriction { property: name, .. } => (Category::Properties, name.clone()),
            Self::Property {
                name,
                entry_key: Some(entry_key),
                ..
            } => (Category::Properties, format!("{name} {entry_key}")),
            Self::ArchiveSettings { .. } => (Category::Properties, "archives".to_owned()),
            Self::AuthBackend { name, .. } => (Category::AuthBackends, name.clone()),
            Self::Administrator { localpart, .. } => (Category::Administrators, localpart.clone()),
        }
    }
}

impl Record {
    /// Creates a record without timestamps.
    #[must_use]
    pub fn new(kind: RecordKind, name: impl Into<String>, parts: Vec<RecordPart>) -> Self {
        let name = name.into();
        Self {
            kind,
            name,
            parts,
            created_at: None,
            last_logout: None,
        }
    }

    /// Formats the location of the part with `key`, for use in a warning.
    #[must_use]
    pub fn location(&self, key: &str) -> String {
        let segments = [self.name.as_str(), &key.replace('\n', " ")].map(str::to_owned);
        segments
            .into_iter()
            .filter(|segment| !segment.is_empty())
            .collect::<Vec<_>>()
            .join(": ")
    }
}

/// Encodes a [`Batch`] or a [`BatchOutcome`] for embedding in a JSON string. Only the same Hearth version can
/// decode it.
///
/// # Panics
/// Panics if serialization fails, which cannot happen for these types.
#[must_use]
pub fn encode(value: &impl Serialize) -> String {
    STANDARD.encode(postcard::to_vec(&(env!("CARGO_PKG_VERSION"), value)).expect("serialization is infallible"))
}

/// Decodes the output of [`encode`]. Returns `None` if a different version produced it.
#[must_use]
pub fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    let (version, value): (String, T) = postcard::from_bytes(&STANDARD.decode(text).ok()?).ok()?;
    (version == env!("CARGO_PKG_VERSION")).then_some(value)
}
