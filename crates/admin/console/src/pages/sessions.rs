//! `/sessions`: client sessions across all cluster nodes.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use jiff::Timestamp;
use ops::{
    Operation as _,
    accounts::LookUpAccounts,
    cluster::{ListNodes, Node},
    hosts::ListDomains,
    sessions::{CloseSessions, FilterSessions, SessionFilter, SessionInfo, SessionOrder, StateFilter, UnreachableNode},
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::{self, Paging},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sessions", FilterSessions::PERMISSION, page),
        Route::post("/sessions/close", CloseSessions::PERMISSION, close),
    ]
}

#[derive(Template)]
#[template(path = "sessions.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    nodes: Vec<Node>,
    params: SessionQuery,
    /// The choices for the state filter, as `(value, label, is_selected)`.
    state_choices: Vec<(&'static str, Label, bool)>,
    columns: Vec<Column>,
    rows: Vec<Row>,
    total: u64,
    /// One error message for each node that did not respond.
    node_errors: Vec<String>,
    paging: Paging,
    error: Option<String>,
}

struct Row {
    session: SessionInfo,
    /// The user's full name.
    full_name: Option<String>,
    path: String,
    node: String,
    /// Time since the client's last activity.
    idle: String,
}

/// A column header.
struct Column {
    label: Label,
    /// The URL that sorts by this column, or `None` if it is not sortable.
    sort_url: Option<String>,
    /// Value of `aria-sort`.
    sort: &'static str,
}

/// The list's filters and sort order, parsed from the query string.
struct SessionQuery {
    text: String,
    host: String,
    /// The selected node's name or ID, as used in URLs. If empty, the sessions on all nodes are listed.
    node: String,
    node_id: Option<u64>,
    /// The selected state filter, which is one of the values in `STATE_FILTERS`.
    only: &'static str,
    order: &'static str,
    direction: &'static str,
    filter: SessionFilter,
}

