//! Delivers a peer's ordered stream to the handler, one message at a time and across reconnects.
//!
//! **Invariant:** a message is acknowledged only after it has been handled, and none is handled once its sender has
//! been removed from `Core::delivering`.
//!
//! 1. The first message waits until the receiver is ready for this peer.
//! 2. If the peer dies, the messages already received are still handled. If this node stops, only the current one is.
//! 3. In both cases, the handler is canceled after `DRAIN_TIMEOUT`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::core::Core;
use super::peer::{InboundMessage, Peer};

/// Number of handled but unacknowledged messages that triggers an ack. Acks are not urgent, since they only let the
/// peer free its buffer, so they are batched and piggybacked on other writes.
const ACK_THRESHOLD: u64 = 64;
/// Maximum delay of a prompt ack. Kept short to limit duplicates: if this process dies, the peer reroutes every
/// unacknowledged message, even those that were already handled.
const ACK_DELAY: Duration = Duration::from_millis(10);
/// Time that the handler has to finish once the stream has ended. Recovery waits for the handler, which may in turn be
/// waiting for the recovery or for the database.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval for checking whether the receiver is ready for a stream's first message.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The delivery task for one peer, which is listed in `Core::delivering` until this is dropped.
pub(super) struct Delivery {
    core: Arc<Core>,
    peer: Arc<Peer>,
}

impl Delivery {
    pub(super) fn new(core: Arc<Core>, peer: Arc<Peer>) -> Self {
        core.delivering.send_if_modified(|nodes| nodes.insert(peer.node));
        Self { core, peer }
    }

    pub(super) async fn run(self, inbound: mpsc::Receiver<InboundMessage>) {
        let drain_timeout = async {
            self.ended().await;
            sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = drain_timeout => {
                tracing::warn!(target: "cluster", node = %self.peer.node, "timed out handling a peer's last messages");
            }
            () = self.deliver(inbound) => {}
        }
        // Send the final ack, or the peer would reroute messages that have been handled.
        self.peer.writable.notify_one();
    }

    async fn deliver(&self, mut inbound: mpsc::Receiver<InboundMessage>) {
        let peer = &self.peer;
        let ended = self.ended();
        let ack_timer = sleep(ACK_DELAY);
        tokio::pin!(ended, ack_timer);
        let mut is_armed = false;
        loop {
            let message = tokio::select! {
                biased;
                message = inbound.recv() => message,
                () = &mut ended => return,
                () = &mut ack_timer, if is_armed => {
                    is_armed = false;
                    if peer.unacked_count() > 0 {
                        peer.writable.notify_one();
                    }
                    continue;
                }
            };
            let Some((number, body)) = message else { return };
            while number == 1 && !self.core.receiver.is_ready(peer.node) {
                tokio::select! {
                    biased;
                    () = &mut ended => return,
                    () = sleep(READY_POLL_INTERVAL) => {}
                }
            }
            if self.core.stop_delivery.is_cancelled() {
                return;
            }

            self.core.receiver.on_data(peer.node, body).await;
            peer.last_handled.store(number, Ordering::Release);
            if !is_armed && number <= peer.ack_requested_for.load(Ordering::Relaxed) {
                is_armed = true;
                ack_timer.as_mut().reset(Instant::now() + ACK_DELAY);
            }
            if peer.unacked_count() >= ACK_THRESHOLD {
                peer.writable.notify_one();
            }
        }
    }

    async fn ended(&self) {
        tokio::select! {
            biased;
            () = self.peer.removed.cancelled() => {}
            () = self.core.stop_delivery.cancelled() => {}
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.core
            .delivering
            .send_if_modified(|nodes| nodes.remove(&self.peer.node));
    }
}
