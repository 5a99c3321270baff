//! The data of another server, on its way from a reader of that server's database to the operation that stores it.
//!
//! A [`Record`] is an account, a room or the like. Each of its [`Part`]s has a key. The operation remembers a digest of each
//! part. So another import applies only what has changed at the other server, and keeps what has changed here.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use i18n::{StaticText, Text};
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::xep0227::Keys;

/// One request of an import.
#[derive(Default, Serialize, Deserialize)]
pub struct Batch {
    /// Domain of the host.
    pub host: String,
    /// Whether nothing may be changed.
    pub is_rehearsal: bool,
    /// Whether the records may lack parts that the other server still has. Nothing is removed then.
    pub is_incomplete: bool,
    /// Description of the other server, in the first batch. That one adds the host, and gets [`Outcome::known`].
    pub source: Option<String>,
    /// The records, which are stored in this order.
    pub records: Vec<Record>,
    /// Archived messages.
    pub messages: Vec<Message>,
    /// Rooms that have got messages, by [`Record::name`].
    pub changed_rooms: Vec<String>,
}

/// Result of a [`Batch`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The accounts, groups, rooms, nodes and days that earlier imports have taken over.
    pub known: Vec<(RecordKind, String)>,
    /// The accounts and rooms of the batch that can get messages, with their numbers. A rehearsal may have 0.
    pub owners: Vec<(RecordKind, String, i64)>,
    /// What has become of the parts.
    pub counts: Vec<(Category, Fate, u64)>,
    /// The parts that were left out, and other things to know.
    pub notes: Vec<Note>,
    /// For each message, whether it was new to any archive.
    pub new_messages: Vec<bool>,
}

/// What an import does with a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It is new or has changed, and is stored.
    Taken,
    /// An earlier import has stored it.
    Unchanged,
    /// The other server no longer has it, so it is removed.
    Removed,
}

/// Something that an operator has to know about a part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Note {
    /// The kind of part.
    pub category: Category,
    /// Whether the part is left out. Otherwise it is taken over with a difference.
    pub is_loss: bool,
    /// The reason. Notes with the same one are shown together.
    pub why: Text,
    /// The account or room, and the part or its place in the file.
    pub place: String,
}

/// Kind of a [`Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RecordKind {
    /// Settings and roles.
    Settings,
    /// An account, by localpart.
    Account,
    /// A group.
    Group,
    /// The rosters that show a group. They may be those of groups that come later.
    Sharing,
    /// A room: localpart, `@` and the subdomain of its service.
    Room,
    /// A node of the host's publish-subscribe service.
    Node,
    /// The mark that the messages of a day are stored. Its name has their digest, and it has no parts.
    Day,
}

/// An account, a room or the like, with all that belongs to it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// Its kind.
    pub kind: RecordKind,
    /// Its name among those of its kind.
    pub name: String,
    /// Its parts. The first one describes the record itself. An account without parts was deleted at the other server.
    pub parts: Vec<Part>,
    /// Times of an account's creation and last logout.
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

/// A part of a record. Addresses are normalised and XML is well-formed.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comments of the variants describe their fields")]
pub enum Part {
    /// The name of an account in rosters, and the source of accounts that has its password.
    Account {
        display_name: String,
        source: Option<String>,
    },
    /// The password, or else its keys for SCRAM-SHA-1. `stamp` changes with it, and is hard to guess from.
    Password {
        password: Option<String>,
        keys: Option<Keys>,
        stamp: Vec<u8>,
    },
    /// The account is locked.
    Lock {
        #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
        until: Option<Timestamp>,
    },
    /// A value that a program keeps for the account.
    Value { name: String, value: String },
    /// An item of the roster. `request` is a subscription request that waits.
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
    /// An address on the block list.
    Blocked { jid: String },
    /// The vCard.
    Vcard { xml: String },
    /// An element of private XML.
    Private {
        name: String,
        namespace: String,
        xml: String,
    },
    /// A bookmark as XEP-0048 has it, and that of a room also as an item of XEP-0402.
    Bookmark {
        address: String,
        xml: String,
        item: Option<String>,
    },
    /// A message that waits for the account. `id` is its [`LogId`](storage::LogId).
    Offline { id: i64, from: String, stanza: String },
    /// A node, with its configuration in stored form.
    Node {
        node: String,
        creator: String,
        config: String,
        collection: Option<String>,
    },
    /// An item of a node. The oldest comes first.
    Item {
        node: String,
        id: String,
        publisher: String,
        payload: String,
    },
    /// An affiliation with a node.
    NodeAffiliation {
        node: String,
        jid: String,
        affiliation: String,
    },
    /// A subscription to a node.
    Subscription { node: String, jid: String, state: String },
    /// A group, and the source of accounts that has its members.
    Group {
        description: String,
        source: Option<String>,
    },
    /// A member of a group.
    Member { localpart: String, is_admin: bool },
    /// A group is shown to all, to the members of `viewers`, or else to its own.
    Sharing {
        display_name: String,
        is_for_all: bool,
        viewers: Vec<String>,
    },
    /// A room, with its whole configuration as a form.
    Room {
        title: String,
        is_public: bool,
        form: String,
    },
    /// The message that has set the subject.
    Subject { stanza: String },
    /// An affiliation with a room.
    Affiliation {
        jid: String,
        affiliation: String,
        nick: Option<String>,
    },
    /// The affiliation of a group with a room.
    RoomGroup { group: String, affiliation: String },
    /// A service for chat rooms.
    RoomService {
        subdomain: String,
        title: String,
        is_hidden: bool,
        is_restricted: bool,
    },
    /// A system property, or one `entry` of a list. A value that the operator has set here stays.
    Property {
        name: String,
        value: String,
        entry: Option<String>,
    },
    /// Archives keep messages for these days, or for ever with 0. `is_compliance` turns the compliance archive on.
    Archives { keep_days: u32, is_compliance: bool },
    /// A source of accounts. Its name is that of its kind.
    Source {
        name: String,
        settings: Vec<(String, String)>,
    },
    /// The account is an owner of the server. `password` repeats its [`Part::Password`], if it has one.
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
    /// Its [`LogId`](storage::LogId). A sender's copy adds 1, and that of the compliance archive 2.
    pub id: i64,
    /// The stanza in stored form.
    pub stanza: String,
    /// Its places.
    pub copies: Vec<MessageCopy>,
}

