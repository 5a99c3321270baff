//! Message log rows. Each row stores one message for one owner.

use bytes::Bytes;
use jiff::Timestamp;

use crate::db::Row;
use crate::{AccountId, HostId, LogId, RoomId, StorageError};

/// The account, room or host that a row belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum LogOwner {
    /// An account, which owns the messages it sent and received.
    Account(AccountId),
    /// A room, identified by its database ID. It owns the messages sent to it.
    Room(i64),
    /// A host, which owns its [compliance archive](crate::ComplianceSettings). Here, `peer` is always the sender.
    Host(HostId),
}

/// Direction of a message from its owner's perspective.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDirection {
    /// Received by the owner.
    Received,
    /// Sent by the owner.
    Sent,
}

/// A message in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMessage {
    /// The account, room or host that this copy belongs to.
    pub owner: LogOwner,
    /// Position in the log, assigned by [`Log::next_id`](super::Log::next_id). Unique across all owners.
    pub id: LogId,
    /// Bare JID of the other party.
    pub peer: String,
    /// Resource of the other party; empty if it has none.
    pub peer_resource: String,
    /// Whether the owner sent or received the message.
    pub direction: LogDirection,
    /// The serialized stanza, excluding the owner's stanza ID (XEP-0359), which is [`StoredMessage::id`].
    pub stanza: Bytes,
    /// Whether the row is part of the archive. Unarchived rows are deleted on delivery.
    pub is_archived: bool,
    /// Whether the message has been delivered or needs no delivery. Undelivered rows form the offline queue.
    pub is_delivered: bool,
    /// Time after which the message is deleted instead of delivered.
    pub expires_at: Option<Timestamp>,
    /// Set if this is an archived message from a stranger (a non-contact). Identifies the local account or remote
    /// domain whose quota the message counts against (see [`Log::trim_stranger_messages`](super::Log)).
    ///
    /// Always `None` in rows read from the database.
    pub stranger_origin: Option<String>,
}

impl LogOwner {
    /// Returns the `owner_kind` and `owner_id` column values. Kind 3 is reserved for tombstones.
    pub(crate) fn columns(self) -> (i64, i64) {
        match self {
            Self::Account(account) => (0, account.get()),
            Self::Room(room) => (1, room),
            Self::Host(host) => (2, host.get()),
        }
    }
}

impl From<AccountId> for LogOwner {
    fn from(account: AccountId) -> Self {
        Self::Account(account)
    }
}

impl From<RoomId> for LogOwner {
    fn from(room: RoomId) -> Self {
        Self::Room(room.get())
    }
}

impl LogDirection {
    pub(crate) fn column(self) -> i64 {
        match self {
            Self::Received => 0,
            Self::Sent => 1,
        }
    }

    fn from_column(column: i64) -> Result<Self, StorageError> {
        match column {
            0 => Ok(Self::Received),
            1 => Ok(Self::Sent),
            _ => Err(StorageError::corrupt("invalid message direction in the message log")),
        }
    }
}

/// Column list in the order expected by [`StoredMessage::read`].
macro_rules! columns {
    () => {
        "id, peer, peer_resource, direction, stanza, archived, delivered, expires_at"
    };
}
pub(super) use columns;

impl StoredMessage {
    /// Creates an undelivered message that `owner` received from `peer` (a bare or full JID), to be deleted on
    /// delivery.
    #[must_use]
    pub fn received(owner: impl Into<LogOwner>, id: LogId, peer: &str, stanza: impl Into<Bytes>) -> Self {
        let (peer, resource) = peer.split_once('/').unwrap_or((peer, ""));
        Self {
            owner: owner.into(),
            id,
            peer: peer.to_owned(),
            peer_resource: resource.to_owned(),
            direction: LogDirection::Received,
            stanza: stanza.into(),
            is_archived: false,
            is_delivered: false,
            expires_at: None,
            stranger_origin: None,
        }
    }

    /// Like [`StoredMessage::received`], but for an archive-only message that needs no delivery.
    #[must_use]
    pub fn archived(owner: impl Into<LogOwner>, id: LogId, peer: &str, stanza: impl Into<Bytes>) -> Self {
        Self {
            is_archived: true,
            is_delivered: true,
            ..Self::received(owner, id, peer, stanza)
        }
    }

    /// Returns the size that is charged to archive quotas for a stanza of this length, including row and index
    /// overhead.
    #[must_use]
    pub fn archived_bytes(stanza_bytes: usize) -> u64 {
        stanza_bytes as u64 + 512
    }

    /// Returns the other party's JID, including the resource if there is one.
    #[must_use]
    pub fn peer_jid(&self) -> String {
        match self.peer_resource.as_str() {
            "" => self.peer.clone(),
            resource => format!("{}/{resource}", self.peer),
        }
    }

    pub(super) fn read(owner: LogOwner, row: &Row) -> Result<Self, StorageError> {
        Self::read_with_stanza(owner, row, row.bytes(4)?)
    }

    /// Decodes a row whose stanza was read separately.
    pub(super) fn read_with_stanza(owner: LogOwner, row: &Row, stanza: Vec<u8>) -> Result<Self, StorageError> {
        Ok(Self {
            owner,
            id: row.log_id(0)?,
            peer: row.text(1)?,
            peer_resource: row.text(2)?,
            direction: LogDirection::from_column(row.int(3)?)?,
            stanza: stanza.into(),
            is_archived: row.flag(5)?,
            is_delivered: row.flag(6)?,
            expires_at: row.maybe_time(7)?,
            stranger_origin: None,
        })
    }

    pub(super) fn key(&self) -> (LogOwner, LogId) {
        (self.owner, self.id)
    }

    /// Returns whether the row must be stored, because it is archived or still undelivered.
    pub(super) fn needs_storage(&self) -> bool {
        self.is_archived || !self.is_delivered
    }

    /// Returns the row's size, as counted against the write queue's byte limit.
    pub(super) fn bytes(&self) -> usize {
        self.stanza.len() + self.peer.len() + self.peer_resource.len()
    }
}
