//! `/`: the health and usage dashboard, with problems shown first.

use std::time::Duration;

use askama::Template;
use backup::operations::{LastBackup, ReadLastBackup};
use jiff::Timestamp;
use ops::{
    Operation as _,
    accounts::{CountAccounts, CountFailedLogins},
    certificates::Severity,
    cluster::{ClusterSnapshot, ListOutages, Outage, ReadHistory, TakeSnapshot},
    server::{Certificate, NotReady, ReadSelfTest, SelfTest, Server, ShowServer, TestOutcome},
    sessions::{FilterSessions, SessionFilter},
};

use super::{cluster_history, server_state, warnings::WarningsView};
use crate::{
    chart::{Charts, MAIN_METRICS, RANGES, Range},
    error_page::render_html,
    event_stream::{self, Source, SseUpdates},
    format,
    frame::PageLayout,
    language::{Label, filters, n, t, t1, t2},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/", ShowServer::PERMISSION, page),
        Route::get("/overview/events", ShowServer::PERMISSION, events),
    ]
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    layout: PageLayout,
    server: Server,
    /// Whether the web client is available.
    has_web_client: bool,
    status: Status,
    ranges: &'static [Range],
    range: Range,
    /// `None` if the user lacks server-wide read access.
    charts: Option<Charts>,
}

/// The parts of the page that refresh every few seconds.
struct Status {
    tiles: Tiles,
    /// `None` if the user lacks server-wide read access.
    warnings: Option<WarningsView>,
    nodes: Option<Nodes>,
}

/// The tiles at the top of the page.
#[derive(Template)]
#[template(path = "overview_figures.html")]
struct Tiles {
    /// Reasons why this node is not ready to serve clients.
    not_ready: Vec<NotReady>,
    /// The health tiles, then the usage tiles.
    rows: [Vec<Tile>; 2],
}

/// A statistic or status that links to a detail page.
struct Tile {
    label: Label,
    path: &'static str,
    value: String,
    detail: String,
    /// CSS class for a status: `good`, `warn`, `bad` or `calm` (neutral). `None` for plain statistics.
    severity: Option<&'static str>,
}

/// The node list and the most recent outages.
#[derive(Template)]
#[template(path = "overview_servers.html")]
struct Nodes {
    rows: Vec<NodeRow>,
    outages: Vec<Outage>,
}

struct NodeRow {
    name: String,
    path: String,
    severity: &'static str,
    state: String,
    sessions: Option<u64>,
}

