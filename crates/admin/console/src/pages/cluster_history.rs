//! `/cluster/charts` and `/cluster/outages`: recent metrics and outages for all nodes.

use std::time::Duration;

use askama::Template;
use ops::{
    Operation as _,
    cluster::{ListOutages, NodeMetrics, Outage, OutageCause, OutagePeriod, ReadHistory},
};

use crate::{
    chart::{Charts, METRICS, Metric, RANGES, Range},
    error_page::render_html,
    event_stream::{self, Source, SseUpdates},
    format,
    frame::PageLayout,
    language::{filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/cluster/charts", ReadHistory::PERMISSION, charts_page),
        Route::get("/cluster/charts/events", ReadHistory::PERMISSION, events),
        Route::get("/cluster/outages", ListOutages::PERMISSION, outages_page),
    ]
}

#[derive(Template)]
#[template(path = "cluster_charts.html")]
struct ChartsPage {
    layout: PageLayout,
    ranges: &'static [Range],
    range: Range,
    charts: Charts,
}

#[derive(Template)]
#[template(path = "cluster_outages.html")]
struct OutagesPage {
    layout: PageLayout,
    outages: Vec<Outage>,
}

/// A node that shuts down cleanly and is back within this many seconds is reported as restarted rather than stopped.
const MAX_RESTART_SECS: u64 = 600;
/// How often the charts refresh. Matches the sampling interval.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);

async fn charts_page(request: PageRequest) -> PageResult {
    Ok(render_html(&ChartsPage {
        layout: request.layout(t("Charts")).await,
        ranges: RANGES,
        range: range(&request),
        charts: charts(&request, METRICS, range(&request), None).await,
    }))
}

async fn outages_page(request: PageRequest) -> PageResult {
    Ok(render_html(&OutagesPage {
        outages: request.call(ListOutages::default()).await?.outages,
        layout: request.layout(t("Outages")).await,
    }))
}

/// Returns the selected time range, defaulting to the last 24 hours.
pub(super) fn range(request: &PageRequest) -> Range {
    Range::from_query(&request.query).unwrap_or(Range::DAY)
}

/// Builds the charts for the node named `node_name`, or for all nodes if it is `None`.
pub(super) async fn charts(
    request: &PageRequest,
    metrics: &[Metric<NodeMetrics>],
    range: Range,
    node_name: Option<&str>,
) -> Charts {
    match request.call(ReadHistory { span: range.span }).await {
        Ok(history) => Charts::for_nodes(metrics, &history, node_name),
        Err(error) => Charts::unavailable(translate_message(&error)),
    }
}

/// Returns the CSS class for an outage's status dot.
pub(super) fn severity(outage: &OutagePeriod) -> &'static str {
    match outage.cause {
        OutageCause::Stopped => "calm",
        OutageCause::Failed | OutageCause::Fenced => "bad",
    }
}

/// Describes what happened to the node, without a trailing period.
pub(super) fn headline(outage: &OutagePeriod) -> String {
    let is_brief = |end| format::secs_between(outage.began_at, end) <= MAX_RESTART_SECS;
    match outage.cause {
        OutageCause::Stopped if outage.ended_at.is_some_and(is_brief) => t1("{0} was restarted", &outage.server),
        OutageCause::Stopped => t1("{0} was stopped", &outage.server),
        OutageCause::Failed => t1("{0} failed", &outage.server),
        OutageCause::Fenced => t1("{0} was fenced", &outage.server),
    }
}

/// Describes how long the outage lasted, or that it is ongoing.
pub(super) fn describe_recovery(outage: &OutagePeriod) -> String {
    match outage.ended_at {
        Some(end) => t1(
            "recovered after {0}",
            format::span(format::secs_between(outage.began_at, end)),
        ),
        None => t("still down").to_owned(),
    }
}

/// Periodically pushes refreshed charts to one browser. Holds the HTML most recently sent, to avoid resending unchanged
/// charts.
#[derive(Default)]
struct ChartPoller(String);

async fn events(request: PageRequest) -> PageResult {
    Ok(event_stream::stream(request, ChartPoller::default()))
}

impl Source for ChartPoller {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        updates.replace(
            "charts",
            &charts(request, METRICS, range(request), None).await,
            &mut self.0,
        );
    }
}
