//! `/reports`: spam and abuse reports submitted by users (XEP-0377).

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    abuse::{BlockCheck, CheckBlocklist, DismissReport, ListReports, Report, ReportPage},
    accounts::ShowAccount,
    hosts::ListDomains,
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/reports", ListReports::PERMISSION, page),
        Route::post("/reports/dismiss", DismissReport::PERMISSION, dismiss),
    ]
}

#[derive(Template)]
#[template(path = "reports.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Row>,
    paging: Paging,
    error: Option<String>,
}

struct Row {
    info: Report,
    reason: String,
    /// The bare form of the reported JID.
    bare_jid: String,
    domain: String,
    /// Whether the domain is one of this server's hosts. If so, the page offers to lock the account instead of blocking
    /// the JID.
    is_local: bool,
    /// Whether the JID is already blocked, or its account is locked or deleted.
    is_blocked_or_locked: bool,
    is_domain_blocked: bool,
}

const PAGE_SIZE: u32 = 50;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn dismiss(request: PageRequest) -> PageResult {
    let dismissed = match request.form.raw("id").parse::<i64>() {
        Ok(id) => request.call(DismissReport { report: id.to_string() }).await,
        Err(_) => Err(OpsError::ReportNotFound),
    };
    match dismissed {
        Ok(()) => Ok(request.redirect_with_notice("/reports", Label("The report was dismissed."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let page = request.page("before", PAGE_SIZE);
    let ReportPage { reports, next } = request.call(ListReports { page }).await?;
    let hosts = request.call(ListDomains).await?;
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let mut rows = Vec::new();
    for info in reports {
        rows.push(Row::new(request, info, &hosts).await);
    }
    let page = Page {
        layout: request.layout(t("Reports")).await,
        paging: request.paging("before", PAGE_SIZE, next, |before| {
            with_query("/reports", &[("before", before)])
        }),
        error: failure.map(|error| translate_message(&error)),
        rows,
    };
    Ok((status, render_html(&page)).into_response())
}

impl Row {
    async fn new(request: &PageRequest, info: Report, hosts: &[String]) -> Self {
        let bare_jid = info
            .jid
            .split_once('/')
            .map_or(info.jid.as_str(), |(bare_jid, _)| bare_jid);
        let domain = bare_jid.split_once('@').map_or(bare_jid, |(_, domain)| domain);
        let reason = match info.reason.as_str() {
            "spam" => t("spam"),
            "abuse" => t("other abuse"),
            // Clients can send custom reasons.
            other => other,
        };

        let is_local = hosts.iter().any(|host| host == domain);
        // These flags only determine which buttons appear. If a lookup fails, show the button.
        let (is_blocked_or_locked, is_domain_blocked) = if is_local {
            let account = request
                .call(ShowAccount {
                    jid: bare_jid.to_owned(),
                })
                .await;
            let is_deleted = matches!(account, Err(OpsError::AccountNotFound(_)));
            (is_deleted || account.is_ok_and(|account| account.lock.is_some()), false)
        } else {
            let jid_check = request
                .call(CheckBlocklist {
                    address: bare_jid.to_owned(),
                })
                .await;
            let domain_check = request
                .call(CheckBlocklist {
                    address: domain.to_owned(),
                })
                .await;
            let is_blocked = |check: Result<BlockCheck, _>| check.is_ok_and(|check| check.is_blocked);
            (is_blocked(jid_check), is_blocked(domain_check))
        };

        Self {
            reason: reason.to_owned(),
            bare_jid: bare_jid.to_owned(),
            domain: domain.to_owned(),
            is_local,
            is_blocked_or_locked,
            is_domain_blocked,
            info,
        }
    }
}
