//! `/statistics`: a host's daily user, session and message counts, as charts or CSV.

use std::time::Duration;

use askama::Template;
use axum::{
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::IntoResponse,
};
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use ops::{
    Operation as _, OpsError,
    hosts::{HostDay, ShowStatistics},
};

use crate::{
    chart::{Charts, DAILY_METRICS, TimeAxis},
    error_page::render_html,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/statistics", ShowStatistics::PERMISSION, page),
        Route::get("/statistics/export", ShowStatistics::PERMISSION, export),
    ]
}

#[derive(Template)]
#[template(path = "statistics.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    days: u32,
    charts: Charts,
    /// URL of the CSV export for the same range.
    export_url: String,
}

/// Selectable time ranges, in days.
const RANGES: [(u32, Label); 3] = [(30, Label("30 days")), (90, Label("90 days")), (365, Label("one year"))];
const DAY: Duration = Duration::from_hours(24);
const CSV_HEADER: &str = "day,active_accounts,new_accounts,messages,sessions\r\n";

/// The host and range selected in the query string, with their statistics.
struct Selection {
    hosts: Vec<String>,
    host: String,
    days: u32,
    statistics: Vec<HostDay>,
}

async fn page(request: PageRequest) -> PageResult {
    let selection = Selection::load(&request).await?;
    let now = Timestamp::now();
    // Round down to midnight UTC.
    let today = now - SignedDuration::from_micros(now.as_microsecond() % 86_400_000_000);
    let axis = TimeAxis {
        from: today - DAY * (selection.days - 1),
        until: today,
        step: DAY,
        zone: TimeZone::UTC,
    };
    let days = selection.days.to_string();
    let page = Page {
        layout: request.layout(t("Statistics")).await,
        charts: Charts::new(DAILY_METRICS, &[(&selection.host, &selection.statistics)], &axis),
        export_url: with_query("/statistics/export", &[("host", &selection.host), ("days", &days)]),
        hosts: selection.hosts,
        host: selection.host,
        days: selection.days,
    };
    Ok(render_html(&page))
}

async fn export(request: PageRequest) -> PageResult {
    let selection = Selection::load(&request).await?;
    let rows = selection.statistics.iter().map(to_csv_line);
    let file = std::iter::once(CSV_HEADER.to_owned()).chain(rows).collect::<String>();
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8"),
        (CONTENT_DISPOSITION, "attachment; filename=\"statistics.csv\""),
    ];
    Ok((headers, file).into_response())
}

fn to_csv_line(day: &HostDay) -> String {
    let HostDay {
        day: at,
        active_accounts,
        new_accounts,
        messages,
        sessions,
    } = day;
    let at = format::utc_day(at);
    format!("{at},{active_accounts},{new_accounts},{messages},{sessions}\r\n")
}

impl Selection {
    async fn load(request: &PageRequest) -> Result<Self, OpsError> {
        let (hosts, host) = request.hosts().await?;
        let requested = request.query.raw("days").parse::<u32>().ok();
        let days = requested.filter(|requested| RANGES.iter().any(|(days, _)| days == requested));
        let days = days.unwrap_or(RANGES[0].0);
        let statistics = request
            .call(ShowStatistics {
                host: host.clone(),
                days: Some(days),
            })
            .await?
            .days;
        Ok(Self {
            hosts,
            host,
            days,
            statistics,
        })
    }
}
