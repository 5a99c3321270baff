//! Dials peers, retrying with jittered exponential backoff.

use std::sync::Arc;
use std::time::Duration;

use super::connection;
use super::core::Core;
use super::handshake::{HandshakeError, initiate};
use super::hello::{Purpose, Rejection};
use super::peer::Peer;
use super::receiver::LinkEvent;

/// Initial backoff.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum backoff, which bounds how long it takes to redial a recovered peer.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Extra delay for the node with the higher ID, which makes simultaneous dials unlikely.
const HIGHER_ID_DELAY: Duration = Duration::from_millis(150);

/// Maintains a connection for as long as the peer exists and has known addresses.
pub(crate) async fn keep_connected(core: Arc<Core>, peer: Arc<Peer>, purpose: Purpose) {
    let mut failures = 0;
    loop {
        let attempt = async {
            if !should_dial(&core, &peer, purpose) {
                peer.changed(purpose).await;
                failures = 0;
                return;
            }
            wait_before_retry(&core, &peer, purpose, failures).await;
            if !should_dial(&core, &peer, purpose) {
                return;
            }
            failures = if try_connect(&core, &peer, purpose).await {
                0
            } else {
                failures + 1
            };
        };
        tokio::select! {
            () = attempt => {}
            () = peer.removed.cancelled() => return,
            () = core.stop.cancelled() => return,
        }
    }
}

fn should_dial(core: &Core, peer: &Peer, purpose: Purpose) -> bool {
    // Data connections require Raft group membership.
    let can_dial = purpose != Purpose::Data || core.group().is_some();
    can_dial && !peer.is_up(purpose) && !peer.addresses.lock().is_empty()
}

/// Waits before the next attempt. The backoff ends early if the peer's state changes, but `HIGHER_ID_DELAY` always
/// applies in full.
async fn wait_before_retry(core: &Core, peer: &Peer, purpose: Purpose, failures: u32) {
    if peer.node < core.node() {
        tokio::time::sleep(HIGHER_ID_DELAY).await;
    }
    let backoff = MIN_RETRY_DELAY
        .saturating_mul(1 << failures.min(16))
        .min(MAX_RETRY_DELAY);
    // Wait between 50% and 100% of the backoff.
    let jitter = 512 + u32::try_from((core.random)() % 513).expect("remainder fits in u32");
    let _ = tokio::time::timeout(backoff * jitter / 1024, peer.changed(purpose)).await;
}

/// Dials each of the peer's socket addresses in turn. Returns whether a connection was established.
async fn try_connect(core: &Arc<Core>, peer: &Arc<Peer>, purpose: Purpose) -> bool {
    let addresses = peer.addresses.lock().clone();
    for address in addresses {
        match initiate(core, address, purpose, Some(peer.node)).await {
            Ok(handshake) => {
                if let Ok(admitted) = core.admit(&handshake.hello, purpose, true) {
                    connection::start(core, admitted, handshake);
                    return true;
                }
            }
            Err(HandshakeError::ConnectionRefused) => {}
            Err(HandshakeError::Rejected(Rejection::Dead)) => {
                core.receiver.on_event(LinkEvent::RejectedAsDead { node: peer.node });
            }
            Err(error) => {
                tracing::debug!(target: "cluster", node = %peer.node, %address, "failed to connect to peer: {error}");
            }
        }
    }
    false
}
