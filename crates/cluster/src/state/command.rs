//! Commands for the replicated state, and their outcomes. They are sent over links and stored in logs: append to the
//! enums, never reorder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::lease::ServerId;

/// Number of a clustered cache. Fixed in the code that owns the cache, and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CacheId(pub u8);

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Node id.
    pub node: NodeId,
    /// Server that the node runs on.
    pub server: ServerId,
    /// Time of joining, by the clock of the node that admitted it, in microseconds since 1970, UTC.
    pub joined_at_micros: i64,
}

/// A cache entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Node that owns the entry, which is removed when that node dies; `None` for a shared entry.
    pub owner: Option<NodeId>,
    /// Stamp that distinguishes this entry from earlier ones under the same key.
    pub stamp: u64,
    /// Number of changes of this entry.
    pub seq: u64,
    /// Expiry time in microseconds since 1970, UTC.
    pub expires_at_micros: Option<i64>,
    /// Value.
    pub value: Bytes,
}

/// A command. Every command may be applied twice: a proposal that timed out may still be applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Add a member. This ends the membership of an earlier incarnation on the same server.
    Up(Member),
    /// Remove a member that died or left. The entries that it owned are removed.
    Down(NodeId),
    /// Write an entry.
    Put(Put),
    /// Remove an entry.
    Remove(Remove),
    /// Remove all entries that have expired by this time.
    Expire(i64),
    /// Set the size limits of a cache.
    Bound(CacheId, Bound),
    /// Take a lock, or extend its lease.
    Lock(LockRequest),
}

/// Size limits of a cache. When they are exceeded, the oldest shared entries are evicted. A write is refused if the
/// entries owned by nodes alone would exceed them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// Limit for the number of entries.
    pub entries: Option<u64>,
    /// Limit for the bytes of keys and values.
    pub bytes: Option<u64>,
}

/// Request to take a lock or to extend its lease. The token of a lock is the stamp of its entry. It is higher than the
/// tokens of all earlier locks in this cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// Cache.
    pub cache: CacheId,
    /// Key.
    pub key: Bytes,
    /// Node that wants the lock.
    pub owner: NodeId,
    /// Id of the request, to distinguish it from other requests of the same node.
    pub request: u64,
    /// Minimum for the token, so that it is higher than in earlier groups.
    pub token: u64,
    /// End of the lease, in microseconds since 1970, UTC.
    pub until_micros: i64,
}

/// Request to write an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// Cache.
    pub cache: CacheId,
    /// Key.
    pub key: Bytes,
    /// New entry.
    pub entry: Entry,
    /// Condition for the write.
    pub expect: Expect,
}

/// Condition for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// No condition.
    Anything,
    /// The key is free, or has the same entry: same owner and same stamp.
    Free,
    /// The key has an earlier state of the same entry: same owner, same stamp, lower `seq`.
    Earlier,
    /// The key has an entry with this stamp.
    Stamp(u64),
    /// The key has an entry of this node with this stamp. It gets a new owner.
    Of(NodeId, u64),
}

/// Request to remove an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remove {
    /// Cache.
    pub cache: CacheId,
    /// Key.
    pub key: Bytes,
    /// Owner that the entry must have.
    pub owner: Option<NodeId>,
    /// Stamp that the entry must have.
    pub stamp: u64,
}

/// Outcome of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was carried out, now or earlier.
    Done,
    /// The key has this other entry.
    Taken(Entry),
    /// The entry does not exist, or has a newer state.
    Stale,
    /// The node is not a member, or may never become one again.
    Refused,
    /// The cache is full of entries that must not be evicted.
    Full,
    /// The lock is held, with this token.
    Locked(u64),
}

/// A change made by a command. Changes are reported in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A member was added.
    Up(Member),
    /// A member was removed, with all entries that it owned.
    Down(NodeId),
    /// An entry was added or changed.
    Put(CacheId, Bytes, Entry),
    /// An entry was removed.
    Removed(CacheId, Bytes, Entry),
    /// Everything may have changed: the state of another group was loaded, or a snapshot.
    Reset,
}

/// Commands that are applied together, in one log entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Commands, in their order.
    pub commands: Vec<Command>,
}

/// Limit for the commands in a batch. Enough to make the overhead of a log entry small.
pub(crate) const MAX_BATCH_COMMANDS: usize = 256;
/// Limit for the bytes in a batch, so that several fit into a frame of the links.
pub(crate) const MAX_BATCH_BYTES: usize = 256 * 1024;

impl Command {
    /// Approximate memory use in bytes.
    pub(crate) fn memory(&self) -> usize {
        // Reference counters and allocation overhead of a `Bytes` value.
        const PIECE: usize = 48;
        let pieces = match self {
            Self::Put(put) => 2 * PIECE + put.key.len() + put.entry.value.len(),
            Self::Remove(remove) => PIECE + remove.key.len(),
            Self::Lock(request) => PIECE + request.key.len(),
            Self::Up(_) | Self::Down(_) | Self::Expire(_) | Self::Bound(..) => 0,
        };
        size_of::<Self>() + pieces
    }

    /// Approximate size on the wire in bytes.
    pub(crate) fn weight(&self) -> usize {
        const HEADER: usize = 64;
        HEADER
            + match self {
                Self::Put(put) => put.key.len() + put.entry.value.len(),
                Self::Remove(remove) => remove.key.len(),
                Self::Lock(request) => request.key.len(),
                Self::Up(_) | Self::Down(_) | Self::Expire(_) | Self::Bound(..) => 0,
            }
    }
}

impl Change {
    /// Returns `true` if the change affects the list of members.
    pub(crate) fn is_about_members(&self) -> bool {
        match self {
            Self::Up(_) | Self::Down(_) | Self::Reset => true,
            Self::Put(..) | Self::Removed(..) => false,
        }
    }
}
