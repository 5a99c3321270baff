//! `/cluster`: shows the cluster's members, the links between them, and any other nodes that share the database.
//! Clustering is also enabled and disabled here.

use std::collections::BTreeMap;

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    cluster::{Cluster, ClusterSnapshot, Node, NodeReport, NodeState, SetClustering, ShowCluster, TakeSnapshot},
};

use super::server_state::{self, is_unresponsive};
use crate::{
    cluster_diagram::{Diagram, Member},
    error_page::{self, render_html},
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, t2, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/cluster", TakeSnapshot::PERMISSION, page),
        Route::get("/cluster/off", SetClustering::PERMISSION, confirm_disable),
        Route::post("/cluster/switch", SetClustering::PERMISSION, set_clustering),
    ]
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page {
    layout: PageLayout,
    view: View,
    error: Option<String>,
}

/// The live-updated part of the page.
#[derive(Template)]
#[template(path = "cluster_live.html")]
pub(crate) struct View {
    status: Cluster,
    database: &'static str,
    /// Describes this node's place in the cluster, such as "one of 3 members".
    node_status: String,
    /// The leader's name.
    leader: Option<String>,
    /// Nodes that are not cluster members and have stopped reporting their status.
    unresponsive: Vec<Row>,
    members: Vec<Row>,
    /// The remaining nodes, which share the database but are not cluster members.
    others: Vec<Row>,
    diagram: Option<Diagram>,
    /// The error to show if the node list could not be loaded.
    load_error: Option<String>,
    /// Node names, grouped by software version.
    versions: BTreeMap<String, Vec<String>>,
    /// Whether the user is allowed to enable and disable clustering.
    may_toggle: bool,
    csrf: String,
}

/// One node's table row.
struct Row {
    info: Node,
    path: String,
    /// Whether this is the node that serves the page.
    is_local: bool,
    state: String,
    /// CSS class for the status dot: `good`, `warn`, `bad` or `calm` (neutral).
    severity: &'static str,
    /// This node's percentage of all sessions.
    session_percent: Option<u64>,
    /// The node's metrics, or the reason they are unavailable.
    report: Result<NodeReport, String>,
    /// Process uptime, rounded to minutes so that the page does not change every second.
    uptime: Option<String>,
    /// Whether the node has failed and can be removed.
    is_removable: bool,
}

