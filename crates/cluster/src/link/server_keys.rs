//! Keys of the server processes that are registered in the database. A node links only to processes with these keys. So
//! a server on a copy of the database cannot join: its own key is only in the copy.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use storage::Server;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::process_key::KeyHash;
use super::refused::{RefusedServer, RefusedServers};

/// Limit for known keys: twice as many as there can be registered servers, because keys of earlier processes stay.
const MAX_KNOWN: usize = 2 * storage::Cluster::MAX_MEMBERS;
/// Shortest time between two reads that unknown keys cause, so that strangers cannot keep the database busy.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a refusal by another server counts as the present state. A node that joins tries more often.
const REFUSAL_VALID: Duration = Duration::from_secs(10);

/// The registered keys, as far as this process knows them.
pub struct ServerKeys {
    registry: storage::Cluster,
    /// Also contains keys that are not registered any more. Their processes may be members whose registration was lost
    /// in a failover of the database; the others have ended, and their private keys with them.
    known: Mutex<BTreeSet<KeyHash>>,
    /// Allows one read at a time.
    reading: Semaphore,
    /// Time when the last read for an unknown key began.
    last_read: Mutex<Option<Instant>>,
    refused: RefusedServers,
    /// Server that does not find this one in its database, and the time of its answer.
    refused_by: Mutex<Option<(SocketAddr, Instant)>>,
}

impl ServerKeys {
    /// Creates the list for a process with this key.
    #[must_use]
    pub fn new(registry: storage::Cluster, own: KeyHash) -> Self {
        Self {
            registry,
            known: Mutex::new([own].into()),
            reading: Semaphore::new(1),
            last_read: Mutex::default(),
            refused: RefusedServers::default(),
            refused_by: Mutex::default(),
        }
    }

    /// Returns whether a process with this key is registered. Reads the database only if the key is unknown, so that
    /// members can connect again without the database.
    ///
    /// # Errors
    /// If the key is unknown and the database cannot be read.
    pub(crate) async fn contains(&self, key: KeyHash) -> io::Result<bool> {
        let asked = Instant::now();
        if self.is_known(&key) {
            return Ok(true);
        }
        let _turn = self.reading.acquire().await.map_err(io::Error::other)?;
        let last_read = *self.last_read.lock();
        // A read that began later has already answered this question.
        if !self.is_known(&key) && last_read.is_none_or(|began| began < asked) {
            if let Some(began) = last_read {
                tokio::time::sleep_until(began + MIN_READ_INTERVAL).await;
            }
            let began = Instant::now();
            let servers = self.registry.servers().await.map_err(io::Error::other)?;
            *self.last_read.lock() = Some(began);
            self.update(&servers);
        }
        Ok(self.is_known(&key))
    }

    fn is_known(&self, key: &KeyHash) -> bool {
        self.known.lock().contains(key)
    }

    /// Adds the keys of the registered servers. Returns whether one of them is new.
    pub(crate) fn update(&self, servers: &[Server]) -> bool {
        self.add(servers.iter().map(|server| server.link_key).collect())
    }

    /// Adds keys. Returns whether one of them is new.
    pub(crate) fn add(&self, keys: BTreeSet<KeyHash>) -> bool {
        let mut known = self.known.lock();
        if known.is_superset(&keys) {
            return false;
        }
        if known.len() + keys.len() > MAX_KNOWN {
            known.clear();
        }
        known.extend(keys);
        true
    }

    /// Returns all known keys, for a node that cannot read the database.
    pub(crate) fn all(&self) -> BTreeSet<KeyHash> {
        self.known.lock().clone()
    }

    /// Records and logs that a server at this address was refused because it is not registered.
    pub(crate) fn on_refused(&self, address: IpAddr) {
        if self.refused.record(address, crate::clock::wall_time()) {
            tracing::warn!(
                target: "cluster",
                %address,
                "refused a server that is not in this server's database; does it use a copy of the database?",
            );
        }
    }

    /// Returns the servers that were refused in the last hour.
    pub(crate) fn refused(&self) -> Vec<RefusedServer> {
        self.refused.recent(crate::clock::wall_time())
    }

    /// Records that the server at this address does not find this one in its database. Logs the first of several
    /// refusals in a row: this server may not serve clients for minutes.
    pub(crate) fn on_refused_by(&self, address: SocketAddr) {
        let is_known = self.refused_by().is_some();
        *self.refused_by.lock() = Some((address, Instant::now()));
        if !is_known {
            tracing::warn!(
                target: "cluster",
                %address,
                "refused by a server with another database; if this one uses a copy, set cluster.enabled to false here",
            );
        }
    }

    /// Returns the address of a server that refuses this one at present.
    pub(crate) fn refused_by(&self) -> Option<SocketAddr> {
        let (address, at) = (*self.refused_by.lock())?;
        (at.elapsed() < REFUSAL_VALID).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::{NewServer, NodeStatus, Options, ServerState, Storage};

    use super::*;

    async fn register(registry: &storage::Cluster, server_key: &str, link_key: KeyHash) {
        let server = NewServer {
            server_key: server_key.to_owned(),
            name: server_key.to_owned(),
            version: "1".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            link_key,
            state: ServerState {
                node_status: NodeStatus::Joining,
                addresses: Vec::new(),
            },
        };
        registry.register(&server).await.unwrap();
    }

    #[tokio::test]
    async fn only_registered_keys_are_accepted_and_known_ones_need_no_database() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let keys = ServerKeys::new(storage.cluster().clone(), [1; 32]);
        assert!(keys.contains([1; 32]).await.unwrap(), "its own");
        assert!(!keys.contains([2; 32]).await.unwrap());
        register(storage.cluster(), "two", [2; 32]).await;
        assert!(keys.contains([2; 32]).await.unwrap());
        // The process was replaced, but it may still be a member.
        register(storage.cluster(), "two", [3; 32]).await;
        assert!(keys.contains([3; 32]).await.unwrap());
        storage.close().await.unwrap();
        for known in [[1; 32], [2; 32], [3; 32]] {
            assert!(keys.contains(known).await.unwrap());
        }
        assert!(
            keys.contains([4; 32]).await.is_err(),
            "unknown, and there is no database"
        );
        assert!(keys.add([[4; 32]].into()) && !keys.add([[4; 32]].into()));
        assert!(keys.contains([4; 32]).await.unwrap(), "another node knows it");
    }

    #[tokio::test]
    async fn the_number_of_known_keys_is_limited() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let keys = ServerKeys::new(storage.cluster().clone(), [1; 32]);
        for count in 0..2 * MAX_KNOWN as u64 {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&count.to_be_bytes());
            keys.add([key].into());
            assert!(keys.all().len() <= MAX_KNOWN);
        }
    }
}
