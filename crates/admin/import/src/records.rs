//! The intermediate format between a reader for the source server's database and the operation that stores its data.
//!
//! A [`Record`] represents an entity such as an account or a room, and consists of keyed [`Part`]s. The operation
//! stores a digest of each part, so a repeated import applies only the changes made on the source server and preserves
//! those made in Hearth.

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
    /// Whether the records may lack parts that still exist on the source server. If so, nothing is removed.
    pub is_incomplete: bool,
    /// Description of the source server. Set only in the first batch, which creates the host and returns
    /// [`Outcome::known`].
    pub source: Option<String>,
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
    /// The accounts, groups, rooms, PubSub nodes and days that earlier imports stored.
    pub known: Vec<(RecordKind, String)>,
    /// The batch's accounts and rooms that can receive messages, with their database IDs. An ID may be 0 in a dry run.
    pub owners: Vec<(RecordKind, String, i64)>,
    /// Number of parts per category and disposition.
    pub counts: Vec<(Category, Disposition, u64)>,
    /// Notes on skipped parts and anything else that needs the operator's attention.
    pub notes: Vec<Note>,
    /// For each message, whether it was new to any archive.
    pub new_messages: Vec<bool>,
}

/// The action that an import took for a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// The part was new or changed, and has been stored.
    Imported,
    /// An earlier import already stored the same part.
    Unchanged,
    /// The part no longer exists on the source server, and has been removed.
    Removed,
}

/// A notice to the operator about one part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Note {
    /// The kind of part.
    pub category: Category,
    /// `true` if the part was skipped, `false` if it was imported with changes.
    pub is_loss: bool,
    /// Explanation for the operator. The report groups notes by this text.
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
    /// Marks one day's messages as stored. It has no parts, and its name includes the messages' digest.
    Day,
}

/// An entity such as an account or a room, with all of its data.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// Determines how `name` is interpreted and which parts can occur.
    pub kind: RecordKind,
    /// Unique among records of the same kind.
    pub name: String,
    /// The first part describes the entity itself. An account without parts was deleted on the source server.
    pub parts: Vec<Part>,
    /// An account's creation time and last logout time.
    #[serde(serialize_with = "write_times", deserialize_with = "read_times")]
    pub times: [Option<Timestamp>; 2],
}

fn write_times<S: Serializer>(times: &[Option<Timestamp>; 2], serializer: S) -> Result<S::Ok, S::Error> {
    times
        .map(|time| time.map(Timestamp::as_microsecond))
        .serialize(serializer)
}

fn read_times<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[Option<Timestamp>; 2], D::Error> {
    let micros = <[Option<i64>; 2]>::deserialize(deserializer)?;
    Ok(micros.map(|micros| micros.map(storage::time)))
}

/// An individually tracked piece of a record. JIDs are normalized and XML is well-formed.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "fields are described in the variant docs")]
pub enum Part {
    /// An account's display name in rosters, and the authentication backend that holds its password, if any.
    Account {
        display_name: String,
        source: Option<String>,
    },
    /// A password or, failing that, its SCRAM-SHA-1 keys. `stamp` changes along with the password but does not make it
    /// easy to guess.
    Password {
        password: Option<String>,
        keys: Option<Keys>,
        stamp: Vec<u8>,
    },
    /// An account lock.
    Lock {
        #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
        until: Option<Timestamp>,
    },
    /// A custom property that an application stored on the account.
    Value { name: String, value: String },
    /// A roster item. `request` is a pending inbound subscription request.
    Contact {
        jid: String,
        name: String,
        groups: Vec<String>,
        to: bool,
        from: bool,
        ask: bool,
        request: Option<String>,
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
    /// A group, and the authentication backend that manages its members, if any.
    Group {
        description: String,
        source: Option<String>,
    },
    /// A group member.
    Member { localpart: String, is_admin: bool },
    /// Shared roster settings. The group is visible to all users, to members of the `viewers` groups, or by default to
    /// its own members.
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
        is_restricted: bool,
    },
    /// A property, or one `entry` of a list-valued property. A value that the operator set in Hearth takes precedence.
    Property {
        name: String,
        value: String,
        entry: Option<String>,
    },
    /// Archive retention in days, where 0 means unlimited. `is_compliance` enables the compliance archive.
    Archives { keep_days: u32, is_compliance: bool },
    /// An authentication backend, named after its type.
    Source {
        name: String,
        settings: Vec<(String, String)>,
    },
    /// Grants an account the owner role. `password` repeats its [`Part::Password`], if it has one.
    Administrator {
        localpart: String,
        password: Option<Box<Part>>,
    },
    /// The access restriction `origin` cannot be converted. The import stops until the operator sets the property `name`.
    Unconvertible { name: String, origin: String },
}

/// An archived message.
#[derive(Serialize, Deserialize)]
pub struct Message {
    /// Base [`LogId`](storage::LogId). The sender's copy uses `id + 1`, and the compliance archive's uses `id + 2`.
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
    /// The owner's database ID, from [`Outcome::owners`].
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

impl Part {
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
    pub fn new(kind: RecordKind, name: impl Into<String>, parts: Vec<Part>) -> Self {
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
        let parts = [self.name.as_str(), &key.replace('\n', " ")].map(str::to_owned);
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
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
