//! Serves the web client's files from the `dist` directory of the converse.js npm package.

use std::path::PathBuf;

use axum::{
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use ops::web_client::WebClient;
use serde_json::Value;
use tokio::fs;

use super::ChatPages;
use crate::{
    assets,
    static_files::{self, is_safe_segment},
};

/// An installed copy of Converse.js.
pub(super) struct InstalledClient {
    /// The package's `dist` directory.
    directory: PathBuf,
    /// Package version, included in URL paths for cache busting.
    pub(super) version: String,
}

impl InstalledClient {
    /// Locates the web client. Returns `None` if it is not installed or is disabled.
    pub(super) async fn find(web_client: &WebClient) -> Option<Self> {
        let package = web_client.find_package().await?;
        let manifest = fs::read(package.join("package.json")).await.ok()?;
        let manifest: Value = serde_json::from_slice(&manifest).ok()?;
        let version = manifest["version"]
            .as_str()
            .filter(|version| is_safe_segment(version))?;
        Some(Self {
            directory: package.join("dist"),
            version: version.to_owned(),
        })
    }
}

/// Serves one of the client's files. Paths are versioned, so browsers can cache them indefinitely.
pub(super) async fn serve(
    State(pages): State<ChatPages>,
    Path((version, path)): Path<(String, String)>,
    request: HeaderMap,
) -> Response {
    let client = InstalledClient::find(&pages.web_client).await;
    let Some(client) = client.filter(|client| client.version == version) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let file = static_files::serve(&client.directory, &path, assets::CACHE_FOREVER, &request).await;
    file.unwrap_or_else(|| StatusCode::NOT_FOUND.into_response())
}
