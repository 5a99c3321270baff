//! `/cluster`: clustering on or off, and the servers that share the database.

use std::fmt;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::{CacheInfo, ClusterStatus, Needs, NodeInfo, NodeState, OpsError, RefusedServer};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::{
    problem::Problem,
    request::{Caller, JsonBody, PathParam},
    response::{Accepted, Json, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Server, routes!(status)),
        route(Needs::Owner, routes!(switch)),
        route(Needs::Server, routes!(nodes)),
        route(Needs::Server, routes!(caches)),
        route(Needs::Owner, routes!(drain)),
        route(Needs::Owner, routes!(restart)),
    ]
}

/// State of the cluster, as this server sees it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// Whether clustering is on.
    pub enabled: bool,
    /// State of this server.
    pub state: Option<State>,
    /// Node number. The server gets a new one when it restarts or rejoins the cluster.
    pub node: Option<u64>,
    /// ID of the cluster that this server belongs to.
    pub group: Option<String>,
    /// Node number of the senior member, which does the work that only one server may do.
    pub senior: Option<u64>,
    /// Number of members.
    pub members: usize,
    /// Number of servers that share the database. None while the database does not answer.
    pub servers: Option<usize>,
    /// The database: sqlite, postgres or mysql.
    pub database: String,
    /// Whether clustering can be turned on here.
    pub can_enable: bool,
    /// Reason why it cannot be turned on.
    pub reason: Option<String>,
    /// Reason why this server is not in the cluster, although clustering is on.
    pub problem: Option<String>,
    /// After a change, with status 202: reason why this server has not joined or left yet.
    pub pending: Option<String>,
    /// Servers that tried to join in the last hour, but are not in the database of this server. They may use a copy.
    pub refused: Vec<Refused>,
}

/// A server that this one has refused.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Refused {
    /// IP address from which it connected.
    pub address: String,
    /// Time of its last attempt, to the minute.
    pub at: Time,
}

/// State of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// In no cluster.
    Alone,
    /// Looking for the cluster, or waiting for admission.
    Joining,
    /// Member of the cluster.
    Member,
    /// Cut off from the cluster; serves nobody until it has joined again.
    Fenced,
    /// Handing over its sessions before it stops.
    Draining,
    /// Has not reported for some time.
    Silent,
    /// A state from a newer version.
    Unknown,
}

/// Turns clustering on or off.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Switch {
    enabled: bool,
}

/// The servers that share the database.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    /// The servers, by age.
    pub nodes: Vec<Node>,
}

/// A server that shares the database.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// Node number. The server gets a new one when it restarts or rejoins the cluster.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Addresses for connections from other servers.
    pub addresses: Vec<String>,
    /// Its version.
    pub version: String,
    /// Its state.
    pub state: State,
    /// Whether it is the senior member, which does the work that only one server may do.
    pub senior: bool,
    /// Number of client sessions, as far as the cluster knows.
    pub sessions: Option<u64>,
    /// Time when it joined the cluster.
    pub joined_at: Option<Time>,
    /// Whether it may vote in the cluster. None if it is not a member.
    pub voter: Option<bool>,
    /// Seconds since it got its node number.
    pub up_secs: u64,
    /// Seconds since its last sign of life in the database.
    pub silent_secs: u64,
    /// None if it is not slow.
    pub slow: Option<Slow>,
}

/// Cause and start time of a server's slowness.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Slow {
    /// The cause.
    pub waits_for: SlowCause,
    /// Time when the server found that it is slow.
    pub since: Time,
}

/// Resource that a slow server waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SlowCause {
    /// The server or its machine has more work than processor time.
    Processor,
    /// The database answers slowly, or all connections to it are in use.
    Database,
}

/// Clustered caches, as one server sees them.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CacheList {
    /// The caches, by name.
    pub caches: Vec<Cache>,
}

/// A cache that the servers of a cluster share.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Cache {
    /// Its name.
    pub name: String,
    /// Number of entries.
    pub entries: u64,
    /// Size of its entries with their keys.
    pub bytes: u64,
    /// Lookups that found an entry, since the server started.
    pub hits: u64,
    /// Lookups that found nothing.
    pub misses: u64,
    /// Entries removed to make room.
    pub evictions: u64,
    /// Maximum size. None if no entry may be removed.
    pub max_bytes: Option<u64>,
    /// Maximum number of entries. None: no limit.
    pub max_entries: Option<u64>,
    /// Lifetime of an entry, as text.
    pub lifetime: String,
    /// Reason why the cache must not be cleared. None if clearing it does no harm.
    pub kept: Option<String>,
}

/// Returns the state of the cluster.
#[utoipa::path(get, path = "/cluster", responses((status = 200, body = Cluster)))]
async fn status(caller: Caller) -> Outcome<Json<Cluster>> {
    Ok(Json(caller.services.clustering.status(&caller.actor).await?.into()))
}

/// Turns clustering on or off for all servers that share the database.
#[utoipa::path(put, path = "/cluster", request_body = Switch,
    responses((status = 200, body = Cluster, description = "This server has joined, or left."),
        (status = 202, body = Cluster, description = "The setting is saved. This server has not joined or left yet.")))]
async fn switch(caller: Caller, JsonBody(switch): JsonBody<Switch>) -> Outcome<Response> {
    let (clustering, actor) = (&caller.services.clustering, &caller.actor);
    let switched = if switch.enabled {
        clustering.enable(actor).await
    } else {
        clustering.disable(actor).await
    };
    match switched {
        Ok(status) => Ok(Json(Cluster::from(status)).into_response()),
        Err(error @ OpsError::ClusterTimeout { .. }) => {
            let mut status = Cluster::from(clustering.status(actor).await?);
            status.pending = Some(error.to_string());
            Ok(Accepted(status).into_response())
        }
        Err(error) => Err(error.into()),
    }
}

