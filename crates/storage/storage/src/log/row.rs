//! A row of the log: one message of one owner.

use bytes::Bytes;
use jiff::Timestamp;

use crate::db::Row;
use crate::{AccountId, HostId, LogId, RoomNumber, StorageError};

/// Owner of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogOwner {
    /// An account, for messages that it received or sent.
    Account(AccountId),
    /// A room with this number, for messages that were sent to it.
    Room(i64),
    /// A host, for its [compliance archive](crate::Compliance). The other party of a row is the sender.
    Host(HostId),
}

/// Direction of a message, as its owner sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDirection {
    /// The owner received it.
    Received,
    /// The owner sent it.
    Sent,
}

/// A message in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMessage {
    /// Owner.
    pub owner: LogOwner,
    /// Position in the log, from [`Log::next_id`](super::Log::next_id). Unique for all owners.
    pub id: LogId,
    /// Bare JID of the other party.
    pub peer: String,
    /// Resource of the other party; empty if it has none.
    pub peer_resource: String,
    /// Whether the owner received or sent it.
    pub direction: LogDirection,
    /// The stanza in XML, without the owner's stanza ID (XEP-0359). That is [`StoredMessage::id`].
    pub stanza: Bytes,
    /// Whether the row belongs to the archive and stays after the delivery. Other rows are deleted then.
    pub is_archived: bool,
    /// Whether the message was delivered, or need not be. The other rows are the offline messages.
    pub is_delivered: bool,
    /// Time after which the message is deleted and not delivered any more.
    pub expires_at: Option<Timestamp>,
    /// Origin of the sender, if this is an archived message of a stranger: see [`Log::trim_strangers`](super::Log). Rows
    /// that are read do not have it.
    pub stranger: Option<String>,
}

impl LogOwner {
    /// Values of the columns `owner_kind` and `owner_id`.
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

impl From<RoomNumber> for LogOwner {
    fn from(room: RoomNumber) -> Self {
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
            _ => Err(StorageError::corrupt("a message of the log has an unknown direction")),
        }
    }
}

/// Columns in the order of [`StoredMessage::read`].
macro_rules! columns {
    () => {
        "id, peer, peer_resource, direction, stanza, archived, delivered, expires_at"
    };
}
pub(super) use columns;

impl StoredMessage {
    /// Creates an undelivered message that `owner` received from `peer` (a bare or full JID). It is deleted after the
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
            stranger: None,
        }
    }

    /// Like [`StoredMessage::received`], for a message that is only for the archive.
    #[must_use]
    pub fn archived(owner: impl Into<LogOwner>, id: LogId, peer: &str, stanza: impl Into<Bytes>) -> Self {
        Self {
            is_archived: true,
            is_delivered: true,
            ..Self::received(owner, id, peer, stanza)
        }
    }

    /// Size that a stanza of this length counts for in the limits of an archive, in bytes. Its row and the entries in the
    /// indexes take space, too.
    #[must_use]
    pub fn archived_bytes(stanza_bytes: usize) -> u64 {
        stanza_bytes as u64 + 512
    }

    /// Address of the other party, with its resource if it has one.
    #[must_use]
    pub fn peer_address(&self) -> String {
        match self.peer_resource.as_str() {
            "" => self.peer.clone(),
            resource => format!("{}/{resource}", self.peer),
        }
    }

    pub(super) fn read(owner: LogOwner, row: &Row) -> Result<Self, StorageError> {
        Self::read_with(owner, row, row.bytes(4)?)
    }

    /// Reads all columns but the stanza.
    pub(super) fn read_with(owner: LogOwner, row: &Row, stanza: Vec<u8>) -> Result<Self, StorageError> {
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
            stranger: None,
        })
    }

    pub(super) fn key(&self) -> (LogOwner, LogId) {
        (self.owner, self.id)
    }

    /// Whether the row must be in the database: it is archived, or not delivered yet.
    pub(super) fn is_needed(&self) -> bool {
        self.is_archived || !self.is_delivered
    }

    /// Size of the row, as counted by the bound of the queue.
    pub(super) fn bytes(&self) -> usize {
        self.stanza.len() + self.peer.len() + self.peer_resource.len()
    }
}
