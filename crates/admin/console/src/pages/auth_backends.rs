//! `/sources`: a host's authentication backends, in priority order.

use askama::Template;
use ops::{
    Operation as _,
    auth_backends::{BackendInfo, KINDS, Kind, ListBackends, RemoveBackend, SyncBackend},
};

use crate::{
    error_page::render_html,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sources", ListBackends::PERMISSION, page),
        Route::post("/sources/compare", SyncBackend::PERMISSION, sync),
        Route::post("/sources/remove", RemoveBackend::PERMISSION, remove),
    ]
}

/// How long a request waits for a sync to finish before reporting it as still running.
const SYNC_WAIT_SECS: u64 = 10;

#[derive(Template)]
#[template(path = "sources.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    sources: Vec<BackendInfo>,
    kinds: &'static [Kind],
}

async fn page(request: PageRequest) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let backends = request
        .call(ListBackends {
            host: Some(host.clone()),
        })
        .await?
        .backends;
    Ok(render_html(&Page {
        layout: request.layout(t("Authentication backends")).await,
        hosts,
        host,
        sources: backends,
        kinds: KINDS,
    }))
}

async fn sync(request: PageRequest) -> PageResult {
    let host = request.form.get("host");
    let name = request.form.get("name");
    let next = path(&host);
    let notice = match request
        .call(SyncBackend {
            host,
            name,
            wait_secs: SYNC_WAIT_SECS,
        })
        .await?
        .report
    {
        Some(_) => Label("The sync is complete. See the result below."),
        None => Label("The sync is running. Reload this page to see the result."),
    };
    Ok(request.redirect_with_notice(&next, notice))
}

async fn remove(request: PageRequest) -> PageResult {
    let host = request.form.get("host");
    let name = request.form.get("name");
    let next = path(&host);
    request.call(RemoveBackend { host, name }).await?;
    Ok(request.redirect_with_notice(&next, Label("The authentication backend was removed.")))
}

/// Returns the URL of a host's backend list.
pub(crate) fn path(host: &str) -> String {
    with_query("/sources", &[("host", host)])
}

/// Returns the display name for a backend kind.
pub(super) fn kind_label(kind: &str) -> String {
    Kind::from_name(kind).map_or_else(|_| kind.to_owned(), |kind| translate_message(kind.label))
}
