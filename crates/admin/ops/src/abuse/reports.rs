//! Spam and abuse reports from users (XEP-0377).

use storage::{LogId, ReportWithReporter};

use crate::{Role, operation::prelude::*};

/// List abuse reports, newest first. Host administrators see only their own users' reports.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListReports {
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of reports, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReportPage {
    /// Reports on this page.
    pub reports: Vec<Report>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A spam or abuse report, filed by a user when blocking a JID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Report {
    /// Report ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// When the report was filed.
    #[serde(rename = "at")]
    pub filed_at: Timestamp,
    /// Bare JID of the reporting account.
    pub reporter: String,
    /// Reported JID.
    pub jid: String,
    /// `spam`, `abuse`, or a URN for another reason.
    pub reason: String,
    /// The reporter's comment. May be empty.
    pub text: String,
}

impl Operation for ListReports {
    const NAME: &str = "report.list";
    const ROUTE: Route = Route::get("/reports");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = ReportPage;

    async fn run(self, cx: Call<'_>) -> Result<ReportPage, OpsError> {
        let host = match cx.actor.role() {
            Role::Host(domain) => domain.as_str(),
            _ => "",
        };
        let before = self.page.numeric_cursor()?.map(LogId::from_raw);
        let size = self.page.size()?;
        let mut rows = cx.storage.reports().list(host, before, size + 1).await?;
        let next = truncate_page(&mut rows, size).map(|last| last.report.id.raw().to_string());
        let reports = rows.into_iter().map(|row| Report {
            id: row.report.id.raw().to_string(),
            filed_at: cx.storage.clock().id_to_time(row.report.id),
            reporter: format!("{}@{}", row.localpart, row.domain),
            jid: row.report.jid,
            reason: row.report.reason,
            text: row.report.text,
        });
        Ok(ReportPage {
            reports: reports.collect(),
            next,
        })
    }
}

impl Command for ListReports {
    fn print(&self, page: &ReportPage) -> Printout {
        let headings = ["ID", "TIME", "REPORTED", "REASON", "REPORTER", "TEXT"];
        Printout::table(&page.reports, headings, |report| {
            [
                report.id.clone(),
                format_timestamp(report.filed_at),
                report.jid.clone(),
                report.reason.clone(),
                report.reporter.clone(),
                report.text.clone(),
            ]
        })
    }
}

/// Delete a report that no longer needs attention.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DismissReport {
    /// Report ID, as listed.
    #[arg(value_name = "ID")]
    pub report: String,
}

impl Operation for DismissReport {
    const NAME: &str = "report.dismiss";
    const ROUTE: Route = Route::delete("/reports/{report}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let reported = self.find(cx).await.map(|row| row.report.jid);
        Some(
            Entry::new(reported.unwrap_or_default())
                .with_log(|actor, _, reported| tracing::info!(%actor, reported, "report dismissed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let removed = cx.storage.reports().remove(self.find(cx).await?.report.id).await?;
        removed.then_some(()).ok_or(OpsError::ReportNotFound)
    }
}

impl Command for DismissReport {
    fn print(&self, (): &()) -> Printout {
        "report deleted".into()
    }
}

impl DismissReport {
    /// Looks up the report. Reports from hosts that the actor cannot access are treated as not found.
    async fn find(&self, cx: Call<'_>) -> Result<ReportWithReporter, OpsError> {
        let row = cx
            .storage
            .reports()
            .get(LogId::from_raw(parse_id(&self.report, "report")?))
            .await?;
        row.filter(|row| cx.actor.can_access(&row.domain))
            .ok_or(OpsError::ReportNotFound)
    }
}
