//! `/setup/domain`: selects the domain and checks its DNS records, ports and certificate.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use ops::{OpsError, server::Finding};

use super::{FORM_EXPIRED, Step, apply::apply};
use crate::{
    Console, assets,
    cookies::Cookie,
    error_page,
    fields::encode_segment,
    language::{filters, translate_message},
};

#[derive(Template)]
#[template(path = "setup_domain.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    domain: &'a str,
    /// The configuration file line, environment variable or flag that already fixes the choice of domain, if any.
    pinned_by: Option<String>,
    /// Describes the current database.
    database: String,
    /// Check results that need attention.
    findings: Vec<Finding>,
    passed: Vec<Finding>,
    error: Option<String>,
}

pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    match Step::read(&console, request).await {
        Ok(step) => show(&step, StatusCode::OK, Vec::new(), None).await,
        Err(response) => response,
    }
}

/// Checks or selects the domain. Most installations keep the current database, so the database step is skipped unless
/// requested.
pub(crate) async fn choose(State(console): State<Console>, request: Request) -> Response {
    let step = match Step::read(&console, request).await {
        Ok(step) => step,
        Err(response) => return response,
    };
    if !step.has_valid_csrf() {
        return show(&step, StatusCode::FORBIDDEN, Vec::new(), Some(FORM_EXPIRED.to_string())).await;
    }

    let setup = &console.setup;
    let domain = step.form.get("domain");
    if step.form.raw("do") == "check" {
        return match setup.check_domain(&step.grant, &domain).await {
            Ok(findings) => show(&step, StatusCode::OK, findings, None).await,
            Err(error) => show_error(&step, &error).await,
        };
    }

    match setup.choose_domain(&step.grant, &domain).await {
        Ok(domain) => {
            let next = match step.form.raw("do") {
                "database" => Ok(Redirect::to("/setup/database").into_response()),
                _ => apply(&step).await,
            };
            let mut response = match next {
                Ok(response) => response,
                Err(error) => return show_error(&step, &error).await,
            };
            if let Some(cookie) = Cookie::SetupDomain.set(&encode_segment(&domain), console.scheme) {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
            response
        }
        Err(error) => show_error(&step, &error).await,
    }
}

async fn show_error(step: &Step, error: &OpsError) -> Response {
    let status = error_page::status(error);
    show(step, status, Vec::new(), Some(translate_message(error))).await
}

async fn show(step: &Step, status: StatusCode, findings: Vec<Finding>, error: Option<String>) -> Response {
    let info = match step.console.setup.info().await {
        Ok(info) => info,
        Err(error) => return error_page::without_layout(error_page::status(&error), &translate_message(&error)),
    };
    let domain = step.domain();
    let (passed, findings) = findings.into_iter().partition(|finding| finding.severity == "good");
    let page = Page {
        style: assets::style(),
        icon: assets::icon(),
        csrf_token: &step.csrf_token,
        domain: if domain.is_empty() { &info.domain } else { &domain },
        pinned_by: info.current_config.domains_pinned_by,
        database: info.current_config.database,
        findings,
        passed,
        error,
    };
    step.show(status, &page)
}
