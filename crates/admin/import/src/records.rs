//! The intermediate format for migrating a whole server. The `openfire` module converts the old server's database to
//! this format, and the `server` module stores the result in Hearth.
//!
//! A [`Record`] represents an entity such as an account or a room. It consists of [`RecordPart`]s, such as the
//! account's password or one of its contacts. Hearth stores a digest of every part that it has imported. A repeated
//! import therefore applies only what has changed on the old server, and preserves changes made in Hearth.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use i18n::{StaticText, Text};
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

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
    /// host and fill in [`Outcome::previously_imported`].
    pub old_server: Option<String>,
    /// Records to store, in order.
    pub records: Vec<Record>,
    /// Archived messages.
    pub messages: Vec<Message>,
    /// Rooms that received messages and must be reloaded, identified by [`Record::name`].
    pub changed_rooms: Vec<String>,
}

/// Result of a [`Batch`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Kind and name of the records that earlier imports stored: accounts, groups, rooms, PubSub nodes and day markers
    /// (see `RecordKind::Day`).
    pub previously_imported: Vec<(RecordKind, String)>,
    /// Kind, name and database ID of each account and room in the batch that was accepted, and whose archived messages
    /// can therefore be imported. An ID may be 0 in a dry run.
    pub archive_owners: Vec<(RecordKind, String, i64)>,
    /// Number of parts per category and disposition.
    pub counts: Vec<(Category, Disposition, u64)>,
    /// Notes on skipped parts and anything else that needs the administrator's attention.
    pub notes: Vec<Note>,
    /// For each message in the batch, whether at least one of its copies had not been stored before.
    pub new_messages: Vec<bool>,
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

/// A notice to the administrator about one part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Note {
    /// The kind of part.
    pub category: Category,
    /// `true` if the part was skipped, `false` if the note is only informational.
    pub is_skipped: bool,
    /// Explanation for the administrator. The report groups notes by this text.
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
    Sharing,
    /// A room, named `localpart@subdomain`.
    Room,
    /// A node on the host's PubSub service.
    Node,
    /// A day marker, which records that all messages from one day have been stored, so that a later import can skip
    /// them. It has no parts. Its name includes a digest of the messages, and so stops matching if they change.
    Day,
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
    /// An account's creation time and last logout time.
    #[serde(serialize_with = "serialize_times", deserialize_with = "deserialize_times")]
    pub times: [Option<Timestamp>; 2],
}

fn serialize_times<S: Serializer>(times: &[Option<Timestamp>; 2], serializer: S) -> Result<S::Ok, S::Error> {
    times
        .map(|time| time.map(Timestamp::as_microsecond))
        .serialize(serializer)
}

fn deserialize_times<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[Option<Timestamp>; 2], D::Error> {
    let micros = <[Option<i64>; 2]>::deserialize(deserializer)?;
    Ok(micros.map(|micros| micros.map(storage::time)))
}