/// Confirmation page for disabling clustering.
#[derive(Template)]
#[template(path = "cluster_off.html")]
struct DisablePage {
    layout: PageLayout,
    is_enabled: bool,
    members: usize,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Enables or disables clustering for all nodes that share the database.
async fn set_clustering(request: PageRequest) -> PageResult {
    if request.form.raw("to") == "off" && !request.form.is_set("confirm") {
        return confirm_disable(request).await;
    }
    let (result, notice) = match request.form.raw("to") {
        "on" => (
            request.call(SetClustering { enabled: true }).await,
            Label("Clustering was enabled for all nodes that share the database."),
        ),
        "off" => (
            request.call(SetClustering { enabled: false }).await,
            Label("Clustering was disabled for all nodes that share the database."),
        ),
        _ => {
            return Err(Rejection::new(
                StatusCode::BAD_REQUEST,
                t("Invalid clustering state. No changes were made."),
            ));
        }
    };
    match result {
        // The nodes apply the change asynchronously. The user can follow their progress on the live page.
        Ok(_) => Ok(request.redirect_with_notice("/cluster", notice)),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Explains the consequences of disabling clustering and asks for confirmation.
async fn confirm_disable(request: PageRequest) -> PageResult {
    let status = request.call(ShowCluster {}).await?;
    Ok(render_html(&DisablePage {
        layout: request.layout(t("Disable clustering?")).await,
        is_enabled: status.enabled,
        members: status.members,
    }))
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let snapshot = request.call(TakeSnapshot).await?;
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Clustering")).await,
        view: View::new(&snapshot, request),
        error: failure.map(|error| translate_message(&error)),
    };
    Ok((status, render_html(&page)).into_response())
}

impl View {
    /// Builds the view, with only the controls that the user's role permits.
    pub(crate) fn new(snapshot: &ClusterSnapshot, request: &PageRequest) -> Self {
        let status = snapshot.status.clone();
        let (mut nodes, load_error) = match &snapshot.nodes {
            Ok(nodes) => (nodes.clone(), None),
            Err(error) => (Vec::new(), Some(translate_message(error))),
        };
        // List unresponsive nodes first.
        nodes.sort_by(|a, b| (!is_unresponsive(a), &a.name, a.id).cmp(&(!is_unresponsive(b), &b.name, b.id)));

        let total_sessions = nodes.iter().filter_map(|node| node.sessions).sum();
        let mut versions = BTreeMap::<String, Vec<String>>::new();
        for node in nodes.iter().filter(|node| !is_unresponsive(node)) {
            versions
                .entry(node.version.clone())
                .or_default()
                .push(node.name.clone());
        }
        let leader = nodes.iter().find(|node| node.is_leader).map(|node| node.name.clone());

        let now = Timestamp::now();
        let rows = nodes
            .into_iter()
            .map(|node| Row::new(node, snapshot, total_sessions, now));
        let (members, others): (Vec<_>, Vec<_>) = rows.partition(|row| row.info.voter.is_some());
        let (unresponsive, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|row| is_unresponsive(&row.info));
        let failed = if members.is_empty() {
            &[]
        } else {
            unresponsive.as_slice()
        };
        let mut diagram_members: Vec<Member<'_>> = members.iter().chain(failed).map(Row::diagram_member).collect();
        // Sort by name so that a node keeps its position in the diagram when it fails.
        diagram_members.sort_by_key(|member| (member.name, member.node));

        Self {
            database: format::database(&status.database),
            node_status: node_status(&status),
            leader: leader.or_else(|| status.leader.map(|id| t1("node {0}", id))),
            diagram: Diagram::new(&diagram_members),
            unresponsive,
            members,
            others,
            load_error,
            versions,
            may_toggle: request.can_call::<SetClustering>(),
            csrf: request.user.token.csrf(),
            status,
        }
    }
}

impl View {
    /// Lists each version with the nodes that run it.
    fn version_list(&self) -> String {
        let version = |(version, names): (&String, &Vec<String>)| t2("{0} on {1}", version, names.join(", "));
        self.versions.iter().map(version).collect::<Vec<_>>().join("; ")
    }
}

impl Row {
    fn new(info: Node, snapshot: &ClusterSnapshot, total_sessions: u64, now: Timestamp) -> Self {
        let status = &snapshot.status;
        let (severity, state) = server_state::describe(&info, status.enabled, now);
        let report = match snapshot.reports.get(&info.id) {
            Some(report) => report.clone().map_err(translate_message),
            None => Err(t("no report yet").to_owned()),
        };
        Self {
            path: server_state::path(&info),
            is_local: status.node == Some(info.id),
            state,
            severity,
            uptime: report
                .as_ref()
                .ok()
                .map(|report| format::minutes(format::secs_between(report.started_at, now))),
            session_percent: info
                .sessions
                .and_then(|sessions| format::percentage(sessions, total_sessions)),
            is_removable: info.is_removable(),
            report,
            info,
        }
    }

    fn diagram_member(&self) -> Member<'_> {
        Member {
            node: self.info.id,
            name: &self.info.name,
            severity: self.severity,
            state: &self.state,
            is_unresponsive: is_unresponsive(&self.info),
            is_leader: self.info.is_leader,
            is_local: self.is_local,
            report: self.report.as_ref().ok(),
        }
    }
}

/// Formats a node's combined inbound and outbound c2s stanza rate.
fn traffic(report: &NodeReport) -> String {
    let stanzas = report.now.stanzas_in.saturating_add(report.now.stanzas_out);
    format::per_sec(report.now.tenths_per_sec(stanzas))
}

fn cpu_wait(report: &NodeReport) -> String {
    t1("CPU: {0}", format::micros(report.now.cpu_wait_micros))
}

fn database_wait(report: &NodeReport) -> String {
    t1("database: {0}", format::micros(report.now.database_wait_micros))
}

fn node_status(status: &Cluster) -> String {
    match (status.state, status.enabled) {
        (Some(NodeState::Member), _) if status.members == 1 => t("the only member: no failover").to_owned(),
        (Some(NodeState::Member), _) => t1("one of {0} members", status.members),
        (Some(NodeState::Standalone), true) => t("not in the cluster yet").to_owned(),
        (Some(state), _) => translate_message(state),
        (None, _) => t("unknown (not running)").to_owned(),
    }
}
