//! The `ClusteredCache` handle and its registry of open tables.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::CacheBackend;
use super::definition::{CacheDescription, Counters, Definition, TableInfo};
use super::period::ValidityPeriod;
use super::tables::{Table, TableKind};
use super::{Claims, Directory, Entries, publish};
use crate::state::{CacheId, Command};
use crate::{Fence, Membership, clock};

/// This node's replica of the clustered cache. Clones refer to the same replica.
#[derive(Clone)]
pub struct ClusteredCache {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) backend: CacheBackend,
    pub(super) registered: Mutex<BTreeMap<CacheId, RegisteredCache>>,
    /// Version tag that `Entries::put` gives to the entries this process owns.
    pub(super) own_stamp: u64,
    /// Current validity period for claims.
    pub(super) period: ValidityPeriod,
}

#[derive(Clone)]
pub(super) struct RegisteredCache {
    pub(super) name: &'static str,
    kind: TableKind,
    pub(super) description: CacheDescription,
    /// `None` for a [`Directory`], whose entries are republished by the caller.
    definition: Option<Definition>,
    /// Returns the table's hit and miss counts.
    lookups: Arc<dyn Fn() -> (u64, u64) + Send + Sync>,
}

impl Default for ClusteredCache {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusteredCache {
    /// Creates an empty cache, which is local until it is passed to a [`Cluster`](crate::Cluster).
    #[must_use]
    pub fn new() -> Self {
        let inner = Inner {
            backend: CacheBackend::new(),
            registered: Mutex::default(),
            own_stamp: random_id(),
            period: ValidityPeriod::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Opens a key-value table.
    ///
    /// # Panics
    /// Panics if the table is a claims table, or if its ID or name is already in use.
    #[must_use]
    pub fn entries<K, V>(&self, definition: Definition) -> Entries<K, V>
    where
        K: Serialize + DeserializeOwned,
        V: Serialize + DeserializeOwned,
    {
        let table = definition.table;
        assert_ne!(table.kind, TableKind::Claims, "{}", table.name);
        let counters = Arc::<Counters>::default();
        let stats = Arc::clone(&counters);
        self.register(table, definition.description, Some(definition), move || stats.read());
        let set_limits = Command::SetLimits(table.id, definition.limits);
        match self.inner.backend.membership() {
            None => self.inner.backend.apply_local(set_limits),
            Some(membership) => {
                let runtime = membership.runtime().clone();
                runtime.spawn(async move {
                    // If this fails, the limits are set on the next join.
                    let _ = membership.propose(set_limits).await;
                });
            }
        }
        Entries::new(self.clone(), definition, counters)
    }

    /// Opens a directory. The caller maintains its own index, and reports that index's hits and misses through
    /// `lookups`.
    ///
    /// # Panics
    /// Panics if the table is not a directory, or if its ID or name is already in use.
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
    /// Panics if the table is not a claims table, if its ID or name is already in use, or if called outside a Tokio
    /// runtime.
    #[must_use]
    pub fn claims<K: Serialize + DeserializeOwned + Display>(&self, table: Table) -> Claims<K> {
        assert_eq!(table.kind, TableKind::Claims, "{}", table.name);
        Claims::new(self, table, |key, value| {
            CacheDescription::describe_decoded(key, value, |key: K, ()| (key.to_string(), String::new()))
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
            TableKind::Claims => Definition::lock_table_id(id),
            TableKind::Directory | TableKind::Shared => id,
        };
        let mut registered = self.inner.registered.lock();
        assert!(
            registered.values().all(|other| other.name != name),
            "duplicate table name {name}"
        );
        let new = RegisteredCache {
            name,
            kind,
            description,
            definition,
            lookups: Arc::new(lookups),
        };
        // Compare IDs while ignoring the lock bit, because a claims table occupies both variants of its ID.
        let is_same = |other: &CacheId| other.0 | Definition::LOCK_TABLE_BIT == id.0 | Definition::LOCK_TABLE_BIT;
        assert!(!registered.keys().any(is_same), "duplicate ID for table {name}");
        registered.insert(id, new);
    }

    /// Returns the statistics of all tables, sorted by name.
    #[must_use]
    pub fn info(&self) -> Vec<TableInfo> {
        // Release our lock before taking the replicated state's.
        let registered = self.inner.registered.lock().clone();
        let mut infos: Vec<TableInfo> = registered
            .iter()
            .map(|(id, registered)| self.table_info(*id, registered))
            .collect();
        infos.sort_unstable_by_key(|info| info.name);
        infos
    }

    fn table_info(&self, id: CacheId, registered: &RegisteredCache) -> TableInfo {
        let stats = self.inner.backend.read(|machine, _| {
            let limits = machine.limits(id);
            Some((machine.size(id), limits, machine.eviction_count(id)))
        });
        let (size, limits, evictions) = stats.unwrap_or_default();
        let (hits, misses) = (registered.lookups)();
        TableInfo {
            name: registered.name,
            kind: registered.kind,
            size,
            limits,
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

    /// Returns the membership backing the cache, or `None` if the entries are local.
    pub(crate) fn membership(&self) -> Option<Arc<Membership>> {
        self.inner.backend.membership()
    }

    /// Sets the process's fence. Claims are invalid while it is closed.
    pub(crate) fn set_fence(&self, fence: &Arc<Fence>) {
        self.inner.period.set_fence(fence);
    }

    /// Switches to the replicated state. Called while that state is locked.
    pub(crate) fn join(&self, membership: &Arc<Membership>) {
        if !self.inner.period.is_active() {
            // Other nodes may have owned our keys while we were fenced.
            self.inner.period.start_next();
        }
        self.inner.backend.join(membership, &self.definitions());
    }

    /// Publishes this node's entries to the cluster.
    pub(crate) async fn publish(&self, membership: &Arc<Membership>) {
        publish::publish(&self.inner.backend, membership, &self.definitions()).await;
        // Some claims may have been lost to a node that already owned the key.
        self.inner.period.notify();
    }

    /// Switches to local entries after this node has left the cluster.
    pub(crate) fn leave(&self) {
        // The cluster is now free to reassign this node's keys.
        self.inner.period.start_next();
        self.inner.backend.leave(&self.definitions());
    }

    /// Marks this node as cut off, meaning that it lost its membership without leaving voluntarily.
    pub(crate) fn cut_off(&self) {
        self.inner.period.start_next();
        self.inner.backend.cut_off(&self.definitions());
    }

    /// Removes expired entries, if this node is not a member.
    pub(crate) fn expire_local(&self) {
        self.inner.backend.apply_local(Command::Expire(clock::unix_micros()));
    }
}

/// Returns a random ID that is unique for practical purposes.
pub(super) fn random_id() -> u64 {
    u64::from_be_bytes(base::random::bytes())
}
