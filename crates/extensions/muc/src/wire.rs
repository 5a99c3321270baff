//! Messages between the node that owns a room and the nodes with occupants.
//!
//! | message | from | meaning |
//! |---|---|---|
//! | [`Content::Request`] | any node | a stanza of one of its clients |
//! | [`Content::Report`] | any node | what it knows of the room, for a new owner |
//! | [`Content::Claimed`] | owner | "I own the room now: report" |
//! | [`Content::Update`] | owner | stanzas for clients, and what the node has to know |
//! | [`Content::NotOwner`] | any node | "I do not own the room (any more)" |
//! | [`Content::Moved`] | owner | a client is on the receiving node now |
//! | [`Content::Delivered`] | former node of such a client | "I have delivered everything to it" |

use protocol::{Jid, Stanza};
use router::SERVICE_MESSAGE_MAX;
use serde::{Deserialize, Serialize};

use crate::{logged::Origin, service::NAME};

/// Largest stanza that a room takes, in bytes. It fits into a message with its recipients.
pub(crate) const STANZA_MAX_BYTES: usize = SERVICE_MESSAGE_MAX / 10 * 6;
/// Largest answer of a room, in bytes. It has one recipient.
pub(crate) const ANSWER_MAX_BYTES: usize = SERVICE_MESSAGE_MAX / 10 * 9;

/// A message between nodes.
#[derive(Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly all messages are packets")]
pub(crate) enum Message {
    /// About one room.
    Room(Packet),
    /// An account or a domain is deleted, so it has no affiliations any more.
    Forget(#[serde(with = "jid")] Jid),
    /// A session at another server or at a component asks to enter a room.
    Entering {
        #[serde(with = "jid")]
        room: Jid,
        #[serde(with = "jid")]
        session: Jid,
    },
}

base::rpc::message!(NAME, Message);

/// A message about a room. On one node, owner and relay pass the content directly.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Packet {
    #[serde(with = "jid")]
    pub(crate) room: Jid,
    pub(crate) content: Content,
}

/// Content of a message: see the table above.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Content {
    Request(Request),
    Report(Report),
    Claimed {
        /// The owner has asked before. Then the node must not wait for the former owner any more.
        is_repeated: bool,
    },
    Update(Update),
    NotOwner,
    Moved {
        #[serde(with = "jid")]
        session: Jid,
        /// Former node.
        from: u64,
    },
    Delivered(#[serde(with = "jid")] Jid),
}

/// A stanza for the room.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) origin: Origin,
    #[serde(with = "stanza")]
    pub(crate) stanza: Stanza,
    /// Whether the sender's node is closing its client streams, because it is shutting down or fenced.
    pub(crate) is_node_closing: bool,
    /// See [`router::Flow::screened_recipients`].
    #[serde(with = "jids")]
    pub(crate) screened_recipients: Vec<Jid>,
}

/// Part of a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) knowledge: Knowledge,
    /// Whether the report ends here.
    pub(crate) is_complete: bool,
}

/// Stanzas and knowledge for a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Update {
    /// Whether the node has to forget everything before.
    pub(crate) is_new: bool,
    /// Applied first.
    pub(crate) knowledge: Knowledge,
    pub(crate) deliveries: Vec<Delivery>,
    /// All requests of the node up to this number are done.
    pub(crate) done: Option<i64>,
}

/// A stanza for occupants on one node. Everybody there gets the same one, so it travels once.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Delivery {
    #[serde(with = "stanza")]
    pub(crate) stanza: Stanza,
    /// Empty for everybody who is in the room on that node.
    #[serde(with = "jids")]
    pub(crate) to: Vec<Jid>,
    /// User for whom the room passes the stanza on, if any.
    #[serde(with = "optional_jid")]
    pub(crate) initiator: Option<Jid>,
}

/// Knowledge of a node about a room, or the changes of it. A new owner collects it from all nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Knowledge {
    /// ID of the room, which tells it from earlier rooms with the same name.
    pub(crate) room: Option<i64>,
    /// Sessions on this node, with everything that a new owner needs.
    pub(crate) sessions: Vec<SessionRecord>,
    /// Sessions that have left.
    #[serde(with = "jids")]
    pub(crate) left: Vec<Jid>,
    /// Everybody whom the occupants on this node see: nickname, and version of the presence.
    pub(crate) visible: Vec<(String, i64)>,
    /// Nicknames that nobody has any more.
    pub(crate) vanished: Vec<String>,
    /// Recent messages to everybody.
    pub(crate) messages: Vec<Origin>,
    /// Sequence number of the last change that is included; also its time.
    pub(crate) last_sequence: i64,
}

