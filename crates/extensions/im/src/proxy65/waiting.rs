//! Connections that have completed the handshake and are waiting for activation.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use transport::{ConnectionPermit, Socket};

/// A client's connection. It keeps its permit while waiting, so the node's connection limits also bound the number of
/// waiting clients.
pub(super) struct Client {
    pub(super) socket: Socket,
    pub(super) permit: ConnectionPermit,
}

/// Waiting clients and their IDs, keyed by destination hash.
#[derive(Default)]
pub(super) struct WaitingClients {
    by_destination: Mutex<HashMap<String, Vec<(u64, Client)>>>,
    last_id: AtomicU64,
}

impl WaitingClients {
    /// Adds a client and returns its ID, or `None` if two clients are already waiting on `destination`.
    pub(super) fn add(&self, destination: &str, client: Client) -> Option<u64> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let mut waiting = self.by_destination.lock();
        let clients = waiting.entry(destination.to_owned()).or_default();
        (clients.len() < 2).then(|| {
            clients.push((id, client));
            id
        })
    }

    /// Closes a client's connection if it is still waiting.
    pub(super) fn remove(&self, destination: &str, id: u64) {
        let mut waiting = self.by_destination.lock();
        if let Some(clients) = waiting.get_mut(destination) {
            clients.retain(|(other, _)| *other != id);
            if clients.is_empty() {
                waiting.remove(destination);
            }
        }
    }

    /// Removes and returns the pair of clients for `destination`, or `None` unless both have connected.
    pub(super) fn take_both(&self, destination: &str) -> Option<[Client; 2]> {
        let mut waiting = self.by_destination.lock();
        if waiting.get(destination)?.len() < 2 {
            return None;
        }
        let mut clients = waiting.remove(destination)?.into_iter().map(|(_, client)| client);
        Some([clients.next()?, clients.next()?])
    }
}
