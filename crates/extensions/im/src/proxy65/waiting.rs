//! Connections of clients that wait for each other.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use transport::{ConnectionPermit, Socket};

/// Connection of a client. The connection limits of the server also limit the number of those that wait.
pub(super) struct Client {
    pub(super) socket: Socket,
    pub(super) permit: ConnectionPermit,
}

/// Waiting clients by their destination, each with a number.
#[derive(Default)]
pub(super) struct WaitingClients {
    by_destination: Mutex<HashMap<String, Vec<(u64, Client)>>>,
    last_id: AtomicU64,
}

impl WaitingClients {
    /// Adds a client. Returns its number, or none if two others have the destination already.
    pub(super) fn add(&self, destination: &str, client: Client) -> Option<u64> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let mut waiting = self.by_destination.lock();
        let clients = waiting.entry(destination.to_owned()).or_default();
        (clients.len() < 2).then(|| {
            clients.push((id, client));
            id
        })
    }

    /// Closes the connection of a client that still waits.
    pub(super) fn remove(&self, destination: &str, id: u64) {
        let mut waiting = self.by_destination.lock();
        if let Some(clients) = waiting.get_mut(destination) {
            clients.retain(|(other, _)| *other != id);
            if clients.is_empty() {
                waiting.remove(destination);
            }
        }
    }

    /// Takes both clients of a destination; none if one of them is missing.
    pub(super) fn take_both(&self, destination: &str) -> Option<[Client; 2]> {
        let mut waiting = self.by_destination.lock();
        if waiting.get(destination)?.len() < 2 {
            return None;
        }
        let mut clients = waiting.remove(destination)?.into_iter().map(|(_, client)| client);
        Some([clients.next()?, clients.next()?])
    }
}
