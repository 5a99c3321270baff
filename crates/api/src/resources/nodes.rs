//! `/cluster/nodes/{node}`: one server, with its metrics, links and caches.

use ops::{EntriesFilter, Needs, NodeMetrics as Sample, NodeReport, OpsError};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::cluster::{Node, existing_node, parse_node};
use crate::{
    request::{Caller, PathParam, PathParams, Query, limit},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Server, routes!(show)),
        route(Needs::Owner, routes!(remove)),
        route(Needs::Server, routes!(history)),
        route(Needs::Server, routes!(entries)),
        route(Needs::Owner, routes!(clear)),
    ]
}

/// A server in detail.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OneNode {
    node: Node,
    /// Its current metrics. None if it did not answer.
    metrics: Option<NodeMetrics>,
    /// Reason why it did not answer.
    problem: Option<String>,
    /// Its links to other servers.
    links: Vec<Link>,
}

/// Metrics of a server at one time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NodeMetrics {
    at: Time,
    /// Resident memory.
    memory_bytes: u64,
    /// CPU use, in thousandths of one core.
    cpu_permille: u64,
    /// Tasks of the Tokio runtime.
    tasks: u64,
    threads: u64,
    /// Open files and sockets.
    descriptors: u64,
    /// Client connections.
    connections: u64,
    /// Client sessions.
    sessions: u64,
    /// Milliseconds since the previous sample. The stanza counts are for this time.
    span_millis: u64,
    /// Stanzas received from clients since the previous sample.
    stanzas_in: u64,
    /// Stanzas sent to clients since the previous sample.
    stanzas_out: u64,
    /// Average time that a task waited for the processor.
    processor_wait_micros: u64,
    /// Average time until the queued messages are written and a simple query is answered.
    database_wait_micros: u64,
}

/// Metrics of the last 24 hours.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NodeHistory {
    /// One sample per minute, oldest first.
    metrics: Vec<NodeMetrics>,
}

/// A link to another server, as this server sees it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Link {
    /// Node number of the other server.
    node: u64,
    /// Whether both of its connections are open.
    is_up: bool,
    /// Last measured round-trip time. None before the first measurement.
    round_trip_micros: Option<u64>,
    bytes_in: u64,
    bytes_out: u64,
    /// Messages sent that the other server has not handled yet.
    unhandled: u64,
}

/// Query parameters of a cache's entries.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EntryQuery {
    /// Only entries with this text in their key or value, case-sensitively.
    #[serde(default)]
    text: String,
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// A page of a cache's entries, by key.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EntryPage {
    entries: Vec<Entry>,
    /// Number of matching entries on all pages.
    total: u64,
    /// Value of `after` for the next page. None after the last page.
    next: Option<String>,
}

/// A cache entry as readable text, without secrets.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Entry {
    key: String,
    value: String,
    /// Node number of the server that owns it. None: no owner.
    owner: Option<u64>,
    /// Expiry time.
    until: Option<Time>,
    /// Size of key and value.
    bytes: u64,
}

/// Result of clearing a cache.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Cleared {
    /// Number of entries removed.
    cleared_entries: u64,
}

/// Returns a server with its current metrics.
#[utoipa::path(get, path = "/cluster/nodes/{node}", params(("node" = u64, Path, description = "Its node number.")),
    responses((status = 200, body = OneNode)))]
async fn show(caller: Caller, PathParam(node): PathParam) -> Outcome<Json<OneNode>> {
    let (clustering, actor, number) = (&caller.services.clustering, &caller.actor, parse_node(&node)?);
    let nodes = clustering.nodes(actor).await?;
    let known = nodes.into_iter().find(|known| known.id == number);
    let node = Node::from(known.ok_or(OpsError::NoNode(node))?);
    let (report, problem) = match clustering.report(actor, number).await {
        Ok(report) => (Some(report), None),
        Err(error) => (None, Some(error.to_string())),
    };
    Ok(Json(OneNode {
        node,
        metrics: report.as_ref().map(|report| report.now.into()),
        links: report.map(links).unwrap_or_default(),
        problem,
    }))
}

