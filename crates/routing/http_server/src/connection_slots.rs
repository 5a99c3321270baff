//! Connection slots for a listener, with a quota per IP address.
//!
//! New connections evict idle ones, so an attacker cannot exhaust the slots by opening connections and sending nothing.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use axum::body::Body;
use hyper::body::{Bytes, Frame, SizeHint};
use tokio_util::sync::CancellationToken;
use transport::client_network;

use crate::HttpLimits;

/// The open connections of a listener.
pub(crate) struct ConnectionSlots {
    limits: HttpLimits,
    /// Oldest first.
    open: Mutex<Vec<Arc<OpenConnection>>>,
}

struct OpenConnection {
    /// The IP address or network that is treated as a single client.
    client: IpAddr,
    is_busy: AtomicBool,
    /// Total response body bytes sent.
    sent_bytes: AtomicU64,
    /// Canceled when the connection is evicted.
    evicted: CancellationToken,
}

/// A connection's slot, released on drop.
pub(crate) struct Slot {
    slots: Arc<ConnectionSlots>,
    connection: Arc<OpenConnection>,
}

/// Marks a connection as busy until it is dropped.
pub(crate) struct BusyGuard(Arc<OpenConnection>);

/// A response body that keeps its connection marked busy until it has been sent.
pub(crate) struct BusyBody {
    body: Body,
    busy: BusyGuard,
}

