//! `/self-test`: shows each host's latest self-test results and runs the test on demand.

use askama::Template;
use ops::{
    Operation as _,
    server::{ReadSelfTest, RunSelfTest, SelfTest, TestOutcome},
};

use crate::{
    error_page::rendered,
    format,
    frame::Frame,
    language::{Label, filters, t},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/self-test", ReadSelfTest::NEEDS, page),
        Route::post("/self-test", RunSelfTest::NEEDS, run),
    ]
}

#[derive(Template)]
#[template(path = "self_test.html")]
struct Page {
    frame: Frame,
    test: SelfTest,
}

async fn page(request: PageRequest) -> PageResult {
    Ok(rendered(&Page {
        test: request.call(ReadSelfTest {}).await?,
        frame: request.frame(t("Self-test")).await,
    }))
}

async fn run(request: PageRequest) -> PageResult {
    request.call(RunSelfTest {}).await?;
    Ok(request.done("/self-test", Label("The self-test has finished.")))
}
