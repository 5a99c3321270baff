//! ACME directory: the metadata that an operator needs before creating an account.

use std::sync::Arc;

use i18n::text;
use rustls::ClientConfig;
use serde::Deserialize;

use super::{Failure, client::Client};

/// Metadata of an authority's directory (RFC 8555 §7.1.1).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Directory {
    /// URL of the terms of service, if any.
    pub(super) terms_of_service: Option<String>,
    /// New accounts need an external account binding (§7.3.4).
    pub(super) external_account_required: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DirectoryObject {
    #[serde(rename = "newOrder")]
    _new_order: String,
    #[serde(default)]
    meta: Directory,
}

/// Fetches the metadata of the directory at this URL.
///
/// # Errors
/// If it cannot be fetched or is not an ACME directory.
pub(super) async fn fetch_directory(directory: &str, tls: Arc<ClientConfig>) -> Result<Directory, Failure> {
    let client = Client::new(tls);
    let body = client.get(directory).await?;
    let whole: DirectoryObject = serde_json::from_slice(&body)
        .map_err(|error| Failure::translatable(text!("{directory} is not an ACME directory (RFC 8555): {error}")))?;
    Ok(whole.meta)
}
