//! `/files`: uploaded files (XEP-0363), largest first.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    files::{DeleteFile, FilePage, ListFiles},
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/files", ListFiles::PERMISSION, page),
        Route::post("/files/delete", DeleteFile::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "files.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    owner: String,
    list: FilePage,
    paging: Paging,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 50;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn delete(request: PageRequest) -> PageResult {
    match request
        .call(DeleteFile {
            id: request.form.raw("id").to_owned(),
        })
        .await
    {
        Ok(()) => {
            let host = request.form.get("host");
            Ok(request.redirect_with_notice(
                &with_query("/files", &[("host", &host)]),
                Label("The file was deleted."),
            ))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let owner = request.query.get("owner");
    let files = ListFiles {
        host: Some(host.clone()),
        owner: owner.clone(),
        page: request.page("after", PAGE_SIZE),
    };
    let list = request.call(files).await?;
    let url = |after: &str| {
        let fields = [("host", host.as_str()), ("owner", owner.as_str()), ("after", after)];
        with_query("/files", &fields)
    };
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Files")).await,
        paging: request.paging("after", PAGE_SIZE, list.next.as_deref(), url),
        error: failure.map(|error| translate_message(&error)),
        owner,
        host,
        hosts,
        list,
    };
    Ok((status, render_html(&page)).into_response())
}