const PAGE_SIZE: u32 = 50;
/// The reason sent to clients whose sessions are closed from this page.
const CLOSE_REASON: &str = "closed by an operator";
/// The state filters, as `(query parameter value, filter, label)`. The first is the default.
const STATE_FILTERS: [(&str, StateFilter, Label); 6] = [
    ("", StateFilter::All, Label("all sessions")),
    ("available", StateFilter::Available, Label("available clients")),
    ("unavailable", StateFilter::Unavailable, Label("unavailable clients")),
    ("inactive", StateFilter::Inactive, Label("inactive clients")),
    ("away", StateFilter::Disconnected, Label("disconnected clients")),
    ("plain", StateFilter::Unencrypted, Label("unencrypted connections")),
];
/// The table's columns, as `(header, query parameter value, sort order)`. The first is the default sort column.
const COLUMNS: [(Label, &str, Option<SessionOrder>); 6] = [
    (Label("Session"), "", Some(SessionOrder::Jid)),
    (Label("Node"), "server", None),
    (Label("Presence"), "priority", Some(SessionOrder::Priority)),
    (Label("Stanzas"), "stanzas", Some(SessionOrder::Stanzas)),
    (Label("Last activity"), "heard", Some(SessionOrder::LastActivity)),
    (Label("Since"), "since", Some(SessionOrder::BoundAt)),
];

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Closes the selected sessions, or the single session whose button was clicked.
async fn close(request: PageRequest) -> PageResult {
    let clicked = request.form.raw("one");
    let selected = if clicked.is_empty() {
        request.form.all("jid")
    } else {
        vec![clicked]
    };
    if selected.is_empty() {
        let message = t("select the sessions to close").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }

    let mut failure = None;
    for &jid in &selected {
        if let Err(error) = request
            .call(CloseSessions {
                jid: jid.to_owned(),
                reason: CLOSE_REASON.to_owned(),
            })
            .await
        {
            failure = Some((error_page::status(&error), translate_message(&error)));
        }
    }
    match failure {
        None if selected.len() == 1 => {
            Ok(request.redirect_with_notice("/sessions", Label("The session is being closed.")))
        }
        None => Ok(request.redirect_with_notice("/sessions", Label("The sessions are being closed."))),
        Some(failure) => show(&request, Some(failure)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let nodes = list_nodes(request).await;
    let params = SessionQuery::from_request(request, &nodes);
    let list = request
        .call(FilterSessions {
            node: params.node_id,
            filter: params.filter.clone(),
        })
        .await?;

    let now = Timestamp::now();
    let last = if list.next.is_some() {
        list.sessions.last()
    } else {
        None
    };
    let next = last.map(|session| format!("{}:{}", params.filter.sort_key(&session.info), session.info.jid));
    let url = |after: &str| params.url(params.order, params.direction, &[("after", after)]);
    let paging = request
        .paging("after", PAGE_SIZE, next, url)
        .with_total(list.sessions.len(), list.total, false);

    let jids = list.sessions.iter().map(|session| session.info.jid.clone()).collect();
    // Ignore errors so that the list stays usable during a database outage.
    let users = request.call(LookUpAccounts { jids }).await.unwrap_or_default();
    let rows = list.sessions.into_iter().map(|session| Row {
        full_name: session
            .info
            .jid
            .split('/')
            .next()
            .and_then(|bare| users.get(bare)?.name.clone()),
        path: super::session::path(&session.info.jid),
        node: node_display_name(&nodes, session.node),
        idle: format::span(format::secs_between(session.info.last_activity_at, now)),
        session: session.info,
    });

    let (status, error) = failure.map_or((StatusCode::OK, None), |(status, message)| (status, Some(message)));
    let page = Page {
        layout: request.layout(t("Sessions")).await,
        hosts,
        nodes: nodes
            .iter()
            .filter(|node| node.voter.is_some() || Some(node.id) == params.node_id)
            .cloned()
            .collect(),
        state_choices: STATE_FILTERS
            .map(|(name, _, label)| (name, label, name == params.only))
            .into(),
        columns: COLUMNS.into_iter().map(|column| params.column(column)).collect(),
        rows: rows.collect(),
        total: list.total,
        node_errors: list
            .unreachable_nodes
            .iter()
            .map(|UnreachableNode { node, reason }| {
                format!("{}: {}", node_display_name(&nodes, *node), translate_message(reason))
            })
            .collect(),
        paging,
        params,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

impl SessionQuery {
    fn from_request(request: &PageRequest, nodes: &[Node]) -> Self {
        let query = &request.query;
        let (node, node_id) = selected_node(query.raw("node"), nodes);
        let only = query.raw("only");
        let requested_order = query.raw("order");
        let (only, state_filter, _) = STATE_FILTERS
            .into_iter()
            .find(|(name, ..)| *name == only)
            .unwrap_or(STATE_FILTERS[0]);
        let sort_column = COLUMNS
            .into_iter()
            .find(|(_, name, order)| *name == requested_order && order.is_some());
        let (_, order, sort_by) = sort_column.unwrap_or(COLUMNS[0]);
        let is_descending = query.raw("direction") == "down";
        let text = query.get("text");
        let host = query.get("host");
        // The cursor is the sort key and JID of the last session on the previous page.
        let (sort_key, after) = query.raw("after").split_once(':').unwrap_or_default();
        Self {
            filter: SessionFilter {
                host: Some(host.clone()).filter(|host| !host.is_empty()),
                text: text.clone(),
                after: after.to_owned(),
                after_sort_key: sort_key.parse().unwrap_or(0),
                limit: paging::size(query, PAGE_SIZE),
                order: sort_by.unwrap_or_default(),
                is_descending,
                state: state_filter,
                exact_jid: String::new(),
            },
            text,
            host,
            node,
            node_id,
            only,
            order,
            direction: if is_descending { "down" } else { "" },
        }
    }

    fn url(&self, order: &str, direction: &str, extra: &[(&str, &str)]) -> String {
        let fields = [
            ("text", self.text.as_str()),
            ("host", &self.host),
            ("node", &self.node),
            ("only", self.only),
            ("order", order),
            ("direction", direction),
        ];
        with_query("/sessions", &[&fields[..], extra].concat())
    }

    fn column(&self, (label, name, order): (Label, &'static str, Option<SessionOrder>)) -> Column {
        let is_sorted = order.is_some() && name == self.order;
        let (sort, next_direction) = match (is_sorted, self.filter.is_descending) {
            (true, false) => ("ascending", "down"),
            (true, true) => ("descending", ""),
            (false, _) => ("none", ""),
        };
        Column {
            label,
            sort_url: order.map(|_| self.url(name, next_direction, &[])),
            sort,
        }
    }
}

/// Resolves the `node` parameter, which may be a name or an ID, to the node's URL name and its ID. An unknown name
/// disables the filter.
fn selected_node(text: &str, nodes: &[Node]) -> (String, Option<u64>) {
    let id = text.parse().ok();
    let is_selected = |node: &&Node| node.link_name == text || Some(node.id) == id;
    match (nodes.iter().find(is_selected), id) {
        (Some(node), _) => (node.link_name.clone(), Some(node.id)),
        (None, Some(id)) => (id.to_string(), Some(id)),
        (None, None) => (String::new(), None),
    }
}

/// Returns all nodes, for looking up their names.
///
/// Returns an empty list if the user is not allowed to list nodes. Host administrators therefore see node IDs instead
/// of names.
pub(super) async fn list_nodes(request: &PageRequest) -> Vec<Node> {
    request.call(ListNodes {}).await.map_or_default(|list| list.nodes)
}

/// Returns a node's name, falling back to its ID.
pub(super) fn node_display_name(nodes: &[Node], node: u64) -> String {
    let entry = nodes.iter().find(|info| info.id == node);
    entry.map_or_else(|| t1("node {0}", node), |info| info.name.clone())
}