/// A session in the room, and its occupant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SessionRecord {
    #[serde(with = "jid")]
    pub(crate) jid: Jid,
    pub(crate) nick: String,
    pub(crate) role: String,
    /// Affiliation that the presence has.
    pub(crate) affiliation: String,
    /// Version of the occupant's presence.
    pub(crate) version: i64,
    /// Last presence of the session.
    #[serde(with = "stanza")]
    pub(crate) presence: Stanza,
}

impl Knowledge {
    /// Approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        let sizes = self
            .sessions
            .iter()
            .map(|session| session.nick.len() + session.presence.size());
        let addresses = self.sessions.iter().map(|session| &session.jid).chain(&self.left);
        let nicks = self.visible.iter().map(|(nick, _)| nick).chain(&self.vanished);
        sizes.sum::<usize>()
            + addresses.map(|jid| jid.as_str().len()).sum::<usize>()
            + nicks.map(String::len).sum::<usize>()
            + size_of_val(self.messages.as_slice())
    }
}

/// JIDs as text.
mod jid {
    use protocol::Jid;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(jid: &Jid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(jid.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Jid, D::Error> {
        <&str>::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Optional JIDs as text.
mod optional_jid {
    use protocol::Jid;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    #[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
    pub(super) fn serialize<S: Serializer>(jid: &Option<Jid>, serializer: S) -> Result<S::Ok, S::Error> {
        jid.as_ref().map(Jid::as_str).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Jid>, D::Error> {
        let jid = Option::<&str>::deserialize(deserializer)?;
        jid.map(|jid| jid.parse().map_err(D::Error::custom)).transpose()
    }
}

/// Lists of JIDs as texts.
mod jids {
    use protocol::Jid;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(jids: &[Jid], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(jids.iter().map(Jid::as_str))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Jid>, D::Error> {
        let jids = Vec::<&str>::deserialize(deserializer)?;
        jids.into_iter()
            .map(|jid| jid.parse().map_err(D::Error::custom))
            .collect()
    }
}

/// Stanzas as the XML of a stream.
mod stanza {
    use protocol::Stanza;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(stanza: &Stanza, serializer: S) -> Result<S::Ok, S::Error> {
        let mut xml = Vec::with_capacity(stanza.size());
        stanza.write(&mut xml);
        serializer.serialize_bytes(&xml)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Stanza, D::Error> {
        let xml = <&[u8]>::deserialize(deserializer)?;
        Stanza::parse(xml).map_err(|_| D::Error::custom("the stanza is malformed"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn packets_survive_the_way_to_another_node() {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        let stanza = |xml: &str| Stanza::parse(xml.as_bytes()).unwrap();
        let session = SessionRecord {
            jid: "hag66@shakespeare.lit/pda".parse().unwrap(),
            nick: "thirdwitch".into(),
            role: "participant".into(),
            affiliation: "none".into(),
            version: i64::MAX,
            presence: stanza("<presence><show>xa</show></presence>"),
        };
        let origin = Origin {
            process: u64::MAX,
            number: 1,
        };
        let update = Update {
            is_new: true,
            knowledge: Knowledge {
                room: Some(3),
                sessions: vec![session],
                left: vec![room.clone()],
                visible: vec![("thirdwitch".into(), 7)],
                vanished: vec!["hag".into()],
                messages: vec![origin],
                last_sequence: 8,
            },
            deliveries: vec![Delivery {
                stanza: stanza("<message type='groupchat'><body>&lt;&amp;></body></message>"),
                to: vec![room.clone()],
                initiator: Some("hag66@shakespeare.lit/pda".parse().unwrap()),
            }],
            done: Some(9),
        };
        for content in [
            Content::Update(update),
            Content::Claimed { is_repeated: true },
            Content::NotOwner,
            Content::Moved {
                session: room.clone(),
                from: 7,
            },
            Content::Delivered(room.clone()),
        ] {
            let message = Message::Room(Packet {
                room: room.clone(),
                content,
            });
            let decoded = base::rpc::decode::<Message>(1, &base::rpc::encode(&message)).unwrap();
            assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
        }
        assert!(base::rpc::decode::<Message>(1, b"nonsense").is_none());
    }
}
