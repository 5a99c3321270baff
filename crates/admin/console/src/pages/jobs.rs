//! `/jobs`: scheduled jobs and their latest results.

use askama::Template;
use i18n::Text;
use ops::{
    Operation as _,
    cluster::NodeNames,
    server::{ClockReport, ConfirmClock, JobInfo, JobRun, ListJobs, ShowClock},
};

use crate::{
    error_page::render_html,
    format,
    frame::PageLayout,
    language::{Label, filters, t},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/jobs", ListJobs::PERMISSION, page),
        Route::post("/jobs/confirm-date", ConfirmClock::PERMISSION, confirm_date),
    ]
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct Page {
    layout: PageLayout,
    jobs: Vec<JobInfo>,
    node_names: NodeNames,
    /// Warning shown when some nodes did not respond.
    incomplete: Option<Text>,
    clock: ClockReport,
}

impl Page {
    /// Returns the name of the node that ran the job.
    fn node_of(&self, run: &JobRun) -> String {
        self.node_names.display_name(run.node)
    }
}

async fn page(request: PageRequest) -> PageResult {
    let list = request.call(ListJobs {}).await?;
    let mut jobs = list.jobs;
    // List failed jobs first.
    jobs.sort_by_key(|job| !job.last.as_ref().is_some_and(|last| last.has_failed));
    let clock = request.call(ShowClock {}).await?;
    Ok(render_html(&Page {
        layout: request.layout(t("Scheduled jobs")).await,
        jobs,
        incomplete: list.node_names.incomplete_note(&list.unreachable_nodes),
        node_names: list.node_names,
        clock,
    }))
}

/// Confirms that today's date is correct after a clock jump or long downtime, which lets the jobs resume deleting
/// expired data.
async fn confirm_date(request: PageRequest) -> PageResult {
    let date = request.form.raw("date").to_owned();
    request.call(ConfirmClock { date }).await?;
    Ok(request.redirect_with_notice("/jobs", Label("The date was confirmed.")))
}
