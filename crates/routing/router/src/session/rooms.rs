//! A session's state in a room that it has joined (XEP-0045). It is serialized in session transfers and stored session
//! records, so the field order must not change.

use std::num::NonZeroU64;

use bytes::Bytes;
use jiff::Timestamp;
use protocol::{Child, Jid};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

use crate::peers::entry;

/// A session's membership in one room.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinedRoom {
    /// The occupant JID, consisting of the room and the nickname.
    #[serde(serialize_with = "entry::write", deserialize_with = "entry::read")]
    pub occupant: Jid,
    /// The children of the client's latest presence to the room, including the `<x/>` that carries the password.
    #[serde(serialize_with = "write_children", deserialize_with = "read_children")]
    pub presence: Box<[Child]>,
    /// Whether the session is in the room.
    pub standing: JoinState,
    /// Hash of the user's occupant ID (XEP-0421), if the room has such IDs.
    pub occupant_id: Option<NonZeroU64>,
    /// Whether the room has a persistent archive (XEP-0313), or `None` until it has been queried.
    pub has_archive: Option<bool>,
    /// Whether all occupants can see each other's real JIDs.
    pub is_non_anonymous: bool,
    /// The real JIDs, as revealed by the room, of occupants who are not the user's contacts. They are recorded before
    /// `is_non_anonymous` is known, because the room sends its occupants' presence first.
    #[serde(skip)]
    pub strangers: Box<[Jid]>,
    /// Time up to which the session has received all of the room's messages.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub complete_until: Timestamp,
    /// Time of the next ping or rejoin attempt while the session is hibernating.
    #[serde(skip)]
    pub next_attempt_at: Option<Instant>,
    /// Number of pings and rejoin attempts since the room last confirmed that the session is an occupant.
    #[serde(skip)]
    pub attempts: u8,
    /// Whether a rejoin attempt is awaiting the room's response.
    #[serde(skip)]
    pub is_rejoin_pending: bool,
}

/// The state of a session's room membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinState {
    /// The client has requested to join.
    Entering,
    /// The room has confirmed the join.
    Occupant,
    /// The session was dropped from the room unintentionally.
    Dropped,
}

fn write_children<S: Serializer>(children: &[Child], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(children.iter().map(|child| &child.bytes()[..]))
}

fn read_children<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<[Child]>, D::Error> {
    let children = Vec::<Vec<u8>>::deserialize(deserializer)?.into_iter();
    Ok(children.map(Bytes::from).map(Child::from_canonical).collect())
}
