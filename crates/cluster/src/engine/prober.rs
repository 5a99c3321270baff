//! Probes discovered socket addresses to learn which node is listening at each.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use rustls::{AlertDescription, CertificateError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::input::Input;
use crate::NodeId;
use crate::discovery::Candidates;
use crate::link::{HandshakeError, Hello, Links, Purpose, Rejection};

/// Delay before probing unconnected addresses again.
const RETRY_DELAY: Duration = Duration::from_millis(700);
/// Maximum number of concurrent probes.
const MAX_PARALLEL: usize = 16;

/// The socket addresses at which each node was found.
pub(super) type NodeAddresses = HashMap<NodeId, Vec<SocketAddr>>;

/// Spawns the probing task, which runs until the handle is dropped.
pub(super) fn spawn_prober(
    links: Arc<Links>,
    mut candidates: watch::Receiver<Candidates>,
    inbox: mpsc::Sender<Input>,
    mismatches: Arc<Mismatches>,
) -> AbortOnDropHandle<()> {
    let runtime = links.runtime().clone();
    AbortOnDropHandle::new(runtime.spawn(async move {
        let mut nodes_by_address: BTreeMap<SocketAddr, NodeId> = BTreeMap::new();
        let mut last_reported = None;
        // Probes complete independently, so that a silent machine does not delay the discovery of the others.
        let mut probes = FuturesUnordered::new();
        let mut queue: VecDeque<SocketAddr> = VecDeque::new();
        // Addresses that are queued or being probed.
        let mut pending: BTreeSet<SocketAddr> = BTreeSet::new();
        let mut next_round = Instant::now();
        loop {
            if Instant::now() >= next_round {
                next_round = Instant::now() + RETRY_DELAY;
                let addresses = candidates.borrow_and_update().clone();
                nodes_by_address.retain(|address, _| addresses.contains(address));
                mismatches.retain(&addresses);
                for address in addresses {
                    let is_connected = nodes_by_address
                        .get(&address)
                        .is_some_and(|node| links.is_up(*node, Purpose::Control));
                    if !is_connected && pending.insert(address) {
                        queue.push_back(address);
                    }
                }
            }
            while probes.len() < MAX_PARALLEL
                && let Some(address) = queue.pop_front()
            {
                let links = Arc::clone(&links);
                probes.push(async move { (address, links.probe(address).await) });
            }

            let mut located = NodeAddresses::new();
            for (address, node) in &nodes_by_address {
                located.entry(*node).or_default().push(*address);
            }
            if last_reported.as_ref() != Some(&located) {
                links.set_peers(&located);
                last_reported = Some(located.clone());
                if inbox.send(Input::PeersLocated(links.node(), located)).await.is_err() {
                    return;
                }
            }

            tokio::select! {
                () = sleep_until(next_round) => {}
                Ok(()) = candidates.changed() => next_round = Instant::now(),
                Some((address, result)) = probes.next() => {
                    pending.remove(&address);
                    mismatches.record(address, result.as_ref().err());
                    match responding_node(address, result) {
                        Some(node) => nodes_by_address.insert(address, node),
                        None => nodes_by_address.remove(&address),
                    };
                }
            }
        }
    }))
}

fn responding_node(address: SocketAddr, probed: Result<Hello, HandshakeError>) -> Option<NodeId> {
    match probed {
        Ok(hello) => Some(hello.node),
        Err(HandshakeError::UnexpectedNode(hello)) => Some(hello.node),
        Err(HandshakeError::Rejected(Rejection::SelfConnection)) => None,
        Err(error) => {
            tracing::debug!(target: "cluster", %address, %error, "no cluster node at this address");
            None
        }
    }
}

/// A difference between two nodes that prevents a link until an administrator resolves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// Only one of the nodes uses `cluster.secret`. A wrong secret is detected earlier, when loading the keys.
    Secret,
    /// The nodes have no protocol version in common.
    Release,
}

/// The mismatch that the latest probe of each address found. Used only for diagnostics.
#[derive(Default)]
pub(super) struct Mismatches(Mutex<BTreeMap<SocketAddr, Mismatch>>);

impl Mismatches {
    /// Returns the mismatch with the lowest address, so that the reported problem is stable.
    pub(super) fn first(&self) -> Option<(SocketAddr, Mismatch)> {
        let mismatches = self.0.lock();
        let (address, mismatch) = mismatches.first_key_value()?;
        Some((*address, *mismatch))
    }

    fn retain(&self, candidates: &Candidates) {
        self.0.lock().retain(|address, _| candidates.contains(address));
    }

    /// Records the outcome of a probe. `error` is `None` if it succeeded.
    fn record(&self, address: SocketAddr, error: Option<&HandshakeError>) {
        let mut mismatches = self.0.lock();
        match error {
            Some(error @ HandshakeError::Rejected(Rejection::Protocol)) => {
                let previous = mismatches.insert(address, Mismatch::Release);
                if previous != Some(Mismatch::Release) {
                    tracing::error!(target: "cluster", %address, %error, "peer runs an incompatible release");
                }
            }
            Some(HandshakeError::Io(error)) if is_unknown_ca(error) => {
                mismatches.insert(address, Mismatch::Secret);
            }
            // A peer that rejects this node's certificate may reset the connection before its TLS alert is read.
            Some(HandshakeError::Io(error)) if is_reset(error) => {}
            _ => {
                mismatches.remove(&address);
            }
        }
    }
}

/// Returns whether either side rejected the other's certificate because the cluster CA did not issue it.
fn is_unknown_ca(error: &io::Error) -> bool {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(
        tls_error,
        Some(
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)
                | rustls::Error::AlertReceived(AlertDescription::UnknownCA)
        )
    )
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}
