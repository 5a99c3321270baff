//! Stylesheets, scripts and the icon, embedded in the binary and served under content-hashed paths.

use std::sync::{LazyLock, OnceLock};

use axum::{
    extract::Path,
    http::{
        HeaderMap, StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::compression::Variants;

struct Asset {
    name: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
}

const ASSETS: [Asset; 9] = [
    Asset {
        name: "console.css",
        content_type: "text/css; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/console.css"),
    },
    Asset {
        name: "live.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/live.js"),
    },
    Asset {
        name: "icon.svg",
        content_type: "image/svg+xml",
        bytes: include_bytes!("../../../../web/assets/icon.svg"),
    },
    Asset {
        name: "back.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/back.js"),
    },
    Asset {
        name: "chat.css",
        content_type: "text/css; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/chat.css"),
    },
    Asset {
        name: "chat.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/chat.js"),
    },
    Asset {
        name: "password.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/password.js"),
    },
    Asset {
        name: "contacts.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/contacts.js"),
    },
    Asset {
        name: "people.js",
        content_type: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/people.js"),
    },
];

/// `Cache-Control` value for files whose path changes whenever their content does.
pub(crate) const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

/// URL paths, in the same order as `ASSETS`.
static PATHS: LazyLock<[String; ASSETS.len()]> = LazyLock::new(|| ASSETS.each_ref().map(hashed_path));

/// Compressed variants, in the same order as `ASSETS`. Each is computed on its first request.
static VARIANTS: [OnceLock<Variants>; ASSETS.len()] = [const { OnceLock::new() }; ASSETS.len()];

/// Returns the path of the main stylesheet.
pub(crate) fn style() -> &'static str {
    &PATHS[0]
}

/// Returns the path of the live update script.
pub(crate) fn live_script() -> &'static str {
    &PATHS[1]
}

/// Returns the path of the favicon, which is also the default logo.
pub(crate) fn icon() -> &'static str {
    &PATHS[2]
}

/// Returns the path of the script that waits for the server to restart.
pub(crate) fn restart_script() -> &'static str {
    &PATHS[3]
}

/// Returns the path of the web client's supplementary stylesheet.
pub(crate) fn chat_style() -> &'static str {
    &PATHS[4]
}

/// Returns the path of the script that initializes the web client.
pub(crate) fn chat_script() -> &'static str {
    &PATHS[5]
}

/// Returns the path of the script behind the "Show password" button.
pub(crate) fn password_script() -> &'static str {
    &PATHS[6]
}

/// Returns the path of the web client plugin that handles large rosters.
pub(crate) fn contacts_script() -> &'static str {
    &PATHS[7]
}

/// Returns the path of the web client plugin that finds people and shows their names.
pub(crate) fn people_script() -> &'static str {
    &PATHS[8]
}

fn hashed_path(asset: &Asset) -> String {
    let version = HEXLOWER.encode(&Sha256::digest(asset.bytes)[..8]);
    format!("/assets/{version}/{}", asset.name)
}

/// Serves `/assets/{version}/{name}`.
pub(crate) async fn serve(Path((version, name)): Path<(String, String)>, request: HeaderMap) -> Response {
    let path = format!("/assets/{version}/{name}");
    let Some(index) = PATHS.iter().position(|asset_path| *asset_path == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let asset = &ASSETS[index];
    let variants = VARIANTS[index].get_or_init(|| Variants::new(asset.bytes));
    let headers = [(CONTENT_TYPE, asset.content_type), (CACHE_CONTROL, CACHE_FOREVER)];
    (headers, variants.respond(&request, asset.bytes)).into_response()
}
