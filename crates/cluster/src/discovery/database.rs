//! Discovery through the server registry in the shared database.

use std::time::Duration;

use storage::RegisteredNode;
use tracing::debug;

use super::resolve::Resolver;
use super::{CandidateSender, HostPorts};
use crate::NodeId;

/// A server whose last heartbeat is older than this is skipped until it updates the registry again.
const HEARTBEAT_TIMEOUT_MILLIS: i64 = 30_000;
/// Registry polling interval. Change notifications are not enough, because missed heartbeats do not trigger one.
const READ_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(registry: storage::Cluster, me: NodeId, publisher: CandidateSender) {
    let mut changes = registry.changes();
    let mut resolver = Resolver::default();
    loop {
        tokio::select! {
            changed = changes.changed() => {
                if changed.is_none() {
                    // Storage has been closed. Keep the addresses found so far.
                    return;
                }
            }
            () = tokio::time::sleep(READ_INTERVAL) => {}
        }
        match registry.nodes().await {
            Ok(servers) => publisher.publish(resolver.addresses(&peer_hosts(&servers, me)).await),
            Err(error) => debug!(%error, "failed to read server registry"),
        }
    }
}

/// Returns the addresses advertised by live peers. Unparsable ones must come from a newer version, and are skipped.
fn peer_hosts(servers: &[RegisteredNode], me: NodeId) -> Vec<HostPorts> {
    let others = servers
        .iter()
        .filter(|server| server.id != me.0 && server.heartbeat_age_millis <= HEARTBEAT_TIMEOUT_MILLIS);
    let addresses = others.flat_map(|server| &server.state.addresses);
    addresses.filter_map(|address| address.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::SocketAddr;

    use storage::{HeartbeatState, NodeRegistration, NodeStatus, Options, Storage};
    use tokio::sync::watch;

    use super::super::Candidates;
    use super::*;

    fn state(addresses: &[&str]) -> HeartbeatState {
        HeartbeatState {
            node_status: NodeStatus::Joining,
            addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
        }
    }

    fn new_server(node_key: &str) -> NodeRegistration {
        NodeRegistration {
            node_key: node_key.to_owned(),
            name: node_key.to_owned(),
            version: "1".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: state(&[]),
        }
    }

    fn server(id: u64, addresses: &[&str], heartbeat_age_millis: i64) -> RegisteredNode {
        let NodeRegistration {
            node_key,
            name,
            version,
            ..
        } = new_server("one");
        RegisteredNode {
            id,
            node_key,
            name,
            version,
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: state(addresses),
            age_millis: heartbeat_age_millis,
            heartbeat_age_millis,
            slowdown: None,
        }
    }

    #[test]
    fn only_live_listening_peers_are_candidates() {
        let servers = [
            server(1, &["10.0.0.1:5701"], 0),
            server(2, &["10.0.0.2:5701", "??", "chat2:5702"], 1_000),
            server(3, &[], 1_000),
            server(4, &["10.0.0.4:5701"], HEARTBEAT_TIMEOUT_MILLIS + 1),
        ];
        let hosts = peer_hosts(&servers, NodeId(1));
        let hosts: Vec<_> = hosts.iter().map(|host_ports| host_ports.host.as_str()).collect();
        assert_eq!(hosts, ["10.0.0.2", "chat2"]);
    }

    #[tokio::test]
    async fn peer_is_discovered_when_listening_and_removed_on_leave() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let registry = storage.cluster();
        let me = NodeId(registry.register(&new_server("me")).await.unwrap());
        let (sender, mut candidates) = watch::channel(Candidates::new());
        let own = Candidates::new();
        let task = tokio::spawn(run(registry.clone(), me, CandidateSender { sender, own }));

        let other = registry.register(&new_server("other")).await.unwrap();
        registry.heartbeat(other, &state(&["10.0.0.2:5701"])).await.unwrap();
        let expected: SocketAddr = "10.0.0.2:5701".parse().unwrap();
        candidates.wait_for(|found| *found == [expected].into()).await.unwrap();
        registry.leave(other).await.unwrap();
        candidates.wait_for(Candidates::is_empty).await.unwrap();

        registry.register(&new_server("third")).await.unwrap();
        storage.close().await.unwrap();
        task.await.unwrap();
    }
}
