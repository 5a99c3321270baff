//! `/jobs`: the regular work of the servers, each job with its last result.

use askama::Template;
use ops::{
    Operation as _,
    server::{JobInfo, ListJobs},
};

use crate::{
    error_page::rendered,
    format,
    frame::Frame,
    language::{filters, t},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/jobs", ListJobs::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct Page {
    frame: Frame,
    jobs: Vec<JobInfo>,
}

async fn page(request: PageRequest) -> Answer {
    let mut jobs = request.call(ListJobs {}).await?.jobs;
    jobs.sort_by_key(|job| !job.last.as_ref().is_some_and(|last| last.has_failed));
    Ok(rendered(&Page {
        frame: request.frame(t("Jobs")).await,
        jobs,
    }))
}
