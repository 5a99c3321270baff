//! `/sessions`: client sessions across all cluster nodes.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use jiff::Timestamp;
use ops::{
    Operation as _,
    accounts::LookUpAccounts,
    cluster::{ListNodes, Node},
    hosts::ListDomains,
    sessions::{CloseSessions, FilterSessions, SessionFilter, SessionInfo, SessionOrder, Silent, StateFilter},
};

use crate::{
    error_page::{self, rendered},
    fields::with_query,
    format,
    frame::Frame,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::{self, Paging},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sessions", FilterSessions::NEEDS, page),
        Route::post("/sessions/close", CloseSessions::NEEDS, close),
    ]
}

#[derive(Template)]
#[template(path = "sessions.html")]
struct Page {
    frame: Frame,
    hosts: Vec<String>,
    nodes: Vec<Node>,
    params: SessionQuery,
    /// The choices for the state filter, as `(value, label, is_selected)`.
    kinds: Vec<(&'static str, Label, bool)>,
    columns: Vec<Column>,
    rows: Vec<Row>,
    total: u64,
    /// One error message for each node that did not respond.
    silent: Vec<String>,
    paging: Paging,
    error: Option<String>,
}

struct Row {
    session: SessionInfo,
    /// The user's full name.
    person: Option<String>,
    path: String,
    node: String,
    /// Time since the client's last activity.
    idle: String,
}

/// A column header.
struct Column {
    label: Label,
    /// The URL that sorts by this column, or `None` if it is not sortable.
    address: Option<String>,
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
    /// The selected state filter, which is one of the values in `KINDS`.
    only: &'static str,
    order: &'static str,
    direction: &'static str,
    filter: SessionFilter,
}

const PAGE_SIZE: u32 = 50;
/// The reason sent to clients whose sessions are closed from this page.
const CLOSE_REASON: &str = "closed by an operator";
/// The state filters, as `(query parameter value, filter, label)`. The first is the default.
const KINDS: [(&str, StateFilter, Label); 6] = [
    ("", StateFilter::All, Label("all sessions")),
    ("available", StateFilter::Available, Label("available clients")),
    ("unavailable", StateFilter::Unavailable, Label("unavailable clients")),
    ("inactive", StateFilter::Inactive, Label("inactive clients")),
    ("away", StateFilter::Away, Label("disconnected clients")),
    ("plain", StateFilter::Plain, Label("unencrypted connections")),
];
/// The table's columns, as `(header, query parameter value, sort order)`. The first is the default sort column.
const COLUMNS: [(Label, &str, Option<SessionOrder>); 6] = [
    (Label("Session"), "", Some(SessionOrder::Jid)),
    (Label("Node"), "server", None),
    (Label("Presence"), "priority", Some(SessionOrder::Priority)),
    (Label("Stanzas"), "stanzas", Some(SessionOrder::Stanzas)),
    (Label("Last activity"), "heard", Some(SessionOrder::Heard)),
    (Label("Since"), "since", Some(SessionOrder::Since)),
];

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Closes the selected sessions, or the single session whose button was clicked.
async fn close(request: PageRequest) -> PageResult {
    let one = request.form.raw("one");
    let chosen = if one.is_empty() {
        request.form.all("jid")
    } else {
        vec![one]
    };
    if chosen.is_empty() {
        let message = t("select the sessions to close").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }

    let mut failed = None;
    for &jid in &chosen {
        if let Err(error) = request
            .call(CloseSessions {
                jid: jid.to_owned(),
                reason: CLOSE_REASON.to_owned(),
            })
            .await
        {
            failed = Some((error_page::status(&error), translate_message(&error)));
        }
    }
    match failed {
        None if chosen.len() == 1 => Ok(request.done("/sessions", Label("The session is being closed."))),
        None => Ok(request.done("/sessions", Label("The sessions are being closed."))),
        Some(failed) => show(&request, Some(failed)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let names = node_names(request).await;
    let params = SessionQuery::from_request(request, &names);
    let found = request
        .call(FilterSessions {
            node: params.node_id,
            filter: params.filter.clone(),
        })
        .await?;

    let now = Timestamp::now();
    let last = if found.next.is_some() {
        found.sessions.last()
    } else {
        None
    };
    let next = last.map(|session| format!("{}:{}", params.filter.sort_key(&session.info), session.info.jid));
    let url = |after: &str| params.url(params.order, params.direction, &[("after", after)]);
    let paging = request
        .paging("after", PAGE_SIZE, next, url)
        .with_total(found.sessions.len(), found.total, false);

    let jids = found.sessions.iter().map(|session| session.info.jid.clone()).collect();
    // Ignore errors so that the list stays usable during a database outage.
    let users = request.call(LookUpAccounts { jids }).await.unwrap_or_default();
    let rows = found.sessions.into_iter().map(|session| Row {
        person: session
            .info
            .jid
            .split('/')
            .next()
            .and_then(|bare| users.get(bare)?.name.clone()),
        path: super::session::path(&session.info.jid),
        node: name(&names, session.node),
        idle: format::span(format::secs_between(session.info.heard_at, now)),
        session: session.info,
    });

    let (status, error) = failure.map_or((StatusCode::OK, None), |(status, text)| (status, Some(text)));
    let page = Page {
        frame: request.frame(t("Sessions")).await,
        hosts,
        nodes: names
            .iter()
            .filter(|node| node.voter.is_some() || Some(node.id) == params.node_id)
            .cloned()
            .collect(),
        kinds: KINDS.map(|(name, _, label)| (name, label, name == params.only)).into(),
        columns: COLUMNS.into_iter().map(|column| params.column(column)).collect(),
        rows: rows.collect(),
        total: found.total,
        silent: found
            .silent
            .iter()
            .map(|Silent { node, reason }| format!("{}: {}", name(&names, *node), translate_message(reason)))
            .collect(),
        paging,
        params,
        error,
    };
    Ok((status, rendered(&page)).into_response())
}

impl SessionQuery {
    fn from_request(request: &PageRequest, names: &[Node]) -> Self {
        let query = &request.query;
        let (node, node_id) = selected_node(query.raw("node"), names);
        let only = query.raw("only");
        let kind = query.raw("order");
        let (only, kind_filter, _) = KINDS.into_iter().find(|(name, ..)| *name == only).unwrap_or(KINDS[0]);
        let sorted = COLUMNS
            .into_iter()
            .find(|(_, name, order)| *name == kind && order.is_some());
        let (_, order, by) = sorted.unwrap_or(COLUMNS[0]);
        let is_down = query.raw("direction") == "down";
        let text = query.get("text");
        let host = query.get("host");
        // The cursor is the sort key and JID of the last session on the previous page.
        let (sort_key, after) = query.raw("after").split_once(':').unwrap_or_default();
        Self {
            filter: SessionFilter {
                host: Some(host.clone()).filter(|host| !host.is_empty()),
                text: text.clone(),
                after: after.to_owned(),
                after_place: sort_key.parse().unwrap_or(0),
                limit: paging::size(query, PAGE_SIZE),
                order: by.unwrap_or_default(),
                is_down,
                only: kind_filter,
                exact: String::new(),
            },
            text,
            host,
            node,
            node_id,
            only,
            order,
            direction: if is_down { "down" } else { "" },
        }
    }

    fn url(&self, order: &str, direction: &str, more: &[(&str, &str)]) -> String {
        let fields = [
            ("text", self.text.as_str()),
            ("host", &self.host),
            ("node", &self.node),
            ("only", self.only),
            ("order", order),
            ("direction", direction),
        ];
        with_query("/sessions", &[&fields[..], more].concat())
    }

    fn column(&self, (label, name, order): (Label, &'static str, Option<SessionOrder>)) -> Column {
        let is_sorted = order.is_some() && name == self.order;
        let (sort, next) = match (is_sorted, self.filter.is_down) {
            (true, false) => ("ascending", "down"),
            (true, true) => ("descending", ""),
            (false, _) => ("none", ""),
        };
        Column {
            label,
            address: order.map(|_| self.url(name, next, &[])),
            sort,
        }
    }
}

/// Resolves the `node` parameter, which may be a name or an ID, to the node's URL name and its ID. An unknown name
/// disables the filter.
fn selected_node(text: &str, names: &[Node]) -> (String, Option<u64>) {
    let number = text.parse().ok();
    let is_selected = |node: &&Node| node.link_name == text || Some(node.id) == number;
    match (names.iter().find(is_selected), number) {
        (Some(node), _) => (node.link_name.clone(), Some(node.id)),
        (None, Some(number)) => (number.to_string(), Some(number)),
        (None, None) => (String::new(), None),
    }
}

/// Returns all nodes, for looking up their names.
///
/// Returns an empty list if the user is not allowed to list nodes. Host administrators therefore see node IDs instead
/// of names.
pub(super) async fn node_names(request: &PageRequest) -> Vec<Node> {
    request.call(ListNodes {}).await.map(|it| it.nodes).unwrap_or_default()
}

/// Returns a node's name, falling back to its ID.
pub(super) fn name(names: &[Node], node: u64) -> String {
    let named = names.iter().find(|info| info.id == node);
    named.map_or_else(|| t1("node {0}", node), |info| info.name.clone())
}
