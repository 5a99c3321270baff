//! `/import`: migrates data from an Openfire server.

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use import::server::{ImportState, OpenfireOptions, ShowImport, StartImport, StopImport};
use ops::{Operation as _, OpsError};

use crate::{
    error_page::render_with_status,
    frame::PageLayout,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

const PATH: &str = "/import";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ShowImport::PERMISSION, page),
        // An import can create administrators, so it requires re-authentication.
        Route::post(PATH, StartImport::PERMISSION, start).with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "import.html")]
struct Page {
    layout: PageLayout,
    /// The running or most recent import.
    last: Option<ImportState>,
    /// The previous import's options, used to prefill the form.
    options: OpenfireOptions,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn start(request: PageRequest) -> PageResult {
    let form = &request.form;
    let last = request.call(ShowImport).await?.map(|last| last.request.options);
    let non_empty = |name: &str| Some(form.get(name)).filter(|value| !value.is_empty());
    // The form shows the database URL with its password redacted. If it was not edited, reuse the original.
    let source = last
        .filter(|last| last.redacted_source() == form.get("source"))
        .map(|last| last.source);
    let options = OpenfireOptions {
        source: source.unwrap_or_else(|| form.get("source")),
        security: non_empty("security").map(Into::into),
        host: non_empty("domain"),
        aliases: form
            .get("aliases")
            .split([',', ' '])
            .filter(|alias| !alias.is_empty())
            .map(str::to_owned)
            .collect(),
        while_running: form.is_set("while_running"),
        without_key: form.is_set("without_key"),
        stored_passwords: form.is_set("stored_passwords"),
        no_compliance: form.is_set("no_compliance"),
        compat: form.is_set("compat"),
    };

    let started = match form.raw("act") {
        "stop" => request.call(StopImport).await,
        action => {
            request
                .call(StartImport {
                    options,
                    is_dry_run: action != "import",
                })
                .await
        }
    };
    match started {
        Ok(()) => Ok(Redirect::to(PATH).into_response()),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let last = request.call(ShowImport).await?;
    let page = Page {
        layout: request.layout(t("Migrate from Openfire")).await,
        options: last.as_ref().map_or_default(|last| last.request.options.clone()),
        last,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
