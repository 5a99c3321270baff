//! `/abuse/strangers`: each host's policy for messages from strangers, that is, senders who are not among the
//! recipient's contacts.

use askama::Template;
use ops::{
    Operation as _, StrangerPolicy,
    accounts::PolicyName,
    hosts::{Host, ListHosts, SetHostStrangerPolicy},
};

use crate::{
    error_page::render_html,
    frame::PageLayout,
    language::{Label, filters, t},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/abuse/strangers", ListHosts::PERMISSION, page),
        Route::post("/hosts/{host}/strangers", SetHostStrangerPolicy::PERMISSION, set),
    ]
}

#[derive(Template)]
#[template(path = "strangers.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Row>,
}

struct Row {
    host: String,
    choices: Vec<Choice>,
}

/// An option in the policy selector.
pub(super) struct Choice {
    pub(super) value: &'static str,
    pub(super) label: &'static str,
    pub(super) is_chosen: bool,
}

async fn page(request: PageRequest) -> PageResult {
    let hosts = request.call(ListHosts {}).await?.hosts;
    let row = |host: Host| Row {
        host: host.domain,
        choices: choices(Some(host.strangers)),
    };
    Ok(render_html(&Page {
        layout: request.layout(t("Messages from strangers")).await,
        rows: hosts.into_iter().map(row).collect(),
    }))
}

async fn set(request: PageRequest) -> PageResult {
    let host = request.param("host").to_owned();
    let policy = Some(request.form.raw("policy").to_owned());
    request
        .call(SetHostStrangerPolicy {
            host,
            body: PolicyName { policy },
        })
        .await?;
    Ok(request.redirect_with_notice("/abuse/strangers", Label("The policy was saved.")))
}

/// Returns an option for every policy.
pub(super) fn choices(selected: Option<StrangerPolicy>) -> Vec<Choice> {
    let choice = |policy: StrangerPolicy| Choice {
        value: policy.as_str(),
        label: label(policy),
        is_chosen: selected == Some(policy),
    };
    StrangerPolicy::ALL.map(choice).into()
}

pub(super) fn label(policy: StrangerPolicy) -> &'static str {
    match policy {
        StrangerPolicy::Deliver => t("Deliver all"),
        StrangerPolicy::HoldRemote => t("Hold if from a remote server"),
        StrangerPolicy::Hold => t("Hold all"),
        StrangerPolicy::RejectRemote => t("Reject if from a remote server"),
        StrangerPolicy::Reject => t("Reject all"),
    }
}
