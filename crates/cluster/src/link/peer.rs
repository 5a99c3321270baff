//! Per-peer state: the control and data connections, and the ordered stream in each direction. It survives reconnects
//! and lasts until the peer is declared dead.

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

/// Capacity of the inbound queue. Further messages back up in the sender's window, which is also bounded in bytes.
const MAX_RECEIVED_MESSAGES: usize = 64;
/// Maximum number of concurrently handled requests per peer. Further requests are rejected as busy.
const MAX_CONCURRENT_CALLS: usize = 256;

/// The sequence number and body of a received message.
pub(crate) type InboundMessage = (u64, Bytes);

/// Handle to a peer's current control or data connection.
pub(crate) struct ActiveConnection {
    /// Locally unique connection ID.
    pub(crate) id: u64,
    /// Whether the node with the lower ID initiated the connection. Breaks the tie when both nodes dial simultaneously.
    pub(crate) preferred: bool,
    pub(crate) close: CancellationToken,
    pub(crate) group: Option<Group>,
    pub(crate) control: Option<Arc<Control>>,
    pub(crate) hello: Hello,
}

/// State of one peer.
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    /// Canceled when the peer is declared dead.
    pub(crate) removed: CancellationToken,
    pub(crate) addresses: Mutex<Vec<SocketAddr>>,
    /// Outbound messages awaiting an ack.
    pub(crate) window: Mutex<Window>,
    /// Wakes the data connection's writer when a message or an ack is ready to send.
    pub(crate) writable: Arc<Notify>,
    /// Tells the writer of a message that may wait for others.
    pub(crate) writable_soon: Notify,
    /// Sequence number of the last inbound message that needs a prompt ack.
    pub(crate) ack_requested_for: AtomicU64,
    /// Sequence number of the last inbound message that the handler has completed.
    pub(crate) last_handled: Arc<AtomicU64>,
    /// Sequence number in the last ack sent. Each new connection repeats the ack in case it was lost.
    pub(crate) last_acked: AtomicU64,
    /// Limits how many of the peer's requests are handled concurrently.
    pub(crate) call_permits: Arc<Semaphore>,
    /// Round-trip time of the last ping, or 0 before the first pong.
    pub(crate) round_trip_us: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    /// Sequence number of the last message queued for the handler.
    last_received: Mutex<u64>,
    /// Queue of received messages awaiting the handler.
    inbound: mpsc::Sender<InboundMessage>,
    last_heard: Mutex<Option<Instant>>,
    control: Slot,
    data: Slot,
}

/// Holds the peer's control or data connection, if one is open.
#[derive(Default)]
struct Slot {
    active: Mutex<Option<ActiveConnection>>,
    /// Wakes the dial task.
    changed: Notify,
}

/// The peer's stream skipped a sequence number, which indicates a bug on one side.
#[derive(Debug)]
pub(crate) struct SequenceGap;

