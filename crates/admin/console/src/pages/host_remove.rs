//! `/hosts/{host}`: sets a virtual host's archive limits, and disables, enables or deletes the host.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    hosts::{DeleteHost, DisableHost, EnableHost, Host, ListHosts, SetHostArchiveLimits, ShowHostArchiveLimits},
};

use super::archive::{LimitFields, read_limits};
use crate::{
    error_page::{self, render_html},
    fields::encode_segment,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/hosts/{host}", DeleteHost::PERMISSION, page),
        Route::post(
            "/hosts/{host}/archive",
            SetHostArchiveLimits::PERMISSION,
            set_archive_limits,
        ),
        Route::post("/hosts/{host}/disable", DisableHost::PERMISSION, disable),
        Route::post("/hosts/{host}/enable", EnableHost::PERMISSION, enable),
        Route::post("/hosts/{host}/delete", DeleteHost::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "host_remove.html")]
struct Page {
    layout: PageLayout,
    host: Host,
    path: String,
    limits: LimitFields,
    archive_error: Option<String>,
    disable_error: Option<String>,
    delete_error: Option<String>,
}

/// A form error. The variant identifies the form that displays it.
enum FormError {
    Archive(StatusCode, String),
    Disable(StatusCode, String),
    Delete(StatusCode, String),
}

/// Returns the path of a host's page.
pub(crate) fn path(domain: &str) -> String {
    format!("/hosts/{}", encode_segment(domain))
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Sets the archive retention limits for the host's users.
async fn set_archive_limits(request: PageRequest) -> PageResult {
    let domain = request.param("host");
    let saved = match read_limits(&request) {
        Ok(limits) => {
            request
                .call(SetHostArchiveLimits {
                    host: domain.to_owned(),
                    body: limits,
                })
                .await
        }
        Err(error) => Err(error),
    };
    match saved {
        Ok(()) => Ok(request.redirect_with_notice(&path(domain), Label("The limits were saved."))),
        Err(error) => {
            let failure = FormError::Archive(error_page::status(&error), translate_message(&error));
            show(&request, Some(failure)).await
        }
    }
}

/// Disables the host, provided the confirmation box is checked.
async fn disable(request: PageRequest) -> PageResult {
    if !request.form.is_set("confirm") {
        let message = t("check the box to confirm that this host should be disabled").to_owned();
        return show(
            &request,
            Some(FormError::Disable(StatusCode::UNPROCESSABLE_ENTITY, message)),
        )
        .await;
    }
    match request
        .call(DisableHost {
            host: request.param("host").to_owned(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice(
            "/hosts",
            Label("The host was disabled. Its sessions will be closed on all nodes within seconds."),
        )),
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

async fn enable(request: PageRequest) -> PageResult {
    request
        .call(EnableHost {
            host: request.param("host").to_owned(),
        })
        .await?;
    Ok(request.redirect_with_notice(
        "/hosts",
        Label("The host was enabled. It will be available on all nodes within seconds."),
    ))
}

/// Deletes the host, provided the user typed its domain as confirmation.
async fn delete(request: PageRequest) -> PageResult {
    let domain = request.param("host");
    if request.form.get("domain") != domain {
        let message = t1("type {0} to confirm", domain);
        return show(
            &request,
            Some(FormError::Delete(StatusCode::UNPROCESSABLE_ENTITY, message)),
        )
        .await;
    }
    match request
        .call(DeleteHost {
            host: domain.to_owned(),
            confirm: Some(domain.to_owned()),
        })
        .await
    {
        Ok(_) => Ok(request.redirect_with_notice(
            "/hosts",
            Label("The host was deleted, along with its accounts and groups."),
        )),
        Err(error) => {
            show(
                &request,
                Some(FormError::Delete(error_page::status(&error), translate_message(&error))),
            )
            .await
        }
    }
}

async fn show(request: &PageRequest, failure: Option<FormError>) -> PageResult {
    let hosts = request.call(ListHosts {}).await?.hosts;
    let domain = request.param("host");
    let names = hosts.iter().map(|host| host.domain.clone()).collect::<Vec<_>>();
    let Some(host) = hosts.into_iter().find(|host| host.domain == domain) else {
        let error = OpsError::HostNotFound {
            domain: domain.to_owned(),
            hosts: names.join(", "),
        };
        return Err(error.into());
    };
    let limits = request
        .call(ShowHostArchiveLimits {
            host: domain.to_owned(),
        })
        .await?;

    let (status, archive_error, disable_error, delete_error) = match failure {
        None => (StatusCode::OK, None, None, None),
        Some(FormError::Archive(status, message)) => (status, Some(message), None, None),
        Some(FormError::Disable(status, message)) => (status, None, Some(message), None),
        Some(FormError::Delete(status, message)) => (status, None, None, Some(message)),
    };
    let page = Page {
        layout: request.layout(&host.domain).await,
        path: path(&host.domain),
        host,
        limits: LimitFields::new(limits),
        archive_error,
        disable_error,
        delete_error,
    };
    Ok((status, render_html(&page)).into_response())
}
