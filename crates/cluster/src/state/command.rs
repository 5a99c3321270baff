//! State machine commands and their outcomes. These types are part of the wire and log formats, so enum variants may be
//! appended but never reordered.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::lease::ServerId;

/// Identifies a table in the clustered cache. IDs are assigned statically and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CacheId(pub u8);

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The ID under which the node was admitted. A node takes a new ID whenever it restarts or has been declared dead.
    pub node: NodeId,
    /// Identifies the node's installation. Unlike the node ID, it is stable across restarts.
    pub server: ServerId,
    /// Unix time of admission, in microseconds, by the admitting node's clock.
    pub joined_at_micros: i64,
}

/// A cache entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The owning node, whose death removes the entry, or `None` for a shared entry.
    pub owner: Option<NodeId>,
    /// Distinguishes this entry from earlier entries that had the same key. It stays the same across the entry's
    /// versions.
    pub stamp: u64,
    /// Orders successive versions of the same entry.
    pub seq: u64,
    /// Expiry as Unix time in microseconds, or `None` if the entry never expires.
    pub expires_at_micros: Option<i64>,
    /// The encoded value, which is opaque to the state machine.
    pub value: Bytes,
}

/// A state machine command. Commands must tolerate being applied twice, because a proposal that timed out and was
/// retried may still commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Add a member. Any earlier member with the same `ServerId` is removed.
    AddMember(Member),
    /// Remove a member that has exited or left, along with its entries.
    RemoveMember(NodeId),
    /// Write an entry.
    Put(Put),
    /// Remove an entry.
    Remove(Remove),
    /// Remove all entries that have expired by this Unix time, in microseconds.
    Expire(i64),
    /// Set the size limits of a cache.
    SetLimits(CacheId, SizeLimits),
    /// Acquire a lock or extend its lease.
    Lock(LockRequest),
    /// Like `RemoveMember`, for a member whose process may still be running.
    ExpelMember(NodeId),
}

/// Size limits for a cache. Exceeding them evicts the oldest shared entries, and a write is rejected if eviction cannot
/// make enough room.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizeLimits {
    /// Maximum number of entries.
    pub entries: Option<u64>,
    /// Maximum total size of keys and values.
    pub bytes: Option<u64>,
}

/// Request to acquire a lock or extend its lease. The entry's stamp serves as the fencing token, and is higher than
/// that of any earlier lock in the same cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The cache that stores the lock.
    pub cache: CacheId,
    /// The key to lock.
    pub key: Bytes,
    /// The node requesting the lock.
    pub owner: NodeId,
    /// Distinguishes this request from others by the same node.
    pub request: u64,
    /// Lower bound for the fencing token. It keeps tokens increasing even if the cluster is re-formed with an empty
    /// state.
    pub min_token: u64,
    /// Lease expiry, as Unix time in microseconds.
    pub until_micros: i64,
}

/// Request to write an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The cache to write to.
    pub cache: CacheId,
    /// The encoded key.
    pub key: Bytes,
    /// The entry to store.
    pub entry: Entry,
    /// Precondition for the write.
    pub expect: Expect,
}

/// Precondition for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// Write unconditionally.
    Any,
    /// The key is vacant, or holds an entry with the same owner and stamp.
    Vacant,
    /// The key holds an earlier version of the entry, with the same owner and stamp but a lower `seq`.
    OlderVersion,
    /// The key holds an entry with this stamp.
    Stamp(u64),
    /// The key holds an entry with this owner and stamp. Used to transfer ownership.
    OwnedBy(NodeId, u64),
}

/// Request to remove an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remove {
    /// The cache to remove the entry from.
    pub cache: CacheId,
    /// The encoded key.
    pub key: Bytes,
    /// Owner that the entry must have.
    pub owner: Option<NodeId>,
    /// Stamp that the entry must have.
    pub stamp: u64,
}

/// Outcome of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command has taken effect, possibly on an earlier attempt.
    Done,
    /// The key holds this conflicting entry.
    Taken(Entry),
    /// The entry does not exist or has been superseded.
    Stale,
    /// The node is not a member, or is barred from rejoining.
    Rejected,
    /// The cache is full of entries that must not be evicted.
    Full,
    /// The requester holds the lock, with this fencing token.
    Locked(u64),
}

/// A state change caused by a command. Changes are reported in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A member was added.
    MemberAdded(Member),
    /// A member was removed, along with its entries.
    MemberRemoved(NodeId, RemovalCause),
    /// An entry was added or changed.
    Put(CacheId, Bytes, Entry),
    /// An entry was removed.
    Removed(CacheId, Bytes, Entry),
    /// The entire state was replaced, because a snapshot was installed or the node joined a different cluster instance.
    Reset,
}

/// Why a member was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalCause {
    /// Its process exited, or it left voluntarily.
    Exit,
    /// Its lease expired, or a new incarnation replaced it. It may have kept serving clients while its links were failing.
    Expulsion,
}

/// Commands that are applied together, in one log entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The commands, in the order they are applied.
    pub commands: Vec<Command>,
}

/// Maximum number of commands in a batch. Enough to amortize the overhead of a log entry.
pub(crate) const MAX_BATCH_COMMANDS: usize = 256;
/// Maximum batch size, chosen so that several batches fit in one link frame.
pub(crate) const MAX_BATCH_BYTES: usize = 256 * 1024;

impl Command {
    /// Estimates the memory usage in bytes.
    pub(crate) fn memory_size(&self) -> usize {
        // Reference counters and allocation overhead of a `Bytes` value.
        const BYTES_OVERHEAD: usize = 48;
        let heap = match self {
            Self::Put(put) => 2 * BYTES_OVERHEAD + put.key.len() + put.entry.value.len(),
            Self::Remove(remove) => BYTES_OVERHEAD + remove.key.len(),
            Self::Lock(request) => BYTES_OVERHEAD + request.key.len(),
            Self::AddMember(_)
            | Self::RemoveMember(_)
            | Self::ExpelMember(_)
            | Self::Expire(_)
            | Self::SetLimits(..) => 0,
        };
        size_of::<Self>() + heap
    }

    /// Estimates the encoded size in bytes.
    pub(crate) fn wire_size(&self) -> usize {
        const HEADER: usize = 64;
        HEADER
            + match self {
                Self::Put(put) => put.key.len() + put.entry.value.len(),
                Self::Remove(remove) => remove.key.len(),
                Self::Lock(request) => request.key.len(),
                Self::AddMember(_)
                | Self::RemoveMember(_)
                | Self::ExpelMember(_)
                | Self::Expire(_)
                | Self::SetLimits(..) => 0,
            }
    }
}

impl Change {
    /// Returns `true` if the change affects the list of members.
    #[must_use]
    pub fn affects_members(&self) -> bool {
        match self {
            Self::MemberAdded(_) | Self::MemberRemoved(..) | Self::Reset => true,
            Self::Put(..) | Self::Removed(..) => false,
        }
    }
}
