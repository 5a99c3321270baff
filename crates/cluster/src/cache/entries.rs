//! Key-value tables in the clustered cache. Their entries survive enabling and disabling clustering.
//!
//! Every entry has a *stamp*, a random version tag. A write can be made conditional on the stamp, which provides
//! compare-and-swap. In a `Shared` table, any node may overwrite an entry; in a `Directory` table, only its owner may.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::{Counters, Definition, Ttl};
use super::registry::{ClusteredCache, random_id};
use super::tables::TableKind;
use super::value::{CachedValue, WriteResult, encode, is_unexpired};
use crate::state::{Command, Entry, Expect, Outcome, Put, Remove};
use crate::{NodeId, ProposeError};

/// Handle to a key-value table. Clones refer to the same table.
pub struct Entries<K, V> {
    pub(super) caches: ClusteredCache,
    pub(super) definition: Definition,
    counters: Arc<Counters>,
    types: PhantomData<fn(K) -> V>,
}

/// Maximum number of compare-and-swap attempts. Each failed attempt means that a competing write succeeded.
const MAX_TRIES: usize = 64;

impl<K, V> Entries<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    pub(super) fn new(caches: ClusteredCache, definition: Definition, counters: Arc<Counters>) -> Self {
        Self {
            caches,
            definition,
            counters,
            types: PhantomData,
        }
    }

    /// Looks up a key in the local state. Must not be called from
    /// [`ClusterHandler::on_state_changed`](crate::ClusterHandler::on_state_changed), which runs while the state is
    /// locked.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        let found = self
            .find(&encode(key))
            .filter(|(entry, _)| is_unexpired(entry.expires_at_micros));
        let cached = found.and_then(|(entry, me)| self.decode(&entry, me));
        self.counters.record(cached.is_some());
        cached.map(|cached| cached.value)
    }

    /// Returns all unexpired entries, in arbitrary order.
    #[must_use]
    pub fn entries(&self) -> Vec<(K, CachedValue<V>)> {
        let live_entries = self.caches.inner.backend.read(|machine, me| {
            let entries = machine.entries(self.definition.table.id);
            let entries = entries.map(|entry| (entry.key, entry.to_entry()));
            let entries = entries.filter(|(_, entry)| is_unexpired(entry.expires_at_micros));
            let entries =
                entries.filter_map(|(key, entry)| Some((postcard::from_bytes(key).ok()?, self.decode(&entry, me)?)));
            Some(entries.collect())
        });
        live_entries.unwrap_or_default()
    }

    /// Inserts or overwrites a value. An entry owned by another node is left unchanged.
    ///
    /// # Errors
    /// Fails if the write is not confirmed in time, in which case it may still be applied.
    pub async fn put(&self, key: &K, value: &V, ttl: Ttl) -> Result<WriteResult<V>, ProposeError> {
        let key = encode(key);
        let value = encode(value);
        let expires_at = ttl.expires_at_micros();
        if self.definition.table.kind == TableKind::Shared {
            return self.write(&key, &value, expires_at, random_id(), Expect::Any).await;
        }
        let stamp = self.caches.inner.own_stamp;
        let mut result = self.write(&key, &value, expires_at, stamp, Expect::Vacant).await?;
        for _ in 0..MAX_TRIES {
            // Overwrite an entry that is ours under a different stamp, or that has expired but not yet been removed.
            let expect = match &result {
                WriteResult::Taken(cached) if cached.is_mine || cached.is_expired() => Expect::Stamp(cached.stamp),
                WriteResult::Stale => Expect::Vacant,
                _ => break,
            };
            result = self.write(&key, &value, expires_at, stamp, expect).await?;
        }
        Ok(result)
    }

    /// Atomically replaces an entry with the result of `change`, retrying on conflict. Returning `None` removes the
    /// entry.
    ///
    /// # Errors
    /// Fails if the write is not confirmed in time, or if every attempt loses to a concurrent write.
    pub async fn update(
        &self,
        key: &K,
        change: impl Fn(Option<&CachedValue<V>>) -> Option<(V, Ttl)> + Send + Sync,
    ) -> Result<WriteResult<V>, ProposeError>
    where
        K: Sync,
        V: Send + Sync,
    {
        let encoded_key = encode(key);
        for _ in 0..MAX_TRIES {
            let found = self.find(&encoded_key);
            let cached = found
                .as_ref()
                .filter(|(entry, _)| is_unexpired(entry.expires_at_micros));
            let cached = cached.and_then(|(entry, me)| self.decode(entry, *me));
            let expect = found
                .as_ref()
                .map_or(Expect::Vacant, |(entry, _)| Expect::Stamp(entry.stamp));
            let result = match (change(cached.as_ref()), &found) {
                (Some((value, ttl)), _) => {
                    self.write(
                        &encoded_key,
                        &encode(&value),
                        ttl.expires_at_micros(),
                        random_id(),
                        expect,
                    )
                    .await?
                }
                (None, Some((entry, _))) => self.remove_entry(&encoded_key, entry.owner, entry.stamp).await?,
                (None, None) => WriteResult::Done,
            };
            if !matches!(result, WriteResult::Taken(_) | WriteResult::Stale) {
                return Ok(result);
            }
        }
        Err(ProposeError::Busy)
    }

    /// Removes an entry, unless another node owns it.
    ///
    /// # Errors
    /// Fails if the removal is not confirmed in time, in which case it may still be applied.
    pub async fn remove(&self, key: &K) -> Result<WriteResult<V>, ProposeError> {
        let key = encode(key);
        for _ in 0..MAX_TRIES {
            let Some((entry, me)) = self.find(&key) else { break };
            if entry.owner.is_some_and(|owner| owner != me) {
                break;
            }
            let removed = self.remove_entry(&key, entry.owner, entry.stamp).await?;
            if matches!(removed, WriteResult::Done) {
                return Ok(WriteResult::Done);
            }
        }
        Ok(WriteResult::Stale)
    }

    async fn remove_entry(
        &self,
        key: &Bytes,
        owner: Option<NodeId>,
        stamp: u64,
    ) -> Result<WriteResult<V>, ProposeError> {
        let remove = |_: NodeId| {
            Command::Remove(Remove {
                cache: self.definition.table.id,
                key: key.clone(),
                owner,
                stamp,
            })
        };
        self.submit(remove).await
    }

    async fn write(
        &self,
        key: &Bytes,
        value: &Bytes,
        expires_at: Option<i64>,
        stamp: u64,
        expect: Expect,
    ) -> Result<WriteResult<V>, ProposeError> {
        // A process-wide sequence number ensures that the later write wins even if two are reordered.
        static NEXT_SEQ: AtomicU64 = AtomicU64::new(0);
        let seq = NEXT_SEQ.fetch_add(1, Ordering::Relaxed);
        let put = |me: NodeId| {
            Command::Put(Put {
                cache: self.definition.table.id,
                key: key.clone(),
                entry: Entry {
                    owner: (self.definition.table.kind == TableKind::Directory).then_some(me),
                    stamp,
                    seq,
                    expires_at_micros: expires_at,
                    value: value.clone(),
                },
                expect,
            })
        };
        self.submit(put).await
    }

    async fn submit(&self, build: impl Fn(NodeId) -> Command) -> Result<WriteResult<V>, ProposeError> {
        match self.caches.inner.backend.write(build).await? {
            Outcome::Done | Outcome::Locked(_) => Ok(WriteResult::Done),
            Outcome::Full => Ok(WriteResult::Full),
            Outcome::Stale => Ok(WriteResult::Stale),
            Outcome::Rejected => Err(ProposeError::Undecided),
            Outcome::Taken(entry) => {
                let me = self.caches.inner.backend.read(|_, me| Some(me)).unwrap_or(NodeId(0));
                match self.decode(&entry, me) {
                    Some(cached) => Ok(WriteResult::Taken(cached)),
                    // The conflicting entry cannot be decoded, so there is nothing the caller could act on.
                    None => Err(ProposeError::Undecided),
                }
            }
        }
    }

    /// Returns the raw entry, even if it has expired, along with this node's current ID.
    fn find(&self, key: &[u8]) -> Option<(Entry, NodeId)> {
        let backend = &self.caches.inner.backend;
        backend.read(|machine, me| Some((machine.get(self.definition.table.id, key)?.to_entry(), me)))
    }

    fn decode(&self, entry: &Entry, me: NodeId) -> Option<CachedValue<V>> {
        let value = postcard::from_bytes(&entry.value).inspect_err(|error| {
            tracing::warn!(
                target: "cluster",
                cache = self.definition.table.name,
                %error,
                "failed to decode cache entry; nodes may be running different versions",
            );
        });
        Some(CachedValue {
            value: value.ok()?,
            stamp: entry.stamp,
            owner: entry.owner,
            is_mine: entry.owner == Some(me),
            expires_at: entry.expires_at_micros.map(crate::clock::timestamp),
        })
    }
}

impl<K, V> Clone for Entries<K, V> {
    fn clone(&self) -> Self {
        Self {
            caches: self.caches.clone(),
            definition: self.definition,
            counters: Arc::clone(&self.counters),
            types: PhantomData,
        }
    }
}
