//! Reports of spam and abuse by users (XEP-0377).

use storage::{LogId, SentReport};

use crate::{Role, operation::prelude::*};

/// List the reports, latest first. An administrator of one host sees those of its users.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListReports {
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of reports, latest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReportPage {
    /// The reports.
    pub reports: Vec<Report>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A user's report of spam or abuse. The user has blocked the address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Report {
    /// ID. A string, because many languages cannot hold such a large number.
    pub id: String,
    /// Time of the report.
    pub at: Timestamp,
    /// The account that sent it.
    pub reporter: String,
    /// The reported address.
    pub jid: String,
    /// `spam`, `abuse`, or a URN for another reason.
    pub reason: String,
    /// Explanation by the reporter. It may be empty.
    pub text: String,
}

impl Operation for ListReports {
    const NAME: &str = "report.list";
    const ROUTE: Route = Route::get("/reports");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = ReportPage;

    async fn run(self, cx: Call<'_>) -> Result<ReportPage, OpsError> {
        let host = match cx.actor.role() {
            Role::Host(domain) => domain.as_str(),
            _ => "",
        };
        let (before, size) = (self.page.number()?.map(LogId::from_raw), self.page.size()?);
        let mut sent = cx.storage.reports().list(host, before, size + 1).await?;
        let next = cut_page(&mut sent, size).map(|last| last.report.id.raw().to_string());
        let reports = sent.into_iter().map(|sent| Report {
            id: sent.report.id.raw().to_string(),
            at: cx.storage.clock().time_of(sent.report.id),
            reporter: format!("{}@{}", sent.localpart, sent.domain),
            jid: sent.report.jid,
            reason: sent.report.reason,
            text: sent.report.text,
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
                time_text(report.at),
                report.jid.clone(),
                report.reason.clone(),
                report.reporter.clone(),
                report.text.clone(),
            ]
        })
    }
}

/// Delete a report that needs no attention any more.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DismissReport {
    /// ID from the list.
    #[arg(value_name = "ID")]
    pub report: String,
}

impl Operation for DismissReport {
    const NAME: &str = "report.dismiss";
    const ROUTE: Route = Route::delete("/reports/{report}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let reported = self.find(cx).await.map(|sent| sent.report.jid);
        Some(
            Entry::of(reported.unwrap_or_default())
                .logged(|actor, _, reported| tracing::info!(%actor, reported, "a report was dismissed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let is_removed = cx.storage.reports().remove(self.find(cx).await?.report.id).await?;
        is_removed.then_some(()).ok_or(OpsError::NoReport)
    }
}

impl Command for DismissReport {
    fn print(&self, (): &()) -> Printout {
        "the report is deleted".into()
    }
}

impl DismissReport {
    /// Finds the report, if the actor may access the host of its sender.
    async fn find(&self, cx: Call<'_>) -> Result<SentReport, OpsError> {
        let sent = cx
            .storage
            .reports()
            .get(LogId::from_raw(parse_id(&self.report, "report")?))
            .await?;
        sent.filter(|sent| cx.actor.reaches(&sent.domain))
            .ok_or(OpsError::NoReport)
    }
}
