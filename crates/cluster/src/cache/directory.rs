//! Directory tables, in which each node publishes entries for the things it hosts, such as client sessions. Every node
//! follows the changes, and so knows which node to forward to.
//!
//! **Invariant:** a key has at most one entry, which only the owning node can update or remove, and which disappears
//! with that node. A directory exists only within a cluster, so callers must republish their entries after every join.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use super::updates::PendingUpdates;
use crate::state::{CacheId, Change, Command, Entry, Expect, Outcome, Put, Remove, StateMachine};
use crate::{Membership, NodeId};

/// Delay before retrying a removal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Handle to a directory with values of type `V`.
pub struct Directory<V> {
    id: CacheId,
    /// Source of sequence numbers for writes. If two updates to an entry are reordered, the one with the higher number
    /// wins.
    next_seq: AtomicU64,
    value: PhantomData<fn(V) -> V>,
}

/// Writes this node's entries. Valid for one `Membership`, that is, until this node leaves the cluster or is declared
/// dead.
pub struct DirectoryWriter<V> {
    directory: Arc<Directory<V>>,
    membership: Arc<Membership>,
    updates: Arc<PendingUpdates<Command>>,
}

/// A decoded directory entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry<V> {
    /// The encoded key, unique within the directory.
    pub key: Bytes,
    /// The node that owns the entry.
    pub node: NodeId,
    /// Distinguishes the entry from all others on the same node, including earlier ones with this key.
    pub generation: u64,
    /// The value published by the owner.
    pub value: V,
}

/// A change to a directory. No changes are reported for entries that disappear because their node was lost.
#[derive(Debug)]
pub enum DirectoryChange<V> {
    /// An entry was inserted, replaced or updated.
    Put(DirectoryEntry<V>),
    /// An entry was removed.
    Removed(DirectoryEntry<V>),
    /// Anything may have changed: read all [entries](Directory::entries) again.
    Reset,
}

/// Reasons why inserting or replacing an entry can fail.
#[derive(Debug, PartialEq, Eq)]
pub enum InsertError<V> {
    /// The key is occupied by the given entry.
    Taken(DirectoryEntry<V>),
    /// The entry to replace no longer exists.
    Stale,
    /// The write was not confirmed in time. The entry may still appear, so the caller must remove it.
    Undecided,
}

impl<V> Directory<V> {
    pub(super) fn new(id: CacheId) -> Self {
        Self {
            id,
            next_seq: AtomicU64::new(0),
            value: PhantomData,
        }
    }
}

impl<V: DeserializeOwned> Directory<V> {
    /// Returns the writer for a membership.
    #[must_use]
    pub fn writer(self: &Arc<Self>, membership: &Arc<Membership>) -> DirectoryWriter<V> {
        DirectoryWriter {
            directory: Arc::clone(self),
            membership: Arc::clone(membership),
            updates: Arc::default(),
        }
    }

    /// Returns the entries of all nodes, in arbitrary order.
    pub fn entries(&self, machine: &StateMachine) -> impl Iterator<Item = DirectoryEntry<V>> {
        let entries = machine.entries(self.id);
        entries.filter_map(|entry| decode(entry.to_key(), entry.owner, entry.stamp, entry.value))
    }

    /// Returns the number of entries owned by `node`.
    #[must_use]
    pub fn count(&self, machine: &StateMachine, node: NodeId) -> u64 {
        machine.count_owned_by(self.id, node)
    }

    /// Decodes a change to the replicated state. Returns `None` if it does not affect this directory.
    #[must_use]
    pub fn decode_change(&self, change: &Change) -> Option<DirectoryChange<V>> {
        match change {
            Change::Put(id, key, entry) if *id == self.id => {
                decode(key.clone(), entry.owner, entry.stamp, &entry.value).map(DirectoryChange::Put)
            }
            Change::Removed(id, key, entry) if *id == self.id => {
                decode(key.clone(), entry.owner, entry.stamp, &entry.value).map(DirectoryChange::Removed)
            }
            Change::Reset => Some(DirectoryChange::Reset),
            Change::MemberAdded(_) | Change::MemberRemoved(..) | Change::Put(..) | Change::Removed(..) => None,
        }
    }
}

