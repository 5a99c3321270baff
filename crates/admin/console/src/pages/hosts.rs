//! `/hosts`: lists and adds virtual hosts.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    hosts::{AddHost, Host, ListHosts},
    server::{Certificate, ShowServer},
};

use super::overview::CertificateRow;
use crate::{
    error_page::{self, render_html},
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/hosts", ListHosts::PERMISSION, page),
        Route::post("/hosts/add", AddHost::PERMISSION, add),
    ]
}

#[derive(Template)]
#[template(path = "hosts.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Row>,
    /// The submitted domain, redisplayed after an error.
    domain: String,
    error: Option<String>,
}

struct Row {
    info: Host,
    /// Link to the host's page.
    path: String,
    /// CSS class for the certificate status: `good`, `warn`, `bad` or `calm` (neutral).
    severity: &'static str,
    certificate: String,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn add(request: PageRequest) -> PageResult {
    match request
        .call(AddHost {
            domain: request.form.raw("domain").to_owned(),
        })
        .await
    {
        Ok(_) => Ok(request.redirect_with_notice(
            "/hosts",
            Label("The host was added. It will be available on all running nodes within seconds."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let hosts = request.call(ListHosts {}).await?.hosts;
    let server = request.call(ShowServer {}).await?;
    let now = Timestamp::now();
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Virtual hosts")).await,
        rows: hosts
            .into_iter()
            .map(|info| Row::new(info, &server.certificates, now))
            .collect(),
        domain: request.form.raw("domain").to_owned(),
        error: failure.map(|error| translate_message(&error)),
    };
    Ok((status, render_html(&page)).into_response())
}

impl Row {
    fn new(info: Host, certificates: &[Certificate], now: Timestamp) -> Self {
        let covering = certificates.iter().find(|certificate| certificate.covers(&info.domain));
        let (severity, certificate) = match covering {
            Some(certificate) => {
                let row = CertificateRow::new(certificate, now);
                (row.severity, row.text)
            }
            None if info.disabled_at.is_some() => ("calm", t("not needed").to_owned()),
            None if !info.domain.is_ascii() => (
                "warn",
                t("unknown: domains with non-ASCII characters are not checked here").to_owned(),
            ),
            None => (
                "bad",
                t("none for this host: clients will reject the certificate they are offered").to_owned(),
            ),
        };
        Self {
            path: super::host_remove::path(&info.domain),
            info,
            severity,
            certificate,
        }
    }
}
