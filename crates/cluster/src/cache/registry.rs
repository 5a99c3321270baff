//! List of all caches of a process.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::CacheBackend;
use super::definition::{CacheDescription, Counters, Definition, Info};
use super::period::Period;
use super::{Cache, publish};
use crate::state::{CacheId, Command};
use crate::{Fence, Membership, clock};

/// All caches of one process. Clones refer to the same caches.
#[derive(Clone)]
pub struct Caches {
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
    pub(super) description: CacheDescription,
    /// `None` if the entries are written by other code.
    definition: Option<Definition>,
    lookups: Arc<dyn Fn() -> (u64, u64) + Send + Sync>,
}

impl Default for Caches {
    fn default() -> Self {
        Self::new()
    }
}

impl Caches {
    /// Creates the caches of a standalone process, until a [`Cluster`](crate::Cluster) is started with them.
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

    /// Creates a cache.
    ///
    /// # Panics
    /// If another cache has the same number or name. Both are fixed in the code that owns the cache.
    #[must_use]
    pub fn cache<K, V>(&self, definition: Definition) -> Cache<K, V>
    where
        K: Serialize + DeserializeOwned,
        V: Serialize + DeserializeOwned,
    {
        assert!(
            definition.id.0 < Definition::LOCKS,
            "the number of cache {} is reserved for locks",
            definition.name
        );
        let counters = Arc::<Counters>::default();
        let read = Arc::clone(&counters);
        let (id, name) = (definition.id, definition.name);
        self.register(id, name, definition.description, Some(definition), move || read.read());
        let bound = Command::Bound(definition.id, definition.bound);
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
        Cache::new(self.clone(), definition, counters)
    }

    /// Lists a cache whose entries are written and read by other code, with commands. `lookups` returns its hits and
    /// misses.
    ///
    /// # Panics
    /// Like [`Caches::cache`].
    pub fn observe(
        &self,
        id: CacheId,
        name: &'static str,
        description: CacheDescription,
        lookups: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) {
        self.register(id, name, description, None, lookups);
    }

    pub(super) fn register(
        &self,
        id: CacheId,
        name: &'static str,
        description: CacheDescription,
        definition: Option<Definition>,
        lookups: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) {
        let mut registered = self.inner.registered.lock();
        assert!(
            registered.values().all(|other| other.name != name),
            "there is already a cache with the name {name}"
        );
        let new = RegisteredCache {
            name,
            description,
            definition,
            lookups: Arc::new(lookups),
        };
        // A cache and its locks share a number, and a placement is registered by its locks.
        let is_same = |other: &CacheId| other.0 | Definition::LOCKS == id.0 | Definition::LOCKS;
        assert!(
            !registered.keys().any(is_same),
            "cache {name} has the number of another cache"
        );
        registered.insert(id, new);
    }

    /// Returns the statistics of all caches, sorted by name.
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
    getrandom::u64().expect("the system's random source works")
}