/// Lists the servers that share the database, by age.
#[utoipa::path(get, path = "/cluster/nodes", responses((status = 200, body = NodeList)))]
async fn nodes(caller: Caller) -> Outcome<Json<NodeList>> {
    let nodes = caller.services.clustering.nodes(&caller.actor).await?;
    Ok(Json(NodeList {
        nodes: nodes.into_iter().map(Node::from).collect(),
    }))
}

/// Lists the clustered caches, as one server sees them.
#[utoipa::path(get, path = "/cluster/nodes/{node}/caches",
    params(("node" = u64, Path, description = "Its node number.")), responses((status = 200, body = CacheList)))]
async fn caches(caller: Caller, PathParam(node): PathParam) -> Outcome<Json<CacheList>> {
    let (clustering, actor) = (&caller.services.clustering, &caller.actor);
    let own = clustering.status(actor).await?.node;
    let caches = if own == Some(parse_node(&node)?) {
        clustering.caches(actor)?
    } else {
        clustering
            .caches_of(actor, existing_node(&caller, &node).await?)
            .await?
    };
    Ok(Json(CacheList {
        caches: caches.into_iter().map(Cache::from).collect(),
    }))
}

/// Drains a server: it hands over its sessions, then stops.
#[utoipa::path(post, path = "/cluster/nodes/{node}/drain",
    params(("node" = String, Path, description = "Its name or node number.")), responses((status = 202, body = Node)))]
async fn drain(caller: Caller, PathParam(node): PathParam) -> Outcome<Accepted<Node>> {
    Ok(Accepted(
        caller.services.clustering.drain(&caller.actor, &node).await?.into(),
    ))
}

/// Restarts a server. Before, it hands over its sessions.
#[utoipa::path(post, path = "/cluster/nodes/{node}/restart",
    params(("node" = String, Path, description = "Its name or node number.")), responses((status = 202, body = Node)))]
async fn restart(caller: Caller, PathParam(node): PathParam) -> Outcome<Accepted<Node>> {
    Ok(Accepted(
        caller.services.clustering.restart(&caller.actor, &node).await?.into(),
    ))
}

/// Parses a node number in a path.
pub(super) fn parse_node(node: &str) -> Outcome<u64> {
    let why = "This is not a node number. GET /cluster/nodes lists them.";
    node.parse()
        .map_err(|_| Problem::new(StatusCode::BAD_REQUEST, why).at("node"))
}

/// Parses a node number and checks that the server exists.
pub(super) async fn existing_node(caller: &Caller, node: &str) -> Outcome<u64> {
    let number = parse_node(node)?;
    let nodes = caller.services.clustering.nodes(&caller.actor).await?;
    if nodes.iter().any(|known| known.id == number) {
        Ok(number)
    } else {
        Err(OpsError::NoNode(node.to_owned()).into())
    }
}

impl From<ClusterStatus> for Cluster {
    fn from(status: ClusterStatus) -> Self {
        Self {
            enabled: status.enabled,
            state: status.state.map(State::from),
            node: status.node,
            group: status.group,
            senior: status.senior,
            members: status.members,
            servers: status.servers,
            database: status.database,
            can_enable: status.can_enable,
            reason: status.reason.map(|why| why.to_string()),
            problem: status.problem.map(|why| why.to_string()),
            pending: None,
            refused: status.refused.into_iter().map(Refused::from).collect(),
        }
    }
}

impl From<RefusedServer> for Refused {
    fn from(server: RefusedServer) -> Self {
        Self {
            address: server.address.to_string(),
            at: Time(server.at_micros),
        }
    }
}

impl fmt::Display for State {
    /// The name in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl From<NodeState> for State {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Alone => Self::Alone,
            NodeState::Joining => Self::Joining,
            NodeState::Member => Self::Member,
            NodeState::Fenced => Self::Fenced,
            NodeState::Draining => Self::Draining,
            NodeState::Silent => Self::Silent,
            NodeState::Unknown => Self::Unknown,
        }
    }
}

impl From<NodeInfo> for Node {
    fn from(info: NodeInfo) -> Self {
        Self {
            id: info.id,
            name: info.name,
            addresses: info.addresses,
            version: info.version,
            state: info.state.into(),
            senior: info.senior,
            sessions: info.sessions,
            joined_at: info.joined_at.map(Time),
            voter: info.voter,
            up_secs: info.up_secs,
            silent_secs: info.silent_secs,
            slow: info.slowness.map(Slow::from),
        }
    }
}

impl From<ops::Slowness> for Slow {
    fn from(slowness: ops::Slowness) -> Self {
        Self {
            waits_for: match slowness.cause {
                ops::SlowCause::Processor => SlowCause::Processor,
                ops::SlowCause::Database => SlowCause::Database,
            },
            since: Time(slowness.since),
        }
    }
}

impl From<CacheInfo> for Cache {
    fn from(info: CacheInfo) -> Self {
        Self {
            name: info.name,
            entries: info.entries,
            bytes: info.bytes,
            hits: info.hits,
            misses: info.misses,
            evictions: info.evictions,
            max_bytes: info.max_bytes,
            max_entries: info.max_entries,
            lifetime: info.lifetime.to_string(),
            kept: info.kept.map(|why| why.to_string()),
        }
    }
}
