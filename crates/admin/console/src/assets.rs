//! Style sheet, scripts and icon. They are compiled into the binary; their paths contain a hash of their contents.

use std::sync::LazyLock;

use axum::{
    extract::Path,
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// A static file.
struct Asset {
    name: &'static str,
    kind: &'static str,
    bytes: &'static [u8],
}

const ASSETS: [Asset; 8] = [
    Asset {
        name: "console.css",
        kind: "text/css; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/console.css"),
    },
    Asset {
        name: "live.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/live.js"),
    },
    Asset {
        name: "icon.svg",
        kind: "image/svg+xml",
        bytes: include_bytes!("../../../../web/assets/icon.svg"),
    },
    Asset {
        name: "back.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/back.js"),
    },
    Asset {
        name: "chat.css",
        kind: "text/css; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/chat.css"),
    },
    Asset {
        name: "chat.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/chat.js"),
    },
    Asset {
        name: "password.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/password.js"),
    },
    Asset {
        name: "contacts.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../../../../web/assets/contacts.js"),
    },
];

/// Browsers may cache a file forever, because a changed file has another path.
pub(crate) const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

/// Paths of the files.
static PATHS: LazyLock<[String; 8]> = LazyLock::new(|| ASSETS.each_ref().map(path_of));

/// Path of the style sheet.
pub(crate) fn style() -> &'static str {
    &PATHS[0]
}

/// Path of the script that updates pages.
pub(crate) fn script() -> &'static str {
    &PATHS[1]
}

/// Path of the icon.
pub(crate) fn icon() -> &'static str {
    &PATHS[2]
}

/// Path of the script that waits until the server has restarted.
pub(crate) fn restart_script() -> &'static str {
    &PATHS[3]
}

/// Path of the additional style sheet of the chat page.
pub(crate) fn chat_style() -> &'static str {
    &PATHS[4]
}

/// Path of the script that starts the chat client.
pub(crate) fn chat_script() -> &'static str {
    &PATHS[5]
}

/// Path of the script that shows a new password.
pub(crate) fn password_script() -> &'static str {
    &PATHS[6]
}

/// Path of the chat client's plugin for long contact lists.
pub(crate) fn contacts_script() -> &'static str {
    &PATHS[7]
}

fn path_of(asset: &Asset) -> String {
    let version = HEXLOWER.encode(&Sha256::digest(asset.bytes)[..8]);
    format!("/assets/{version}/{}", asset.name)
}

/// Handler for `/assets/{version}/{name}`.
pub(crate) async fn file(Path((version, name)): Path<(String, String)>) -> Response {
    let path = format!("/assets/{version}/{name}");
    let found = PATHS.iter().zip(&ASSETS).find(|(known, _)| **known == path);
    match found {
        Some((_, asset)) => (
            [(CONTENT_TYPE, asset.kind), (CACHE_CONTROL, CACHE_FOREVER)],
            asset.bytes,
        )
            .into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
