//! `/sessions/announce`: broadcasts a message to all or selected online users.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use ops::{
    Operation as _, OpsError, Role,
    cluster::Node,
    hosts::ListDomains,
    sessions::{Announce, MAX_ANNOUNCEMENT_CHARS},
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    frame::PageLayout,
    language::{filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sessions/announce", Announce::PERMISSION, page),
        Route::post("/sessions/announce", Announce::PERMISSION, announce),
    ]
}

#[derive(Template)]
#[template(path = "announce.html")]
struct Page {
    layout: PageLayout,
    choices: Vec<Choice>,
    /// The recipients' JIDs, as entered in the form.
    accounts: String,
    subject: String,
    body: String,
    /// Whether to send a message of type `normal` rather than `headline`.
    is_normal: bool,
    /// Maximum length of the announcement, in characters.
    max_chars: usize,
    /// The outcome of the announcement that was just sent.
    delivery: Option<DeliverySummary>,
    error: Option<String>,
}

/// An option in the recipient selector.
struct Choice {
    value: String,
    label: String,
    is_selected: bool,
}

struct DeliverySummary {
    /// Number of sessions that received the announcement.
    sessions: u64,
    /// Number of nodes that did not respond.
    unreachable_count: u64,
    /// Comma-separated names of those nodes.
    unreachable_names: String,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn announce(request: PageRequest) -> PageResult {
    let Some(audience) = parse_recipients(&request) else {
        let message = t("select the recipients").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    };
    let announcement = Announce {
        keep: request.form.raw("kind") == "normal",
        subject: request.form.get("subject"),
        text: request.form.raw("body").trim().to_owned(),
        ..audience
    };

    match request.call(announcement).await {
        Ok(delivery) => {
            let sessions = delivery.sessions.to_string();
            let unreachable_count = delivery.unreachable_nodes.len().to_string();
            let mut url = with_query(
                "/sessions/announce",
                &[("reached", &sessions), ("silent", &unreachable_count)],
            );
            if !delivery.unreachable_nodes.is_empty() {
                let ids: Vec<String> = delivery
                    .unreachable_nodes
                    .iter()
                    .map(|peer| peer.node.to_string())
                    .collect();
                url = format!("{url}&nodes={}", ids.join(","));
            }
            Ok(Redirect::to(&url).into_response())
        }
        Err(error @ OpsError::PermissionDenied { .. }) => Err(error.into()),
        Err(error) => show(&request, Some((error_page::status(&error), translate_message(&error)))).await,
    }
}

/// Parses the selected recipients into an otherwise empty `Announce`. Returns `None` if the selection is invalid.
fn parse_recipients(request: &PageRequest) -> Option<Announce> {
    let to = request.form.raw("to");
    let mut announce = Announce::default();
    match to.split_once(' ').unwrap_or((to, "")) {
        ("everybody", "") => {}
        ("accounts", "") => {
            let words = request.form.raw("accounts").split([',', ' ', '\n', '\r', '\t', ';']);
            announce.accounts = Some(words.filter(|word| !word.is_empty()).map(str::to_owned).collect());
        }
        ("host", domain) if !domain.is_empty() => announce.host = Some(domain.to_owned()),
        ("server", node_id) => announce.node = Some(node_id.parse().ok()?),
        _ => return None,
    }
    Some(announce)
}

async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let nodes = match request.actor().role() {
        Role::Owner => super::sessions::list_nodes(request).await,
        _ => Vec::new(),
    };
    let number = |name: &str| request.query.raw(name).parse::<u64>().ok();
    let unreachable: Vec<String> = request
        .query
        .raw("nodes")
        .split(',')
        .filter_map(|id| Some(super::sessions::node_display_name(&nodes, id.parse().ok()?)))
        .collect();

    let (status, error) = failure.map_or((StatusCode::OK, None), |(status, message)| (status, Some(message)));
    let page = Page {
        layout: request.layout(t("Announcement")).await,
        choices: choices(request, &hosts, &nodes),
        accounts: request.form.raw("accounts").to_owned(),
        subject: request.form.get("subject"),
        body: request.form.raw("body").to_owned(),
        is_normal: request.form.raw("kind") == "normal",
        max_chars: MAX_ANNOUNCEMENT_CHARS,
        delivery: number("reached").map(|sessions| DeliverySummary {
            sessions,
            unreachable_count: number("silent").unwrap_or(0),
            unreachable_names: unreachable.join(", "),
        }),
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

fn choices(request: &PageRequest, hosts: &[String], nodes: &[Node]) -> Vec<Choice> {
    let chosen = request.form.raw("to");
    let choice = |value: String, label: String| Choice {
        is_selected: value == chosen,
        value,
        label,
    };
    let is_owner = *request.actor().role() == Role::Owner;
    let all_users = is_owner.then(|| choice("everybody".to_owned(), t("all users").to_owned()));
    let hosts = hosts.iter();
    let hosts = hosts.map(|host| choice(format!("host {host}"), t1("all users on {0}", host)));
    let nodes = nodes.iter().filter(|node| node.voter.is_some());
    let nodes = nodes.map(|node| choice(format!("server {}", node.id), t1("all users on node {0}", &node.name)));
    let selected = choice("accounts".to_owned(), t("selected accounts").to_owned());
    all_users
        .into_iter()
        .chain(hosts)
        .chain(nodes)
        .chain([selected])
        .collect()
}
