//! `/connection-failures`: the clients that cannot connect, grouped by reason, with advice for each.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use i18n::Text;
use ops::{
    Operation as _, OpsError,
    sessions::{ClientTransport, ConnectionFailures, ConnectionStage, FailedClient, ListConnectionFailures},
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    frame::PageLayout,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

const PATH: &str = "/connection-failures";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(PATH, ListConnectionFailures::PERMISSION, page)]
}

/// Returns the URL that lists an account's failed connections.
pub(crate) fn path(account: &str) -> String {
    with_query(PATH, &[("account", account)])
}

#[derive(Template)]
#[template(path = "connection_failures.html")]
struct Page {
    layout: PageLayout,
    account: String,
    address: String,
    reason: String,
    failures: ConnectionFailures,
    /// Warning shown when some nodes did not respond.
    incomplete: Option<Text>,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    let [account, address, reason] = ["account", "address", "reason"].map(|name| request.query.get(name));
    let listed = request
        .call(ListConnectionFailures {
            account: Some(account.clone()),
            address: Some(address.clone()),
            reason: Some(reason.clone()),
        })
        .await;
    let (failures, error) = match listed {
        Err(error @ (OpsError::InvalidInput(_) | OpsError::InvalidAccountJid(_))) => {
            (ConnectionFailures::default(), Some(error))
        }
        listed => (listed?, None),
    };

    let status = error.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Failed connections")).await,
        account,
        address,
        reason,
        incomplete: failures.node_names.incomplete_note(&failures.unreachable_nodes),
        failures,
        error: error.map(|error| translate_message(&error)),
    };
    Ok((status, render_html(&page)).into_response())
}

impl Page {
    fn is_filtered(&self) -> bool {
        !(self.account.is_empty() && self.address.is_empty() && self.reason.is_empty())
    }

    /// Returns the URL that lists more clients with one reason.
    fn reason_path(&self, reason: &str) -> String {
        let filters = [
            ("account", self.account.as_str()),
            ("address", self.address.as_str()),
            ("reason", reason),
        ];
        with_query(PATH, &filters)
    }
}

fn transport(client: &FailedClient) -> &'static str {
    match client.transport {
        ClientTransport::Tcp => "TCP",
        ClientTransport::DirectTls => t("direct TLS"),
        ClientTransport::WebSocket => "WebSocket",
        ClientTransport::Bosh => "BOSH",
        ClientTransport::Http => "HTTP",
    }
}

fn stage(client: &FailedClient) -> &'static str {
    match client.stage {
        ConnectionStage::Connect => t("Connecting##stage"),
        ConnectionStage::Tls => t("TLS handshake##stage"),
        ConnectionStage::Stream => t("Opening the stream##stage"),
        ConnectionStage::Features => t("Before authentication##stage"),
        ConnectionStage::Authentication => t("Authentication##stage"),
        ConnectionStage::Bind => t("Resource binding##stage"),
        ConnectionStage::Session => t("After login##stage"),
    }
}
