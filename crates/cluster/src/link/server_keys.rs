//! Cache of the public key hashes that nodes register in the database at startup.
//!
//! A node links only to peers with a registered key. A node running on a copy of the database therefore cannot join,
//! since its key is registered only in the copy.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use storage::RegisteredNode;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::process_key::KeyHash;
use super::rejected::{RejectedPeer, RejectedPeers};

/// Cache capacity. Twice the maximum cluster size, because a restarted node's old key stays cached alongside its new
/// one.
const MAX_CACHED_KEYS: usize = 2 * storage::Cluster::MAX_MEMBERS;
/// Minimum interval between reads triggered by unknown keys, so that unauthenticated clients cannot overload the
/// database.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a rejection by a peer is considered current. A joining node retries more often than this.
const REJECTION_TTL: Duration = Duration::from_secs(10);

/// The registered keys known to this process.
pub struct ServerKeys {
    registry: storage::Cluster,
    /// Keys stay cached after they disappear from the registry, because a database failover can lose the registration
    /// of a running member. This also retains the keys of processes that have exited, which is harmless because a
    /// private key does not outlive its process.
    cached_keys: Mutex<BTreeSet<KeyHash>>,
    /// Serializes database reads.
    read_lock: Semaphore,
    /// Start time of the last read triggered by an unknown key.
    last_read: Mutex<Option<Instant>>,
    rejected_peers: RejectedPeers,
    /// The last peer to reject this node as unregistered, and when it did so.
    rejected_by: Mutex<Option<(SocketAddr, Instant)>>,
}

impl ServerKeys {
    /// Creates a cache that initially contains only this process's key.
    #[must_use]
    pub fn new(registry: storage::Cluster, own_key: KeyHash) -> Self {
        Self {
            registry,
            cached_keys: Mutex::new([own_key].into()),
            read_lock: Semaphore::new(1),
            last_read: Mutex::default(),
            rejected_peers: RejectedPeers::default(),
            rejected_by: Mutex::default(),
        }
    }

    /// Returns whether `key` is registered. The database is read only on a cache miss, so members can reconnect during
    /// an outage.
    ///
    /// # Errors
    /// Fails if the key is not cached and the database cannot be read.
    pub(crate) async fn contains(&self, key: KeyHash) -> io::Result<bool> {
        let requested_at = Instant::now();
        if self.is_cached(&key) {
            return Ok(true);
        }
        let _permit = self.read_lock.acquire().await.map_err(io::Error::other)?;
        let last_read = *self.last_read.lock();
        // Skip the read if another task started one after this lookup began.
        if !self.is_cached(&key) && last_read.is_none_or(|started_at| started_at < requested_at) {
            if let Some(started_at) = last_read {
                tokio::time::sleep_until(started_at + MIN_READ_INTERVAL).await;
            }
            let started_at = Instant::now();
            let nodes = self.registry.nodes().await.map_err(io::Error::other)?;
            *self.last_read.lock() = Some(started_at);
            self.update(&nodes);
        }
        Ok(self.is_cached(&key))
    }

    fn is_cached(&self, key: &KeyHash) -> bool {
        self.cached_keys.lock().contains(key)
    }

    /// Adds the keys of registered nodes, and returns whether any were new.
    pub(crate) fn update(&self, nodes: &[RegisteredNode]) -> bool {
        self.add(nodes.iter().map(|node| node.link_key).collect())
    }

    /// Adds keys, and returns whether any were new.
    pub(crate) fn add(&self, keys: BTreeSet<KeyHash>) -> bool {
        let mut cached_keys = self.cached_keys.lock();
        if cached_keys.is_superset(&keys) {
            return false;
        }
        if cached_keys.len() + keys.len() > MAX_CACHED_KEYS {
            cached_keys.clear();
        }
        cached_keys.extend(keys);
        true
    }

    /// Returns all known keys, to be shared with peers that cannot read the database.
    pub(crate) fn all(&self) -> BTreeSet<KeyHash> {
        self.cached_keys.lock().clone()
    }

    /// Records and logs the rejection of an unregistered node.
    pub(crate) fn on_rejected(&self, address: IpAddr) {
        if self.rejected_peers.record(address, crate::clock::wall_time()) {
            tracing::warn!(
                target: "cluster",
                %address,
                "rejected a node that is not registered in this node's database; it may be using a copy of the \
                 database",
            );
        }
    }

    /// Returns the nodes rejected within the last hour.
    pub(crate) fn rejected_peers(&self) -> Vec<RejectedPeer> {
        self.rejected_peers.recent(crate::clock::wall_time())
    }

    /// Records that a peer has rejected this node as unregistered. The first rejection in a series is logged, because
    /// this node may be unable to serve clients for minutes.
    pub(crate) fn on_rejected_by(&self, address: SocketAddr) {
        let is_repeat = self.rejected_by().is_some();
        *self.rejected_by.lock() = Some((address, Instant::now()));
        if !is_repeat {
            tracing::warn!(
                target: "cluster",
                %address,
                "rejected by a node that uses a different database; if this node is using a copy, set \
                 cluster.enabled to false on it",
            );
        }
    }

    /// Returns the socket address of a peer that is currently rejecting this node.
    pub(crate) fn rejected_by(&self) -> Option<SocketAddr> {
        let (address, at) = (*self.rejected_by.lock())?;
        (at.elapsed() < REJECTION_TTL).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::{HeartbeatState, NodeRegistration, NodeStatus, Options, Storage};

    use super::*;

    async fn register(registry: &storage::Cluster, node_key: &str, link_key: KeyHash) {
        let registration = NodeRegistration {
            node_key: node_key.to_owned(),
            name: node_key.to_owned(),
            version: "1".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            link_key,
            state: HeartbeatState {
                node_status: NodeStatus::Joining,
                addresses: Vec::new(),
            },
        };
        registry.register(&registration).await.unwrap();
    }

    #[tokio::test]
    async fn accepts_only_registered_keys_and_caches_them() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let keys = ServerKeys::new(storage.cluster().clone(), [1; 32]);
        assert!(keys.contains([1; 32]).await.unwrap(), "own key should be accepted");
        assert!(!keys.contains([2; 32]).await.unwrap());
        register(storage.cluster(), "two", [2; 32]).await;
        assert!(keys.contains([2; 32]).await.unwrap());
        // The replaced process may still be a member, so its key must stay valid.
        register(storage.cluster(), "two", [3; 32]).await;
        assert!(keys.contains([3; 32]).await.unwrap());
        storage.close().await.unwrap();
        for key in [[1; 32], [2; 32], [3; 32]] {
            assert!(keys.contains(key).await.unwrap());
        }
        assert!(
            keys.contains([4; 32]).await.is_err(),
            "cache miss should fail without a database"
        );
        assert!(keys.add([[4; 32]].into()) && !keys.add([[4; 32]].into()));
        assert!(
            keys.contains([4; 32]).await.unwrap(),
            "key shared by a peer should be accepted"
        );
    }

    #[tokio::test]
    async fn cache_size_is_capped() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let keys = ServerKeys::new(storage.cluster().clone(), [1; 32]);
        for count in 0..2 * MAX_CACHED_KEYS as u64 {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&count.to_be_bytes());
            keys.add([key].into());
            assert!(keys.all().len() <= MAX_CACHED_KEYS);
        }
    }
}
