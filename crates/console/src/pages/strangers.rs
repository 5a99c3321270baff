//! `/abuse/strangers`: the policy of each host for the messages of strangers.

use askama::Template;
use axum::response::Response;
use ops::{Needs, OpsError, StrangerPolicy, parse_stranger_policy};

use crate::{
    error_page::rendered,
    frame::Frame,
    language::{Label, filters, t},
    page_request::PageRequest,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/abuse/strangers", Needs::Login, page),
        Route::post("/hosts/{host}/strangers", Needs::Change, set),
    ]
}

#[derive(Template)]
#[template(path = "strangers.html")]
struct Page {
    frame: Frame,
    rows: Vec<Row>,
}

struct Row {
    host: String,
    choices: Vec<Choice>,
}

/// A policy in a list to choose from.
pub(super) struct Choice {
    pub(super) value: &'static str,
    pub(super) label: &'static str,
    pub(super) is_chosen: bool,
}

async fn page(request: PageRequest) -> Response {
    match rows(&request).await {
        Ok(rows) => rendered(&Page {
            frame: request.frame(t("Messages of strangers")).await,
            rows,
        }),
        Err(error) => request.refuse(&error).await,
    }
}

async fn rows(request: &PageRequest) -> Result<Vec<Row>, OpsError> {
    let hosts = request.services().hosts.stranger_policies(request.actor()).await?;
    let row = |(host, policy)| Row {
        host,
        choices: choices(Some(policy)),
    };
    Ok(hosts.into_iter().map(row).collect())
}

async fn set(request: PageRequest) -> Response {
    let saved = async {
        let policy = parse_stranger_policy(request.form.raw("policy"))?;
        let (hosts, host) = (&request.services().hosts, request.param("host"));
        hosts.set_stranger_policy(request.actor(), host, policy).await
    };
    match saved.await {
        Ok(()) => request.done("/abuse/strangers", Label("The policy was saved.")),
        Err(error) => request.refuse(&error).await,
    }
}

/// All policies.
pub(super) fn choices(chosen: Option<StrangerPolicy>) -> Vec<Choice> {
    let choice = |policy: StrangerPolicy| Choice {
        value: policy.as_str(),
        label: label(policy),
        is_chosen: chosen == Some(policy),
    };
    StrangerPolicy::ALL.map(choice).into()
}

pub(super) fn label(policy: StrangerPolicy) -> &'static str {
    match policy {
        StrangerPolicy::Deliver => t("Deliver all"),
        StrangerPolicy::HoldRemote => t("Hold those from other servers"),
        StrangerPolicy::Hold => t("Hold all"),
        StrangerPolicy::RefuseRemote => t("Refuse those from other servers"),
        StrangerPolicy::Refuse => t("Refuse all"),
    }
}