/// An individually tracked piece of a record. JIDs are normalized and XML is well-formed.
///
/// Do not rename variants or fields: the stored digests are computed from the JSON form, so the next import would treat
/// the affected parts as changed.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "fields are described in the variant docs")]
pub enum RecordPart {
    /// The account itself.
    Account {
        /// The name shown in other users' rosters.
        display_name: String,
        /// Name of the authentication backend that holds the password, if any.
        source: Option<String>,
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
    Value { name: String, value: String },
    /// A roster item. `to`, `from` and `ask` hold its subscription state (RFC 6121).
    Contact {
        jid: String,
        name: String,
        groups: Vec<String>,
        to: bool,
        from: bool,
        ask: bool,
        /// The contact's pending subscription request, as XML.
        request: Option<String>,
        /// Whether the item appears in the roster. If not, it exists only to hold `request`.
        is_listed: bool,
    },
    /// A blocklist entry.
    Blocked { jid: String },
    /// The account's vCard.
    Vcard { xml: String },
    /// A private XML element.
    Private {
        name: String,
        namespace: String,
        xml: String,
    },
    /// A bookmark in XEP-0048 format. For a room, `item` holds the XEP-0402 equivalent.
    Bookmark {
        /// The room JID or URL that identifies the bookmark.
        address: String,
        xml: String,
        item: Option<String>,
    },
    /// An offline message. `id` is its [`LogId`](storage::LogId).
    Offline { id: i64, from: String, stanza: String },
    /// A PubSub node, with its configuration in storage format.
    Node {
        node: String,
        creator: String,
        config: String,
        collection: Option<String>,
    },
    /// A PubSub item. Items are ordered oldest first.
    Item {
        node: String,
        id: String,
        publisher: String,
        payload: String,
    },
    /// An affiliation with a PubSub node.
    NodeAffiliation {
        node: String,
        jid: String,
        affiliation: String,
    },
    /// A subscription to a PubSub node.
    Subscription { node: String, jid: String, state: String },
    /// The group itself.
    Group {
        description: String,
        /// Name of the authentication backend that manages the members, if any.
        source: Option<String>,
    },
    /// A group member.
    Member { localpart: String, is_admin: bool },
    /// A group's shared roster settings. If `is_for_all` is set, the group appears in every user's roster. Otherwise it
    /// is shown to members of the groups in `viewers`, or to its own members if that list is empty.
    Sharing {
        display_name: String,
        is_for_all: bool,
        viewers: Vec<String>,
    },
    /// A room, with its full configuration as a data form.
    Room {
        title: String,
        is_public: bool,
        form: String,
    },
    /// The message that set the room's subject.
    Subject { stanza: String },
    /// An affiliation with a room.
    Affiliation {
        jid: String,
        affiliation: String,
        nick: Option<String>,
    },
    /// A group's affiliation with a room.
    RoomGroup { group: String, affiliation: String },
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
        entry: Option<String>,
    },
    /// Message archive settings.
    Archives {
        /// Retention in days, where 0 means unlimited.
        keep_days: u32,
        /// Whether to enable the compliance archive, which records all of a host's messages.
        is_compliance: bool,
    },
    /// An authentication backend. Its name is also its type, such as `ldap`.
    Source {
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
    Unconvertible {
        /// Name of the Hearth property that the administrator must set.
        name: String,
        /// Name of the setting on the old server.
        origin: String,
    },
}

/// An archived message.
#[derive(Serialize, Deserialize)]
pub struct Message {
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
    /// The owner's database ID, from [`Outcome::archive_owners`].
    pub owner_id: i64,
    /// The other party's JID. For rooms and the compliance archive, this is the sender.
    pub peer: String,
    /// Whether the owning account sent the message.
    pub is_sent: bool,
    /// Overrides the message's stanza for this copy.
    pub stanza: Option<String>,
}

macro_rules! categories {
    ($($name:ident $label:expr,)+) => {
        /// A kind of data, shown as one row in the import report.
        ///
        /// The variant names are stored with the digests and must not change. The labels give the current terms.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        #[expect(missing_docs, reason = "see the labels")]
        pub enum Category {
            $($name,)+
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
    Contacts StaticText("contacts"),
    Blocked StaticText("blocked JIDs"),
    Profiles StaticText("vCards"),
    OfflineMessages StaticText("offline messages"),
    PrivateXml StaticText("private XML"),
    Bookmarks StaticText("bookmarks"),
    Values StaticText("account properties"),
    Groups StaticText("groups"),
    Members StaticText("group members"),
    SharedGroups StaticText("shared groups"),
    Nodes StaticText("PEP and PubSub nodes"),
    Items StaticText("published items"),
    NodeAffiliations StaticText("PubSub affiliations"),
    Subscriptions StaticText("PubSub subscriptions"),
    RoomServices StaticText("chat room services"),
    Rooms StaticText("chat rooms"),
    Subjects StaticText("room subjects"),
    Affiliations StaticText("room affiliations"),
    RoomGroups StaticText("groups in rooms"),
    RoomMessages StaticText("room messages"),
    Messages StaticText("archived messages"),
    Sources StaticText("authentication backends"),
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
            Self::Value { name, .. } => (Category::Values, name.clone()),
            Self::Contact { jid, .. } => (Category::Contacts, jid.clone()),
            Self::Blocked { jid } => (Category::Blocked, jid.clone()),
            Self::Vcard { .. } => (Category::Profiles, String::new()),
            Self::Private { name, namespace, .. } => (Category::PrivateXml, format!("{name} {namespace}")),
            Self::Bookmark { address, .. } => (Category::Bookmarks, address.clone()),
            Self::Offline { id, .. } => (Category::OfflineMessages, id.to_string()),
            Self::Node { node, .. } => (Category::Nodes, node.clone()),
            Self::Item { node, id, .. } => (Category::Items, node_key(node, id)),
            Self::NodeAffiliation { node, jid, .. } => (Category::NodeAffiliations, node_key(node, jid)),
            Self::Subscription { node, jid, .. } => (Category::Subscriptions, node_key(node, jid)),
            Self::Group { .. } => (Category::Groups, String::new()),
            Self::Member { localpart, .. } => (Category::Members, localpart.clone()),
            Self::Sharing { .. } => (Category::SharedGroups, String::new()),
            Self::Room { .. } => (Category::Rooms, String::new()),
            Self::Subject { .. } => (Category::Subjects, String::new()),
            Self::Affiliation { jid, .. } => (Category::Affiliations, jid.clone()),
            Self::RoomGroup { group, .. } => (Category::RoomGroups, group.clone()),
            Self::RoomService { subdomain, .. } => (Category::RoomServices, subdomain.clone()),
            Self::Property { name, entry: None, .. } | Self::Unconvertible { name, .. } => {
                (Category::Properties, name.clone())
            }
            Self::Property {
                name,
                entry: Some(entry),
                ..
            } => (Category::Properties, format!("{name} {entry}")),
            Self::Archives { .. } => (Category::Properties, "archives".to_owned()),
            Self::Source { name, .. } => (Category::Sources, name.clone()),
            Self::Administrator { localpart, .. } => (Category::Administrators, localpart.clone()),
        }
    }
}

impl Record {
    /// Creates a record without timestamps.
    #[must_use]
    pub fn new(kind: RecordKind, name: impl Into<String>, parts: Vec<RecordPart>) -> Self {
        let name = name.into();
        let times = [None; 2];
        Self {
            kind,
            name,
            parts,
            times,
        }
    }

    /// Formats the location of the part with `key`, for use in a note.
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

/// Encodes a [`Batch`] or an [`Outcome`] for embedding in a JSON string. Only the same Hearth version can decode it.
///
/// # Panics
/// Panics if serialization fails, which cannot happen for these types.
#[must_use]
pub fn encode(value: &impl Serialize) -> String {
    STANDARD.encode(postcard::to_allocvec(&(env!("CARGO_PKG_VERSION"), value)).expect("serialization is infallible"))
}

/// Decodes the output of [`encode`]. Returns `None` if a different version produced it.
#[must_use]
pub fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    let (version, value): (String, T) = postcard::from_bytes(&STANDARD.decode(text).ok()?).ok()?;
    (version == env!("CARGO_PKG_VERSION")).then_some(value)
}
