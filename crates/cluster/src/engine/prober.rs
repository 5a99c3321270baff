//! Probes discovered socket addresses to learn which node is listening at each.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tokio::sync::{mpsc, watch};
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
        let mut incompatible = BTreeSet::new();
        loop {
            let addresses = candidates.borrow_and_update().clone();
            nodes_by_address.retain(|address, _| addresses.contains(address));
            let is_unconnected = |address: &SocketAddr| {
                nodes_by_address
                    .get(address)
                    .is_none_or(|node| !links.is_up(*node, Purpose::Control))
            };
            let unconnected: Vec<SocketAddr> = addresses.iter().copied().filter(is_unconnected).collect();
            let probe_results: Vec<_> = stream::iter(unconnected)
                .map(|address| {
                    let links = &links;
                    async move { (address, links.probe(address).await) }
                })
                .buffer_unordered(MAX_PARALLEL)
                .collect()
                .await;

            let already_logged = std::mem::take(&mut incompatible);
            for (address, result) in probe_results {
                if let Err(error @ HandshakeError::Rejected(Rejection::Protocol)) = &result {
                    incompatible.insert(address);
                    if !already_logged.contains(&address) {
                        tracing::error!(target: "cluster", %address, %error, "peer runs an incompatible release");
                    }
                }
                match responding_node(address, result) {
                    Some(node) => nodes_by_address.insert(address, node),
                    None => nodes_by_address.remove(&address),
                };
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
                () = tokio::time::sleep(RETRY_DELAY) => {}
                Ok(()) = candidates.changed() => {}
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
