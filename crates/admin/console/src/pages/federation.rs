//! `/s2s`: lists, tests and closes federation (s2s) connections.

use askama::Template;
use i18n::Text;
use ops::{
    Operation as _, OpsError,
    abuse::ListSenders,
    federation::{CloseConnections, ConnectionState, DomainProof, ListConnections, RemoteConnection, TestConnection},
};

use super::sessions::{list_nodes, node_display_name};
use crate::{
    error_page::render_with_status,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/s2s", ListConnections::PERMISSION, page),
        Route::post("/s2s/test", TestConnection::PERMISSION, test),
        Route::post("/s2s/close", CloseConnections::PERMISSION, close),
    ]
}

#[derive(Template)]
#[template(path = "other_domains.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Row>,
    /// Number of connections omitted from `rows`.
    omitted: u64,
    /// Warning shown when some nodes did not report their connections.
    incomplete: Option<Text>,
    /// Whether there is more than one node.
    has_multiple_nodes: bool,
    /// The domain entered in the connection test form.
    test_domain: String,
    error: Option<String>,
}

struct Row {
    connection: RemoteConnection,
    /// Name of the node that holds the connection.
    node: String,
    /// Spam indicators for the remote domain: the number of stanzas it sent to users who do not have the sender as a
    /// contact, and the number of times it hit a limit.
    spam_counts: (u64, u64),
}

/// Maximum number of connections listed.
const MAX_ROWS: usize = 500;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn test(request: PageRequest) -> PageResult {
    let domain = request.form.get("tested");
    let result = request.call(TestConnection { domain }).await.map(drop);
    let notice = Label("The remote server is reachable, and messages are delivered in both directions.");
    redirect_or_show(&request, result, notice).await
}

async fn close(request: PageRequest) -> PageResult {
    let domain = request.form.get("domain");
    let closed = request.call(CloseConnections { domain }).await.map(drop);
    redirect_or_show(
        &request,
        closed,
        Label("The connections to and from the domain were closed."),
    )
    .await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice("/s2s", notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let list = request.call(ListConnections {}).await?;
    let senders = request.call(ListSenders {}).await?;
    let nodes = list_nodes(request).await;
    let omitted = list.connections.len().saturating_sub(MAX_ROWS) as u64;
    let rows = list.connections.into_iter().take(MAX_ROWS).map(|connection| Row {
        node: node_display_name(&nodes, connection.node),
        spam_counts: senders.domain_totals(&connection.remote),
        connection,
    });
    let page = Page {
        layout: request.layout(t("Federation")).await,
        rows: rows.collect(),
        omitted,
        incomplete: list.node_names.incomplete_note(&list.unreachable_nodes),
        has_multiple_nodes: nodes.len() > 1,
        test_domain: request.form.get("tested"),
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

/// Returns the CSS class for a connection's status dot.
fn severity(connection: &RemoteConnection) -> &'static str {
    match connection.state {
        ConnectionState::Open if connection.is_encrypted => "good",
        ConnectionState::Open | ConnectionState::Connecting => "warn",
        ConnectionState::Failed => "bad",
    }
}

fn state(connection: &RemoteConnection) -> &'static str {
    match connection.state {
        ConnectionState::Open => t("open##a connection"),
        ConnectionState::Connecting => t("connecting"),
        ConnectionState::Failed => t("failed##a connection"),
    }
}

/// Describes how an established connection is secured.
fn details(connection: &RemoteConnection) -> Option<&'static str> {
    let proof = connection.proof?;
    Some(match (connection.is_encrypted, proof) {
        (false, _) => t("not encrypted"),
        (true, DomainProof::Certificate) => t("verified by certificate"),
        (true, DomainProof::Dialback) => t("verified by dialback (DNS)"),
    })
}