/// Returns a server's metrics of the last 24 hours.
#[utoipa::path(get, path = "/cluster/nodes/{node}/metrics",
    params(("node" = u64, Path, description = "Its node number.")), responses((status = 200, body = NodeHistory)))]
async fn history(caller: Caller, PathParam(node): PathParam) -> Outcome<Json<NodeHistory>> {
    let now = jiff::Timestamp::now().as_microsecond();
    let day = caller
        .services
        .clustering
        .history(&caller.actor, parse_node(&node)?, now)
        .await?;
    Ok(Json(NodeHistory {
        metrics: day.into_iter().map(NodeMetrics::from).collect(),
    }))
}

/// Removes a failed server that will not come back from the list.
#[utoipa::path(delete, path = "/cluster/nodes/{node}",
    params(("node" = String, Path, description = "Its name or node number.")), responses((status = 204)))]
async fn remove(caller: Caller, PathParam(node): PathParam) -> Outcome<NoContent> {
    caller.services.clustering.remove(&caller.actor, &node).await?;
    Ok(NoContent)
}

/// Lists the entries of a cache, as one server sees them.
#[utoipa::path(get, path = "/cluster/nodes/{node}/caches/{cache}",
    params(("node" = u64, Path, description = "Its node number."),
        ("cache" = String, Path, description = "The cache's name."), EntryQuery),
    responses((status = 200, body = EntryPage)))]
async fn entries(
    caller: Caller,
    PathParams([node, cache]): PathParams<2>,
    Query(query): Query<EntryQuery>,
) -> Outcome<Json<EntryPage>> {
    let filter = EntriesFilter {
        cache,
        text: query.text,
        after: query.after,
        limit: limit(query.limit)?,
    };
    let node = existing_node(&caller, &node).await?;
    let page = caller.services.clustering.entries(&caller.actor, node, filter).await?;
    let last = page.entries.last().filter(|_| page.has_more);
    Ok(Json(EntryPage {
        next: last.map(|entry| entry.key.clone()),
        total: page.total,
        entries: page.entries.into_iter().map(Entry::from).collect(),
    }))
}

/// Removes all entries of a cache, on all servers.
#[utoipa::path(delete, path = "/cluster/caches/{cache}", params(("cache" = String, Path, description = "Its name.")),
    responses((status = 200, body = Cleared)))]
async fn clear(caller: Caller, PathParam(cache): PathParam) -> Outcome<Json<Cleared>> {
    let cleared_entries = caller.services.clustering.clear_cache(&caller.actor, &cache).await?;
    Ok(Json(Cleared { cleared_entries }))
}

fn links(report: NodeReport) -> Vec<Link> {
    let links = report.links.into_iter().map(|link| Link {
        node: link.node,
        is_up: link.is_up,
        round_trip_micros: link.round_trip_micros,
        bytes_in: link.bytes_in,
        bytes_out: link.bytes_out,
        unhandled: link.unhandled,
    });
    links.collect()
}

impl From<Sample> for NodeMetrics {
    fn from(sample: Sample) -> Self {
        Self {
            at: Time(sample.at),
            memory_bytes: sample.memory_bytes,
            cpu_permille: sample.cpu_permille,
            tasks: sample.tasks,
            threads: sample.threads,
            descriptors: sample.descriptors,
            connections: sample.connections,
            sessions: sample.sessions,
            span_millis: sample.span_millis,
            stanzas_in: sample.stanzas_in,
            stanzas_out: sample.stanzas_out,
            processor_wait_micros: sample.processor_wait_micros,
            database_wait_micros: sample.database_wait_micros,
        }
    }
}

impl From<ops::EntryInfo> for Entry {
    fn from(info: ops::EntryInfo) -> Self {
        Self {
            key: info.key,
            value: info.value,
            owner: info.owner,
            until: info.until.map(Time),
            bytes: info.bytes,
        }
    }
}
