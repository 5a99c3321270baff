//! One peer: its two connections, and the streams in both directions. Exists until its node is declared dead.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::control::Control;
use super::hello::{Hello, Purpose};
use super::window::Window;
use crate::{Group, NodeId};

/// Limit for received messages that wait for the handler. More wait at the sender, which counts their bytes.
const MAX_RECEIVED_MESSAGES: usize = 64;
/// Limit for requests of one peer that are handled at the same time. Further ones are refused as busy.
const MAX_CALLS_HANDLED: usize = 256;

pub(crate) type Arrived = (u64, Bytes);

/// A connection in use.
pub(crate) struct ActiveConnection {
    pub(crate) connection: u64,
    /// `true` if the node with the lower id made the connection. If two nodes connect to each other at the same time,
    /// this one stays.
    pub(crate) preferred: bool,
    pub(crate) close: CancellationToken,
    pub(crate) group: Option<Group>,
    pub(crate) control: Option<Arc<Control>>,
    pub(crate) hello: Hello,
}

/// State of one peer.
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) gone: CancellationToken,
    pub(crate) addresses: Mutex<Vec<SocketAddr>>,
    pub(crate) window: Mutex<Window>,
    /// Notified when there is something to write on the data connection. Shared with the task that handles received
    /// messages.
    pub(crate) writable: Arc<Notify>,
    /// Number of the last handled message.
    pub(crate) handled: Arc<AtomicU64>,
    /// Number of the last message that was acknowledged to the peer. If the connection breaks, the acknowledgement may
    /// be lost; the next connection repeats it.
    pub(crate) acked: AtomicU64,
    pub(crate) serving: Arc<Semaphore>,
    pub(crate) round_trip_us: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    arriving: Mutex<u64>,
    arrived: mpsc::Sender<Arrived>,
    heard: Mutex<Option<Instant>>,
    control: Slot,
    data: Slot,
}

#[derive(Default)]
struct Slot {
    active: Mutex<Option<ActiveConnection>>,
    changed: Notify,
}

/// A message number is missing in a peer's stream. This is a bug in one of the two nodes.
#[derive(Debug)]
pub(crate) struct Gap;

impl Peer {
    pub(crate) fn new(node: NodeId) -> (Arc<Self>, mpsc::Receiver<Arrived>) {
        let (arrived, arrivals) = mpsc::channel(MAX_RECEIVED_MESSAGES);
        let peer = Self {
            node,
            gone: CancellationToken::new(),
            addresses: Mutex::default(),
            window: Mutex::default(),
            writable: Arc::default(),
            handled: Arc::default(),
            acked: AtomicU64::new(0),
            serving: Arc::new(Semaphore::new(MAX_CALLS_HANDLED)),
            round_trip_us: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            arriving: Mutex::new(0),
            arrived,
            heard: Mutex::default(),
            control: Slot::default(),
            data: Slot::default(),
        };
        (Arc::new(peer), arrivals)
    }

    fn slot(&self, purpose: Purpose) -> &Slot {
        match purpose {
            Purpose::Data => &self.data,
            Purpose::Control | Purpose::Probe => &self.control,
        }
    }

    /// Uses a new connection, unless the existing one takes precedence. `received` is the last message of our stream
    /// that the peer has.
    pub(crate) fn admit(&self, purpose: Purpose, active: ActiveConnection, received: u64) -> bool {
        let mut current = self.slot(purpose).active.lock();
        let stays = |old: &ActiveConnection| old.preferred && !active.preferred && !old.close.is_cancelled();
        if self.gone.is_cancelled() || current.as_ref().is_some_and(stays) {
            return false;
        }
        if purpose == Purpose::Data && !self.window.lock().resume(active.connection, received) {
            return false;
        }
        if let Some(old) = current.replace(active) {
            old.close.cancel();
        }
        true
    }

    /// Removes a connection, if it is still in use, and wakes the task that makes a new one.
    pub(crate) fn remove_connection(&self, purpose: Purpose, connection: u64) {
        let slot = self.slot(purpose);
        slot.active.lock().take_if(|active| active.connection == connection);
        slot.changed.notify_one();
    }

    pub(crate) fn is_up(&self, purpose: Purpose) -> bool {
        let active = self.slot(purpose).active.lock();
        active.as_ref().is_some_and(|active| !active.close.is_cancelled())
    }

    /// Waits for a change that may require a new connection.
    pub(crate) async fn changed(&self, purpose: Purpose) {
        self.slot(purpose).changed.notified().await;
    }