impl<V: Serialize + DeserializeOwned> DirectoryWriter<V> {
    /// Inserts an entry if its key is free.
    ///
    /// # Errors
    /// Fails if the key is taken or the write is not confirmed.
    pub async fn insert(&self, entry: DirectoryEntry<V>) -> Result<(), InsertError<V>> {
        self.propose(entry, Expect::Vacant).await
    }

    /// Atomically replaces the entry identified by `node` and `generation`.
    ///
    /// # Errors
    /// Fails if the key has a different entry or none, or if the write is not confirmed.
    pub async fn replace(&self, node: NodeId, generation: u64, entry: DirectoryEntry<V>) -> Result<(), InsertError<V>> {
        self.propose(entry, Expect::OwnedBy(node, generation)).await
    }

    /// Changes the value of an entry in the background. Bursts are coalesced, and the latest value wins.
    /// Retries until the change is committed or the membership ends.
    pub fn update(&self, entry: &DirectoryEntry<V>, runtime: &Handle) {
        let generation = entry.generation;
        let Some(first) = self
            .updates
            .begin(generation, || self.put_command(entry, Expect::OlderVersion))
        else {
            return;
        };

        let membership = Arc::clone(&self.membership);
        let updates = Arc::clone(&self.updates);
        runtime.spawn(async move {
            let mut next = Some(first);
            while let Some(put) = next {
                // A late retry is harmless: it neither overwrites a newer value nor revives a removed entry.
                while let Err(error) = membership.propose(put.clone()).await
                    && !membership.has_ended()
                {
                    tracing::debug!(target: "cluster", %error, "failed to replicate directory entry update; retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                next = updates.next(generation);
            }
        });
    }

    /// Removes one of this node's entries, retrying until the removal is committed or the membership ends.
    pub async fn remove(&self, key: Bytes, generation: u64) {
        let remove = Command::Remove(Remove {
            cache: self.directory.id,
            key,
            owner: Some(self.membership.me()),
            stamp: generation,
        });
        while !self.membership.has_ended() {
            if self.membership.propose(remove.clone()).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn propose(&self, entry: DirectoryEntry<V>, expect: Expect) -> Result<(), InsertError<V>> {
        if entry.node != self.membership.me() {
            return Err(InsertError::Undecided);
        }

        let put = self.put_command(&entry, expect);
        match self.membership.propose(put).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(Outcome::Taken(other)) => {
                let other = decode(entry.key, other.owner, other.stamp, &other.value);
                Err(other.map_or(InsertError::Undecided, InsertError::Taken))
            }
            Ok(Outcome::Stale) => Err(InsertError::Stale),
            // A directory has no size limit and no locks.
            Ok(Outcome::Rejected | Outcome::Full | Outcome::Locked(_)) | Err(_) => Err(InsertError::Undecided),
        }
    }

    fn put_command(&self, entry: &DirectoryEntry<V>, expect: Expect) -> Command {
        Command::Put(Put {
            cache: self.directory.id,
            key: entry.key.clone(),
            entry: Entry {
                owner: Some(entry.node),
                stamp: entry.generation,
                seq: self.directory.next_seq.fetch_add(1, Ordering::Relaxed),
                expires_at_micros: None,
                value: base::rpc::encode(&entry.value),
            },
            expect,
        })
    }
}

fn decode<V: DeserializeOwned>(
    key: Bytes,
    owner: Option<NodeId>,
    generation: u64,
    value: &[u8],
) -> Option<DirectoryEntry<V>> {
    let node = owner?;
    let value = base::rpc::decode(node.0, value)?;
    Some(DirectoryEntry {
        key,
        node,
        generation,
        value,
    })
}
