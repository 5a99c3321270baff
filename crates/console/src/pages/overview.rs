//! `/`: state of the servers at a glance: warnings, load, and basic data.

use std::time::Duration;

use askama::Template;
use jiff::{SignedDuration, Timestamp};
use ops::{
    Operation as _,
    accounts::{CountAccounts, CountFailedLogins},
    certificates::Severity,
    cluster::{ClusterSnapshot, NodeReport, ShowTotalHistory, TakeSnapshot},
    server::{Certificate, NotReady, Server, ShowServer},
    sessions::{FilterSessions, SessionFilter},
};

use super::{
    node::{Charts, last_day},
    warnings::WarningsView,
};
use crate::{
    chart,
    error_page::rendered,
    event_stream::{self, Source, SseUpdates},
    format,
    frame::Frame,
    language::{filters, t, t1},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/", ShowServer::NEEDS, page),
        Route::get("/overview/events", ShowServer::NEEDS, events),
    ]
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    frame: Frame,
    server: Server,
    up: String,
    figures: Figures,
    /// `None` if the user may not see the whole server.
    warnings: Option<WarningsView>,
    day: Option<Charts>,
    certificates: Vec<CertificateRow>,
}

/// The numbers at the top of the page.
#[derive(Template)]
#[template(path = "overview_figures.html")]
struct Figures {
    /// Reasons why this server is not ready for clients: part and reason.
    not_ready: Vec<NotReady>,
    sessions: u64,
    /// Number of servers that did not answer.
    silent: usize,
    failed_logins: Option<u64>,
    hosts: Vec<HostRow>,
    /// `None` if the user may not see the whole server.
    load: Option<Load>,
}

struct HostRow {
    domain: String,
    accounts: u64,
}

/// Load of all servers together.
#[derive(Debug, Default, PartialEq, Eq)]
struct Load {
    /// Number of servers that work: members, or this server alone.
    working: usize,
    /// Number of servers that should work.
    expected: usize,
    cores: u64,
    /// Thousandths of all cores.
    cpu_permille: u64,
    memory_bytes: u64,
    /// Stanzas from and to clients, in tenths per second.
    stanzas: u64,
}

/// A certificate with its state.
pub(super) struct CertificateRow {
    info: Certificate,
    /// `good`, `warn` or `bad`.
    pub(super) severity: &'static str,
    pub(super) text: String,
}

/// Interval between two updates of a page.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Updates between two of the charts: five minutes, as between two of their samples.
const REFRESHES_PER_CHART: u32 = 60;
/// Maximum distance of two samples that a line connects: two samples may be missing.
const GAP: SignedDuration = SignedDuration::from_mins(15);

async fn page(request: PageRequest) -> Answer {
    let server = request.call(ShowServer {}).await?;
    let (figures, warnings, day) = tokio::join!(
        Figures::of(&request, &server),
        WarningsView::of(&request),
        day(&request)
    );
    let now = Timestamp::now();
    let certificates = server.certificates.iter().map(|info| CertificateRow::of(info, now));
    Ok(rendered(&Page {
        frame: request.frame(t("Overview")).await,
        up: format::minutes(format::secs_between(server.started_at, now)),
        certificates: certificates.collect(),
        figures,
        warnings,
        day,
        server,
    }))
}

impl Figures {
    async fn of(request: &PageRequest, server: &Server) -> Self {
        let filter = SessionFilter {
            limit: 1,
            ..SessionFilter::default()
        };
        let (sessions, failed_logins, snapshot) = tokio::join!(
            request.call(FilterSessions { node: None, filter }),
            request.call(CountFailedLogins),
            request.call(TakeSnapshot),
        );
        let sessions = sessions.unwrap_or_default();
        let mut hosts = Vec::new();
        for domain in &server.hosts {
            // A host that was deleted meanwhile is left out.
            if let Ok(accounts) = request
                .call(CountAccounts {
                    host: domain.to_owned(),
                })
                .await
            {
                hosts.push(HostRow {
                    domain: domain.clone(),
                    accounts,
                });
            }
        }
        Self {
            not_ready: server.not_ready.clone(),
            sessions: sessions.total,
            silent: sessions.silent.len(),
            failed_logins: failed_logins.ok(),
            hosts,
            load: snapshot.ok().map(|snapshot| Load::of(&snapshot)),
        }
    }
}

impl Load {
    fn of(snapshot: &ClusterSnapshot) -> Self {
        let summary = &snapshot.summary;
        // Alone, this server is no member, but works.
        let working = summary.members.max(1);
        Self {
            working,
            expected: working + summary.failed.len(),
            ..Self::sum(snapshot.reports.values().flatten())
        }
    }