/// A message in one archive.
#[derive(Serialize, Deserialize)]
pub struct MessageCopy {
    /// The account or room. `None`: the compliance archive.
    pub owner: Option<(RecordKind, String)>,
    /// Its number, from [`Outcome::owners`].
    pub number: i64,
    /// The other party, or the sender for a room and the compliance archive.
    pub peer: String,
    /// Whether the account has sent it.
    pub is_sent: bool,
    /// The stanza, if it differs here.
    pub stanza: Option<String>,
}

macro_rules! categories {
    ($($name:ident $label:expr,)+) => {
        /// A row in the counts of an import.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        #[expect(missing_docs, reason = "see the labels")]
        pub enum Category {
            $($name,)+
        }

        impl Category {
            /// Its name for people.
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
    Blocked StaticText("blocked addresses"),
    Profiles StaticText("profiles"),
    OfflineMessages StaticText("offline messages"),
    PrivateXml StaticText("private data"),
    Bookmarks StaticText("bookmarks"),
    Values StaticText("account properties"),
    Groups StaticText("groups"),
    Members StaticText("group members"),
    SharedGroups StaticText("shared groups"),
    Nodes StaticText("PEP and pubsub nodes"),
    Items StaticText("published items"),
    NodeAffiliations StaticText("node affiliations"),
    Subscriptions StaticText("node subscriptions"),
    RoomServices StaticText("chat room services"),
    Rooms StaticText("chat rooms"),
    Subjects StaticText("room subjects"),
    Affiliations StaticText("room affiliations"),
    RoomGroups StaticText("groups in rooms"),
    RoomMessages StaticText("room messages"),
    Messages StaticText("archived messages"),
    Sources StaticText("sources of accounts"),
    Properties StaticText("settings"),
}

impl Part {
    /// Identifies the part in its record. That of a node's item, affiliation or subscription has the node, then a line break.
    #[must_use]
    pub fn key(&self) -> (Category, String) {
        let of_node = |node: &str, name: &str| format!("{node}\n{name}");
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
            Self::Item { node, id, .. } => (Category::Items, of_node(node, id)),
            Self::NodeAffiliation { node, jid, .. } => (Category::NodeAffiliations, of_node(node, jid)),
            Self::Subscription { node, jid, .. } => (Category::Subscriptions, of_node(node, jid)),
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
    /// A record without times.
    #[must_use]
    pub fn new(kind: RecordKind, name: impl Into<String>, parts: Vec<Part>) -> Self {
        let (name, times) = (name.into(), [None; 2]);
        Self {
            kind,
            name,
            parts,
            times,
        }
    }

    /// The place of a part with this key, for a note.
    #[must_use]
    pub fn place(&self, key: &str) -> String {
        let parts = [self.name.as_str(), &key.replace('\n', " ")].map(str::to_owned);
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join(": ")
    }
}

/// Encodes a [`Batch`] or an [`Outcome`] for a JSON string. Only the same version of Hearth can decode it.
///
/// # Panics
/// Never: their serialisation cannot fail.
#[must_use]
pub fn encode(value: &impl Serialize) -> String {
    STANDARD.encode(postcard::to_allocvec(&(env!("CARGO_PKG_VERSION"), value)).expect("the types can be serialised"))
}

/// Decodes the result of [`encode`]; `None` if another version has made it.
#[must_use]
pub fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    let (version, value): (String, T) = postcard::from_bytes(&STANDARD.decode(text).ok()?).ok()?;
    (version == env!("CARGO_PKG_VERSION")).then_some(value)
}
