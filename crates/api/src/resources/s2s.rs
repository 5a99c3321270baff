//! `/s2s`: connections with the servers of other domains.

use ops::{Needs, RemoteConnectionState};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::{
    request::{Caller, PathParam},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Server, routes!(list)),
        route(Needs::Server, routes!(test)),
        route(Needs::Owner, routes!(close)),
        route(Needs::Owner, routes!(block)),
        route(Needs::Owner, routes!(unblock)),
    ]
}

/// Connections with the servers of other domains.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnectionList {
    /// The connections, sorted by the other domain. Each node lists at most 1,000.
    pub connections: Vec<RemoteConnection>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// A connection with the server of another domain. Each one carries stanzas in one direction.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnection {
    /// Number of the node that has the connection.
    pub node: u64,
    /// The other domain.
    pub remote: String,
    /// Domain of this server; null: all of its domains.
    pub local: Option<String>,
    /// Whether the other server sends the stanzas.
    pub is_incoming: bool,
    /// State of the connection.
    pub state: ConnectionState,
    /// IP address and port of the other server, while there is a connection.
    pub address: Option<String>,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Proof of the domain of the sender of the stanzas, while the connection is open.
    pub proof: Option<DomainProof>,
    /// Time at which it was opened.
    pub since: Option<Time>,
    /// Number of stanzas that wait for it.
    pub waiting: usize,
    /// Reason why the last attempt to connect has failed.
    pub failure: Option<String>,
    /// Stanzas that the other domain has sent to strangers in the last 30 to 60 minutes, as in `/senders`. All
    /// subdomains of its registrable domain count together.
    pub stanzas_to_strangers: u64,
    /// Times that it has hit a limit in that time.
    pub limits_hit: u64,
}

/// State of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionState {
    /// Stanzas can be sent.
    Open,
    /// It is being opened.
    Connecting,
    /// The last attempt to connect has failed. The next stanza causes another one.
    Failed,
}

/// Proof of a server's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum DomainProof {
    /// By a certificate.
    Certificate,
    /// By DNS: the server at the address of the domain has confirmed it (XEP-0220).
    Dialback,
}

/// Result of closing connections.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClosedConnections {
    /// Number of closed connections, on all nodes.
    pub closed_connections: usize,
}

/// Result of a test.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ConnectionTest {
    /// Milliseconds until the other server has answered.
    pub milliseconds: u64,
}

/// Lists the connections with the servers of other domains, on all nodes.
#[utoipa::path(get, path = "/s2s", responses((status = 200, body = RemoteConnectionList)))]
async fn list(caller: Caller) -> Outcome<Json<RemoteConnectionList>> {
    let found = caller.services.remote_servers.connections(&caller.actor).await?;
    let senders = caller.services.senders.list(&caller.actor).await?;
    let connections = found.connections.into_iter();
    Ok(Json(RemoteConnectionList {
        connections: connections.map(|it| RemoteConnection::of(it, &senders)).collect(),
        is_complete: found.is_complete,
    }))
}

/// Tests the connections with the server of a domain, in both directions. If there is no answer, the problem says why.
#[utoipa::path(post, path = "/s2s/{domain}/test",
    params(("domain" = String, Path, description = "The other domain.")),
    responses((status = 200, body = ConnectionTest)))]
async fn test(caller: Caller, PathParam(domain): PathParam) -> Outcome<Json<ConnectionTest>> {
    let time = caller.services.remote_servers.test(&caller.actor, &domain).await?;
    let milliseconds = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Ok(Json(ConnectionTest { milliseconds }))
}

/// Closes the connections with a domain and its subdomains, on all nodes. The next stanza opens a new one.
#[utoipa::path(delete, path = "/s2s/{domain}",
    params(("domain" = String, Path, description = "The other domain.")),
    responses((status = 200, body = ClosedConnections)))]
async fn close(caller: Caller, PathParam(domain): PathParam) -> Outcome<Json<ClosedConnections>> {
    let closed_connections = caller.services.remote_servers.close(&caller.actor, &domain).await?;
    Ok(Json(ClosedConnections { closed_connections }))
}

/// Blocks a domain and its subdomains, as `PUT /blocklist/{address}` does.
#[utoipa::path(put, path = "/s2s/{domain}/blocked",
    params(("domain" = String, Path, description = "The other domain.")),
    responses((status = 204)))]
async fn block(caller: Caller, PathParam(domain): PathParam) -> Outcome<NoContent> {
    caller.services.blocklist.block(&caller.actor, &domain, "").await?;
    Ok(NoContent)
}

/// Removes the block of a domain from the block list. An exemption stays.
#[utoipa::path(delete, path = "/s2s/{domain}/blocked",
    params(("domain" = String, Path, description = "The other domain.")),
    responses((status = 204)))]
async fn unblock(caller: Caller, PathParam(domain): PathParam) -> Outcome<NoContent> {
    caller.services.blocklist.unblock(&caller.actor, &domain).await?;
    Ok(NoContent)
}

impl RemoteConnection {
    fn of(connection: ops::RemoteConnection, senders: &ops::SenderList) -> Self {
        let (stanzas_to_strangers, limits_hit) = senders.of_domain(&connection.remote);
        Self {
            stanzas_to_strangers,
            limits_hit,
            node: connection.node,
            remote: connection.remote,
            local: connection.local,
            is_incoming: connection.is_incoming,
            state: match connection.state {
                RemoteConnectionState::Open => ConnectionState::Open,
                RemoteConnectionState::Connecting => ConnectionState::Connecting,
                RemoteConnectionState::Failed => ConnectionState::Failed,
            },
            address: connection.address,
            is_encrypted: connection.is_encrypted,
            proof: connection.proof.map(|proof| match proof {
                ops::DomainProof::Certificate => DomainProof::Certificate,
                ops::DomainProof::Dialback => DomainProof::Dialback,
            }),
            since: connection.since.map(Time),
            waiting: connection.waiting,
            failure: connection.failure,
        }
    }
}
