//! `/self-test`: shows each host's latest self-test results and runs the test on demand.

use askama::Template;
use ops::{
    Operation as _,
    server::{ReadSelfTest, RunSelfTest, SelfTest, TestOutcome},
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
        Route::get("/self-test", ReadSelfTest::PERMISSION, page),
        Route::post("/self-test", RunSelfTest::PERMISSION, run),
    ]
}

#[derive(Template)]
#[template(path = "self_test.html")]
struct Page {
    layout: PageLayout,
    test: SelfTest,
}

async fn page(request: PageRequest) -> PageResult {
    Ok(render_html(&Page {
        test: request.call(ReadSelfTest {}).await?,
        layout: request.layout(t("Self-test")).await,
    }))
}

async fn run(request: PageRequest) -> PageResult {
    request.call(RunSelfTest {}).await?;
    Ok(request.redirect_with_notice("/self-test", Label("The self-test has finished.")))
}
