//! Probes discovered socket addresses to learn which node is listening at each.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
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
) -> AbortOnDropHandle<()> {
    let runtime = links.runtime().clone();
    AbortOnDropHandle::new(runtime.spawn(async move {
        let mut nodes_by_address: BTreeMap<SocketAddr, NodeId> = BTreeMap::new();
        let mut last_reported = None;
        let mut incompatible: BTreeSet<SocketAddr> = BTreeSet::new();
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
                incompatible.retain(|address| addresses.contains(address));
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
                    if let Err(error @ HandshakeError::Rejected(Rejection::Protocol)) = &result {
                        if incompatible.insert(address) {
                            tracing::error!(target: "cluster", %address, %error, "peer runs an incompatible release");
                        }
                    } else {
                        incompatible.remove(&address);
                    }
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
