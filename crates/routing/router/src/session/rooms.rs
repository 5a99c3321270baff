//! A room that a session has entered (XEP-0045). It is part of session transfers and of stored session records, so the
//! order of the fields is fixed.

use std::num::NonZeroU64;

use bytes::Bytes;
use jiff::Timestamp;
use protocol::{Child, Jid};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

use crate::peers::entry;

/// A session's membership in one room.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EnteredRoom {
    /// The room, with the nickname.
    #[serde(serialize_with = "entry::write", deserialize_with = "entry::read")]
    pub occupant: Jid,
    /// Content of the client's last presence for the room, and the `<x/>` with its password.
    #[serde(serialize_with = "write_children", deserialize_with = "read_children")]
    pub presence: Box<[Child]>,
    /// Whether the session is in the room.
    pub standing: Standing,
    /// Hash of the user's occupant ID (XEP-0421), if the room has such IDs.
    pub occupant_id: Option<NonZeroU64>,
    /// Whether the room has an archive (XEP-0313) that lasts, if it has been asked.
    pub has_archive: Option<bool>,
    /// Whether everybody in the room sees the real JIDs of all others.
    pub is_non_anonymous: bool,
    /// Strangers whose real JIDs the room has shown. They come before it says whether it is non-anonymous.
    #[serde(skip)]
    pub strangers: Box<[Jid]>,
    /// Time up to which the session has the room's messages.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub complete_until: Timestamp,
    /// Time of the next ping or entry, while the session sleeps.
    #[serde(skip)]
    pub due: Option<Instant>,
    /// Pings or entries since the room has confirmed that the session is in it.
    #[serde(skip)]
    pub attempts: u8,
    /// Whether the session has entered again, and the room has not answered yet.
    #[serde(skip)]
    pub is_entry_open: bool,
}

/// Whether a session is in a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The client has asked to enter.
    Entering,
    /// The room has confirmed the entry.
    Occupant,
    /// The session is out of the room, and nobody has wanted that.
    Dropped,
}

fn write_children<S: Serializer>(children: &[Child], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(children.iter().map(|child| &child.bytes()[..]))
}

fn read_children<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<[Child]>, D::Error> {
    let children = Vec::<Vec<u8>>::deserialize(deserializer)?.into_iter();
    Ok(children.map(Bytes::from).map(Child::from_canonical).collect())
}
