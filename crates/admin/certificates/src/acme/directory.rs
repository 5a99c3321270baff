//! Fetches the ACME directory metadata that an administrator needs before registering an account.

use std::sync::Arc;

use i18n::text;
use rustls::ClientConfig;
use serde::Deserialize;

use super::{Failure, client::Client};

/// The `meta` object of an ACME directory (RFC 8555 §7.1.1).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Directory {
    /// URL of the terms of service, if any.
    pub(super) terms_of_service: Option<String>,
    /// Whether new accounts require an external account binding (§7.3.4).
    pub(super) external_account_required: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DirectoryObject {
    /// Unused, but required so that unrelated JSON is not mistaken for a directory.
    #[serde(rename = "newOrder")]
    _new_order: String,
    #[serde(default)]
    meta: Directory,
}

/// Fetches the metadata from an ACME directory URL.
///
/// # Errors
/// Fails if the request fails or the response is not an ACME directory.
pub(super) async fn fetch_directory(directory: &str, tls: Arc<ClientConfig>) -> Result<Directory, Failure> {
    let client = Client::new(tls);
    let body = client.get(directory).await?;
    let object: DirectoryObject = serde_json::from_slice(&body)
        .map_err(|error| Failure::translatable(text!("{directory} is not an ACME directory (RFC 8555): {error}")))?;
    Ok(object.meta)
}
