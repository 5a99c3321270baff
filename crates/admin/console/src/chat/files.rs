//! Files of the chat client: the directory `dist` of the npm package converse.js.

use std::path::PathBuf;

use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::chat_page::ChatPage;
use serde_json::Value;
use tokio::fs;

use super::ChatPages;
use crate::{
    assets,
    static_files::{self, is_name},
};

/// The installed client.
pub(super) struct Client {
    /// Directory of its files.
    directory: PathBuf,
    /// Its version, which is a part of their paths.
    pub(super) version: String,
}

impl Client {
    /// Finds the client. `None` if it is not installed, or the chat page is off.
    pub(super) async fn find(page: &ChatPage) -> Option<Self> {
        let package = page.package().await?;
        let description = fs::read(package.join("package.json")).await.ok()?;
        let description: Value = serde_json::from_slice(&description).ok()?;
        let version = description["version"].as_str().filter(|version| is_name(version))?;
        Some(Self {
            directory: package.join("dist"),
            version: version.to_owned(),
        })
    }
}

/// Handler for the client's files. Browsers keep them, because those of another version have other paths.
pub(super) async fn send(State(pages): State<ChatPages>, Path((version, path)): Path<(String, String)>) -> Response {
    let client = Client::find(&pages.page).await;
    let Some(client) = client.filter(|client| client.version == version) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let file = static_files::send(&client.directory, &path, assets::CACHE_FOREVER).await;
    file.unwrap_or_else(|| StatusCode::NOT_FOUND.into_response())
}
