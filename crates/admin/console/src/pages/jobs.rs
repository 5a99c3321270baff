//! `/jobs`: the regular work of the servers, each job with its last result.

use askama::Template;
use ops::{
    Operation as _,
    server::{ClockReport, ConfirmClock, JobInfo, ListJobs, ShowClock},
};

use crate::{
    error_page::rendered,
    format,
    frame::Frame,
    language::{Label, filters, t},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/jobs", ListJobs::NEEDS, page),
        Route::post("/jobs/confirm-date", ConfirmClock::NEEDS, confirm_date),
    ]
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct Page {
    frame: Frame,
    jobs: Vec<JobInfo>,
    clock: ClockReport,
}

async fn page(request: PageRequest) -> Answer {
    let mut jobs = request.call(ListJobs {}).await?.jobs;
    jobs.sort_by_key(|job| !job.last.as_ref().is_some_and(|last| last.has_failed));
    let clock = request.call(ShowClock {}).await?;
    Ok(rendered(&Page {
        frame: request.frame(t("Jobs")).await,
        jobs,
        clock,
    }))
}

async fn confirm_date(request: PageRequest) -> Answer {
    let date = request.form.raw("date").to_owned();
    request.call(ConfirmClock { date }).await?;
    Ok(request.done("/jobs", Label("The date is confirmed.")))
}
