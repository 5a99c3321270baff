//! `/certificates/import`: imports a CA-issued certificate.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use certificates::{ImportCertificate, InstalledCertificate, ShowAcme};
use ops::{Operation as _, OpsError, accounts::Password, hosts::ListDomains};

use super::certificates::SelectedNode;
use crate::{
    error_page::{self, render_html},
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/certificates/import", ImportCertificate::PERMISSION, page),
        Route::post("/certificates/import", ImportCertificate::PERMISSION, import),
    ]
}

#[derive(Template)]
#[template(path = "certificate_import.html")]
struct Page {
    layout: PageLayout,
    selected_node: SelectedNode,
    hosts: Vec<String>,
    host: String,
    /// The submitted certificate chain, redisplayed after an error.
    chain: String,
    /// Whether to install the certificate on all nodes.
    is_for_all_nodes: bool,
    /// Whether ACME is enabled.
    is_acme_enabled: bool,
    host_error: Option<String>,
    chain_error: Option<String>,
    key_error: Option<String>,
    error: Option<String>,
    /// The import result, if installation failed on some nodes.
    partial_result: Option<InstalledCertificate>,
}

enum Outcome {
    NotSubmitted,
    Partial(InstalledCertificate),
    Failed(OpsError),
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, Outcome::NotSubmitted).await
}

async fn import(request: PageRequest) -> PageResult {
    let selected_node = SelectedNode::find(&request).await?;
    let key = text_or_file(&request, "key");
    let params = ImportCertificate {
        node: selected_node.node,
        everywhere: request.form.is_set("everywhere"),
        host: Some(request.form.get("host")).filter(|host| !host.is_empty()),
        chain: text_or_file(&request, "chain").to_owned(),
        key: Some(key)
            .filter(|key| !key.trim().is_empty())
            .map(|key| Password::new(key.to_owned())),
    };
    match request.call(params).await {
        Ok(installed) if installed.failed.is_empty() => Ok(request.redirect_with_notice(
            &selected_node.link("/certificates"),
            Label("The certificate was installed and applies to new connections."),
        )),
        Ok(installed) => show(&request, Outcome::Partial(installed)).await,
        Err(error) => show(&request, Outcome::Failed(error)).await,
    }
}

/// Returns the pasted text, or the uploaded file if nothing was pasted.
fn text_or_file<'a>(request: &'a PageRequest, field: &str) -> &'a str {
    match request.form.raw(field) {
        text if text.trim().is_empty() => request.form.raw(&format!("{field}-file")),
        text => text,
    }
}

async fn show(request: &PageRequest, outcome: Outcome) -> PageResult {
    let selected_node = SelectedNode::find(request).await?;
    let hosts = request.call(ListDomains).await?;
    let is_acme_enabled = request.call(ShowAcme {}).await?.enabled;
    let is_submitted = request.form.raw_opt("csrf").is_some();
    let host = if is_submitted {
        request.form.get("host")
    } else {
        request.query.get("host")
    };
    let mut page = Page {
        layout: request.layout(t("Import a certificate")).await,
        is_for_all_nodes: !is_submitted || request.form.is_set("everywhere"),
        is_acme_enabled,
        selected_node,
        hosts,
        host,
        chain: chain_for_redisplay(text_or_file(request, "chain")).to_owned(),
        host_error: None,
        chain_error: None,
        key_error: None,
        error: None,
        partial_result: None,
    };

    let mut status = StatusCode::OK;
    match outcome {
        Outcome::NotSubmitted => {}
        Outcome::Partial(installed) => {
            status = StatusCode::BAD_GATEWAY;
            page.partial_result = Some(installed);
        }
        Outcome::Failed(error) => {
            status = error_page::status(&error);
            let (field, message) = match &error {
                OpsError::Certificate(rejection) => (rejection.field.as_str(), translate_message(&rejection.reason)),
                error => ("", translate_message(error)),
            };
            let slot = match field {
                "host" => &mut page.host_error,
                "chain" => &mut page.chain_error,
                "key" => &mut page.key_error,
                _ => &mut page.error,
            };
            *slot = Some(message);
        }
    }
    Ok((status, render_html(&page)).into_response())
}

/// Returns the submitted chain for redisplay in the form.
///
/// Returns an empty string if the input is binary or contains a private key. Keys must never be sent back to the
/// browser.
fn chain_for_redisplay(chain: &str) -> &str {
    let is_binary = |ch: char| ch == char::REPLACEMENT_CHARACTER || ch.is_control() && !ch.is_whitespace();
    match chain.contains("PRIVATE KEY-----") || chain.contains(is_binary) {
        true => "",
        false => chain,
    }
}
