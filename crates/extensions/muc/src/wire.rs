//! The cluster protocol between a room's *owner node*, which runs the room, and the *relays* that connect each node's
//! clients to it. A relay also keeps a *record*, a partial replica of the room from which a new owner can rebuild it.
//!
//! | Message | Sender | Purpose |
//! |---|---|---|
//! | [`Payload::Request`] | any node | Forwards a client's stanza. |
//! | [`Payload::Report`] | any node | Sends the node's record to a new owner. |
//! | [`Payload::Claimed`] | owner | Announces ownership and requests a report. |
//! | [`Payload::Update`] | owner | Carries stanzas to deliver, record changes and acks. |
//! | [`Payload::NotOwner`] | any node | States that the sender does not, or no longer does, own the room. |
//! | [`Payload::Moved`] | owner | Assigns a session to the receiving node. |
//! | [`Payload::MovedAway`] | owner | Follows the last update for a session on its previous node. |
//! | [`Payload::Forwarded`] | the session's previous node | Follows the stanzas for a session that has moved on to a third node. |
//! | [`Payload::Delivered`] | the previous or the third node | Confirms that all earlier stanzas were delivered, or reports a gap. |

use protocol::{Jid, Stanza};
use router::MAX_SERVICE_MESSAGE;
use serde::{Deserialize, Serialize};
use storage::{LogId, Provenance};

use crate::{message_log::RequestId, service::NAME, session_id::SessionId};

/// Maximum size of a stanza sent to a room. Leaves space in a cluster message for the recipient list.
pub(crate) const MAX_STANZA_BYTES: usize = MAX_SERVICE_MESSAGE / 10 * 6;
/// Maximum size of a room's response, which has only one recipient.
pub(crate) const MAX_RESPONSE_BYTES: usize = MAX_SERVICE_MESSAGE / 10 * 9;

/// A message between nodes.
#[derive(Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly all messages are packets")]
pub(crate) enum Message {
    /// A message concerning a single room.
    Room(Packet),
    /// An account or domain was deleted, and its affiliations must be removed.
    Purge(#[serde(with = "jid")] Jid),
    /// A session on a remote server or component is joining a room, so any queued presence about its earlier removal
    /// must be dropped.
    RemoteJoin {
        #[serde(with = "jid")]
        room: Jid,
        #[serde(with = "jid")]
        session: Jid,
    },
}

base::rpc::message!(NAME, Message);

/// Addresses a payload to a room. A room task and relay on the same node exchange payloads directly.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Packet {
    #[serde(with = "jid")]
    pub(crate) room: Jid,
    pub(crate) payload: Payload,
}

/// A packet's payload. The module documentation describes each variant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Payload {
    Request(Request),
    Report(Report),
    Claimed {
        /// The fencing token of the sender's claim.
        token: u64,
        /// Set on a retry, in which case the receiver must stop waiting for the previous owner.
        is_retry: bool,
    },
    Update(Update),
    NotOwner,
    Moved(SessionMove),
    MovedAway(SessionMove),
    Forwarded(SessionMove),
    Delivered(SessionMove),
}

/// The reassignment of a session to another node's relay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionMove {
    /// Distinguishes this move from the session's other moves.
    pub(crate) id: LogId,
    #[serde(with = "jid")]
    pub(crate) session: Jid,
    /// The node whose relay confirms the move.
    pub(crate) from: u64,
    /// The session's new node.
    pub(crate) to: u64,
    pub(crate) cause: MoveCause,
    /// Set in a confirmation if the session may have missed stanzas on an earlier relay.
    pub(crate) has_gap: bool,
}

/// The reason for a [`SessionMove`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MoveCause {
    /// The session announced its arrival, and expects to continue where the previous relay left off.
    Arrival,
    /// The room changed the session's route without such an announcement.
    Reroute,
    /// The previous relay served another session or an earlier visit, so its gaps are irrelevant.
    NewVisit,
}