/// A certificate's validity status, ready for display.
pub(super) struct CertificateRow {
    /// `good`, `warn` or `bad`.
    pub(super) severity: &'static str,
    pub(super) text: String,
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Charts are redrawn only on every nth refresh, because metrics are sampled only once a minute.
const REFRESHES_PER_CHART: u32 = 12;
const MAX_RECENT_OUTAGES: u32 = 3;

async fn page(request: PageRequest) -> PageResult {
    let server = request.call(ShowServer {}).await?;
    let (status, charts) = tokio::join!(Status::load(&request, &server), charts(&request));
    Ok(render_html(&Page {
        layout: request.layout(t("Overview")).await,
        server,
        has_web_client: request.services().web_client.find_package().await.is_some(),
        status,
        ranges: RANGES,
        range: cluster_history::range(&request),
        charts,
    }))
}

async fn charts(request: &PageRequest) -> Option<Charts> {
    if !request.can_call::<ReadHistory>() {
        return None;
    }
    Some(cluster_history::charts(request, MAIN_METRICS, cluster_history::range(request), None).await)
}

impl Status {
    async fn load(request: &PageRequest, server: &Server) -> Self {
        let limit = Some(MAX_RECENT_OUTAGES);
        let (snapshot, self_test, backup, outages, warnings, usage) = tokio::join!(
            request.call(TakeSnapshot),
            request.call(ReadSelfTest {}),
            request.call(ReadLastBackup {}),
            request.call(ListOutages { limit }),
            WarningsView::load(request),
            usage_tiles(request, server),
        );

        let snapshot = snapshot.ok();
        let not_ready = warnings.as_ref().map_or(0, |warnings| warnings.nodes_without_key);
        let health = [
            snapshot.as_ref().map(|snapshot| nodes_tile(snapshot, not_ready)),
            self_test.ok().as_ref().map(self_test_tile),
            backup.ok().as_ref().map(backup_tile),
            certificate_tile(&server.certificates),
        ];
        Self {
            tiles: Tiles {
                not_ready: server.not_ready.clone(),
                rows: [health.into_iter().flatten().collect(), usage],
            },
            warnings,
            nodes: snapshot.map(|snapshot| Nodes {
                rows: node_rows(&snapshot),
                outages: outages.map_or_default(|list| list.outages),
            }),
        }
    }
}

/// Builds the tile that shows how many nodes are up. `not_ready` is the number of nodes that lack the encryption key.
fn nodes_tile(snapshot: &ClusterSnapshot, not_ready: usize) -> Tile {
    let summary = &snapshot.summary;
    // A standalone node is not a cluster member, but still counts as working.
    let working = summary.members.max(1);
    let in_cluster = working + summary.failed.len();
    let total = snapshot.status.node_count.unwrap_or(0).max(in_cluster);
    let (severity, detail) = if not_ready > 0 && summary.failed.is_empty() {
        (
            "bad",
            n("{0} is not ready|{0} are not ready##number of nodes", not_ready as u64),
        )
    } else {
        nodes_status(summary.failed.len(), total - in_cluster, summary.slow.len(), working)
    };
    Tile {
        label: Label("Nodes"),
        path: "/cluster",
        value: t2("{0} of {1} up##nodes", total - summary.failed.len(), total),
        detail,
        severity: Some(severity),
    }
}

/// Returns the severity and message for the worst problem among the nodes. `outside` counts nodes that share the
/// database but are not cluster members.
fn nodes_status(failed: usize, outside: usize, slow: usize, working: usize) -> (&'static str, String) {
    match (failed as u64, outside as u64, slow as u64, working) {
        (0, 0, 0, 1) => ("good", t("single node, no failover").to_owned()),
        (0, 0, 0, _) => ("good", t("all healthy").to_owned()),
        (0, 0, slow, _) => ("warn", n("{0} is slow|{0} are slow##number of nodes", slow)),
        (0, outside, ..) => (
            "warn",
            n("{0} is not in the cluster|{0} are not in the cluster", outside),
        ),
        (failed, ..) => ("bad", n("{0} is down|{0} are down##number of nodes", failed)),
    }
}

fn self_test_tile(test: &SelfTest) -> Tile {
    let (severity, value) = match (test.tested_at, test.outcome) {
        (None, _) => ("calm", t("Not run yet")),
        (_, TestOutcome::Passed) => ("good", t("Passed##the self-test")),
        (_, TestOutcome::Failed) if test.has_serious_failure() => ("bad", t("Failed##the self-test")),
        (_, TestOutcome::Failed) => ("warn", t("Failed##the self-test")),
        (_, TestOutcome::Skipped) => ("calm", t("Skipped##the self-test")),
    };
    Tile {
        label: Label("Self-test"),
        path: "/self-test",
        value: value.to_owned(),
        detail: test.tested_at.as_ref().map_or_default(format::ago),
        severity: Some(severity),
    }
}

fn backup_tile(last: &LastBackup) -> Tile {
    let (severity, value) = match (&last.failed, &last.good) {
        (Some(_), _) => ("bad", t("Failed##a backup")),
        _ if last.is_overdue => ("warn", t("Overdue##a backup")),
        (None, Some(_)) => ("good", t("Succeeded##a backup")),
        (None, None) => ("calm", t("None yet##no backup")),
    };
    let latest = last.failed.as_ref().or(last.good.as_ref());
    Tile {
        label: Label("Last backup"),
        path: "/backups",
        value: value.to_owned(),
        detail: latest.map_or_default(|backup| format::ago(&backup.started_at)),
        severity: Some(severity),
    }
}

/// Builds the tile for the certificate that most urgently needs attention.
fn certificate_tile(certificates: &[Certificate]) -> Option<Tile> {
    let now = Timestamp::now();
    let rows = certificates.iter().map(|info| (CertificateRow::new(info, now), info));
    let (row, info) = rows.min_by_key(|(row, info)| (row.severity != "bad", row.severity != "warn", info.not_after))?;
    Some(Tile {
        label: Label("Certificate"),
        path: "/certificates",
        value: match row.severity {
            _ if info.not_after <= now => t("Expired").to_owned(),
            "warn" if info.is_self_signed => t("Self-signed").to_owned(),
            _ => n(
                "{0} day left|{0} days left",
                format::secs_between(now, info.not_after) / 86_400,
            ),
        },
        detail: info.names.first().cloned().unwrap_or_default(),
        severity: Some(row.severity),
    })
}

async fn usage_tiles(request: &PageRequest, server: &Server) -> Vec<Tile> {
    let filter = SessionFilter {
        limit: 1,
        ..SessionFilter::default()
    };
    let (sessions, failed_logins) = tokio::join!(
        request.call(FilterSessions { node: None, filter }),
        request.call(CountFailedLogins),
    );
    let sessions = sessions.unwrap_or_default();
    let mut accounts = Some(0);
    for host in server.hosts.iter().cloned() {
        let count = request.call(CountAccounts { host }).await;
        accounts = accounts.zip(count.ok()).map(|(sum, count)| sum + count);
    }

    let tile = |label, path, count: Option<u64>, detail: &str| Tile {
        label,
        path,
        value: count.map_or_else(|| "–".to_owned(), format::count),
        detail: detail.to_owned(),
        severity: None,
    };
    let sessions_detail = if sessions.unreachable_nodes.is_empty() {
        t("connected now")
    } else {
        t("on the nodes that responded")
    };
    let hosts = match server.hosts.as_slice() {
        [host] => host.clone(),
        hosts => t1("on {0} hosts", hosts.len()),
    };
    let failed_logins_path = if request.can_call::<TakeSnapshot>() {
        "/lockouts"
    } else {
        "/accounts"
    };
    vec![
        tile(Label("Sessions"), "/sessions", Some(sessions.total), sessions_detail),
        tile(Label("Accounts"), "/accounts", accounts, &hosts),
        tile(
            Label("Failed logins"),
            failed_logins_path,
            failed_logins.ok(),
            t("in the last hour"),
        ),
    ]
}

/// Lists the nodes by name, with failing ones first.
fn node_rows(snapshot: &ClusterSnapshot) -> Vec<NodeRow> {
    let now = Timestamp::now();
    let nodes = snapshot.nodes.as_deref().unwrap_or_default().iter();
    let rows = nodes.map(|node| {
        let (severity, state) = server_state::describe(node, snapshot.status.enabled, now);
        let report = snapshot.reports.get(&node.id).and_then(|report| report.as_ref().ok());
        NodeRow {
            name: node.name.clone(),
            path: server_state::path(node),
            severity,
            state,
            sessions: report.map(|report| report.now.sessions),
        }
    });
    let mut rows: Vec<NodeRow> = rows.collect();
    rows.sort_by_cached_key(|row| (row.severity != "bad", row.name.clone()));
    rows
}

impl CertificateRow {
    /// Evaluates a certificate's validity as of `now`.
    pub(super) fn new(info: &Certificate, now: Timestamp) -> Self {
        let remaining_secs = format::secs_between(now, info.not_after);
        let urgency = info.expiry().severity(now);
        let (severity, text) = if now < info.not_before {
            ("bad", t("not valid yet").to_owned())
        } else if info.not_after <= now {
            ("bad", t("expired: clients will reject it").to_owned())
        } else if urgency == Severity::Bad {
            ("bad", t1("expires in {0}", format::span(remaining_secs)))
        } else if urgency == Severity::Warn {
            ("warn", t1("expires in {0}", format::span(remaining_secs)))
        } else if info.is_self_signed {
            ("warn", t("self-signed: clients ask whether to trust it").to_owned())
        } else {
            ("good", t("valid").to_owned())
        };
        Self { severity, text }
    }
}

/// Polls the dashboard's data and pushes changes to one browser. The HTML most recently sent for each part of the page
/// is kept to avoid resending unchanged parts.
#[derive(Default)]
struct OverviewPoller {
    refreshes: u32,
    last_tiles_html: String,
    last_warnings_html: String,
    last_nodes_html: String,
    last_charts_html: String,
}

async fn events(request: PageRequest) -> PageResult {
    Ok(event_stream::stream(request, OverviewPoller::default()))
}

impl Source for OverviewPoller {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let Ok(server) = request.call(ShowServer {}).await else {
            return;
        };
        let status = Status::load(request, &server).await;
        updates.replace("figures", &status.tiles, &mut self.last_tiles_html);
        if let Some(warnings) = status.warnings {
            updates.replace("warnings", &warnings, &mut self.last_warnings_html);
        }
        if let Some(nodes) = status.nodes {
            updates.replace("servers", &nodes, &mut self.last_nodes_html);
        }
        if self.refreshes.is_multiple_of(REFRESHES_PER_CHART)
            && let Some(charts) = charts(request).await
        {
            updates.replace("charts", &charts, &mut self.last_charts_html);
        }
        self.refreshes += 1;
    }
}

