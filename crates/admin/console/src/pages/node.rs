//! `/cluster/nodes/{node}`: a node's status, metrics and caches.

use std::time::Duration;

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    cluster::{
        CacheInfo, DrainNode, FindNode, ListCaches, Node, NodeReport, ReadNodeReport, RemoveNode, RestartNode,
        ShowCluster,
    },
};

use super::{cluster_history, server_state};
use crate::{
    chart::{Charts, METRICS, RANGES, Range, TimeAxis},
    error_page::{self, render_html},
    event_stream::{self, Source, SseUpdates},
    fields::{encode_segment, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/cluster/nodes/{node}", ReadNodeReport::PERMISSION, page),
        Route::post("/cluster/nodes/{node}/drain", DrainNode::PERMISSION, drain),
        Route::post("/cluster/nodes/{node}/restart", RestartNode::PERMISSION, restart),
        Route::post("/cluster/nodes/{node}/remove", RemoveNode::PERMISSION, remove),
        Route::get("/cluster/nodes/{node}/events", ReadNodeReport::PERMISSION, events),
    ]
}

#[derive(Template)]
#[template(path = "node.html")]
struct Page {
    layout: PageLayout,
    path: String,
    summary: Summary,
    actions: Actions,
    ranges: Vec<Range>,
    range: Range,
    charts: Charts,
    caches: Vec<CacheRow>,
    /// The error to show if the caches could not be loaded.
    caches_error: Option<String>,
    error: Option<String>,
}

/// The node's summary card.
#[derive(Template)]
#[template(path = "node_info.html")]
struct Summary {
    node: Node,
    /// Whether this is the node that serves the page.
    is_local: bool,
    state: String,
    /// CSS class for the status dot: `good`, `warn`, `bad` or `calm` (neutral).
    severity: &'static str,
    /// Formatted uptime.
    uptime: String,
    /// Link to the node's log.
    log_url: String,
    /// `None` if the node did not respond.
    report: Option<NodeReport>,
}

/// The actions currently available to an owner for this node.
#[derive(Template)]
#[template(path = "node_actions.html")]
struct Actions {
    name: String,
    path: String,
    may_drain: bool,
    /// Whether the node has stopped reporting its status.
    is_unresponsive: bool,
    is_removable: bool,
    csrf: String,
}

pub(super) struct CacheRow {
    pub(super) info: CacheInfo,
    /// Link to the cache's entries.
    pub(super) path: String,
    /// Formatted entry and size limits.
    pub(super) limits: String,
    /// Percentage of lookups that found an entry.
    pub(super) hit_rate: Option<u64>,
}