/// A client's stanza, forwarded to the owner node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) request_id: RequestId,
    #[serde(with = "stanza")]
    pub(crate) stanza: Stanza,
    /// The session that sent the stanza, or on whose behalf it was sent.
    pub(crate) session_id: Option<SessionId>,
    /// Whether the sender's node is closing its client streams, because it is shutting down or fenced.
    pub(crate) is_node_closing: bool,
    /// See [`router::RoutingState::screened_recipients`].
    #[serde(with = "jids")]
    pub(crate) screened_recipients: Vec<Jid>,
    /// Identifies a message across resends by its client and by the relay.
    pub(crate) provenance: Provenance,
    /// Whether the archive may already hold this message.
    pub(crate) needs_lookup: bool,
    /// Whether the relay has sent this request before, so that its sender may have moved since.
    pub(crate) is_retry: bool,
    /// Whether this is the unavailable presence of a local session that has ended.
    pub(crate) is_session_end: bool,
    /// The nickname of a sender that an owner has [dropped](crate::dropped_sessions) without notice.
    pub(crate) dropped_nick: Option<String>,
}

/// One part of a node's record, sent to the owner node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) delta: RecordDelta,
    /// Whether this is the final part.
    pub(crate) is_last_part: bool,
    /// Number of the first request that the relay resends after the report.
    pub(crate) oldest_unacked: Option<i64>,
    /// Sessions that have left the room while the relay may still be forwarding their stanzas.
    #[serde(with = "jids")]
    pub(crate) forwarded_sessions: Vec<Jid>,
}

/// Record changes and stanzas that the owner node sends to a relay.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Update {
    /// The fencing token of the sender's claim.
    pub(crate) token: u64,
    /// Whether the relay must clear its record first.
    pub(crate) resets_record: bool,
    /// Changes to the relay's record, applied before the deliveries.
    pub(crate) delta: RecordDelta,
    pub(crate) deliveries: Vec<Delivery>,
    /// Sessions that must not receive the groupchat messages among the deliveries, because they missed earlier ones.
    #[serde(with = "jids")]
    pub(crate) detached: Vec<Jid>,
    pub(crate) displaced: Vec<DisplacedSession>,
    /// Cumulative ack: all of the node's requests up to this number have been handled.
    pub(crate) acked_up_to: Option<i64>,
    /// Set if the request numbered `acked_up_to` is an archive query, which the relay must now run.
    pub(crate) archive_grant: Option<ArchiveGrant>,
}

/// The room's authorization of one archive query.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ArchiveGrant {
    /// The room's database ID.
    pub(crate) room: i64,
    pub(crate) shows_real_jids: bool,
    /// See [`ArchivedRoom::last_message`](crate::ArchivedRoom::last_message).
    pub(crate) last_message: Option<LogId>,
}

/// A session on the relay's node whose place in the room is held by another session with the same full JID.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DisplacedSession {
    #[serde(with = "jid")]
    pub(crate) jid: Jid,
    pub(crate) id: Option<SessionId>,
    pub(crate) nick: String,
}

/// A stanza and its recipients on one node. It crosses the link only once, however many recipients there are.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Delivery {
    #[serde(with = "stanza")]
    pub(crate) stanza: Stanza,
    /// An empty list means all occupants on that node.
    #[serde(with = "jids")]
    pub(crate) to: Vec<Jid>,
    /// User on whose behalf the room is forwarding the stanza, if any.
    #[serde(with = "optional_jid")]
    pub(crate) initiator: Option<Jid>,
}

/// A set of changes to a node's record. A full record is sent as a series of deltas applied to an empty one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RecordDelta {
    /// The room's database ID, which distinguishes it from earlier rooms with the same name.
    pub(crate) room: Option<i64>,
    /// New or updated sessions on the node.
    pub(crate) sessions: Vec<SessionRecord>,
    /// Sessions that have left.
    #[serde(with = "jids")]
    pub(crate) removed_sessions: Vec<Jid>,
    /// Nickname and presence version of each new or updated visible occupant.
    pub(crate) visible_occupants: Vec<(String, i64)>,
    /// Nicknames that are no longer visible.
    pub(crate) removed_nicks: Vec<String>,
    /// Request IDs of recently broadcast messages, for deduplication.
    pub(crate) request_ids: Vec<RequestId>,
    /// Sequence number of the last included change, which doubles as its timestamp.
    pub(crate) last_sequence: i64,
    /// The node's new position in the room's archive.
    pub(crate) last_message: Option<LogId>,
}