#[cfg(test)]
mod tests {
    use ops::time;

    use super::*;

    /// One day in microseconds.
    const DAY: i64 = 86_400_000_000;

    fn check(from: i64, until: i64, is_self_signed: bool, expected: (&str, &str)) {
        let info = Certificate {
            names: Vec::new(),
            not_before: time(from),
            not_after: time(until),
            is_self_signed,
            is_acme: false,
        };
        let row = CertificateRow::new(&info, time(100 * DAY));
        assert_eq!((row.severity, row.text.as_str()), expected);
    }

    #[test]
    fn nodes_status_reports_worst_problem() {
        for ((failed, outside, slow), expected) in [
            ((0, 0, 0), ("good", "all healthy")),
            ((0, 0, 2), ("warn", "2 are slow")),
            ((0, 1, 2), ("warn", "1 is not in the cluster")),
            ((1, 1, 2), ("bad", "1 is down")),
        ] {
            let (severity, text) = nodes_status(failed, outside, slow, 2);
            assert_eq!((severity, text.as_str()), expected);
        }
    }

    #[test]
    fn certificate_severity_rises_near_expiry() {
        check(0, 200 * DAY, false, ("good", "valid"));
        check(0, 131 * DAY, false, ("good", "valid"));
        check(0, 129 * DAY, false, ("warn", "expires in 29\u{a0}d"));
        check(0, 103 * DAY, false, ("bad", "expires in 3\u{a0}d"));
        check(0, 99 * DAY, false, ("bad", "expired: clients will reject it"));
        check(101 * DAY, 200 * DAY, false, ("bad", "not valid yet"));
        check(
            0,
            200 * DAY,
            true,
            ("warn", "self-signed: clients ask whether to trust it"),
        );
    }
}
