//! The entry point of the clustered cache, and the tables that this process has opened.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::CacheBackend;
use super::definition::{CacheDescription, Counters, Definition, Info};
use super::period::Period;
use super::tables::{Table, TableKind};
use super::{Claims, Directory, Entries, publish};
use crate::state::{CacheId, Command};
use crate::{Fence, Membership, clock};

/// This node's replica of the clustered cache. Clones share it.
#[derive(Clone)]
pub struct ClusteredCache {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) backend: CacheBackend,
    pub(super) registered: Mutex<BTreeMap<CacheId, RegisteredCache>>,
    /// Stamp that this process uses again and again for entries that it owns.
    pub(super) own_stamp: u64,
    /// Period in which claims count.
    pub(super) period: Period,
}

#[derive(Clone)]
pub(super) struct RegisteredCache {
    pub(super) name: &'static str,
    kind: TableKind,
    pub(super) description: CacheDescription,
    /// `None` for a [`Directory`], whose user republishes the entries.
    definition: Option<Definition>,
    lookups: Arc<dyn Fn() -> (u64, u64) + Send + Sync>,
}

impl Default for ClusteredCache {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusteredCache {
    /// Creates the cache of a standalone process, until a [`Cluster`](crate::Cluster) is started with it.
    #[must_use]
    pub fn new() -> Self {
        let inner = Inner {
            backend: CacheBackend::new(),
            registered: Mutex::default(),
            own_stamp: random_id(),
            period: Period::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Opens a key-value table.
    ///
    /// # Panics
    /// If the table holds claims, or its ID or name is in use.
    #[must_use]
    pub fn entries<K, V>(&self, definition: Definition) -> Entries<K, V>
    where
        K: Serialize + DeserializeOwned,
        V: Serialize + DeserializeOwned,
    {
        let table = definition.table;
        assert_ne!(table.kind, TableKind::Claims, "{}", table.name);
        let counters = Arc::<Counters>::default();
        let read = Arc::clone(&counters);
        self.register(table, definition.description, Some(definition), move || read.read());
        let bound = Command::Bound(table.id, definition.bound);
        match self.inner.backend.membership() {
            None => self.inner.backend.apply_local(bound),
            Some(membership) => {
                let runtime = membership.runtime().clone();
                runtime.spawn(async move {
                    // If the cluster does not decide, the next membership sets the bound.
                    let _ = membership.propose(bound).await;
                });
            }
        }
        Entries::new(self.clone(), definition, counters)
    }

    /// Opens a directory. Its user keeps an index of its own, whose hits and misses `lookups` returns.
    ///
    /// # Panics
    /// If the table is of another kind, or its ID or name is in use.
    pub fn directory<V>(
        &self,
        table: Table,
        description: CacheDescription,
        lookups: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) -> Directory<V> {
        assert_eq!(table.kind, TableKind::Directory, "{}", table.name);
        self.register(table, description, None, lookups);
        Directory::new(table.id)
    }

    /// Opens a table of ownership claims.
    ///
    /// # Panics
    /// If the table is of another kind, if its ID or name is in use, or outside of a tokio runtime.
    #[must_use]
    pub fn claims<K: Serialize + DeserializeOwned + Display>(&self, table: Table) -> Claims<K> {
        assert_eq!(table.kind, TableKind::Claims, "{}", table.name);
        Claims::new(self, table, |key, value| {
            CacheDescription::decoded(key, value, |key: K, ()| (key.to_string(), String::new()))
        })
    }

    pub(super) fn register(
        &self,
        table: Table,
        description: CacheDescription,
        definition: Option<Definition>,
        lookups: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) {
        let Table { id, name, kind } = table;
        let id = match kind {
            TableKind::Claims => Definition::locks(id),
            TableKind::Directory | TableKind::Shared => id,
        };
        let mut registered = self.inner.registered.lock();
        assert!(
            registered.values().all(|other| other.name != name),
            "there is already a table with the name {name}"
        );
        let new = RegisteredCache {
            name,
            kind,
            description,
            definition,
            lookups: Arc::new(lookups),
        };
        // Claims also occupy the plain ID of their table.
        let is_same = |other: &CacheId| other.0 | Definition::LOCKS == id.0 | Definition::LOCKS;
        assert!(
            !registered.keys().any(is_same),
            "table {name} has the ID of another table"
        );
        registered.insert(id, new);
    }

    /// Returns the statistics of all tables, sorted by name.
    #[must_use]
    pub fn info(&self) -> Vec<Info> {
        // Release our lock before taking the cluster's.
        let registered = self.inner.registered.lock().clone();
        let mut infos: Vec<Info> = registered
            .iter()
            .map(|(id, registered)| self.info_of(*id, registered))
            .collect();
        infos.sort_unstable_by_key(|info| info.name);
        infos
    }

    fn info_of(&self, id: CacheId, registered: &RegisteredCache) -> Info {
        let seen = self.inner.backend.read(|machine, _| {
            let bound = machine.bound(id);
            Some((machine.size(id), bound, machine.evicted(id)))
        });
        let (size, bound, evictions) = seen.unwrap_or_default();
        let (hits, misses) = (registered.lookups)();
        Info {
            name: registered.name,
            kind: registered.kind,
            size,
            bound,
            description: registered.description,
            hits,
            misses,
            evictions,
        }
    }

    fn definitions(&self) -> Vec<Definition> {
        let registered = self.inner.registered.lock();
        registered
            .values()
            .filter_map(|registered| registered.definition)
            .collect()
    }

    /// Returns the membership that these caches use.
    pub(crate) fn membership(&self) -> Option<Arc<Membership>> {
        self.inner.backend.membership()
    }

    /// Sets the fence of this process. Claims do not count while it is closed.
    pub(crate) fn set_fence(&self, fence: &Arc<Fence>) {
        self.inner.period.set_fence(fence);
    }

    /// Switches to the cluster's entries. Called while the cluster's state is locked.
    pub(crate) fn enter(&self, membership: &Arc<Membership>) {
        if !self.inner.period.is_active() {
            // While this node was fenced, others may have had the keys that it had claimed.
            self.inner.period.end();
        }
        self.inner.backend.enter(membership, &self.definitions());
    }

    /// Publishes this node's entries in the cluster.
    pub(crate) async fn publish(&self, membership: &Arc<Membership>) {
        publish::publish(&self.inner.backend, membership, &self.definitions()).await;
        // Another node may have the same keys.
        self.inner.period.notify();
    }

    /// Switches to local entries after this node has left the cluster.
    pub(crate) fn leave(&self) {
        // The cluster will give this node's keys to others.
        self.inner.period.end();
        self.inner.backend.leave(&self.definitions());
    }

    /// Marks this node as cut off from the cluster.
    pub(crate) fn cut_off(&self) {
        self.inner.period.end();
        self.inner.backend.cut_off(&self.definitions());
    }

    /// Removes expired entries, if this node is not a member.
    pub(crate) fn expire_local(&self) {
        self.inner.backend.apply_local(Command::Expire(clock::since_1970()));
    }
}

/// Random number, unique in practice.
pub(super) fn random_id() -> u64 {
    u64::from_be_bytes(base::random::bytes())
}