impl Peer {
    pub(crate) fn new(node: NodeId) -> (Arc<Self>, mpsc::Receiver<InboundMessage>) {
        let (inbound, receiver) = mpsc::channel(MAX_RECEIVED_MESSAGES);
        let peer = Self {
            node,
            removed: CancellationToken::new(),
            addresses: Mutex::default(),
            window: Mutex::default(),
            writable: Arc::default(),
            writable_soon: Notify::new(),
            ack_requested_for: AtomicU64::new(0),
            last_handled: Arc::default(),
            last_acked: AtomicU64::new(0),
            call_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS)),
            round_trip_us: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            last_received: Mutex::new(0),
            inbound,
            last_heard: Mutex::default(),
            control: Slot::default(),
            data: Slot::default(),
        };
        (Arc::new(peer), receiver)
    }

    fn slot(&self, purpose: Purpose) -> &Slot {
        match purpose {
            Purpose::Data => &self.data,
            Purpose::Control | Purpose::Probe => &self.control,
        }
    }

    /// Installs a new connection unless the existing one takes precedence, and returns whether it was installed.
    /// `received` is the last sequence number that the peer has received from us.
    pub(crate) fn install_connection(&self, purpose: Purpose, active: ActiveConnection, received: u64) -> bool {
        let mut current = self.slot(purpose).active.lock();
        let takes_precedence = |old: &ActiveConnection| old.preferred && !active.preferred && !old.close.is_cancelled();
        if self.removed.is_cancelled() || current.as_ref().is_some_and(takes_precedence) {
            return false;
        }
        if purpose == Purpose::Data && !self.window.lock().resume(active.id, received) {
            return false;
        }
        if let Some(old) = current.replace(active) {
            old.close.cancel();
        }
        true
    }

    /// Removes a connection unless it has already been replaced, and wakes the dial task.
    pub(crate) fn remove_connection(&self, purpose: Purpose, connection: u64) {
        let slot = self.slot(purpose);
        slot.active.lock().take_if(|active| active.id == connection);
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

    /// Wakes both dial tasks after the peer's addresses or this node's group have changed.
    pub(crate) fn wake_dialers(&self) {
        self.control.changed.notify_one();
        self.data.changed.notify_one();
    }

    /// Closes the current connection, which may then be redialed.
    pub(crate) fn close(&self, purpose: Purpose) {
        if let Some(active) = self.slot(purpose).active.lock().as_ref() {
            active.close.cancel();
        }
    }

    /// Closes the data connection unless it belongs to `group`.
    pub(crate) fn close_data_unless_in_group(&self, group: Option<Group>) {
        if let Some(active) = self.data.active.lock().as_ref()
            && active.group != group
        {
            active.close.cancel();
        }
    }

    /// Returns the control connection, if there is one.
    pub(crate) fn control(&self) -> Option<Arc<Control>> {
        self.control
            .active
            .lock()
            .as_ref()
            .and_then(|active| active.control.clone())
    }

    /// Returns the peer's `Hello` from the current control connection.
    pub(crate) fn hello(&self) -> Option<Hello> {
        self.control.active.lock().as_ref().map(|active| active.hello.clone())
    }

    /// Returns the sequence number of the last received message.
    pub(crate) fn last_received(&self) -> u64 {
        *self.last_received.lock()
    }

    /// Queues a received message for the handler, waiting for room if necessary. Duplicates of messages from an earlier
    /// connection are skipped.
    pub(crate) async fn receive(&self, seq: u64, body: Bytes) -> Result<(), SequenceGap> {
        let Ok(permit) = self.inbound.reserve().await else {
            return Ok(());
        };
        let mut last_received = self.last_received.lock();
        if seq == *last_received + 1 {
            *last_received = seq;
            permit.send((seq, body));
        } else if seq > *last_received {
            return Err(SequenceGap);
        }
        Ok(())
    }

    /// Returns whether the inbound queue is full, which also keeps the data connection from reading acks.
    pub(crate) fn is_inbound_full(&self) -> bool {
        self.inbound.capacity() == 0
    }

    /// Returns the number of handled messages that are not acknowledged yet.
    pub(crate) fn unacked_count(&self) -> u64 {
        let acked = self.last_acked.load(Ordering::Acquire);
        self.last_handled.load(Ordering::Acquire).saturating_sub(acked)
    }

    pub(crate) fn mark_heard(&self, now: Instant) {
        *self.last_heard.lock() = Some(now);
    }

    pub(crate) fn last_heard(&self) -> Option<Instant> {
        *self.last_heard.lock()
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

    fn active(id: u64, preferred: bool) -> ActiveConnection {
        ActiveConnection {
            id,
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
    fn simultaneous_dial_keeps_connection_from_lower_id() {
        let check = |old_preferred, new_preferred, old_is_closing, expected| {
            let (peer, _inbound) = Peer::new(NodeId(2));
            let old = active(1, old_preferred);
            let old_close = old.close.clone();
            assert!(peer.install_connection(Purpose::Data, old, 0));
            if old_is_closing {
                old_close.cancel();
            }
            let case = format!("{old_preferred} {new_preferred} {old_is_closing}");
            assert_eq!(
                peer.install_connection(Purpose::Data, active(2, new_preferred), 0),
                expected,
                "{case}"
            );
            assert_eq!(old_close.is_cancelled(), expected || old_is_closing, "{case}");
            // Removing the losing connection must not affect the winner.
            peer.remove_connection(Purpose::Data, if expected { 1 } else { 2 });
            assert!(peer.is_up(Purpose::Data), "{case}");
        };
        check(false, true, false, true);
        check(true, false, false, false);
        check(true, false, true, true);
        // A node redials only if it has lost its previous connection, so the new one wins.
        check(true, true, false, true);
        check(false, false, false, true);
    }

    #[tokio::test]
    async fn duplicates_are_skipped_and_gaps_are_errors() {
        let (peer, mut inbound) = Peer::new(NodeId(2));
        for number in [1, 2, 1, 2, 3] {
            peer.receive(number, Bytes::new()).await.expect("no gap");
        }
        assert!(peer.receive(5, Bytes::new()).await.is_err());
        assert_eq!(peer.last_received(), 3);
        drop(peer);
        for number in 1..=3 {
            assert_eq!(inbound.recv().await.expect("message should be queued").0, number);
        }
        assert!(inbound.recv().await.is_none());
    }
}