    fn sum<'a>(reports: impl Iterator<Item = &'a NodeReport>) -> Self {
        let mut load = Self::default();
        let mut cpu = 0;
        for report in reports {
            let now = &report.now;
            load.cores += u64::from(report.cores);
            cpu += now.cpu_permille;
            load.memory_bytes += now.memory_bytes;
            load.stanzas += now.tenths_per_sec(now.stanzas_in.saturating_add(now.stanzas_out));
        }
        load.cpu_permille = cpu / load.cores.max(1);
        load
    }

    fn traffic(&self) -> String {
        format::per_sec(self.stanzas)
    }
}

/// Charts of the last 24 hours, over all servers. `None` if the user may not see the whole server.
async fn day(request: &PageRequest) -> Option<Charts> {
    let now = Timestamp::now();
    let samples = request.call(ShowTotalHistory).await;
    let time = last_day("total", now, GAP);
    Some(Charts::since_first(&samples.ok()?, time, chart::totals))
}

impl CertificateRow {
    /// State of a certificate at the time `now`.
    pub(super) fn of(info: &Certificate, now: Timestamp) -> Self {
        let left = format::secs_between(now, info.not_after);
        let urgency = info.expiry().severity(now);
        let (severity, text) = if now < info.not_before {
            ("bad", t("not valid yet").to_owned())
        } else if info.not_after <= now {
            ("bad", t("expired: clients refuse it").to_owned())
        } else if urgency == Severity::Bad {
            ("bad", t1("expires in {0}", format::span(left)))
        } else if urgency == Severity::Warn {
            ("warn", t1("expires in {0}", format::span(left)))
        } else if info.is_self_signed {
            ("warn", t("self-signed: clients ask whether to trust it").to_owned())
        } else {
            ("good", t("valid").to_owned())
        };
        Self {
            info: info.clone(),
            severity,
            text,
        }
    }
}

/// One browser's page as last sent.
#[derive(Default)]
struct Live {
    refreshes: u32,
    figures: String,
    warnings: String,
    day: String,
}

async fn events(request: PageRequest) -> Answer {
    Ok(event_stream::stream(request, Live::default()))
}

impl Source for Live {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let Ok(server) = request.call(ShowServer {}).await else {
            return;
        };
        let (figures, warnings) = tokio::join!(Figures::of(request, &server), WarningsView::of(request));
        updates.put("figures", &figures, &mut self.figures);
        if let Some(warnings) = warnings {
            updates.put("warnings", &warnings, &mut self.warnings);
        }
        if self.refreshes.is_multiple_of(REFRESHES_PER_CHART)
            && let Some(day) = day(request).await
        {
            updates.put("day", &day, &mut self.day);
        }
        self.refreshes += 1;
    }
}

#[cfg(test)]
mod tests {
    use ops::{cluster::NodeMetrics, time};

    use super::*;

    const DAY: i64 = 86_400_000_000;

    fn check(from: i64, until: i64, is_self_signed: bool, expected: (&str, &str)) {
        let info = Certificate {
            names: Vec::new(),
            not_before: time(from),
            not_after: time(until),
            is_self_signed,
            is_ordered: false,
        };
        let row = CertificateRow::of(&info, time(100 * DAY));
        assert_eq!((row.severity, row.text.as_str()), expected);
    }

    #[test]
    fn certificates_are_warned_of_before_they_expire() {
        check(0, 200 * DAY, false, ("good", "valid"));
        check(0, 131 * DAY, false, ("good", "valid"));
        check(0, 129 * DAY, false, ("warn", "expires in 29\u{a0}d"));
        check(0, 103 * DAY, false, ("bad", "expires in 3\u{a0}d"));
        check(0, 99 * DAY, false, ("bad", "expired: clients refuse it"));
        check(101 * DAY, 200 * DAY, false, ("bad", "not valid yet"));
        check(
            0,
            200 * DAY,
            true,
            ("warn", "self-signed: clients ask whether to trust it"),
        );
    }

    #[test]
    fn the_load_of_all_servers_is_added_up() {
        let report = |cores, cpu_permille, stanzas_in| NodeReport {
            cores,
            now: NodeMetrics {
                cpu_permille,
                memory_bytes: 100,
                stanzas_in,
                stanzas_out: 10,
                span_millis: 1_000,
                ..NodeMetrics::default()
            },
            ..NodeReport::default()
        };
        let load = Load::sum([report(2, 1_500, 5), report(6, 2_500, 0)].iter());
        assert_eq!((load.cores, load.cpu_permille), (8, 500), "4 of 8 cores are busy");
        assert_eq!((load.memory_bytes, load.stanzas), (200, 250));
        assert_eq!(Load::sum([].iter()), Load::default());
    }
}