    /// Checks both connections again, after addresses or the group have changed.
    pub(crate) fn recheck(&self) {
        self.control.changed.notify_one();
        self.data.changed.notify_one();
    }

    /// Ends a connection. A new one may follow.
    pub(crate) fn close(&self, purpose: Purpose) {
        if let Some(active) = self.slot(purpose).active.lock().as_ref() {
            active.close.cancel();
        }
    }

    /// Ends the data connection if it belongs to another group.
    pub(crate) fn close_data_of_other_group(&self, group: Option<Group>) {
        if let Some(active) = self.data.active.lock().as_ref()
            && active.group != group
        {
            active.close.cancel();
        }
    }

    /// Returns the control connection, for requests.
    pub(crate) fn control(&self) -> Option<Arc<Control>> {
        self.control
            .active
            .lock()
            .as_ref()
            .and_then(|active| active.control.clone())
    }

    /// Returns the last `Hello` of the peer, while it is linked.
    pub(crate) fn hello(&self) -> Option<Hello> {
        self.control.active.lock().as_ref().map(|active| active.hello.clone())
    }

    /// Returns the number of the last received message.
    pub(crate) fn received(&self) -> u64 {
        *self.arriving.lock()
    }

    /// Receives the next message of the peer's stream, when there is room. Messages that an earlier connection has
    /// already delivered are skipped.
    pub(crate) async fn arrive(&self, number: u64, body: Bytes) -> Result<(), Gap> {
        let Ok(permit) = self.arrived.reserve().await else {
            return Ok(());
        };
        let mut arriving = self.arriving.lock();
        if number == *arriving + 1 {
            *arriving = number;
            permit.send((number, body));
        } else if number > *arriving {
            return Err(Gap);
        }
        Ok(())
    }

    /// Returns the number of handled messages that are not acknowledged yet.
    pub(crate) fn unacked(&self) -> u64 {
        let acked = self.acked.load(Ordering::Acquire);
        self.handled.load(Ordering::Acquire).saturating_sub(acked)
    }

    pub(crate) fn mark_heard(&self, now: Instant) {
        *self.heard.lock() = Some(now);
    }

    pub(crate) fn heard(&self) -> Option<Instant> {
        *self.heard.lock()
    }

    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let micros = self.round_trip_us.load(Ordering::Relaxed);
        (micros > 0).then(|| Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::PROTOCOL;

    fn active(connection: u64, preferred: bool) -> ActiveConnection {
        ActiveConnection {
            connection,
            preferred,
            close: CancellationToken::new(),
            group: None,
            control: None,
            hello: Hello {
                protocol: PROTOCOL,
                node: NodeId(2),
                group: None,
                address: None,
                name: String::new(),
                version: String::new(),
                purpose: Purpose::Data,
                to: None,
                received: 0,
            },
        }
    }

    #[test]
    fn of_two_crossing_connections_the_one_made_by_the_lower_node_id_stays() {
        let check = |old_preferred, new_preferred, old_is_ending, expected| {
            let (peer, _arrivals) = Peer::new(NodeId(2));
            let old = active(1, old_preferred);
            let old_close = old.close.clone();
            assert!(peer.admit(Purpose::Data, old, 0));
            if old_is_ending {
                old_close.cancel();
            }
            let case = format!("{old_preferred} {new_preferred} {old_is_ending}");
            assert_eq!(
                peer.admit(Purpose::Data, active(2, new_preferred), 0),
                expected,
                "{case}"
            );
            assert_eq!(old_close.is_cancelled(), expected || old_is_ending, "{case}");
            // The end of the old connection does not remove the new one.
            peer.remove_connection(Purpose::Data, if expected { 1 } else { 2 });
            assert!(peer.is_up(Purpose::Data), "{case}");
        };
        check(false, true, false, true);
        check(true, false, false, false);
        check(true, false, true, true);
        // The caller connects again because it knows that its last connection is lost.
        check(true, true, false, true);
        check(false, false, false, true);
    }

    #[tokio::test]
    async fn a_repeated_message_is_delivered_once_and_a_gap_is_an_error() {
        let (peer, mut arrivals) = Peer::new(NodeId(2));
        for number in [1, 2, 1, 2, 3] {
            peer.arrive(number, Bytes::new()).await.expect("no gap");
        }
        assert!(peer.arrive(5, Bytes::new()).await.is_err());
        assert_eq!(peer.received(), 3);
        drop(peer);
        for number in 1..=3 {
            assert_eq!(arrivals.recv().await.expect("arrived").0, number);
        }
        assert!(arrivals.recv().await.is_none());
    }
}