/// The live-updated parts of the page at one point in time.
struct Snapshot {
    summary: Summary,
    actions: Actions,
    live_charts: Charts,
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Historical charts are redrawn only on every nth refresh, which works out to once a minute.
const REFRESHES_PER_HISTORY_CHART: u32 = 30;
/// The time range served from the node's in-memory samples.
const LIVE: Range = Range {
    key: "live",
    label: Label("Live##charts"),
    span: Duration::from_mins(3),
};

/// Shows the node's page. A URL that contains the node's ID is redirected to one with its name, because only the name
/// is stable across restarts.
async fn page(request: PageRequest) -> PageResult {
    let lookup = request.call(FindNode {
        node: request.param("node").to_owned(),
    });
    match lookup.await {
        Ok(node) if node.link_name != request.param("node") => {
            Ok(Redirect::to(&server_state::path(&node)).into_response())
        }
        Ok(_) => show(&request, None).await,
        Err(error) => Err(error.into()),
    }
}

/// Tells the node to hand over its sessions and stop.
async fn drain(request: PageRequest) -> PageResult {
    if !request.form.is_set("confirm") {
        let message = t("check the box to confirm that this node should stop").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }
    match request
        .call(DrainNode {
            node: request.param("node").to_owned(),
        })
        .await
    {
        Ok(_) => {
            Ok(request.redirect_with_notice("/cluster", Label("The node will hand over its sessions and then stop.")))
        }
        Err(error) => show(&request, Some((error_page::status(&error), translate_message(&error)))).await,
    }
}

/// Tells the node to hand over its sessions and restart.
async fn restart(request: PageRequest) -> PageResult {
    if !request.form.is_set("confirm") {
        let message = t("check the box to confirm that this node should restart").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }
    match request
        .call(RestartNode {
            node: request.param("node").to_owned(),
        })
        .await
    {
        Ok(_) => Ok(request.redirect_with_notice(
            "/cluster",
            Label("The node will hand over its sessions and then restart."),
        )),
        Err(error) => show(&request, Some((error_page::status(&error), translate_message(&error)))).await,
    }
}

/// Removes a failed node from the node list.
async fn remove(request: PageRequest) -> PageResult {
    if !request.form.is_set("confirm") {
        let message = t("check the box to confirm that this node is permanently gone").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }
    match request
        .call(RemoveNode {
            node: request.param("node").to_owned(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice("/cluster", Label("The failed node was removed from the list."))),
        Err(error) => show(&request, Some((error_page::status(&error), translate_message(&error)))).await,
    }
}

async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let node = request
        .call(FindNode {
            node: request.param("node").to_owned(),
        })
        .await?;
    let (snapshot, caches) = tokio::join!(
        Snapshot::load(request, node.clone()),
        request.call(ListCaches { node: node.id })
    );
    let Snapshot {
        summary,
        actions,
        live_charts,
    } = snapshot?;

    let range = range(request, &node);
    let charts = if range == LIVE {
        live_charts
    } else {
        cluster_history::charts(request, METRICS, range, Some(&node.name)).await
    };
    let (caches, caches_error) = match caches {
        Ok(list) => (list.caches, None),
        Err(error) => (Vec::new(), Some(server_state::describe_error(&node, &error))),
    };

    let (status, error) = failure.map_or((StatusCode::OK, None), |(status, message)| (status, Some(message)));
    let page = Page {
        layout: request.layout(&t1("Node {0}", &node.name)).await,
        path: server_state::path(&node),
        summary,
        actions,
        ranges: [&[LIVE], RANGES].concat(),
        range,
        charts,
        caches: caches.into_iter().map(|info| CacheRow::new(info, &node)).collect(),
        caches_error,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

impl Snapshot {
    async fn load(request: &PageRequest, mut node: Node) -> Result<Self, OpsError> {
        let (report, status) = tokio::join!(
            request.call(ReadNodeReport { node: node.id }),
            request.call(ShowCluster {})
        );
        let status = status?;
        let now = Timestamp::now();
        let charts = match &report {
            Ok(report) => recent_charts(&node.name, report, now),
            Err(error) => Charts::unavailable(server_state::describe_error(&node, error)),
        };

        let report = report.ok();
        // A standalone node is absent from the cluster's tables, so use the session count that it reports itself.
        node.sessions = node
            .sessions
            .or_else(|| report.as_ref().map(|report| report.now.sessions));
        let (severity, state) = server_state::describe(&node, status.enabled, now);
        Ok(Self {
            live_charts: charts,
            actions: Actions {
                name: node.name.clone(),
                path: server_state::path(&node),
                may_drain: request.can_call::<DrainNode>(),
                is_unresponsive: server_state::is_unresponsive(&node),
                is_removable: node.is_removable(),
                csrf: request.user.token.csrf(),
            },
            summary: Summary {
                is_local: status.node == Some(node.id),
                state,
                severity,
                uptime: match &report {
                    Some(report) => format::minutes(format::secs_between(report.started_at, now)),
                    None => t("unknown").to_owned(),
                },
                log_url: with_query("/logs", &[("node", &node.link_name)]),
                node,
                report,
            },
        })
    }
}

/// Returns the selected time range. Defaults to live metrics, or to the last 24 hours if the node is unresponsive.
fn range(request: &PageRequest, node: &Node) -> Range {
    let is_live = request.query.raw("range") == LIVE.key || !server_state::is_unresponsive(node);
    Range::from_query(&request.query).unwrap_or(if is_live { LIVE } else { Range::DAY })
}

/// Builds charts from the node's in-memory samples.
fn recent_charts(name: &str, report: &NodeReport, now: Timestamp) -> Charts {
    let axis = TimeAxis {
        from: now - LIVE.span,
        until: now,
        step: 2 * REFRESH_INTERVAL,
        zone: format::zone(),
    };
    Charts::new(METRICS, &[(name, &report.recent)], &axis)
}

impl CacheRow {
    pub(super) fn new(info: CacheInfo, node: &Node) -> Self {
        let entries = info.max_entries.map(|max| t1("{0} entries", max));
        let used = |max| {
            format::percentage(info.bytes, max).map_or_else(String::new, |used| t1(", {0} used", format::percent(used)))
        };
        let bytes = info
            .max_bytes
            .map(|max| format!("{}{}", format::bytes(&max), used(max)));
        let limits: Vec<String> = entries.into_iter().chain(bytes).collect();
        Self {
            path: format!("{}/caches/{}", server_state::path(node), encode_segment(&info.name)),
            limits: if limits.is_empty() {
                t("none (entries are never evicted)").to_owned()
            } else {
                limits.join(", ")
            },
            hit_rate: format::percentage(info.hits, info.hits.saturating_add(info.misses)),
            info,
        }
    }
}

/// Polls a node and pushes changes to one browser. The HTML most recently sent for each part of the page is kept to
/// avoid resending unchanged parts.
#[derive(Default)]
struct NodePoller {
    /// The node is tracked by name so that the page follows it across a restart.
    name: String,
    refreshes: u32,
    last_summary_html: String,
    last_actions_html: String,
    last_charts_html: String,
}

async fn events(request: PageRequest) -> PageResult {
    let lookup = request.call(FindNode {
        node: request.param("node").to_owned(),
    });
    match lookup.await {
        Ok(node) => {
            let source = NodePoller {
                name: node.link_name,
                ..NodePoller::default()
            };
            Ok(event_stream::stream(request, source))
        }
        Err(error) => Err(error.into()),
    }
}

impl Source for NodePoller {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        // A stopped node is missing from the list until it starts again.
        let Ok(node) = request
            .call(FindNode {
                node: self.name.clone(),
            })
            .await
        else {
            return;
        };

        let range = range(request, &node);
        if range != LIVE && self.refreshes.is_multiple_of(REFRESHES_PER_HISTORY_CHART) {
            let charts = cluster_history::charts(request, METRICS, range, Some(&node.name)).await;
            updates.replace("charts", &charts, &mut self.last_charts_html);
        }
        self.refreshes += 1;
        if let Ok(Snapshot {
            summary,
            actions,
            live_charts,
        }) = Snapshot::load(request, node).await
        {
            updates.replace("facts", &summary, &mut self.last_summary_html);
            updates.replace("actions", &actions, &mut self.last_actions_html);
            if range == LIVE {
                updates.replace("charts", &live_charts, &mut self.last_charts_html);
            }
        }
    }
}
