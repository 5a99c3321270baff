//! `/hosts/{host}`: the archives of a host's users, and disabling and deleting the host.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::{HostInfo, Needs, OpsError};

use super::archive::{LimitFields, read_limits};
use crate::{
    error_page::{self, rendered},
    fields::segment,
    frame::Frame,
    language::{Label, filters, t, t1, translate_message},
    page_request::PageRequest,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/hosts/{host}", Needs::Owner, page),
        Route::post("/hosts/{host}/archive", Needs::Owner, limit_archives),
        Route::post("/hosts/{host}/disable", Needs::Owner, disable),
        Route::post("/hosts/{host}/enable", Needs::Owner, enable),
        Route::post("/hosts/{host}/delete", Needs::Owner, delete),
    ]
}

#[derive(Template)]
#[template(path = "host_remove.html")]
struct Page {
    frame: Frame,
    host: HostInfo,
    path: String,
    limits: LimitFields,
    archive_error: Option<String>,
    disable_error: Option<String>,
    delete_error: Option<String>,
}

/// An error, by the form that it belongs to.
enum FormError {
    Archive(StatusCode, String),
    Disable(StatusCode, String),
    Delete(StatusCode, String),
}

/// Path of a host's page.
pub(crate) fn path(domain: &str) -> String {
    format!("/hosts/{}", segment(domain))
}

async fn page(request: PageRequest) -> Response {
    show(&request, None).await
}

/// Sets how long the archives of the host's users keep messages.
async fn limit_archives(request: PageRequest) -> Response {
    let domain = request.param("host");
    let saved = match read_limits(&request) {
        Ok(limits) => {
            let hosts = &request.services().hosts;
            hosts.set_archive_limits(request.actor(), domain, limits).await
        }
        Err(error) => Err(error),
    };
    match saved {
        Ok(()) => request.done(&path(domain), Label("The limits were saved.")),
        Err(error) => {
            let wrong = FormError::Archive(error_page::status(&error), translate_message(&error));
            show(&request, Some(wrong)).await
        }
    }
}

/// Disables the host.
async fn disable(request: PageRequest) -> Response {
    if !request.form.is_set("confirm") {
        let why = t("tick the box to confirm that this host should be disabled").to_owned();
        return show(
            &request,
            Some(FormError::Disable(StatusCode::UNPROCESSABLE_ENTITY, why)),
        )
        .await;
    }
    match request
        .services()
        .hosts
        .disable(request.actor(), request.param("host"))
        .await
    {
        Ok(()) => request.done(
            "/hosts",
            Label("The host is disabled: every server closes its sessions within seconds."),
        ),
        Err(error) => {
            show(
                &request,
                Some(FormError::Disable(
                    error_page::status(&error),
                    translate_message(&error),
                )),
            )
            .await
        }
    }
}

/// Enables the host.
async fn enable(request: PageRequest) -> Response {
    match request
        .services()
        .hosts
        .enable(request.actor(), request.param("host"))
        .await
    {
        Ok(()) => request.done(
            "/hosts",
            Label("The host is enabled: every server serves it within seconds."),
        ),
        Err(error) => request.refuse(&error).await,
    }
}

/// Deletes the host, if its name was typed to confirm.
async fn delete(request: PageRequest) -> Response {
    let domain = request.param("host");
    if request.form.get("domain") != domain {
        let why = t1("type {0} to confirm", domain);
        return show(&request, Some(FormError::Delete(StatusCode::UNPROCESSABLE_ENTITY, why))).await;
    }
    match request.services().hosts.delete(request.actor(), domain).await {
        Ok(_) => request.done("/hosts", Label("The host was deleted with its accounts and groups.")),
        Err(error) => {
            show(
                &request,
                Some(FormError::Delete(error_page::status(&error), translate_message(&error))),
            )
            .await
        }
    }
}

async fn show(request: &PageRequest, wrong: Option<FormError>) -> Response {
    let hosts = match request.services().hosts.list(request.actor()).await {
        Ok(hosts) => hosts,
        Err(error) => return request.refuse(&error).await,
    };
    let domain = request.param("host");
    let names = hosts.iter().map(|host| host.domain.clone()).collect::<Vec<_>>();
    let Some(host) = hosts.into_iter().find(|host| host.domain == domain) else {
        let error = OpsError::NoHost {
            domain: domain.to_owned(),
            hosts: names.join(", "),
        };
        return request.refuse(&error).await;
    };
    let limits = match request.services().hosts.archive_limits(request.actor(), domain).await {
        Ok(limits) => limits,
        Err(error) => return request.refuse(&error).await,
    };
    let (status, archive_error, disable_error, delete_error) = match wrong {
        None => (StatusCode::OK, None, None, None),
        Some(FormError::Archive(status, why)) => (status, Some(why), None, None),
        Some(FormError::Disable(status, why)) => (status, None, Some(why), None),
        Some(FormError::Delete(status, why)) => (status, None, None, Some(why)),
    };
    let page = Page {
        frame: request.frame(&host.domain).await,
        path: path(&host.domain),
        host,
        limits: LimitFields::of(limits),
        archive_error,
        disable_error,
        delete_error,
    };
    (status, rendered(&page)).into_response()
}
