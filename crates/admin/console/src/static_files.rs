//! Serves files installed alongside the binary: the web client and the manual.

use std::path::Path;

use axum::{
    body::Body,
    http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

/// Read buffer size for streaming a file.
const CHUNK_BYTES: usize = 64 * 1024;

/// Content types by file extension. Files with any other extension are not served.
const TYPES: [(&str, &str); 14] = [
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("ico", "image/x-icon"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("mp3", "audio/mpeg"),
    ("ogg", "audio/ogg"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("ttf", "font/ttf"),
    ("wasm", "application/wasm"),
    ("webp", "image/webp"),
    ("woff", "font/woff"),
    ("woff2", "font/woff2"),
];

/// Serves `path` from within `directory`. Returns `None` if the file is missing or may not be served.
pub(crate) async fn send(directory: &Path, path: &str, caching: &'static str) -> Option<Response> {
    send_as(&directory.join(path), type_of(path)?, caching).await
}

/// Like [`send`], for a trusted path configured by an owner.
pub(crate) async fn send_file(file: &Path, caching: &'static str) -> Option<Response> {
    send_as(file, type_of_end(file.extension()?.to_str()?)?, caching).await
}

async fn send_as(file: &Path, kind: &'static str, caching: &'static str) -> Option<Response> {
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, caching)];
    let file = File::open(file).await.ok()?;
    let metadata = file.metadata().await.ok().filter(std::fs::Metadata::is_file)?;
    let length = [(CONTENT_LENGTH, metadata.len().to_string())];
    let content = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES));
    Some((headers, length, content).into_response())
}

/// Returns the content type for a relative path, or `None` if the path is unsafe or its extension is unknown.
fn type_of(path: &str) -> Option<&'static str> {
    if !is_inside(path) {
    return None;
    }
    let (_, extension) = path.rsplit_once('.')?;
    type_of_end(extension)
}

fn type_of_end(end: &str) -> Option<&'static str> {
    let known = TYPES.iter().find(|(known, _)| *known == end);
    known.map(|(_, kind)| *kind)
}

/// Returns whether `path` is relative and cannot escape its base directory.
pub(crate) fn is_inside(path: &str) -> bool {
    path.split('/').all(is_name)
}

/// Returns whether `text` is safe as one path segment: ASCII alphanumerics and `-_.` only, with no leading dot.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::type_of;

    #[test]
    fn only_known_files_below_the_directory_are_sent() {
        for (path, expected) in [
            ("converse.min.js", Some("text/javascript; charset=utf-8")),
            (
                "chunkjs/locales/de-LC_MESSAGES-converse-po.js",
                Some("text/javascript; charset=utf-8"),
            ),
            ("webfonts/muli.ttf", Some("font/ttf")),
            ("../package.json", None),
            ("a/../../../hearth.js", None),
            ("/etc/x.js", None),
            ("a//x.js", None),
            (".secret.js", None),
            ("a\\..\\x.js", None),
            ("x.js\0", None),
            ("converse.js.map", None),
            ("LICENSE", None),
            ("js", None),
            ("", None),
        ] {
            assert_eq!(type_of(path), expected, "{path:?}");
        }
    }
}
