//! Lets administrators list and close s2s connections. Each node has its own connections, so these operations query the
//! whole cluster.

use std::{future::ready, net::SocketAddr, sync::Arc, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{AuthMethod, DomainName, Server};

/// Timeout for RPCs to other cluster nodes.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections that a node lists.
const MAX_LISTED_CONNECTIONS: usize = 1000;

/// A snapshot of one s2s connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteConnection {
    /// ID of the node that owns the connection.
    pub node: u64,
    /// The remote domain.
    pub remote: String,
    /// The local domain, or `None` if the connection covers all of them.
    pub local: Option<String>,
    /// The direction in which stanzas flow.
    pub direction: Direction,
    /// Always `Open` for incoming connections.
    pub state: ConnectionState,
    /// The remote socket address, if the stream is open.
    pub address: Option<SocketAddr>,
    /// Whether the stream uses TLS.
    pub is_encrypted: bool,
    /// The method by which the sending domain authenticated, if the stream is open.
    pub auth_method: Option<AuthMethod>,
    /// When the stream was opened, or `None` if it is not open.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::optional")]
    pub opened_at: Option<Timestamp>,
    /// Number of queued stanzas.
    pub queued: usize,
    /// The error from the last connection attempt, if it failed.
    pub last_error: Option<String>,
}

/// The direction in which a stream carries stanzas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// To the remote server.
    Outgoing,
    /// From the remote server.
    Incoming,
}

/// The lifecycle state of an s2s connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionState {
    /// The stream is open.
    Open,
    /// A connection attempt is in progress.
    Connecting,
    /// There is no stream. The next stanza opens one.
    Closed,
}

/// The s2s connections across the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteConnections {
    /// Sorted by remote domain. Each node reports at most 1,000.
    pub connections: Vec<RemoteConnection>,
    /// IDs of the nodes that did not respond.
    pub unreachable_nodes: Vec<u64>,
}

/// Federation statistics for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamCounts {
    /// Number of open incoming streams.
    pub incoming: usize,
    /// Number of open outgoing streams.
    pub outgoing: usize,
    /// Number of stanzas queued for remote servers.
    pub queued: usize,
}

base::rpc::requests! {
    "s2s.list": ListConnections => Vec<RemoteConnection>;
    "s2s.close": CloseConnections => usize;
}

/// Asks a node for its connections.
#[derive(Serialize, Deserialize)]
struct ListConnections;

/// Asks a node to close its connections with a domain and its subdomains, and to return how many it closed.
#[derive(Serialize, Deserialize)]
struct CloseConnections(String);

impl Server {
    /// Lists the connections on all nodes.
    pub async fn connections(self: &Arc<Self>) -> RemoteConnections {
        let (responses, unreachable_nodes) = self.router.context().gather(&ListConnections, RPC_TIMEOUT).await;
        let mut connections = self.local_connections();
        connections.extend(responses.into_iter().flatten());
        connections.sort_by(|a, b| {
            let key = |connection: &RemoteConnection| (connection.direction, connection.node, connection.opened_at);
            (&a.remote, &a.local, key(a)).cmp(&(&b.remote, &b.local, key(b)))
        });
        RemoteConnections {
            connections,
            unreachable_nodes,
        }
    }

    /// Returns the stream and queue counts for this node.
    #[must_use]
    pub fn stream_counts(&self) -> StreamCounts {
        let links = self.links.all();
        StreamCounts {
            incoming: self.incoming_streams.report().len(),
            outgoing: links.iter().filter(|link| link.report().stream.is_some()).count(),
            queued: links.iter().map(|link| link.queue.len()).sum(),
        }
    }

    /// Closes all connections with a domain and its subdomains across the cluster, and returns how many were closed.
    pub async fn close_connections(self: &Arc<Self>, domain: &DomainName) -> usize {
        let request = CloseConnections(domain.to_string());
        let responses = self.router.context().call_peers(&request, RPC_TIMEOUT).await;
        self.close_local(domain) + responses.into_iter().flatten().sum::<usize>()
    }

    pub(crate) fn register_rpc(self: &Arc<Self>) {
        let handlers = self.router.services().rpc();
        handlers.register_weak(self, |server, _, ListConnections| ready(server.local_connections()));
        handlers.register_weak(self, |server, _, CloseConnections(domain)| {
            let domain = domain.parse::<DomainName>();
            ready(domain.map_or(0, |domain| server.close_local(&domain)))
        });
    }

    fn local_connections(&self) -> Vec<RemoteConnection> {
        let node = self.router.context().node();
        let outgoing = self.links.all().into_iter().map(|link| {
            let report = link.report();
            RemoteConnection {
                node,
                remote: link.pair.remote.clone(),
                local: Some(link.pair.local.clone()),
                direction: Direction::Outgoing,
                state: match (report.is_running, report.stream) {
                    (_, Some(_)) => ConnectionState::Open,
                    (true, None) => ConnectionState::Connecting,
                    (false, None) => ConnectionState::Closed,
                },
                address: report.stream.map(|stream| stream.address),
                is_encrypted: report.stream.is_some_and(|stream| stream.is_encrypted),
                auth_method: report.stream.map(|stream| stream.auth_method),
                opened_at: report.stream.map(|stream| stream.since),
                queued: link.queue.len(),
                last_error: report.failure,
            }
        });
        // Omit idle links unless they have a failure to report.
        let outgoing = outgoing
            .filter(|connection| connection.state != ConnectionState::Closed || connection.last_error.is_some());
        let incoming = self.incoming_streams.report().into_iter().flat_map(|peer| {
            let address = peer.address;
            let is_encrypted = peer.is_encrypted;
            let since = peer.since;
            peer.authenticated.into_iter().map(move |domain| RemoteConnection {
                node,
                remote: domain.remote,
                local: domain.local,
                direction: Direction::Incoming,
                state: ConnectionState::Open,
                address: Some(address),
                is_encrypted,
                auth_method: Some(domain.auth_method),
                opened_at: Some(since),
                queued: 0,
                last_error: None,
            })
        });
        outgoing.chain(incoming).take(MAX_LISTED_CONNECTIONS).collect()
    }

    fn close_local(&self, domain: &DomainName) -> usize {
        let links = self.links.all();
        let outgoing = links
            .iter()
            .filter(|link| domain.covers(&link.pair.remote) && link.close());
        outgoing.count() + self.incoming_streams.close(domain)
    }
}