/// The data that a new owner node needs to restore a session and its occupant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SessionRecord {
    #[serde(with = "jid")]
    pub(crate) jid: Jid,
    pub(crate) id: Option<SessionId>,
    pub(crate) nick: String,
    pub(crate) role: String,
    /// The affiliation last announced in presence.
    pub(crate) affiliation: String,
    /// Version of the occupant's presence.
    pub(crate) version: i64,
    /// The session's latest presence.
    #[serde(with = "stanza")]
    pub(crate) presence: Stanza,
    /// Whether the session exists on the reporting node. Meaningful only in a report.
    pub(crate) is_present: bool,
    /// Whether the reporting node withholds messages from the session, in which case the record does not describe what
    /// the session has seen. Meaningful only in a report.
    pub(crate) is_detached: bool,
}

impl RecordDelta {
    /// Returns the approximate encoded size in bytes.
    pub(crate) fn size(&self) -> usize {
        let sizes = self
            .sessions
            .iter()
            .map(|session| session.nick.len() + session.presence.size());
        let jids = self
            .sessions
            .iter()
            .map(|session| &session.jid)
            .chain(&self.removed_sessions);
        let nicks = self
            .visible_occupants
            .iter()
            .map(|(nick, _)| nick)
            .chain(&self.removed_nicks);
        sizes.sum::<usize>()
            + jids.map(|jid| jid.as_str().len()).sum::<usize>()
            + nicks.map(String::len).sum::<usize>()
            + size_of_val(self.request_ids.as_slice())
    }
}

/// Serializes a JID as a string.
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

/// Serializes an optional JID as an optional string.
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

/// Serializes a list of JIDs as strings.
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

/// Serializes a stanza as it would appear in an XML stream.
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
        Stanza::parse(xml).map_err(|_| D::Error::custom("malformed stanza"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn packets_round_trip() {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        let stanza = |xml: &str| Stanza::parse(xml.as_bytes()).unwrap();
        let session = SessionRecord {
            jid: "hag66@shakespeare.lit/pda".parse().unwrap(),
            id: Some(SessionId(11)),
            nick: "thirdwitch".into(),
            role: "participant".into(),
            affiliation: "none".into(),
            version: i64::MAX,
            is_present: true,
            is_detached: false,
            presence: stanza("<presence><show>xa</show></presence>"),
        };
        let request_id = RequestId {
            process_id: u64::MAX,
            number: 1,
        };
        let update = Update {
            token: 13,
            resets_record: true,
            delta: RecordDelta {
                room: Some(3),
                sessions: vec![session],
                removed_sessions: vec![room.clone()],
                visible_occupants: vec![("thirdwitch".into(), 7)],
                removed_nicks: vec!["hag".into()],
                request_ids: vec![request_id],
                last_sequence: 8,
                last_message: Some(LogId::from_raw(6)),
            },
            deliveries: vec![Delivery {
                stanza: stanza("<message type='groupchat'><body>&lt;&amp;></body></message>"),
                to: vec![room.clone()],
                initiator: Some("hag66@shakespeare.lit/pda".parse().unwrap()),
            }],
            detached: vec![room.clone()],
            displaced: vec![DisplacedSession {
                jid: room.clone(),
                id: Some(SessionId(12)),
                nick: "hag".into(),
            }],
            acked_up_to: Some(9),
            archive_grant: Some(ArchiveGrant {
                room: 3,
                shows_real_jids: true,
                last_message: Some(LogId::from_raw(8)),
            }),
        };
        let moved = SessionMove {
            id: LogId::from_raw(10),
            session: room.clone(),
            from: 6,
            to: 7,
            cause: MoveCause::Arrival,
            has_gap: false,
        };
        for payload in [
            Payload::Update(update),
            Payload::Claimed {
                token: 13,
                is_retry: true,
            },
            Payload::NotOwner,
            Payload::Moved(moved.clone()),
            Payload::MovedAway(moved.clone()),
            Payload::Forwarded(moved.clone()),
            Payload::Delivered(moved),
        ] {
            let message = Message::Room(Packet {
                room: room.clone(),
                payload,
            });
            let decoded = base::rpc::decode::<Message>(1, &base::rpc::encode(&message)).unwrap();
            assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
        }
        assert!(base::rpc::decode::<Message>(1, b"nonsense").is_none());
    }
}
