//! `/s2s`: lists, tests and closes federation (s2s) connections.

use askama::Template;
use i18n::Text;
use ops::{
    Operation as _, OpsError,
    abuse::ListSenders,
    federation::{CloseConnections, ConnectionState, DomainProof, ListConnections, RemoteConnection, TestConnection},
};

use super::sessions::{name, node_names};
use crate::{
    error_page::rendered_with,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/s2s", ListConnections::NEEDS, page),
        Route::post("/s2s/test", TestConnection::NEEDS, test),
        Route::post("/s2s/close", CloseConnections::NEEDS, close),
    ]
}

#[derive(Template)]
#[template(path = "other_domains.html")]
struct Page {
    frame: Frame,
    rows: Vec<Row>,
    /// Number of connections omitted from `rows`.
    more: u64,
    /// Warning shown when some nodes did not report their connections.
    incomplete: Option<Text>,
    /// Whether there is more than one node.
    has_several_servers: bool,
    /// The domain entered in the connection test form.
    tested: String,
    error: Option<String>,
}

struct Row {
    connection: RemoteConnection,
    /// Name of the node that holds the connection.
    node: String,
    /// Spam indicators for the remote domain: the number of stanzas it sent to users who do not have the sender as a
    /// contact, and the number of times it hit a limit.
    counts: (u64, u64),
}

/// Maximum number of connections listed.
const ROWS_MAX: usize = 500;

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
        Ok(()) => Ok(request.done("/s2s", notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let found = request.call(ListConnections {}).await?;
    let senders = request.call(ListSenders {}).await?;
    let names = node_names(request).await;
    let more = found.connections.len().saturating_sub(ROWS_MAX) as u64;
    let rows = found.connections.into_iter().take(ROWS_MAX).map(|connection| Row {
        node: name(&names, connection.node),
        counts: senders.domain_totals(&connection.remote),
        connection,
    });
    let page = Page {
        frame: request.frame(t("Federation")).await,
        rows: rows.collect(),
        more,
        incomplete: found.node_names.incomplete_note(&found.unreachable_nodes),
        has_several_servers: names.len() > 1,
        tested: request.form.get("tested"),
        error: failure.as_ref().map(translate_message),
    };
    Ok(rendered_with(&page, failure.as_ref()))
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
