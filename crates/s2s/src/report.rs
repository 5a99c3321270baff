//! Connections with other servers, for operators. Every node has its own, and tells the others when they ask.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::task::JoinSet;

use crate::{DomainName, Proof, Server, service::NAME};

/// Timeout for the answer of another node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections that a node lists.
const LISTED_MAX: usize = 1000;

/// Connection with another server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteConnection {
    /// Node that has the connection.
    pub node: u64,
    /// Domain of the other server.
    pub remote: String,
    /// Domain of this server; `None`: all of its domains.
    pub local: Option<String>,
    /// Direction of its stanzas.
    pub direction: Direction,
    /// State of the connection.
    pub state: ConnectionState,
    /// Address of the other server, if the stream is open.
    pub address: Option<SocketAddr>,
    /// Whether it is encrypted.
    pub is_encrypted: bool,
    /// Proof of the sender's domain.
    pub proof: Option<Proof>,
    /// Time at which the stream was opened, in microseconds since 1970; `None`: there is none.
    pub since: Option<i64>,
    /// Number of stanzas that wait.
    pub waiting: usize,
    /// Reason of the last failure, if the last attempt to connect has failed.
    pub failure: Option<String>,
}

/// Direction of the stanzas on a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// To the other server.
    Outgoing,
    /// From the other server.
    Incoming,
}

/// State of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionState {
    /// The stream is open.
    Open,
    /// It is being opened.
    Connecting,
    /// There is no stream. The next stanza opens one.
    Closed,
}

/// Connections of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteConnections {
    /// The connections, sorted by the other server's domain. Each node lists at most 1,000.
    pub connections: Vec<RemoteConnection>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// Streams of one node, in numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamCounts {
    /// Streams from other servers.
    pub incoming: usize,
    /// Open streams to other servers.
    pub outgoing: usize,
    /// Stanzas that wait for other servers.
    pub waiting: usize,
}

/// Request to another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum NodeRequest {
    /// Its connections: a list of [`RemoteConnection`].
    List,
    /// Closes its connections with a domain and its subdomains. The answer is their number.
    Close(String),
    /// Asks whether it derives its dialback secret. An earlier version cannot decode this.
    DerivesSecret,
}

impl Server {
    /// Lists the connections of all nodes.
    pub async fn connections(self: &Arc<Self>) -> RemoteConnections {
        let answers = self.ask_all::<Vec<RemoteConnection>>(&NodeRequest::List).await;
        let is_complete = answers.iter().all(Option::is_some);
        let mut connections = self.own_connections();
        connections.extend(answers.into_iter().flatten().flatten());
        connections.sort_by(|one, other| {
            let key = |it: &RemoteConnection| (it.direction, it.node, it.since);
            (&one.remote, &one.local, key(one)).cmp(&(&other.remote, &other.local, key(other)))
        });
        RemoteConnections {
            connections,
            is_complete,
        }
    }

    /// Counts the streams of this node.
    #[must_use]
    pub fn stream_counts(&self) -> StreamCounts {
        let links = self.links.all();
        StreamCounts {
            incoming: self.peers.report().len(),
            outgoing: links.iter().filter(|link| link.report().stream.is_some()).count(),
            waiting: links.iter().map(|link| link.queue.len()).sum(),
        }
    }

    /// Closes the connections with a domain and its subdomains, on all nodes. Returns their number.
    pub async fn close_connections(self: &Arc<Self>, domain: &DomainName) -> usize {
        let answers = self.ask_all::<usize>(&NodeRequest::Close(domain.to_string())).await;
        self.close_own(domain) + answers.into_iter().flatten().sum::<usize>()
    }

    /// Number of other nodes that derive their dialback secret.
    pub(crate) async fn count_deriving_nodes(self: &Arc<Self>) -> usize {
        let answers = self.ask_all::<bool>(&NodeRequest::DerivesSecret).await;
        answers.into_iter().flatten().count()
    }

    /// Answers the request of another node; `None` if it cannot be decoded.
    pub(crate) fn answer(&self, request: &[u8]) -> Option<Bytes> {
        let answer = match postcard::from_bytes::<NodeRequest>(request).ok()? {
            NodeRequest::List => postcard::to_allocvec(&self.own_connections()),
            NodeRequest::Close(domain) => postcard::to_allocvec(&self.close_own(&domain.parse().ok()?)),
            NodeRequest::DerivesSecret => postcard::to_allocvec(&true),
        };
        answer.ok().map(Bytes::from)
    }

    /// Asks all other nodes. `None`: a node does not answer.
    async fn ask_all<T: DeserializeOwned>(self: &Arc<Self>, request: &NodeRequest) -> Vec<Option<T>> {
        let request = Bytes::from(postcard::to_allocvec(request).expect("it has texts only"));
        let mut asked = JoinSet::new();
        for node in self.router.context().nodes() {
            let (server, request) = (self.clone(), request.clone());
            asked.spawn(async move {
                server
                    .router
                    .forwarder()
                    .ask_service(node, NAME, &request, ANSWER_TIMEOUT)
                    .await
            });
        }
        let decode = |answer: Bytes| postcard::from_bytes(&answer).ok();
        let answers = asked.join_all().await;
        answers.into_iter().map(|answer| answer.ok().and_then(decode)).collect()
    }

    fn own_connections(&self) -> Vec<RemoteConnection> {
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
                proof: report.stream.map(|stream| stream.proof),
                since: report.stream.map(|stream| stream.since),
                waiting: link.queue.len(),
                failure: report.failure,
            }
        });
        // A link that is not in use, and had no failure, is of no interest.
        let outgoing = outgoing.filter(|it| it.state != ConnectionState::Closed || it.failure.is_some());
        let incoming = self.peers.report().into_iter().flat_map(|peer| {
            let (address, is_encrypted, since) = (peer.address, peer.is_encrypted, peer.since);
            peer.proved.into_iter().map(move |domain| RemoteConnection {
                node,
                remote: domain.remote,
                local: domain.local,
                direction: Direction::Incoming,
                state: ConnectionState::Open,
                address: Some(address),
                is_encrypted,
                proof: Some(domain.proof),
                since: Some(since),
                waiting: 0,
                failure: None,
            })
        });
        outgoing.chain(incoming).take(LISTED_MAX).collect()
    }

    fn close_own(&self, domain: &DomainName) -> usize {
        let links = self.links.all();
        let outgoing = links
            .iter()
            .filter(|link| domain.covers(&link.pair.remote) && link.close());
        outgoing.count() + self.peers.close(domain)
    }
}