impl ConnectionSlots {
    pub(crate) fn new(limits: HttpLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            open: Mutex::default(),
        })
    }

    /// Acquires a slot for a new connection.
    ///
    /// If the IP address is at its quota or the listener is full, evicts an idle connection, or returns `None` if none
    /// is idle. Proxies and loopback addresses have no quota, because many clients share them.
    pub(crate) fn acquire(self: &Arc<Self>, address: IpAddr, is_proxy: bool) -> Option<Slot> {
        let HttpLimits {
            connections,
            connections_per_address,
            loopback_connections,
            ..
        } = self.limits;
        let client = client_network(address);
        let is_local = address.to_canonical().is_loopback();
        let reserved = if is_local { 0 } else { loopback_connections };
        let mut open = self.lock();
        let client_connections = open.iter().filter(|other| other.client == client).count();
        if !is_proxy && !is_local && client_connections >= connections_per_address {
            evict_idle(&mut open, Some(client))?;
        } else if open.len() + reserved >= connections {
            evict_idle(&mut open, None)?;
        }
        let connection = Arc::new(OpenConnection {
            client,
            is_busy: AtomicBool::new(false),
            sent_bytes: AtomicU64::new(0),
            evicted: CancellationToken::new(),
        });
        open.push(Arc::clone(&connection));
        Some(Slot {
            slots: Arc::clone(self),
            connection,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<OpenConnection>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Evicts the oldest idle connection of `client` if given, or else of the client with the most connections. Returns
/// `None` if none is idle.
fn evict_idle(open: &mut Vec<Arc<OpenConnection>>, client: Option<IpAddr>) -> Option<()> {
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    for connection in open.iter() {
        *counts.entry(connection.client).or_default() += 1;
    }
    let candidates = open.iter().enumerate().filter(|(_, connection)| {
        !connection.is_busy.load(Ordering::Relaxed) && client.is_none_or(|client| connection.client == client)
    });
    let (index, _) = candidates.max_by_key(|(index, connection)| (counts[&connection.client], Reverse(*index)))?;
    open.remove(index).evicted.cancel();
    Some(())
}

impl Slot {
    /// Runs `connection` until it finishes or is evicted.
    pub(crate) async fn run(&self, connection: impl Future<Output = ()>) {
        self.connection.evicted.run_until_cancelled(connection).await;
    }

    /// Returns the total response body bytes sent on this connection.
    pub(crate) fn sent_bytes(&self) -> u64 {
        self.connection.sent_bytes.load(Ordering::Relaxed)
    }

    /// Marks the connection as busy, which protects it from eviction.
    pub(crate) fn begin_request(&self) -> BusyGuard {
        self.connection.is_busy.store(true, Ordering::Relaxed);
        BusyGuard(Arc::clone(&self.connection))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.slots.lock();
        open.retain(|connection| !Arc::ptr_eq(connection, &self.connection));
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.is_busy.store(false, Ordering::Relaxed);
    }
}

impl BusyBody {
    pub(crate) fn new(body: Body, busy: BusyGuard) -> Self {
        Self { body, busy }
    }
}

impl hyper::body::Body for BusyBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            self.busy.0.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn slots() -> Arc<ConnectionSlots> {
        ConnectionSlots::new(HttpLimits {
            connections: 10,
            connections_per_address: 4,
            loopback_connections: 2,
            ..HttpLimits::default()
        })
    }

    /// Opens up to `count` connections from `address`, stopping at the first rejection.
    fn open(
        slots: &Arc<ConnectionSlots>,
        address: &str,
        count: usize,
        is_busy: bool,
    ) -> Vec<(Slot, Option<BusyGuard>)> {
        let address = address.parse().unwrap();
        let taken = (0..count).map_while(|_| slots.acquire(address, false));
        taken
            .map(|slot| {
                let busy = is_busy.then(|| slot.begin_request());
                (slot, busy)
            })
            .collect()
    }

    fn is_evicted((slot, _): &(Slot, Option<BusyGuard>)) -> bool {
        slot.connection.evicted.is_cancelled()
    }

    #[test]
    fn ip_at_quota_evicts_own_oldest_idle_connection() {
        let slots = slots();
        let other = open(&slots, "192.0.2.2", 1, false);
        let idle = open(&slots, "192.0.2.1", 6, false);
        let evicted: Vec<_> = idle.iter().map(is_evicted).collect();
        assert_eq!(evicted, [true, true, false, false, false, false]);
        assert!(!is_evicted(&other[0]));
        drop(idle);
        assert_eq!(slots.lock().len(), 1, "a closed connection frees its slot");

        let busy = open(&slots, "2001:db8::1", 6, true);
        assert_eq!(busy.len(), 4, "busy connections must not be evicted");
        assert!(
            slots.acquire("2001:db8::ffff".parse().unwrap(), false).is_none(),
            "addresses in the same /64 share a quota"
        );
        assert!(slots.acquire("2001:db8:0:1::1".parse().unwrap(), false).is_some());
        drop(busy);
        assert!(slots.acquire("2001:db8::1".parse().unwrap(), false).is_some());
    }

    #[test]
    fn full_listener_evicts_from_ip_with_most_connections() {
        let slots = slots();
        let few = open(&slots, "192.0.2.1", 1, false);
        let most = open(&slots, "192.0.2.2", 4, false);
        let some = open(&slots, "192.0.2.3", 3, false);
        let new = open(&slots, "192.0.2.4", 1, false);
        assert_eq!(new.len(), 1);
        assert_eq!(most.iter().filter(|slot| is_evicted(slot)).count(), 1);
        assert!(is_evicted(&most[0]) && !few.iter().chain(&some).any(is_evicted));
    }

    #[test]
    fn slots_are_reserved_for_loopback() {
        let slots = slots();
        let busy = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|address| open(&slots, address, 4, true));
        assert_eq!(busy.iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 0]);
        assert_eq!(open(&slots, "127.0.0.1", 4, true).len(), 2);
    }

    #[test]
    fn proxy_is_exempt_from_quota() {
        let slots = slots();
        let address = "10.0.0.1".parse().unwrap();
        let taken: Vec<_> = (0..8).map_while(|_| slots.acquire(address, true)).collect();
        assert!(taken.iter().all(|slot| !slot.connection.evicted.is_cancelled()));
        assert_eq!(taken.len(), 8);
    }
}
